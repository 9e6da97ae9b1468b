/** The Tasks view: a filterable, virtualized list of all tasks, with bulk actions. */

import type { JSX, RefObject } from 'preact'
import { useEffect, useReducer, useRef, useState } from 'preact/hooks'
import type { BulkOperation } from '../src/http/route.ts'
import { isPendingOneShot } from '../src/model/task/pending.ts'
import { TASK_STATES, type TaskState } from '../src/model/task/states.ts'
import type { MeshEvent } from '../src/model/wire/events.ts'
import { callEach } from './bulk.ts'
import { type Column, TableHead } from './columns.tsx'
import { Dialog } from './dialog.tsx'
import { Filters, SearchBox, useSearchText } from './filters.tsx'
import { numberText, pluralize, relativeTimeText, scheduleText } from './format.ts'
import { failureCountText } from './issues.ts'
import { OutcomeIcon } from './marks.tsx'
import { errorOf, type Mesh, useDisconnectedSince, useLoaded, useMesh, useReportOutage } from './mesh.ts'
import type { Outcome } from './outcomes.ts'
import { ErrorBanner, Loading, useNotify, useNow } from './parts.tsx'
import { useHasRole } from './role.tsx'
import { hrefOf, type Route } from './route.ts'
import { TaskList, type TaskRow } from './task-list.ts'

const ROW_PX = 41
/** The row height on small screens. */
const TALL_ROW_PX = 80
/** The number of rows rendered outside the viewport, so that fast scrolling shows no gap. */
const OVERSCAN_ROWS = 12
const REFRESH_THROTTLE_MS = 1000
const RETRY_DELAY_MS = 3000

const OUTCOME_BY_TASK_STATE: Readonly<Record<TaskState, Outcome>> = {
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
  { title: 'Handler', class: 'handler' },
  { title: 'Schedule', class: 'schedule' },
  { title: 'Next run', class: 'end' },
]

export function Tasks({ place }: { place: Route }): JSX.Element {
  const mesh = useMesh()
  const now = useNow()
  const mayWork = useHasRole('worker')
  const { state = '', name = '', tag = '' } = place.query
  const q = useSearchText(place)
  const key = JSON.stringify([state, name, tag, q])
  const [, redraw] = useReducer<number, void>(count => count + 1, 0)
  const [version, setVersion] = useState(0)
  const [error, setError] = useState<unknown>()
  useReportOutage(error)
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
    const filter = {
      state: (TASK_STATES as readonly string[]).includes(state) ? (state as TaskState) : undefined,
      name: name || undefined,
      tag: tag || undefined,
    }
    let timer: ReturnType<typeof setTimeout> | undefined
    const own = new TaskList(mesh, filter, q, () => {
      setError(own.error)
      clearTimeout(timer)
      if (own.error === undefined) mesh.cache(`tasks ${key}`, own)
      else timer = setTimeout(() => setVersion(count => count + 1), RETRY_DELAY_MS)
      // Replace the previous list only after the new one has loaded, to avoid flicker.
      list.current = own
      redraw()
    })
    void own.fill(100)
    return () => {
      clearTimeout(timer)
      own.stop()
    }
  }, [mesh, key, version])
  useEffect(() => setPicked(new Set()), [key])
  useEffect(() => void list.current?.fill(behind + 100), [behind])
  useLiveUpdates(mesh, list, first, behind, () => setVersion(count => count + 1))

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
  const isFiltered = `${state}${name}${tag}${q}` !== ''
  return (
    <main>
      <header class="split">
        <h1>{list.current === undefined ? 'Tasks' : headline(rows.length, isWhole, isFiltered)}</h1>
        {mayWork && (
          <a class="button main" href={hrefOf('schedule')}>
            New task
          </a>
        )}
      </header>
      <Filters
        place={place}
        title="State"
        states={['scheduled', 'running', 'waiting', 'paused', 'dead']}
        behind={
          isFiltered && (
            <a class="button" href={hrefOf('tasks')}>
              Show all
            </a>
          )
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
      <ErrorBanner
        error={error === undefined ? undefined : errorOf(error)}
        at={known?.at}
        again={() => setVersion(version + 1)}
      />
      <BulkActions
        rows={rows}
        picked={picked}
        done={() => setPicked(new Set())}
        again={() => setVersion(version + 1)}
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
        <TableHead columns={COLUMNS}>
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
              pick={pick}
            />
          ))}
          <SpacerRow rows={Math.max(0, rows.length - behind)} rowPx={rowPx} />
        </tbody>
      </table>
    </main>
  )
}

