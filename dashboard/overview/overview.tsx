/** The Overview view: a health summary, the queues, current issues, the timeline, charts and the nodes. */

import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { RUN_ENDS } from '../../src/model/task/states.ts'
import type { RunView, TaskView } from '../../src/model/task/views.ts'
import { type Page, useLoaded, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { Nodes } from '../mesh/nodes.tsx'
import { Chart } from '../parts/chart.tsx'
import { clockText, formatDuration, numberText, pluralize, relativeTimeText } from '../parts/format.ts'
import { titleOf } from '../parts/labels.ts'
import { ErrorBanner, Loading, useNow } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { periodOf } from '../runs/periods.ts'
import { BulkOperations } from '../tasks/bulk-operations.tsx'
import { IssueList } from './issue-card.tsx'
import { Limits } from './limits.tsx'
import { useOverviewData } from './overview-data.ts'
import { Queues } from './queues.tsx'
import { type LastHourStats, RECENT_WINDOW_MS, RecentRuns } from './recent-runs.ts'
import { Timeline } from './timeline.tsx'
import { nextOccurrences, timelineRows } from './timeline-rows.ts'

const ROWS_SHOWN = 10
const HISTORY_PAGE_SIZE = 1000
/** The maximum number of run history pages to load. The chart of the lag starts at the oldest loaded run. */
const HISTORY_PAGES = 5
const RELOAD_THROTTLE_MS = 20_000

export function Overview(): JSX.Element {
  const now = useNow()
  const { queues, meshStatus, tasks, listed, issues, headline, again } = useOverviewData(now)
  const { status, ring = null } = meshStatus.value ?? {}
  const recent = useRecentRuns()
  const span = { from: now - RECENT_WINDOW_MS, to: now + RECENT_WINDOW_MS }
  const lines = timelineRows(listed, recent.all(), span)
  const mesh = useMesh()
  const counted = useLoaded('runs per minute', signal => mesh.runsPerMinute(signal), 10_000).value
  const minutes = recent.minutes(now, counted)
  const total = recent.total(now, counted)
  const since =
    recent.from > now - RECENT_WINDOW_MS + 60_000 ? `since ${clockText(recent.from)}` : 'last hour'
  const isComplete = counted?.isWhole === true
  const busiest = Math.max(0, ...minutes.map(({ ended }) => ended ?? 0))
  const isEmpty = tasks.value?.after === null && listed.length === 0 && total.ended === 0
  return (
    <main class="overview">
      <header class="top">
        <h1>{headline}</h1>
        <p class="soft">
          {isComplete ? lastHourText(total) : <CountedRuns now={now} />} <NextTask tasks={listed} now={now} />
        </p>
      </header>
      <ErrorBanner {...meshStatus} />
      {(queues.value?.length !== 0 || queues.value.partial) && (
        <Queues queues={queues} status={status} changed={again} />
      )}
      <IssueList needs={issues} again={again} />
      <BulkOperations now={now} ended={again} />
      <div class="wide">
        {isEmpty && <GettingStarted />}
        {!isEmpty && (
          <section aria-labelledby="around">
            <h2 id="around">Timeline</h2>
            <ErrorBanner {...tasks} />
            <div class="card">
              {lines.length === 0 && tasks.value === undefined ? (
                <Loading error={tasks.error} />
              ) : lines.length === 0 ? (
                <p class="soft">No runs in the last hour, and none scheduled in the next hour.</p>
              ) : (
                <Timeline lines={lines.slice(0, ROWS_SHOWN)} span={span} now={now} />
              )}
              {lines.length > ROWS_SHOWN && (
                <p class="more">
                  <a href={hrefOf('tasks')}>Show all tasks</a>
                </p>
              )}
            </div>
          </section>
        )}
        {/* Hide the charts when there is no data. */}
        <div class="two" hidden={isEmpty}>
          <section class="card" aria-labelledby="rate">
            <h2 id="rate">
              Runs per minute <span>{isComplete ? 'last hour' : 'last hour, may be incomplete'}</span>
            </h2>
            <p class="big">
              {numberText(minutes.at(-1)?.ended ?? 0)}{' '}
              <span>
                so far this minute, {numberText(minutes.at(-2)?.ended ?? 0)} the minute before, peak{' '}
                {numberText(busiest)}
              </span>
            </p>
            <Chart
              at={minutes.map(({ at }) => at)}
              series={[
                { label: 'finished', tone: 'run', values: minutes.map(({ ended }) => ended), isFilled: true },
                { label: 'failed', tone: 'bad', values: minutes.map(({ failed }) => failed || null) },
              ]}
              text={numberText}
              about={`${pluralize(total.ended, 'run')} finished in the last hour, ${numberText(total.failed)} failed, peak ${busiest} per minute`}
            />
          </section>
          <section class="card" aria-labelledby="late">
            <h2 id="late">
              Scheduling lag <span>{total.isWhole ? since : `${since}, a sample`}</span>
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
        <Limits limits={status?.limits ?? []} now={now} />
        {status === undefined ? <Loading error={meshStatus.error} /> : <Nodes status={status} ring={ring} />}
        <UpcomingTasks tasks={listed} now={now} />
      </aside>
    </main>
  )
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
          HISTORY_PAGE_SIZE,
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

function lastHourText(total: LastHourStats): string {
  if (total.ended === 0) return 'No runs finished in the last hour.'
  return `${pluralize(total.ended, 'run')} in the last hour${punctualityText(total)}.`
}

/** The server's count of recent runs, for the time in which the counts per minute are incomplete. */
function CountedRuns({ now }: { now: number }): JSX.Element | null {
  const mesh = useMesh()
  const { since } = periodOf('hour', now)
  const { value } = useLoaded(
    `run counts ${since}`,
    signal => mesh.counts({ since: String(since) }, signal),
    10_000,
    ({ type }) => type === 'run',
  )
  if (value === undefined) return null
  const count = value.flatMap(hour => RUN_ENDS.map(end => hour[end])).reduce((sum, each) => sum + each, 0)
  return (
    <>
      <a href={hrefOf('runs', undefined, { when: 'hour' })}>{pluralize(count, 'run')}</a> since{' '}
      {clockText(since)}.
    </>
  )
}

function NextTask({ tasks, now }: { tasks: readonly TaskView[]; now: number }): JSX.Element | null {
  const next = tasks
    .filter(({ nextAt, state }) => nextAt !== null && nextAt > now && state !== 'paused')
    .sort((a, b) => (a.nextAt ?? 0) - (b.nextAt ?? 0))[0]
  if (next === undefined) return null
  return (
    <>
      Next: <a href={hrefOf('tasks', next.id)}>{titleOf(next)}</a>{' '}
      {relativeTimeText(next.nextAt as number, now)}.
    </>
  )
}

function punctualityText({ isWhole, ended, onTime, latest }: LastHourStats): string {
  if (onTime === null || !isWhole) return ''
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
        label: titleOf(task),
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
