/** The Runs view: the finished runs of all tasks in a period, with failures grouped by error. */

import type { JSX } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import { shortNode } from '../src/lib/text.ts'
import { RUN_ENDS } from '../src/model/task/states.ts'
import type { RunCount, RunView } from '../src/model/task/views.ts'
import { Chart } from './chart.tsx'
import { type Column, TableHead } from './columns.tsx'
import { ErrorCard } from './error-card.tsx'
import { errorGroups } from './error-groups.ts'
import { Filters, SearchBox, setFilter, useSearchText } from './filters.tsx'
import { clockText, dateText, formatDuration, nodeText, numberText, shortJson } from './format.ts'
import { isCrontabTask, labelOf } from './labels.ts'
import { OutcomeIcon } from './marks.tsx'
import { type Page, useLoaded, useMesh } from './mesh.ts'
import { outcomeSummary } from './outcome-summary.ts'
import { latenessOf, outcomeOf } from './outcomes.ts'
import { ErrorBanner, Loading, useNow } from './parts.tsx'
import { PERIODS, periodOf } from './periods.ts'
import { hrefOf, type Route } from './route.ts'
import { RunSearch } from './run-search.tsx'

const PAGE_SIZE = 50
const FAILURES_LOADED_MAX = 1000
const COMMAND_TASKS_LOADED_MAX = 1000
const HOUR_MS = 3_600_000

