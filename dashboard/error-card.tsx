/**
 * A card for runs that failed with the same error. The user can retry some or all of them, optionally with an edited
 * payload.
 */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { RunView } from '../src/model/task/views.ts'
import type { ErrorGroup } from './error-groups.ts'
import { Mark } from './marks.tsx'
import { errorOf, useMesh } from './mesh.ts'
import { OtherPayload } from './other-payload.tsx'
import { useSay } from './parts.tsx'
import { hrefOf } from './place.ts'
import { drivenText, redrive } from './redrive.ts'
import { useMay } from './role.tsx'
import { counted, dateText, numberText, shortJson } from './words.ts'

export function ErrorCard({
  group,
  now,
  driven,
}: {
  group: ErrorGroup
  now: number
  driven: (runs: readonly RunView[]) => void
}): JSX.Element {
  const { calls } = useMesh()
  const say = useSay()
  const may = useMay('operator')
  const [isBusy, setBusy] = useState(false)
  const [chosen, setChosen] = useState<ReadonlySet<string>>(new Set())
  const [isOpen, setOpen] = useState(false)
  const [isEdited, setEdited] = useState(false)
  const { runs } = group
  const [newest] = runs
  const { name, error } = newest
  const oldest = runs.at(-1) ?? newest
  const some = runs.filter(({ id }) => chosen.has(id))
  const meant = some.length === 0 ? runs : some
  const tasks = new Set(runs.map(({ task }) => task)).size
  const pick = (id: string): void =>
    setChosen(before => {
      const next = new Set(before)
      if (!next.delete(id)) next.add(id)
      return next
    })
  const run = async (): Promise<void> => {
    if (isBusy) return
    setBusy(true)
    try {
      const outcome = await redrive(calls, meant)
      say(drivenText(outcome), outcome.refused > 0)
      driven([...outcome.started, ...outcome.well])
    } catch (error) {
      say(errorOf(error).message, true)
    }
    setBusy(false)
  }
  const which = some.length > 0 ? ` ${numberText(some.length)} selected` : runs.length > 1 ? ' all' : ''
  return (
    <li class="need">
      <Mark outcome="failed" />
      <div>
        <h3>{shortJson(error?.message ?? 'No error was recorded', 300)}</h3>
        <p>
          {name}: {counted(runs.length, 'run')}
          {tasks > 1 && ` of ${counted(tasks, 'task')}`},{' '}
          {runs.length > 1 && `from ${dateText(oldest.endedAt ?? 0, now)} to `}
          {dateText(newest.endedAt ?? 0, now)}
        </p>
      </div>
      <div class="do">
        <a class="button main" href={hrefOf('tasks', newest.task, { run: newest.id })}>
          Details
        </a>
        {may && (
          <button type="button" aria-busy={isBusy} onClick={() => void run()}>
            Retry{which}
          </button>
        )}
        {may && (
          <button type="button" onClick={() => setEdited(true)}>
            Edit and retry
          </button>
        )}
      </div>
      {may && runs.length > 1 && (
        <details onToggle={event => setOpen(event.currentTarget.open)}>
          <summary>Select runs</summary>
          {isOpen && (
            <ul class="picks">
              {runs.map(run => (
                <li key={run.id}>
                  <label>
                    <input type="checkbox" checked={chosen.has(run.id)} onChange={() => pick(run.id)} />
                    <span>{run.task}</span>
                    <span class="soft">{dateText(run.scheduledAt, now)}</span>
                  </label>
                </li>
              ))}
            </ul>
          )}
        </details>
      )}
      {isEdited && <OtherPayload runs={meant} closed={() => setEdited(false)} driven={driven} />}
    </li>
  )
}
