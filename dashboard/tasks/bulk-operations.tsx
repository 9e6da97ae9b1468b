/** The progress of running and recent bulk operations, including those that other users or the CLI started. */

import type { JSX } from 'preact'
import { useEffect, useRef } from 'preact/hooks'
import { type BulkView, unconfirmedText } from '../../src/model/task/bulk.ts'
import { useLoaded, useMesh } from '../data/mesh.ts'
import { dateText } from '../parts/format.ts'
import { OutcomeIcon } from '../parts/marks.tsx'
import { CallButton, ErrorBanner } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { filterText, progressText } from './bulk-texts.ts'

const ENDED_SHOWN_MS = 15 * 60_000
const ENDED_SHOWN_MAX = 2
const OUTCOME_BY_STATE = {
  running: 'running',
  stopping: 'waiting',
  completed: 'ok',
  stopped: 'none',
  failed: 'failed',
} as const

/** Calls `ended` when an operation ends, so that the view can reload its tasks. */
export function BulkOperations({ now, ended }: { now: number; ended: () => void }): JSX.Element | null {
  const { bulk } = useMesh().calls
  const { value, at, error, again } = useLoaded('bulk', signal => bulk.list({ signal }), 2000)
  const lastEndedAt = value?.reduce((last, { endedAt }) => Math.max(last, endedAt ?? 0), 0)
  const knownEndedAt = useRef(lastEndedAt)
  useEffect(() => {
    if (knownEndedAt.current !== undefined && knownEndedAt.current !== lastEndedAt) ended()
    knownEndedAt.current = lastEndedAt
  }, [lastEndedAt])
  const recent = value?.filter(({ endedAt }) => endedAt !== null && endedAt > now - ENDED_SHOWN_MS) ?? []
  const shown = [
    ...(value?.filter(({ endedAt }) => endedAt === null) ?? []),
    ...recent.slice(0, ENDED_SHOWN_MAX),
  ]
  if (shown.length === 0) return null
  return (
    <section class="operations" aria-labelledby="operations">
      <h2 id="operations">Bulk operations</h2>
      <ErrorBanner error={error} at={at} again={again} />
      <ul>
        {shown.map(operation => (
          <Operation key={operation.id} {...{ operation, now, again }} />
        ))}
      </ul>
    </section>
  )
}

function Operation({
  operation,
  now,
  again,
}: {
  operation: BulkView
  now: number
  again: () => void
}): JSX.Element {
  const { bulk } = useMesh().calls
  const {
    id,
    action,
    filter,
    state,
    rate,
    total,
    changed,
    skipped,
    rejected,
    rejections,
    startedAt,
    endedAt,
    error,
  } = operation
  return (
    <li class="need">
      <OutcomeIcon outcome={OUTCOME_BY_STATE[state]} word="" />
      <div>
        <h3>
          Bulk {action} {state}: {progressText(operation)}
        </h3>
        <p>
          Filter: {filterText(filter)}. Started at {dateText(startedAt, now)}
          {rate !== null && `, limited to ${rate}`}. {error} {unconfirmedText(operation)}
        </p>
        {endedAt === null && (
          <progress
            aria-label="Share of the tasks done"
            value={(changed + skipped + rejected) / Math.max(1, total ?? 1)}
          />
        )}
      </div>
      <div class="do">
        {state === 'running' && (
          <CallButton
            needs="operator"
            call={() => bulk.stop(id)}
            done="The bulk operation is stopping"
            then={again}
          >
            Stop
          </CallButton>
        )}
      </div>
      {rejections.length > 0 && (
        <details>
          <summary>
            {rejections.length < rejected ? `First ${rejections.length} rejected tasks` : 'Rejected tasks'}
          </summary>
          {rejections.map(each => (
            <p key={each.id}>
              <a href={hrefOf('tasks', each.id)}>{each.id}</a>: {each.message}
            </p>
          ))}
        </details>
      )}
    </li>
  )
}
