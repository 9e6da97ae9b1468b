/** The Runs view: the finished runs of all tasks in a period, with failures grouped by error. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { shortNode } from '../../src/lib/text.ts'
import { isCleanUpId } from '../../src/model/task/ids/ids.ts'
import type { FoundRun } from '../../src/model/task/search.ts'
import { isFailed, RUN_ENDS } from '../../src/model/task/states.ts'
import type { RunCount, RunView } from '../../src/model/task/views.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'
import { useLoaded, useMesh } from '../data/mesh.ts'
import { outcomeSummary } from '../overview/outcome-summary.ts'
import { Chart } from '../parts/chart.tsx'
import { type Column, TableHead } from '../parts/columns.tsx'
import { Filters, SearchBox, setFilter, useSearchText } from '../parts/filters.tsx'
import { clockText, dateText, formatDuration, nodeText, numberText, resultText } from '../parts/format.ts'
import { isCrontabTask, labelOf, labelOfRun, payloadBeside } from '../parts/labels.ts'
import { OutcomeIcon } from '../parts/marks.tsx'
import { findMatch, MatchText } from '../parts/match.tsx'
import { latenessOf, outcomeOf } from '../parts/outcomes.ts'
import { ErrorBanner, Loading, useNow } from '../parts/parts.tsx'
import { hrefOf, type Route } from '../route.ts'
import { BulkOperations } from '../tasks/bulk-operations.tsx'
import { FailureGroups } from './error-card.tsx'
import { useFailures } from './error-groups.ts'
import { PERIODS, periodOf } from './periods.ts'
import { RunSearch } from './run-search.tsx'

const PAGE_SIZE = 50
const COMMAND_TASKS_LOADED_MAX = 1000
const HOUR_MS = 3_600_000

export function Runs({ place }: { place: Route }): JSX.Element {
  const mesh = useMesh()
  const now = useNow(10_000)
  const { state = '', task = '', name = '', tag = '', node = '', failure = '' } = place.query
  const when = PERIODS.find(({ id }) => id === place.query.when)?.id ?? 'day'
  const key = JSON.stringify([when, state, task, name, tag, node, failure])
  const own = Object.entries({ state, task, name, tag, node, failure }).filter(([, text]) => text !== '')
  const q = useSearchText(place)
  const [pages, setPages] = useState({ key, count: 1 })
  const count = pages.key === key ? pages.count : 1
  const { since, until } = periodOf(when, now)
  const period = { since: String(since), ...(until !== undefined && { until: String(until) }) }
  const listed = useLoaded(
    `runs ${key} ${count}`,
    signal => mesh.runsWithPayloads({ ...period, ...Object.fromEntries(own) }, PAGE_SIZE * count, signal),
    15_000,
    affectsRuns,
  )
  const counts = useLoaded(`counts ${when}`, signal => mesh.counts(period, signal), 15_000, affectsRuns)
  const scope = { since: period.since, name: name || undefined, tag: tag || undefined }
  const failures = useFailures(scope)
  // Sort again, because runs can finish during the query.
  const runs = listed.value?.items.toSorted(newestFirst) ?? []
  const labels = useCommandLabels(runs)
  // The groups extend to now, so they do not describe a period that has ended. The counts ignore the filters.
  const unresolved = until === undefined && name + tag === '' ? failures.value : undefined
  const again = (): void => {
    for (const part of [listed, counts, failures]) part.again()
  }
  return (
    <main class="history">
      <h1>
        {counts.value === undefined
          ? 'Runs'
          : `${PERIODS.find(({ id }) => id === when)?.words ?? `Since ${clockText(since)}`}, ${outcomeSummary(counts.value, unresolved?.failures ?? [], unresolved?.isWhole === true)}`}
      </h1>
      <nav aria-label="Period">
        {PERIODS.map(({ id, title }) => (
          <a
            key={id}
            href={hrefOf('runs', undefined, { ...place.query, when: id })}
            aria-current={id === when ? 'page' : undefined}
          >
            {title}
          </a>
        ))}
      </nav>
      <ErrorBanner {...counts} />
      {counts.value !== undefined && counts.value.length > 0 && (
        <HourlyChart counts={counts.value} since={since} until={until ?? now} />
      )}
      <BulkOperations now={now} ended={again} />
      <FailureGroups failures={{ ...failures, again }} scope={scope} now={now} />
      <section aria-labelledby="all">
        <h2 id="all">All runs</h2>
        <Filters
          place={place}
          title="Outcome"
          states={RUN_ENDS}
          behind={
            <>
              <NodeFilter place={place} />
              {failure !== '' && (
                <a class="button" href={hrefOf('runs', undefined, { ...place.query, failure: undefined })}>
                  Include other runs
                </a>
              )}
            </>
          }
        >
          <label>
            Exact task ID
            <input
              type="search"
              value={task}
              onInput={event => setFilter(place, 'task', event.currentTarget.value.trim())}
            />
          </label>
          <SearchBox place={place} label="Search by ID, key or contents" />
        </Filters>
        {q !== '' && (
          <RunSearch
            key={`${key} ${q}`}
            filter={{ ...periodOf(when, now), ...Object.fromEntries(own), text: q }}
            now={now}
            table={found => <Table runs={found} labels={labels} search={q} now={now} />}
          />
        )}
        {q === '' && <ErrorBanner {...listed} />}
        {q === '' && listed.value === undefined && <Loading error={listed.error} />}
        {q === '' && listed.value?.items.length === 0 && (
          <p class="soft nothing">
            {own.length === 0 ? 'No runs finished in this period.' : 'No runs match the filters.'}
          </p>
        )}
        {q === '' && runs.length > 0 && <Table runs={runs} labels={labels} now={now} />}
        {q === '' && listed.value?.after != null && PAGE_SIZE * count < 1000 && (
          <p class="more">
            <button type="button" onClick={() => setPages({ key, count: count + 1 })}>
              Show more
            </button>
          </p>
        )}
      </section>
    </main>
  )
}

const affectsRuns = ({ type }: MeshEvent): boolean => type === 'failing' || type === 'gap'

/** Fetches the commands of crontab tasks by task ID, if the history has not retained the payloads of their runs. */
function useCommandLabels(runs: readonly FoundRun[]): ReadonlyMap<string, string> {
  const mesh = useMesh()
  const isNeeded = runs.some(({ task, payload }) => isCrontabTask(task) && payload === undefined)
  const { value = [] } = useLoaded(
    `commands ${isNeeded}`,
    async signal =>
      isNeeded
        ? (await mesh.tasks({ name: 'command' }, COMMAND_TASKS_LOADED_MAX, undefined, signal)).items
        : [],
    60_000,
  )
  return new Map(value.map(task => [task.id, labelOf(task)]))
}