function headline(count: number, isWhole: boolean, isFiltered: boolean): string {
  if (count === 0 && isWhole && !isFiltered) return 'Nothing is scheduled yet.'
  return `${isWhole ? '' : 'At least '}${pluralize(count, isFiltered ? 'matching task' : 'task')}`
}

function Row({
  row,
  index,
  now,
  isServed,
  isPicked,
  pick,
}: {
  row: TaskRow
  index: number
  now: number
  /** False if no process has registered the task's handler. */
  isServed: boolean
  isPicked: boolean
  pick: (id: string) => void
}): JSX.Element {
  const { id, label, name, state, schedule, nextAt } = row
  return (
    <tr aria-rowindex={index} class={isPicked ? 'picked' : ''}>
      <td class="pick">
        <input type="checkbox" aria-label={`Select ${label}`} checked={isPicked} onChange={() => pick(id)} />
      </td>
      <td class="id">
        <a href={hrefOf('tasks', id)} title={id}>
          {label}
        </a>
      </td>
      <td class="state">
        <TaskStateIcon row={row} isServed={isServed} />
      </td>
      <td class="handler soft">{name}</td>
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
  if (list.isSearchLimited)
    return 'This search covers only IDs, commands and complete keys, because a node runs an older Carillon version.'
  return list.isWhole ? 'Searched all tasks.' : `Searched ${Math.floor(list.progress * 100)}% of the tasks.`
}

const isWorkerEvent = ({ type }: MeshEvent): boolean => type === 'no-worker'

/**
 * The icon and label in a task's State column. A missing handler or a failed run is shown instead of the state, because
 * a task that fails every night is still `scheduled`.
 */
function TaskStateIcon({
  row: { state, open, failures },
  isServed,
}: {
  row: TaskRow
  isServed: boolean
}): JSX.Element {
  if (!isServed && open === 'waiting') return <OutcomeIcon outcome="missed" word="no handler" isNamed />
  if (failures > 0 && state !== 'paused' && state !== 'dead')
    return (
      <OutcomeIcon
        outcome="failed"
        word={failures === 1 ? 'failed' : `failed ${failureCountText(failures)}`}
        isNamed
      />
    )
  const isOpen = state === 'scheduled' && open !== null
  const outcome = isOpen || state === 'running' ? (open ?? 'running') : OUTCOME_BY_TASK_STATE[state]
  if (isOpen || state === 'running') return <OutcomeIcon outcome={outcome} isNamed />
  return <OutcomeIcon outcome={outcome} word={state} isNamed />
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

/** Refreshes the visible rows on mesh events. A short list is reloaded entirely, so that new tasks appear. */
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
        if (hadNew && own.isWhole && own.seen <= 500) latest.current.again()
        else
          await callEach(
            seen.flatMap(({ id }) => (ids.has(id) ? [id] : [])),
            async id => own.put(id, await mesh.calls.task(id)),
          )
      }
      timer = changedIds.size > 0 || isNew ? setTimeout(() => void update(), REFRESH_THROTTLE_MS) : undefined
    }
    const onEvents = (events: readonly MeshEvent[]): void => {
      for (const event of events) {
        if ('task' in event) changedIds.add(event.task)
        if (event.type === 'scheduled' || event.type === 'gap') isNew = true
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

interface BulkAction {
  readonly needs: 'worker' | 'operator'
  readonly word: string
  readonly done: string
  readonly call: BulkOperation
}

const BULK_ACTIONS: readonly BulkAction[] = [
  { needs: 'worker', word: 'Run now', done: 'started', call: 'trigger' },
  { needs: 'operator', word: 'Pause', done: 'paused', call: 'pause' },
  { needs: 'operator', word: 'Resume', done: 'resumed', call: 'resume' },
  { needs: 'operator', word: 'Retry', done: 'retried', call: 'retry' },
  { needs: 'worker', word: 'Cancel', done: 'cancelled', call: 'cancel' },
]

function BulkActions({
  rows,
  picked,
  done,
  again,
}: {
  rows: readonly TaskRow[]
  picked: ReadonlySet<string>
  done: () => void
  again: () => void
}): JSX.Element | null {
  const { calls } = useMesh()
  const notify = useNotify()
  const isOperator = useHasRole('operator')
  const [processed, setProcessed] = useState<number | undefined>()
  const [confirming, setConfirming] = useState<BulkAction | undefined>()
  if (picked.size === 0) return null
  const secondRuns = ({ call }: BulkAction): number =>
    call === 'trigger' ? rows.filter(row => picked.has(row.id) && isPendingOneShot(row)).length : 0
  const execute = async (action: BulkAction): Promise<void> => {
    setConfirming(undefined)
    setProcessed(0)
    let [count, refused] = [0, 0]
    let why: string | undefined
    try {
      for await (const changed of calls.each(action.call, [...picked])) {
        count += changed.done
        refused += changed.refused.length
        why ??= changed.refused[0]?.message
        setProcessed(count + refused)
      }
    } catch (error) {
      refused = picked.size - count
      why = errorOf(error).message
    }
    setProcessed(undefined)
    const text = `${pluralize(count, 'task')} ${action.done}`
    notify(refused === 0 ? text : `${text}, ${numberText(refused)} failed: ${why}`, refused > 0)
    if (refused === 0) done()
    again()
  }
  return (
    <div class="bulk" role="toolbar" aria-label="Actions for the selected tasks">
      <b>
        {processed === undefined
          ? `${numberText(picked.size)} selected`
          : `${numberText(processed)} of ${numberText(picked.size)}`}
      </b>
      {BULK_ACTIONS.filter(({ needs }) => isOperator || needs === 'worker').map(action => (
        <button
          key={action.word}
          type="button"
          aria-busy={processed !== undefined}
          onClick={() => {
            if (processed !== undefined) return
            // Ask for confirmation if the action is irreversible or affects many tasks.
            if (action.word === 'Cancel' || picked.size > 20 || secondRuns(action) > 0) setConfirming(action)
            else void execute(action)
          }}
        >
          {action.word}
        </button>
      ))}
      {confirming !== undefined && (
        <Dialog
          title={`${confirming.word}: ${pluralize(picked.size, 'task')}?`}
          closed={() => setConfirming(undefined)}
        >
          <p>
            {[...picked].slice(0, 5).join(', ')}
            {picked.size > 5 && ` and ${numberText(picked.size - 5)} more`}
          </p>
          {confirming.word === 'Cancel' && <p>These tasks will not run again. You cannot undo this.</p>}
          {secondRuns(confirming) > 0 && (
            <p>
              {pluralize(secondRuns(confirming), 'one-off task')} will run twice: the new run does not replace
              the pending run.
            </p>
          )}
          <div class="acts">
            <button type="button" class="main" onClick={() => void execute(confirming)}>
              {confirming.word === 'Cancel' ? 'Cancel the tasks' : confirming.word}
            </button>
            <button type="button" onClick={() => setConfirming(undefined)}>
              Close
            </button>
          </div>
        </Dialog>
      )}
    </div>
  )
}