export function Runs({ place }: { place: Route }): JSX.Element {
  const mesh = useMesh()
  const now = useNow(10_000)
  const { state = '', task = '', name = '', tag = '', node = '' } = place.query
  const when = PERIODS.find(({ id }) => id === place.query.when)?.id ?? 'day'
  const key = JSON.stringify([when, state, task, name, tag, node])
  const own = Object.entries({ state, task, name, tag, node }).filter(([, text]) => text !== '')
  const q = useSearchText(place)
  const [pages, setPages] = useState({ key, count: 1 })
  const count = pages.key === key ? pages.count : 1
  const { value, at, error, again } = useLoaded(
    `runs ${key} ${count}`,
    async signal => {
      const { since, until } = periodOf(when, Date.now())
      const period = { since: String(since), ...(until !== undefined && { until: String(until) }) }
      const endedAs = (end: string): Promise<Page<RunView>> =>
        mesh.history({ ...period, state: end, retried: 'false' }, FAILURES_LOADED_MAX, undefined, signal)
      const [listed, failures, lost, counts] = await Promise.all([
        mesh.history({ ...period, ...Object.fromEntries(own) }, PAGE_SIZE * count, undefined, signal),
        endedAs('failed'),
        endedAs('unknown'),
        mesh.counts(period, signal),
      ])
      // A run has only its task's ID, so fetch the tasks to label crontab runs with their commands.
      const isNamed = !listed.items.some(run => isCrontabTask(run.task))
      const commands = isNamed
        ? []
        : (await mesh.tasks({ name: 'command' }, COMMAND_TASKS_LOADED_MAX, undefined, signal)).items
      const labels = new Map(commands.map(task => [task.id, labelOf(task)]))
      const isWhole = failures.after === null && lost.after === null
      // Sort again, because runs can finish during the query and because two lists are merged.
      const items = listed.items.toSorted(newestFirst)
      const failed = [...failures.items, ...lost.items].sort(newestFirst)
      return { listed: { ...listed, items }, failures: failed, isWhole, counts, labels, since, until }
    },
    15_000,
    event => event.type === 'failing' || event.type === 'gap',
  )
  // The failures that the user has just retried. They are hidden without waiting for the next reload.
  const [driven, setDriven] = useState<ReadonlySet<string>>(new Set())
  const groups = useMemo(
    () => errorGroups((value?.failures ?? []).filter(run => !driven.has(outcomeKey(run)))),
    [value, driven],
  )
  const markRetried = (runs: readonly RunView[]): void => {
    setDriven(before => new Set([...before, ...runs.map(outcomeKey)]))
    again()
  }
  return (
    <main class="history">
      <h1>
        {value === undefined
          ? 'Runs'
          : `${PERIODS.find(({ id }) => id === when)?.words ?? `Since ${clockText(value.since)}`}, ${outcomeSummary(value.counts, groups, value.isWhole)}`}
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
      <ErrorBanner error={error} at={at} again={again} />
      {value === undefined && <Loading error={error} />}
      {value !== undefined && value.counts.length > 0 && (
        <HourlyChart counts={value.counts} since={value.since} until={value.until ?? now} />
      )}
      {groups.length > 0 && (
        <section aria-labelledby="errors">
          <h2 id="errors">
            Failed runs{' '}
            <span>
              {value?.isWhole === true
                ? 'grouped by error'
                : `latest ${numberText(FAILURES_LOADED_MAX)}, grouped by error`}
            </span>
          </h2>
          <ul class="errors">
            {groups.map(group => (
              <ErrorCard key={group.key} group={group} now={now} driven={markRetried} />
            ))}
          </ul>
        </section>
      )}
      <section aria-labelledby="all">
        <h2 id="all">All runs</h2>
        <Filters place={place} title="Outcome" states={RUN_ENDS} behind={<NodeFilter place={place} />}>
          <label>
            Task ID contains
            <input
              type="search"
              value={task}
              onInput={event => setFilter(place, 'task', event.currentTarget.value.trim())}
            />
          </label>
          <SearchBox place={place} label="Search by key or contents" />
        </Filters>
        {q !== '' && (
          <RunSearch
            key={`${key} ${q}`}
            filter={{ ...periodOf(when, now), ...Object.fromEntries(own), text: q }}
            now={now}
            table={runs => <Table runs={runs} labels={value?.labels ?? new Map()} now={now} />}
          />
        )}
        {q === '' && value?.listed.items.length === 0 && (
          <p class="soft nothing">
            {value.counts.length === 0 ? 'No runs finished in this period.' : 'No runs match the filters.'}
          </p>
        )}
        {q === '' && value !== undefined && value.listed.items.length > 0 && (
          <Table runs={value.listed.items} labels={value.labels} now={now} />
        )}
        {q === '' && value?.listed.after != null && PAGE_SIZE * count < 1000 && (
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
  now,
}: {
  runs: readonly RunView[]
  /** Display labels by task ID. A task without an entry is shown by its ID. */
  labels: ReadonlyMap<string, string>
  now: number
}): JSX.Element {
  return (
    <table class="tasks past-runs">
      <TableHead columns={COLUMNS} />
      <tbody>
        {runs.map(run => (
          <Row key={outcomeKey(run)} run={run} label={labels.get(run.task) ?? run.task} now={now} />
        ))}
      </tbody>
    </table>
  )
}

function Row({ run, label, now }: { run: RunView; label: string; now: number }): JSX.Element {
  const { id, task, name, node, state, error, result, scheduledAt, startedAt, endedAt } = run
  const outcome = outcomeOf(run)
  const resultText = error?.message ?? (result == null ? '' : shortJson(result, 120))
  return (
    <tr>
      <td class="ended soft">{dateText(endedAt ?? scheduledAt, now)}</td>
      <td class="id">
        <a href={hrefOf('tasks', task, { run: id })} title={id}>
          {label}
        </a>
      </td>
      <td class="state">
        <OutcomeIcon
          outcome={outcome}
          word={outcome === 'late' ? `${formatDuration(latenessOf(run) ?? 0)} late` : state}
          isNamed
        />
      </td>
      <td class="handler soft">{name}</td>
      <td class="node soft" title={node}>
        {node === undefined ? '' : nodeText(node, run.worker)}
      </td>
      <td class={error === undefined ? 'result soft' : 'result'} title={resultText}>
        {resultText}
      </td>
      <td class="end soft">
        {startedAt === null || endedAt === null ? '' : formatDuration(endedAt - startedAt)}
      </td>
    </tr>
  )
}