function newestFirst(a: RunView, b: RunView): number {
  return (b.endedAt ?? b.scheduledAt) - (a.endedAt ?? a.scheduledAt)
}

function outcomeKey({ id, endedAt }: RunView): string {
  return `${id} ${endedAt}`
}

/** A dropdown that filters runs by node. It includes the node named in the URL, even if that node has left the mesh. */
function NodeFilter({ place }: { place: Route }): JSX.Element | null {
  const { calls } = useMesh()
  const { node = '' } = place.query
  const { value = [] } = useLoaded(
    'nodes',
    async signal => {
      const { mesh, store } = await calls.status({ signal })
      return mesh === null
        ? [store]
        : [...new Set(mesh.stores.flatMap(each => (each.role === 'standby' ? [] : each.node)))]
    },
    300_000,
  )
  const nodes = value.some(each => each.endsWith(node)) ? value : [...value, node]
  if (nodes.length < 2) return null
  return (
    <label>
      Node
      <select value={node} onChange={event => setFilter(place, 'node', event.currentTarget.value)}>
        <option value="">all</option>
        {nodes.map(each => (
          <option key={each} value={shortNode(each)}>
            {nodeText(each)}
          </option>
        ))}
      </select>
    </label>
  )
}

const UNSUCCESSFUL_STATES = ['failed', 'missed', 'unknown'] as const

