/** The Tasks view: a filterable, virtualized list of all tasks, with bulk actions. */

import type { JSX, RefObject } from 'preact'
import { useEffect, useReducer, useRef, useState } from 'preact/hooks'
import { omitUndefined } from '../../src/lib/omit-undefined.ts'
import { type BulkFilter, isDeadLetterGroup } from '../../src/model/task/bulk.ts'
import { QUEUE_STATES, type QueueState } from '../../src/model/task/controls/queues.ts'
import type { TaskState } from '../../src/model/task/states.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'
import { errorOf, type Mesh, useDisconnectedSince, useLoaded, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { useQueues } from '../data/shared-data.ts'
import { failureCountText } from '../overview/issues.ts'
import { type Column, TableHead } from '../parts/columns.tsx'
import { Filters, SearchBox, setFilter, useSearchText } from '../parts/filters.tsx'
import { numberText, pluralize, relativeTimeText, scheduleText } from '../parts/format.ts'
import { OutcomeIcon } from '../parts/marks.tsx'
import { MatchText } from '../parts/match.tsx'
import type { Outcome } from '../parts/outcomes.ts'
import { ErrorBanner, Loading, useNow } from '../parts/parts.tsx'
import { hrefOf, type Route } from '../route.ts'
import { FailureGroups } from '../runs/error-card.tsx'
import { type FailureScope, useFailures } from '../runs/error-groups.ts'
import { callEach } from './bulk.ts'
import { BulkOperations } from './bulk-operations.tsx'
import { FilterActions, SelectionActions } from './task-actions.tsx'
import { countInQueues, isCountedByQueues, omitsDeadTasks, taskFilterOf } from './task-filter.ts'
import { SORTED_ROWS_MAX, TASK_ORDERS, TaskList, type TaskRow } from './task-list.ts'

const ROW_PX = 41
/** The row height on small screens. */
const TALL_ROW_PX = 96
/** The number of rows rendered outside the viewport, so that fast scrolling shows no gap. */
const OVERSCAN_ROWS = 12
const REFRESH_THROTTLE_MS = 1000
const COUNT_REFRESH_MS = 15_000
const RETRY_DELAY_MS = 3000

const OUTCOME_BY_TASK_STATE: Readonly<Record<TaskState | QueueState, Outcome>> = {
  queued: 'waiting',
  retrying: 'retrying',
  sleeping: 'waiting',
  scheduled: 'next',
  running: 'running',
  waiting: 'waiting',
  paused: 'none',
  completed: 'ok',
  cancelled: 'none',
  missed: 'missed',
  dead: 'failed',
}

const COLUMNS: readonly Column[] = [
  { title: 'Task', class: 'id' },
  { title: 'State', class: 'state' },
  { title: 'Error', class: 'result' },
  { title: 'Handler', class: 'handler' },
  { title: 'Schedule', class: 'schedule' },
  { title: 'Next run', class: 'end' },
]

export function Tasks({ place }: { place: Route }): JSX.Element {
  const mesh = useMesh()
  const now = useNow()
  const mayWork = useHasRole('worker')
  const filter = taskFilterOf(place.query)
  const { name, tag, tenant, failure } = filter
  const q = useSearchText(place)
  const matching = { ...filter, text: q || undefined }
  const { sort = '' } = place.query
  const order = Object.hasOwn(TASK_ORDERS, sort) ? TASK_ORDERS[sort] : undefined
  const key = `${JSON.stringify(matching)}${sort}`
  const shownKey = useRef(key)
  const [, redraw] = useReducer<number, void>(count => count + 1, 0)
  const [version, setVersion] = useState(0)
  const [error, setError] = useState<unknown>()
  const reload = (): void => setVersion(count => count + 1)
  useDisconnectedSince()
  const [picked, setPicked] = useState<ReadonlySet<string>>(new Set())
  const list = useRef<TaskList | undefined>(undefined)
  const known = mesh.cachedIfOffline<TaskList>(`tasks ${key}`)
  const { current } = list
  if (
    known !== undefined &&
    (current === undefined || (current.error !== undefined && current.rows.length === 0))
  )
    list.current = known.value
  const [table, [first, behind], rowPx] = useVisibleRows(list.current?.rows.length ?? 0)
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined
    // A reload keeps the list's length, and therefore the scroll position.
    const length = shownKey.current === key ? (list.current?.rows.length ?? 0) : 0
    const own = new TaskList(
      mesh,
      filter,
      q,
      () => {
        setError(own.error)
        clearTimeout(timer)
        if (own.error === undefined) mesh.cache(`tasks ${key}`, own)
        else timer = setTimeout(reload, RETRY_DELAY_MS)
        // Replace the previous list only after the new one has loaded, to avoid flicker.
        if (own.rows.length < length && !own.isWhole && own.error === undefined) return
        list.current = own
        shownKey.current = key
        redraw()
      },
      order,
    )
    void own.fill(Math.max(100, length))
    return () => {
      clearTimeout(timer)
      own.stop()
    }
  }, [mesh, key, version])
  useEffect(() => setPicked(new Set()), [key])
  useEffect(() => void list.current?.fill(behind + 100), [behind])
  useLiveUpdates(mesh, list, first, behind, reload)

  const { value: status } = useLoaded(
    'handlers',
    signal => mesh.calls.status({ signal }),
    15_000,
    isWorkerEvent,
  )
  const lacking = new Set(status?.withoutWorker.map(each => each.name))
  const { rows = [], isWhole = false, seen = 0 } = list.current ?? {}
  const pick = (id: string): void => {
    const next = new Set(picked)
    if (!next.delete(id)) next.add(id)
    setPicked(next)
  }
  const pickAll = async (): Promise<void> => {
    if (picked.size > 0) return setPicked(new Set())
    const own = list.current
    await own?.fill(Number.POSITIVE_INFINITY)
    setPicked(new Set(own?.rows.map(({ id }) => id)))
  }
  const isFiltered = Object.values(matching).some(value => value !== undefined)
  const hasErrors = rows.slice(first, behind).some(row => row.error !== '')
  const noun = isFiltered ? 'matching task' : 'task'
  return (
    <main class="task-list">
      <header class="split">
        <h1>
          {isWhole ? (
            rows.length === 0 && !isFiltered ? (
              'Nothing is scheduled yet.'
            ) : (
              pluralize(rows.length, noun)
            )
          ) : list.current !== undefined && isCountedByQueues(matching) ? (
            <QueueCount filter={matching} noun={noun} />
          ) : rows.length > 0 && filter.state === undefined ? (
            <ScannedCount key={version} filter={omitUndefined(matching)} />
          ) : (
            'Tasks'
          )}
        </h1>
        {mayWork && (
          <a class="button main" href={hrefOf('schedule')}>
            New task
          </a>
        )}
      </header>
      <Filters
        place={place}
        title="State"
        states={QUEUE_STATES}
        behind={
          <>
            <label>
              Tenant
              <input
                value={tenant ?? ''}
                onInput={event => setFilter(place, 'tenant', event.currentTarget.value)}
              />
            </label>
            <label>
              Sort by
              <select value={sort} onChange={event => setFilter(place, 'sort', event.currentTarget.value)}>
                <option value="">default</option>
                {Object.keys(TASK_ORDERS).map(each => (
                  <option key={each} value={each}>
                    {each}
                  </option>
                ))}
              </select>
            </label>
            {failure !== undefined && (
              <a class="button" href={hrefOf('tasks', undefined, { ...place.query, failure: undefined })}>
                Include other errors
              </a>
            )}
            {isFiltered && (
              <a class="button" href={hrefOf('tasks')}>
                Show all
              </a>
            )}
          </>
        }
      >
        <SearchBox place={place} label="Search by ID, key or contents" />
      </Filters>
      {q !== '' && error === undefined && (
        <p class="soft coverage" role="status">
          {coverageText(list.current, q)}{' '}
          <a href={hrefOf('runs', undefined, { q, name, tag })}>Search finished runs</a>
        </p>
      )}
      {order !== undefined && !isWhole && rows.length > 0 && (
        <p class="soft coverage" role="status">
          Only {pluralize(rows.length, 'task')} are sorted
          {rows.length < SORTED_ROWS_MAX ? ' so far…' : '. To sort the others, narrow the filters.'}
        </p>
      )}
      <ErrorBanner error={error === undefined ? undefined : errorOf(error)} at={known?.at} again={reload} />
      <BulkOperations now={now} ended={reload} />
      {(filter.queueState === 'dead' || filter.queueState === 'retrying') &&
        (tenant ?? failure ?? matching.text) === undefined && (
          <TaskGroups scope={{ name, tag, state: filter.queueState }} now={now} />
        )}
      {isFiltered && picked.size === 0 && !(isWhole && rows.length === 0) && (
        <FilterActions filter={matching} errorText={rows[0]?.error} />
      )}
      <SelectionActions
        filter={matching}
        rows={rows}
        picked={picked}
        done={() => setPicked(new Set())}
        again={reload}
      />
      {list.current === undefined && <Loading error={error === undefined ? undefined : errorOf(error)} />}
      {rows.length === 0 && list.current !== undefined && error === undefined && (
        <p class="soft nothing">
          {!isWhole
            ? `Searching: ${numberText(seen)} tasks checked…`
            : isFiltered
              ? 'No tasks match the filters. For finished tasks, see Runs.'
              : 'New tasks appear here automatically.'}
        </p>
      )}
      <table
        class={mayWork ? 'tasks' : 'tasks looking'}
        ref={table}
        aria-rowcount={isWhole ? rows.length + 1 : -1}
        hidden={rows.length === 0}
      >
        <TableHead columns={COLUMNS.filter(({ title }) => hasErrors || title !== 'Error')}>
          <th class="pick">
            <input
              type="checkbox"
              aria-label="Select all matching tasks"
              checked={picked.size > 0}
              onChange={() => void pickAll()}
            />
          </th>
        </TableHead>
        <tbody>
          <SpacerRow rows={first} rowPx={rowPx} />
          {rows.slice(first, behind).map((row, i) => (
            <Row
              key={row.id}
              row={row}
              index={first + i + 2}
              now={now}
              isServed={!lacking.has(row.name)}
              isPicked={picked.has(row.id)}
              hasErrorColumn={hasErrors}
              pick={pick}
            />
          ))}
          <SpacerRow rows={Math.max(0, rows.length - behind)} rowPx={rowPx} />
        </tbody>
      </table>
    </main>
  )
}

