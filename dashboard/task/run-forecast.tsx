/** Shows when a waiting task is expected to start, what it waits for, and whether it will meet its deadline. */

import type { JSX } from 'preact'
import { useLoaded, useMesh } from '../data/mesh.ts'
import { dateText, relativeTimeText } from '../parts/format.ts'
import { humanizeTimesAndNodes } from '../runs/run-descriptions.ts'

/** Without `run`, the card describes the task's oldest unfinished run, or else its next run. */
export function RunForecastCard({
  task,
  run,
  now,
}: {
  task: string
  run: string | undefined
  now: number
}): JSX.Element | null {
  const id = run ?? task
  const { calls } = useMesh()
  const { value } = useLoaded(
    `forecast ${id}`,
    signal => calls.forecast(id, { signal }),
    5000,
    event => 'task' in event && event.task === task,
  )
  if (value === undefined || (value.position === null && value.doneBy === null)) return null
  const { position, startsAt, endsAt, blockedBy, doneBy, isPartial } = value
  const start = startsAt === null ? 'not known yet' : relativeTimeText(Math.max(now, startsAt), now)
  return (
    <section aria-labelledby="run-forecast">
      <h2 id="run-forecast">Forecast</h2>
      <dl class="card facts">
        {position !== null && (
          <>
            <dt>queue position</dt>
            <dd>{isPartial ? `${position} or later` : position}</dd>
            <dt>estimated start</dt>
            <dd>{start}</dd>
          </>
        )}
        {blockedBy !== null && (
          <>
            <dt>reason</dt>
            <dd>{humanizeTimesAndNodes(blockedBy.text, now)}</dd>
          </>
        )}
        {doneBy !== null && (
          <>
            <dt>deadline</dt>
            <dd>
              {dateText(doneBy, now)}
              {Math.max(now, endsAt ?? startsAt ?? 0) > doneBy && (
                <span class="bad">{now > doneBy ? ' (missed)' : ' (expected to be missed)'}</span>
              )}
            </dd>
          </>
        )}
      </dl>
    </section>
  )
}