function HourlyChart({
  counts,
  since,
  until,
}: {
  counts: readonly RunCount[]
  since: number
  until: number
}): JSX.Element {
  const first = Math.floor(since / HOUR_MS) * HOUR_MS
  const at = Array.from({ length: Math.ceil((until - first) / HOUR_MS) }, (_, i) => first + i * HOUR_MS)
  const byHour = Map.groupBy(counts, ({ hour }) => hour)
  const sum = (hour: number, ends: readonly (keyof RunCount)[]): number =>
    (byHour.get(hour) ?? []).reduce(
      (all, each) => all + ends.reduce((own, end) => own + Number(each[end]), 0),
      0,
    )
  const failed = at.map(hour => sum(hour, UNSUCCESSFUL_STATES) || null)
  return (
    <section class="card" aria-labelledby="hours">
      <h2 id="hours">Runs per hour</h2>
      <Chart
        at={at}
        series={[
          { label: 'finished', tone: 'run', values: at.map(hour => sum(hour, RUN_ENDS)), isFilled: true },
          { label: 'failed or missed', tone: 'bad', values: failed },
        ]}
        text={numberText}
        about={`Runs per hour over ${at.length} hours, peak ${Math.max(0, ...at.map(hour => sum(hour, RUN_ENDS)))}`}
      />
    </section>
  )
}

const COLUMNS: readonly Column[] = [
  { title: 'Finished', class: 'ended' },
  { title: 'Task', class: 'id' },
  { title: 'State', class: 'state' },
  { title: 'Handler', class: 'handler' },
  { title: 'Node', class: 'node' },
  { title: 'Result', class: 'result' },
  { title: 'Duration', class: 'end' },
]

function Table({
  runs,
  labels,
  search = '',
  now,
}: {
  runs: readonly RunView[]
  /** Display labels by task ID. */
  labels: ReadonlyMap<string, string>
  search?: string
  now: number
}): JSX.Element {
  return (
    <table class="tasks past-runs">
      <TableHead columns={COLUMNS} />
      <tbody>
        {runs.map(run => (
          <Row
            key={outcomeKey(run)}
            run={run}
            label={labels.get(run.task) ?? labelOfRun(run)}
            search={search}
            now={now}
          />
        ))}
      </tbody>
    </table>
  )
}

function Row({
  run,
  label,
  search,
  now,
}: {
  run: FoundRun
  label: string
  search: string
  now: number
}): JSX.Element {
  const { id, task, name, node, state, error, payload, scheduledAt, startedAt, endedAt } = run
  const outcome = outcomeOf(run)
  const match = findMatch(
    { payload, meta: run.meta, result: run.result, error: error?.message, id: task },
    search,
  )
  const word = state === 'cancelled' && isCleanUpId(task) ? 'clean-up ended' : state
  return (
    <tr>
      <td class="ended soft">{dateText(endedAt ?? scheduledAt, now)}</td>
      <td class="id">
        <a
          href={hrefOf('tasks', task, { run: id, ended: isFailed(run) ? String(endedAt) : undefined })}
          title={id}
        >
          {label}
        </a>{' '}
        {match === undefined ? (
          <span class="soft">{payloadBeside(label, payload)}</span>
        ) : (
          <MatchText {...match} />
        )}
      </td>
      <td class="state">
        <OutcomeIcon
          outcome={outcome}
          word={outcome === 'late' ? `${formatDuration(latenessOf(run) ?? 0)} late` : word}
          isNamed
        />
      </td>
      <td class="handler soft" title={name}>
        {name}
      </td>
      <td class="node soft" title={node}>
        {node === undefined ? '' : nodeText(node, run.worker)}
      </td>
      <td class={error === undefined ? 'result soft' : 'result'} title={resultText(run)}>
        {resultText(run)}
      </td>
      <td class="end soft">
        {startedAt === null || endedAt === null ? '' : formatDuration(endedAt - startedAt)}
      </td>
    </tr>
  )
}
