/** Lists who changed a task. The audit log needs the operator role. */

import type { JSX } from 'preact'
import { useEffect } from 'preact/hooks'
import { auditDetailText, auditGapTexts } from '../../src/cli/audit-texts.ts'
import { useLoaded, useMesh } from '../data/mesh.ts'
import { dateText, nodeText } from '../parts/format.ts'
import { ErrorBanner } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'

const ENTRIES_SHOWN = 20
const CALL_LABELS: Readonly<Record<string, string>> = {
  schedule: 'Scheduled',
  cancel: 'Cancelled',
  pause: 'Paused',
  resume: 'Resumed',
  trigger: 'Triggered',
  retry: 'Retried',
  skip: 'Skipped',
  update: 'Edited',
  backfill: 'Backfilled',
  send: 'Message sent',
  restoreInbox: 'Restored',
}

/** The list is reloaded whenever the task is, which changes `loadedAt`. */
export function TaskAudit({
  id,
  loadedAt,
  now,
}: {
  id: string
  loadedAt: number | undefined
  now: number
}): JSX.Element | null {
  const { calls } = useMesh()
  const { value, at, error, again } = useLoaded(
    `audit ${id}`,
    signal => calls.audit({ task: id, limit: ENTRIES_SHOWN, signal }),
    60_000,
  )
  useEffect(again, [loadedAt])
  if (value === undefined) return <ErrorBanner error={error} at={loadedAt} again={again} />
  return (
    <section class="audit" aria-labelledby="audit">
      <h2 id="audit">Audit log</h2>
      <ErrorBanner error={error} at={at} again={again} />
      <ul class="card list">
        {value.entries.map((entry, i) => (
          <li key={`${entry.at} ${i}`}>
            <span>
              {CALL_LABELS[entry.call] ?? entry.call} by <b>{entry.by}</b>{' '}
              <span class="soft">{auditDetailText(entry)}</span>{' '}
              {entry.id !== null && entry.id !== id && (
                <a href={hrefOf('tasks', id, { run: entry.id })}>View run</a>
              )}
            </span>
            <span class="soft">{dateText(entry.at, now)}</span>
          </li>
        ))}
        {value.entries.length === 0 && (
          <li class="soft">No changes through the CLI, the dashboard or the HTTP API are recorded.</li>
        )}
      </ul>
      {value.after !== null && (
        <p class="soft">
          List older changes with <code>carillon audit {id}</code>.
        </p>
      )}
      {auditGapTexts(value, nodeText, time => dateText(time, now)).map(text => (
        <p key={text} class="bad">
          {text}
        </p>
      ))}
    </section>
  )
}
