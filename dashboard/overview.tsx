/** The Overview view: a health summary, current issues, the timeline, charts and the nodes. */

import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type { RingView, RunView, StatusView, TaskView } from '../src/model/task/views.ts'
import type { MeshEvent } from '../src/model/wire/events.ts'
import { Chart } from './chart.tsx'
import { clockText, formatDuration, issuesText, numberText, pluralize, relativeTimeText } from './format.ts'
import { IssueList } from './issue-card.tsx'
import { failingTasks, findIssues, findRecentlyFailed, type Issue } from './issues.ts'
import { labelOf } from './labels.ts'
import { Limits } from './limits.tsx'
import { type Page, useLoaded, useMesh } from './mesh.ts'
import { Nodes } from './nodes.tsx'
import { ErrorBanner, useNow } from './parts.tsx'
import { type LastHourStats, RECENT_WINDOW_MS, RecentRuns } from './recent-runs.ts'
import { useHasRole } from './role.tsx'
import { hrefOf } from './route.ts'
import { Timeline } from './timeline.tsx'
import { nextOccurrences, timelineRows } from './timeline-rows.ts'

const TASKS_LOADED_MAX = 1000
const DEAD_TASKS_LOADED_MAX = 200
const ROWS_SHOWN = 10
const ERRORS_LOADED_MAX = 5
/** The maximum number of run history pages to load. The charts start at the oldest loaded run. */
const HISTORY_PAGES = 5
const RELOAD_THROTTLE_MS = 20_000

interface OverviewData {
  /** The browser's time when the data was requested. */
  readonly at: number
  readonly status: StatusView
  readonly tasks: Page<TaskView>
  readonly dead: Page<TaskView>
  readonly failing: readonly TaskView[]
  readonly errors: ReadonlyMap<string, Error | undefined>
  readonly ring: RingView | null
}

const affectsOverview = ({ type }: MeshEvent): boolean =>
  type === 'scheduled' || type === 'failing' || type === 'no-worker' || type === 'member' || type === 'gap'