/** The length of a list that has not loaded completely. */
function QueueCount({ filter, noun }: { filter: BulkFilter; noun: string }): string {
  const { value } = useQueues()
  if (value === undefined) return 'Tasks'
  return `${pluralize(countInQueues(value, filter), noun)}${value.partial ? ' (partial count)' : ''}`
}

/** Uses the counts of bulk operations. A pause selects every unfinished task, and a cancellation can select dead tasks. */
function ScannedCount({ filter }: { filter: BulkFilter }): string {
  const { bulk } = useMesh().calls
  const count = async (signal: AbortSignal): Promise<number> => {
    const dead = omitsDeadTasks(filter)
      ? await bulk.count('cancel', { ...filter, queueState: 'dead' }, { signal })
      : 0
    return (
      dead +
      (await bulk.count(
        filter.queueState === 'dead' || isDeadLetterGroup(filter) ? 'cancel' : 'pause',
        filter,
        { signal },
      ))
    )
  }
  const { value } = useLoaded(`count ${JSON.stringify(filter)}`, count, COUNT_REFRESH_MS)
  return value === undefined ? 'Matching tasks' : pluralize(value, 'matching task')
}

function TaskGroups({ scope, now }: { scope: FailureScope; now: number }): JSX.Element {
  const failures = useFailures(scope)
  return <FailureGroups failures={failures} scope={scope} now={now} />
}

