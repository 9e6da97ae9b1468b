/** The rate and concurrency limits, with their current usage. */

import { Fragment, type JSX } from 'preact'
import type { LimitView } from '../../src/model/task/views.ts'
import { numberText, relativeTimeText } from '../parts/format.ts'

export function Limits({ limits, now }: { limits: readonly LimitView[]; now: number }): JSX.Element | null {
  if (limits.length === 0) return null
  return (
    <section aria-labelledby="limits">
      <h2 id="limits">Limits</h2>
      <dl class="card facts">
        {limits.map(limit => (
          <Fragment key={`${limit.name}/${limit.per}/${limit.tenant}`}>
            <dt>
              {limit.name}
              {limit.tenant !== undefined && `, tenant ${limit.tenant}`}
            </dt>
            <dd>
              {boundsText(limit)}
              {notesOf(limit, now).map(note => (
                <div key={note} class="soft small">
                  {note}
                </div>
              ))}
            </dd>
          </Fragment>
        ))}
      </dl>
    </section>
  )
}

function boundsText({ rate, concurrency, waitingMax, per, tenant }: LimitView): string {
  const bounds = [rate, concurrency && `${concurrency} at a time`, waitingMax && `queue of ${waitingMax}`]
  return (
    (bounds.filter(Boolean).join(', ') || 'paused') +
    (per === 'tenant' && tenant === undefined ? ' per tenant' : '')
  )
}

function notesOf(
  { running, waiting, handlers = [], changedUntil, concurrencyChangedUntil, paused }: LimitView,
  now: number,
): string[] {
  const notes = [`${numberText(running)} running, ${numberText(waiting)} throttled`]
  if (handlers.length > 0) notes.push(`used by ${handlers.join(', ')}`)
  for (const [bound, until] of Object.entries({ rate: changedUntil, concurrency: concurrencyChangedUntil }))
    if (until === null) notes.push(`${bound} changed until reset`)
    else if (until !== undefined) notes.push(`${bound} change expires ${relativeTimeText(until, now)}`)
  return paused === undefined ? notes : [...notes, paused]
}