export function Overview(): JSX.Element {
  const mesh = useMesh()
  const now = useNow()
  const {
    value,
    at: knownAt,
    error,
    again,
  } = useLoaded<OverviewData>(
    'overview',
    async signal => {
      const at = Date.now()
      const [status, tasks, dead] = await Promise.all([
        mesh.calls.status({ signal }),
        mesh.tasks({}, TASKS_LOADED_MAX, undefined, signal),
        mesh.tasks({ state: 'dead' }, DEAD_TASKS_LOADED_MAX, undefined, signal),
      ])
      const ring = status.mesh === null ? null : await mesh.calls.ring(undefined, { signal })
      const others =
        tasks.after === null
          ? []
          : await findRecentlyFailed(
              {
                history: (filter, limit) => mesh.history(filter, limit, undefined, signal),
                task: id => mesh.calls.task(id, { signal }),
              },
              tasks.items,
            )
      const failing = failingTasks([...tasks.items, ...others])
      const ids = [dead.items, failing].flatMap(oneTaskIdPerHandler)
      const errors = await Promise.all(
        ids.map(async id => {
          const runs = await mesh.calls.runs(id, { limit: 5, signal })
          return [id, runs.find(run => run.error !== undefined)?.error as Error | undefined] as const
        }),
      )
      return { at, status, tasks, dead, failing, ring, errors: new Map(errors) }
    },
    10_000,
    affectsOverview,
  )
  const recent = useRecentRuns()
  if (value === undefined) {
    return (
      <main>
        <h1>{error === undefined ? 'Loading…' : 'Cannot load the mesh status.'}</h1>
        <ErrorBanner error={error} again={again} />
      </main>
    )
  }
  const { at, status, tasks, dead, failing, ring, errors } = value
  const needs = findIssues({
    status,
    ring,
    dead: dead.items,
    hasMoreDead: dead.after !== null,
    errors,
    failing,
    askedAt: at,
    now,
  })
  const span = { from: now - RECENT_WINDOW_MS, to: now + RECENT_WINDOW_MS }
  const lines = timelineRows(tasks.items, recent.all(), span)
  const minutes = recent.minutes(now)
  const total = recent.total(now)
  const since =
    recent.from > now - RECENT_WINDOW_MS + 60_000 ? `since ${clockText(recent.from)}` : 'last hour'
  const busiest = Math.max(0, ...minutes.map(({ ended }) => ended ?? 0))
  const isEmpty = tasks.items.length === 0 && total.ended === 0
  const open = tasks.items.flatMap(task => task.open)
  return (
    <main class="overview">
      <header class="top">
        <h1>{headline(value, needs, failing.length, isEmpty)}</h1>
        <p class="soft">
          <Summary tasks={tasks} total={total} since={since} now={now} />
        </p>
      </header>
      <ErrorBanner error={error} at={knownAt} again={again} />
      <IssueList needs={needs} again={again} />
      <div class="wide">
        {isEmpty && <GettingStarted />}
        {!isEmpty && (
          <section aria-labelledby="around">
            <h2 id="around">Timeline</h2>
            <div class="card">
              {lines.length === 0 ? (
                <p class="soft">No runs in the last hour, and none scheduled in the next hour.</p>
              ) : (
                <Timeline lines={lines.slice(0, ROWS_SHOWN)} span={span} now={now} />
              )}
              {lines.length > ROWS_SHOWN && (
                <p class="more">
                  <a href={hrefOf('tasks')}>{numberText(lines.length - ROWS_SHOWN)} more in the task list</a>
                </p>
              )}
            </div>
          </section>
        )}
        {/* Hide the charts when there is no data. */}
        <div class="two" hidden={isEmpty}>
          <section class="card" aria-labelledby="rate">
            <h2 id="rate">
              Runs per minute <span>{since}</span>
            </h2>
            <p class="big">
              {numberText(minutes.at(-2)?.ended ?? minutes.at(-1)?.ended ?? 0)}{' '}
              <span>in the last minute, peak {numberText(busiest)}</span>
            </p>
            <Chart
              at={minutes.map(({ at }) => at)}
              series={[
                { label: 'finished', tone: 'run', values: minutes.map(({ ended }) => ended), isFilled: true },
                { label: 'failed', tone: 'bad', values: minutes.map(({ failed }) => failed || null) },
              ]}
              text={numberText}
              about={`${pluralize(total.ended, 'run')} finished (${since}), ${numberText(total.failed)} failed, peak ${busiest} per minute`}
            />
          </section>
          <section class="card" aria-labelledby="late">
            <h2 id="late">
              Scheduling lag <span>{since}</span>
            </h2>
            <p class="big">
              {total.p50 === null ? 'No runs' : `p50: ${formatDuration(total.p50)}`}{' '}
              {total.p99 !== null && <span>p99: {formatDuration(total.p99)}</span>}
            </p>
            <Chart
              at={minutes.map(({ at }) => at)}
              series={[
                {
                  label: 'p99',
                  tone: 'late',
                  values: minutes.map(({ p99 }) => (p99 === null ? null : Math.max(1, p99))),
                },
                {
                  label: 'p50',
                  tone: 'ok',
                  values: minutes.map(({ p50 }) => (p50 === null ? null : Math.max(1, p50))),
                },
              ]}
              text={formatDuration}
              isLogarithmic
              about={
                total.p50 === null
                  ? 'No runs'
                  : `Scheduling lag: p50 ${formatDuration(total.p50)}, p99 ${formatDuration(total.p99 ?? 0)}`
              }
            />
          </section>
        </div>
      </div>
      <aside>
        <section aria-labelledby="states">
          <h2 id="states">Current state</h2>
          <dl class="card facts">
            <dt>
              <a href={hrefOf('tasks', undefined, { state: 'running' })}>running</a>
            </dt>
            <dd>{numberText(open.filter(({ state }) => state === 'running').length)}</dd>
            <dt>waiting</dt>
            <dd>{numberText(open.filter(({ state }) => state !== 'running').length)}</dd>
            <dt>
              <a href={hrefOf('tasks', undefined, { state: 'paused' })}>paused</a>
            </dt>
            <dd>{numberText(tasks.items.filter(({ state }) => state === 'paused').length)}</dd>
            <dt>
              <a href={hrefOf('tasks', undefined, { state: 'dead' })}>failed (dead)</a>
            </dt>
            <dd>
              {numberText(dead.items.length)}
              {dead.after !== null && '+'}
            </dd>
          </dl>
          {tasks.after !== null && (
            <p class="soft small">Based on the first {numberText(TASKS_LOADED_MAX)} tasks</p>
          )}
        </section>
        <Limits limits={status.limits ?? []} now={now} />
        <Nodes status={status} ring={ring} />
        <UpcomingTasks tasks={tasks.items} now={now} />
      </aside>
    </main>
  )
}

