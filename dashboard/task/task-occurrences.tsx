/**
 * Charts a task's past and upcoming occurrences, with the outcome and scheduling lag of each run. A list repeats the
 * runs for keyboard and screen reader users.
 */

import type { JSX } from 'preact'
import type { Precision } from '../../src/model/task/policy/policy.ts'
import type { RunView } from '../../src/model/task/views.ts'
import { useLoaded, useMesh } from '../data/mesh.ts'
import { dateText, formatDuration } from '../parts/format.ts'
import { Legend, OutcomeIcon, OutcomeShape } from '../parts/marks.tsx'
import { latenessOf, OUTCOMES, type Outcome, outcomeOf } from '../parts/outcomes.ts'
import { useWidth } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { ExplainTimeForm } from './explain-time-form.tsx'

const CHART_POINTS_MAX = 40
const UPCOMING_POINTS_MAX = 6
/** The maximum number of retried runs that are checked for a lost attempt. */
const EXPLAINED_RUNS_MAX = 8
const LISTED_RUNS = 8
const HEIGHT = 150
const BASELINE_Y = 116
/** The room that a date needs beside the label "now". */
const DATE_LABEL_PX = 130
const MARGIN_LEFT = 44

export function TaskOccurrences({
  id,
  runs,
  next,
  chosen,
  chosenAt,
  precision,
  now,
}: {
  id: string
  runs: readonly RunView[]
  next: readonly number[]
  chosen: RunView | undefined
  /** The selected time, which need not have a run. */
  chosenAt: number | undefined
  precision: Precision | undefined
  now: number
}): JSX.Element {
  const [containerRef, width] = useWidth<HTMLDivElement>()
  const places = Math.max(6, Math.min(CHART_POINTS_MAX, Math.floor((width - MARGIN_LEFT) / 18)))
  const upcoming = next.slice(0, Math.min(UPCOMING_POINTS_MAX, Math.floor(places / 4)))
  const shown = runs.slice(0, places - upcoming.length).reverse()
  const step = (width - MARGIN_LEFT) / Math.max(12, shown.length + upcoming.length)
  const nowX = MARGIN_LEFT + step * shown.length
  const top = Math.max(1000, ...shown.map(run => latenessOf(run) ?? 0))
  const yOf = (ms: number): number => BASELINE_Y - (Math.log10(Math.max(1, ms)) / Math.log10(top * 1.5)) * 100
  const marks = [1, 10, 100, 1000, 60_000, 3_600_000, 86_400_000].filter(ms => ms <= top)
  const twice = useDuplicateStarts(shown)
  const outcome = (run: RunView): Outcome => (twice.has(run.id) ? 'twice' : outcomeOf(run, precision))
  const seen = new Set<Outcome>([...shown.map(outcome), ...(upcoming.length > 0 ? (['next'] as const) : [])])
  const around = runs.findIndex(run => run.id === chosen?.id)
  const from = Math.max(0, Math.min(around - 3, runs.length - LISTED_RUNS))
  const oldest = shown[0]
  const last = upcoming.at(-1) ?? (shown.length > 8 ? shown.at(-1)?.scheduledAt : undefined)
  return (
    <section aria-labelledby="past">
      <h2 id="past">
        {shown.length < 2 ? 'Runs' : `Last ${shown.length} runs`}
        {upcoming.length > 0 && shown.length > 1 && ' and upcoming runs'}{' '}
        <span>scheduling lag and outcome</span>
      </h2>
      <div class="card">
        <div ref={containerRef}>
          {width > 0 && (
            <svg class="past" width={width} height={HEIGHT} aria-hidden="true">
              {marks.map(ms => (
                <g key={ms}>
                  <line class="grid" x1={MARGIN_LEFT} x2={width} y1={yOf(ms)} y2={yOf(ms)} />
                  <text x={0} y={yOf(ms) + 4}>
                    {formatDuration(ms)}
                  </text>
                </g>
              ))}
              {shown.map((run, i) => {
                const [x, y] = [MARGIN_LEFT + step * (i + 0.5), yOf(latenessOf(run) ?? 1)]
                return (
                  <a key={run.id} href={hrefOf('tasks', id, { run: run.id })} tabindex={-1}>
                    <title>{dateText(run.scheduledAt, now)}</title>
                    <rect class="hit" x={x - step / 2} y={0} width={step} height={BASELINE_Y + 8} />
                    {run.id === chosen?.id && <circle class="chosen" cx={x} cy={y} r={9} />}
                    <OutcomeShape outcome={outcome(run)} x={x} y={y} size={4.4} />
                  </a>
                )
              })}
              {upcoming.length > 0 && (
                <>
                  <line class="now" x1={nowX} x2={nowX} y1={4} y2={BASELINE_Y + 8} />
                  <text class="ink" x={nowX} y={HEIGHT - 4} text-anchor="middle">
                    now
                  </text>
                </>
              )}
              {upcoming.map((at, i) => {
                const x = nowX + step * (i + 0.5)
                return (
                  <a key={at} href={hrefOf('tasks', id, { at: String(at) })} tabindex={-1}>
                    <title>{dateText(at, now)}</title>
                    <rect class="hit" x={x - step / 2} y={0} width={step} height={BASELINE_Y + 8} />
                    {at === chosenAt && <circle class="chosen" cx={x} cy={yOf(1)} r={9} />}
                    <OutcomeShape outcome="next" x={x} y={yOf(1)} size={4.4} />
                  </a>
                )
              })}
              {oldest !== undefined && (upcoming.length === 0 || step * shown.length > DATE_LABEL_PX) && (
                <text x={MARGIN_LEFT} y={HEIGHT - 4}>
                  {dateText(oldest.scheduledAt, now)}
                </text>
              )}
              {last !== undefined && step * upcoming.length > DATE_LABEL_PX && (
                <text x={nowX + step * upcoming.length} y={HEIGHT - 4} text-anchor="end">
                  {dateText(last, now)}
                </text>
              )}
            </svg>
          )}
        </div>
        <Legend outcomes={OUTCOMES.filter(outcome => seen.has(outcome)).reverse()} />
        <ol class="list runs">
          {runs.slice(from, from + LISTED_RUNS).map(run => {
            const lateMs = latenessOf(run)
            const lasted =
              run.startedAt === null || run.endedAt === null ? undefined : run.endedAt - run.startedAt
            return (
              <li key={run.id}>
                <a
                  href={hrefOf('tasks', id, { run: run.id })}
                  aria-current={run.id === chosen?.id ? 'true' : undefined}
                >
                  {dateText(run.scheduledAt, now)}
                </a>
                <span>
                  {lateMs !== undefined && lateMs >= 1000 && `${formatDuration(lateMs)} late, `}
                  {lasted !== undefined && `took ${formatDuration(lasted)}`}
                </span>
                <OutcomeIcon outcome={outcome(run)} isNamed />
              </li>
            )
          })}
        </ol>
        <p class="more">
          <a href={hrefOf('runs', undefined, { task: id, when: 'week' })}>All runs in the last 7 days</a>
        </p>
        <ExplainTimeForm id={id} />
      </div>
    </section>
  )
}

/**
 * Finds the runs that started twice because an attempt was lost. This needs `explain`, because a run records only its
 * attempt count.
 */
function useDuplicateStarts(runs: readonly RunView[]): ReadonlySet<string> {
  const { calls } = useMesh()
  const ids = runs
    .flatMap(({ id, attempt, endedAt }) => (attempt > 1 && endedAt !== null ? [id] : []))
    .slice(-EXPLAINED_RUNS_MAX)
  const { value = [] } = useLoaded(
    `twice ${ids.join()}`,
    signal =>
      Promise.all(
        ids.map(async id => {
          const { reasons } = await calls.explain(id, undefined, { signal })
          return reasons.some(({ code }) => code === 'ran-twice') ? [id] : []
        }),
      ),
    3_600_000,
  )
  return new Set(value.flat())
}