function Row({
  row,
  index,
  now,
  isServed,
  isPicked,
  hasErrorColumn,
  pick,
}: {
  row: TaskRow
  index: number
  now: number
  /** False if no process has registered the task's handler. */
  isServed: boolean
  isPicked: boolean
  hasErrorColumn: boolean
  pick: (id: string) => void
}): JSX.Element {
  const { id, label, payload, error, name, state, schedule, nextAt } = row
  return (
    <tr aria-rowindex={index} class={isPicked ? 'picked' : ''}>
      <td class="pick">
        <input type="checkbox" aria-label={`Select ${label}`} checked={isPicked} onChange={() => pick(id)} />
      </td>
      <td class="id">
        <a href={hrefOf('tasks', id)} title={id}>
          {label}
        </a>{' '}
        {row.match === undefined ? (
          <span class="soft" title={payload}>
            {payload}
          </span>
        ) : (
          <MatchText {...row.match} />
        )}
      </td>
      <td class="state">
        <TaskStateIcon row={row} isServed={isServed} />
      </td>
      {hasErrorColumn && (
        <td class="result" title={error}>
          {error}
        </td>
      )}
      <td class="handler soft" title={name}>
        {name}
      </td>
      <td class="schedule soft" title={scheduleText(schedule, now)}>
        {scheduleText(schedule, now)}
      </td>
      <td class="end soft">{nextAt === null || state === 'paused' ? '' : relativeTimeText(nextAt, now)}</td>
    </tr>
  )
}