/**
 * Picks one failed task ID per handler, so that its error can be fetched. The tasks of one handler usually fail for the
 * same reason.
 */
function oneTaskIdPerHandler(failed: readonly TaskView[]): string[] {
  const groups = [...Map.groupBy(failed, ({ name }) => name).values()]
  return groups.slice(0, ERRORS_LOADED_MAX).flatMap(([first]) => first?.id ?? [])
}

/** Loads the last hour's runs and keeps them current from the event stream. */
function useRecentRuns(): RecentRuns {
  const mesh = useMesh()
  const recent = useRef<RecentRuns | undefined>(undefined)
  recent.current ??= new RecentRuns(Date.now())
  const isLoaded = useRef(false)
  const [, setCount] = useState(0)
  useEffect(() => {
    const runs = recent.current as RecentRuns
    const changed = (): void => setCount(count => count + 1)
    const ended = new AbortController()
    let loadedAt = 0
    let timer: ReturnType<typeof setTimeout> | undefined
    const load = async (): Promise<void> => {
      loadedAt = Date.now()
      const found: RunView[] = []
      let after: string | null = null
      for (let page = 0; page < HISTORY_PAGES && (page === 0 || after !== null); page++) {
        const next: Page<RunView> = await mesh.history(
          { since: '1h' },
          TASKS_LOADED_MAX,
          after ?? undefined,
          ended.signal,
        )
        found.push(...next.items)
        after = next.after
        runs.add(found)
        const oldest = after === null ? loadedAt - RECENT_WINDOW_MS : (found.at(-1)?.endedAt ?? loadedAt)
        runs.from = Math.min(runs.from, oldest)
        mesh.cache('recent runs', runs)
        isLoaded.current = true
        changed()
      }
    }
    // If the history cannot be loaded, the charts show only the runs from now on. The view reports connection errors
    // separately.
    load().catch(() => undefined)
    const unsubscribe = mesh.listen(events => {
      runs.applyEvents(events)
      changed()
      if (timer !== undefined || events.every(({ type }) => type !== 'gap')) return
      // Throttle the reloads, because a busy mesh causes many gaps in the event stream.
      timer = setTimeout(
        () => {
          timer = undefined
          load().catch(() => undefined)
        },
        Math.max(1000, loadedAt + RELOAD_THROTTLE_MS - Date.now()),
      )
    })
    return () => {
      ended.abort()
      clearTimeout(timer)
      unsubscribe()
    }
  }, [mesh])
  const known = isLoaded.current ? undefined : mesh.cachedIfOffline<RecentRuns>('recent runs')
  return known?.value ?? recent.current
}

