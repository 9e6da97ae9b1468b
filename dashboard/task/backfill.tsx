/** The backfill dialog. It previews the occurrences of the chosen days before the user starts the backfill. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { type RecurringSchedule, zoneNameOf } from '../../src/model/task/schedule/schedule.ts'
import { isDependencySchedule } from '../../src/model/task/schedule/when.ts'
import { DAY_MS } from '../../src/model/task/schedule/zone.ts'
import { type BackfillView, backfillTagOf, type TaskView } from '../../src/model/task/views.ts'
import { useLoaded, useMesh } from '../data/mesh.ts'
import { Dialog } from '../parts/dialog.tsx'
import { dateText, pluralize } from '../parts/format.ts'
import { CallButton, useNow } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'

const REFRESH_MS = 5000
const EXCLUSIONS_SHOWN = 3

export function mayBackfill({ schedule }: TaskView): boolean {
  return schedule.kind === 'every'
    ? schedule.from === 'phase' && !isDependencySchedule(schedule)
    : schedule.kind !== 'at'
}

export function BackfillDialog({ task, close }: { task: TaskView; close: () => void }): JSX.Element {
  const { calls } = useMesh()
  const { id, schedule } = task
  const now = useNow()
  const yesterday = new Date(now - DAY_MS).toISOString().slice(0, 10)
  const [since, setSince] = useState(yesterday)
  const [until, setUntil] = useState(yesterday)
  const [concurrency, setConcurrency] = useState(1)
  const { value, error } = useLoaded(
    `backfill ${id} ${since} ${until}`,
    signal => calls.backfill(id, { since, until, dryRun: true, signal }),
    REFRESH_MS,
  )
  const zone = zoneNameOf(schedule as RecurringSchedule)
  const timeText = (at: number): string => dateText(at, now, zone)
  const plan = error === undefined ? value : undefined
  return (
    <Dialog title={`Backfill ${id}`} closed={close}>
      <div class="fields">
        <label>
          First day, in {zone}
          <input type="date" value={since} onInput={event => setSince(event.currentTarget.value)} />
        </label>
        <label>
          Last day
          <input type="date" value={until} onInput={event => setUntil(event.currentTarget.value)} />
        </label>
        <label>
          Concurrency
          <input
            type="number"
            {...{ min: 1, max: 1000, value: concurrency }}
            onInput={event => setConcurrency(Number(event.currentTarget.value))}
          />
        </label>
        <p class={error === undefined ? 'soft' : 'bad'} role="status">
          {error?.message ?? (plan === undefined ? '' : planText(plan, timeText, zone))}
        </p>
        {plan?.leftOut?.slice(0, EXCLUSIONS_SHOWN).map(({ at, why }) => (
          <p key={at} class="soft">
            No run at {timeText(at)}: {why}.
          </p>
        ))}
        {plan?.instants.some(({ state }) => state === 'dead') === true && (
          <a href={hrefOf('tasks', undefined, { tag: backfillTagOf(id), state: 'dead' })}>
            Show the failed backfills to retry them
          </a>
        )}
        <div class="acts">
          {plan?.instants.some(({ state }) => state === 'new') === true && (
            <CallButton
              needs="operator"
              class="main"
              call={() => calls.backfill(id, { since, until, concurrency })}
              done="Backfill started"
              then={() => {
                location.href = hrefOf('tasks', undefined, { tag: backfillTagOf(id) })
              }}
            >
              Start backfill
            </CallButton>
          )}
          <button type="button" onClick={close}>
            Close
          </button>
        </div>
      </div>
    </Dialog>
  )
}

function planText({ instants }: BackfillView, timeText: (at: number) => string, zone: string): string {
  if (instants.length === 0) return 'The task has no occurrences on these days.'
  const { new: fresh = [], ...earlier } = Object.groupBy(instants, ({ state }) => state)
  const counts = Object.entries(earlier).map(
    ([state, each]) => `${each.length} ${state === 'dead' ? 'failed' : state}`,
  )
  const others =
    counts.length === 0
      ? ''
      : ` The occurrences of an earlier backfill do not run again: ${counts.join(', ')}.`
  const [first, last] = [fresh[0], fresh.at(-1)]
  if (first === undefined || last === undefined) return others.trim()
  const when = first === last ? '' : ` to ${timeText(last.at)}`
  return `${pluralize(fresh.length, 'occurrence')} would run: ${timeText(first.at)}${when} (${zone}).${others}`
}