/** `list` still belongs to the previous search text until the first page of the new search has loaded. */
function coverageText(list: TaskList | undefined, search: string): string {
  if (list?.search !== search) return 'Searching…'
  return list.isWhole ? 'Searched all tasks.' : `Searched ${Math.floor(list.progress * 100)}% of the tasks.`
}

const isWorkerEvent = ({ type }: MeshEvent): boolean => type === 'no-worker'

/**
 * The icon and label in a task's State column. A missing handler or a failed run is shown instead of the state, because
 * a task that fails every night is still `scheduled`.
 */
function TaskStateIcon({
  row: { state, queueState, failures },
  isServed,
}: {
  row: TaskRow
  isServed: boolean
}): JSX.Element {
  if (!isServed && queueState === 'queued') return <OutcomeIcon outcome="missed" word="no handler" isNamed />
  if (failures > 0 && state !== 'paused' && state !== 'dead')
    return (
      <OutcomeIcon
        outcome="failed"
        word={failures === 1 ? 'failed' : `failed ${failureCountText(failures)}`}
        isNamed
      />
    )
  const word = queueState ?? state
  return <OutcomeIcon outcome={OUTCOME_BY_TASK_STATE[word]} word={word} isNamed />
}

function SpacerRow({ rows, rowPx }: { rows: number; rowPx: number }): JSX.Element | null {
  if (rows === 0) return null
  return (
    <tr class="gap">
      <td colSpan={6} style={{ height: `${rows * rowPx}px` }} />
    </tr>
  )
}

/** Computes the range of rows to render from the table's scroll position. */
function useVisibleRows(
  count: number,
): [RefObject<HTMLTableElement | null>, readonly [number, number], number] {
  const table = useRef<HTMLTableElement | null>(null)
  const [shown, setShown] = useState<readonly [number, number, number]>([0, 60, ROW_PX])
  useEffect(() => {
    const update = (): void => {
      const top = table.current?.tBodies[0]?.getBoundingClientRect().top ?? 0
      const rowPx = innerWidth <= 640 ? TALL_ROW_PX : ROW_PX
      const first = Math.max(0, Math.floor(-top / rowPx) - OVERSCAN_ROWS)
      const behind = first + Math.ceil(innerHeight / rowPx) + 2 * OVERSCAN_ROWS
      setShown(before =>
        before[0] === first && before[1] === behind && before[2] === rowPx ? before : [first, behind, rowPx],
      )
    }
    update()
    addEventListener('scroll', update, { passive: true })
    addEventListener('resize', update)
    return () => {
      removeEventListener('scroll', update)
      removeEventListener('resize', update)
    }
  }, [])
  const [first, behind, rowPx] = shown
  const start = Math.min(first, Math.max(0, count - 1))
  return [table, [start, Math.min(behind, count)], rowPx]
}

/** Refreshes the visible rows on mesh events. A complete list is also reloaded, so that its count is right and new tasks appear. */
function useLiveUpdates(
  mesh: Mesh,
  list: { readonly current: TaskList | undefined },
  first: number,
  behind: number,
  again: () => void,
): void {
  const latest = useRef({ first, behind, again })
  latest.current = { first, behind, again }
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined
    let changedIds = new Set<string>()
    let isNew = false
    const update = async (): Promise<void> => {
      const [own, ids, hadNew] = [list.current, changedIds, isNew]
      changedIds = new Set()
      isNew = false
      if (own !== undefined) {
        const seen = own.rows.slice(latest.current.first, latest.current.behind)
        const needsReload = hadNew && own.isWhole
        if (needsReload && Date.now() >= own.reloadableAt) {
          own.reloadableAt = Number.POSITIVE_INFINITY
          latest.current.again()
        } else {
          isNew ||= needsReload
          await callEach(
            seen.flatMap(({ id }) => (ids.has(id) ? [id] : [])),
            async id => own.put(id, await mesh.calls.task(id)),
          )
        }
      }
      timer = changedIds.size > 0 || isNew ? setTimeout(() => void update(), REFRESH_THROTTLE_MS) : undefined
    }
    const onEvents = (events: readonly MeshEvent[]): void => {
      for (const event of events) {
        if ('task' in event) changedIds.add(event.task)
        if (['scheduled', 'run', 'gap'].includes(event.type)) isNew = true
      }
      timer ??= setTimeout(() => void update(), REFRESH_THROTTLE_MS)
    }
    const unsubscribe = mesh.listen(onEvents)
    return () => {
      unsubscribe()
      clearTimeout(timer)
    }
  }, [mesh])
}