function headline(
  { tasks, dead, status }: OverviewData,
  needs: readonly Issue[],
  failing: number,
  isEmpty: boolean,
): string {
  if (status.freeze !== undefined) return 'The mesh is frozen. No new runs start.'
  if (isEmpty)
    return needs.length === 0
      ? 'Nothing is scheduled yet.'
      : `Nothing is scheduled yet. ${issuesText(needs.length)}`
  const stuck = new Set([...dead.items.map(({ id }) => id), ...stuckTasks(tasks.items, status)])
  const healthy = tasks.items.filter(({ id }) => !stuck.has(id)).length - failing
  const count = `${tasks.after === null ? '' : 'More than '}${pluralize(healthy, 'task')}`
  if (needs.length === 0) return `${count}, no issues.`
  return `${count} ${healthy === 1 ? 'is' : 'are'} healthy. ${issuesText(needs.length)}`
}

function stuckTasks(tasks: readonly TaskView[], { withoutWorker, hanging = [] }: StatusView): string[] {
  const names = new Set(withoutWorker.map(({ name }) => name))
  const hang = new Set(hanging.map(({ task }) => task))
  return tasks
    .filter(({ id, name, open }) => hang.has(id) || (open.length > 0 && names.has(name)))
    .map(({ id }) => id)
}

function Summary({
  tasks,
  total,
  since,
  now,
}: {
  tasks: Page<TaskView>
  total: LastHourStats
  since: string
  now: number
}): JSX.Element {
  const next = tasks.items
    .filter(({ nextAt, state }) => nextAt !== null && nextAt > now && state !== 'paused')
    .sort((a, b) => (a.nextAt ?? 0) - (b.nextAt ?? 0))[0]
  return (
    <>
      {total.ended === 0 ? `No runs finished ${since === 'last hour' ? 'in the last hour' : since}. ` : null}
      {total.ended > 0 &&
        `${total.isWhole ? '' : 'At least '}${pluralize(total.ended, 'run')} ${since === 'last hour' ? 'in the last hour' : since}${punctualityText(total)}. `}
      {next !== undefined && (
        <>
          Next: <a href={hrefOf('tasks', next.id)}>{labelOf(next)}</a>{' '}
          {relativeTimeText(next.nextAt as number, now)}.
        </>
      )}
    </>
  )
}

function punctualityText({ ended, onTime, latest }: LastHourStats): string {
  if (onTime === null) return ''
  if (onTime === 1) return ended === 1 ? ', on time' : ', all on time'
  if (ended < 100) return `, maximum lag ${formatDuration(latest)}`
  // Round down, so that 100% appears only if every run was on time.
  return `, ${Math.floor(onTime * 1000) / 10}% started within 1s of their scheduled time`
}

function UpcomingTasks({ tasks, now }: { tasks: readonly TaskView[]; now: number }): JSX.Element | null {
  const next = tasks
    .flatMap(task =>
      nextOccurrences(task, Number.POSITIVE_INFINITY, 1).map(at => ({
        id: task.id,
        label: labelOf(task),
        at,
      })),
    )
    .filter(({ at }) => at > now)
    .sort((a, b) => a.at - b.at)
    .slice(0, 6)
  if (next.length === 0) return null
  return (
    <section aria-labelledby="coming">
      <h2 id="coming">Upcoming</h2>
      <ul class="card list">
        {next.map(({ id, label, at }) => (
          <li key={id}>
            <a href={hrefOf('tasks', id)}>{label}</a>
            <span>{relativeTimeText(at, now)}</span>
          </li>
        ))}
      </ul>
    </section>
  )
}

function GettingStarted(): JSX.Element {
  const may = useHasRole('worker')
  return (
    <section aria-labelledby="begin">
      <h2 id="begin">Get started</h2>
      <div class="card">
        <p>Schedule a task from your code:</p>
        <pre>
          {
            "await node.schedule({ id: 'report.daily', name: 'report', cron: '0 9 * * 1-5', tz: 'Europe/Paris' })"
          }
        </pre>
        <p>Or run an existing crontab:</p>
        <pre>carillon up --crontab /etc/crontab</pre>
        <p class="soft">New tasks appear here automatically.</p>
        {may && (
          <p class="acts">
            <a class="button main" href={hrefOf('schedule')}>
              Create a task
            </a>
          </p>
        )}
      </div>
    </section>
  )
}
