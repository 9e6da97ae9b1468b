/**
 * A card for runs that failed with the same error. The user can retry some or all of them, optionally with an edited
 * payload.
 */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { RunView } from '../src/model/task/views.ts'
import { EditPayloadDialog } from './edit-payload-dialog.tsx'
import type { ErrorGroup } from './error-groups.ts'
import { dateText, numberText, pluralize, shortJson } from './format.ts'
import { OutcomeIcon } from './marks.tsx'
import { errorOf, useMesh } from './mesh.ts'
import { useNotify } from './parts.tsx'
import { redrive, redriveSummary } from './redrive.ts'
import { useHasRole } from './role.tsx'
import { hrefOf } from './route.ts'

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
  const notify = useNotify()
  const canRetry = useHasRole('operator')
  const [isBusy, setBusy] = useState(false)
  const [chosen, setChosen] = useState<ReadonlySet<string>>(new Set())
  const [isOpen, setOpen] = useState(false)
  const [isEdited, setEdited] = useState(false)
  const { runs } = group
  const [newest] = runs
  const { name, error } = newest
  const oldest = runs.at(-1) ?? newest
  const selected = runs.filter(({ id }) => chosen.has(id))
  const targets = selected.length === 0 ? runs : selected
  const tasks = new Set(runs.map(({ task }) => task)).size
  const toggle = (id: string): void =>
    setChosen(before => {
      const next = new Set(before)
      if (!next.delete(id)) next.add(id)
      return next
    })
  const run = async (): Promise<void> => {
    if (isBusy) return
    setBusy(true)
    try {
      const outcome = await redrive(calls, targets)
      notify(redriveSummary(outcome), outcome.refused > 0)
      driven([...outcome.started, ...outcome.well])
    } catch (error) {
      notify(errorOf(error).message, true)
    }
    setBusy(false)
  }
  const which =
    selected.length > 0 ? ` ${numberText(selected.length)} selected` : runs.length > 1 ? ' all' : ''
  return (
    <li class="need">
      <OutcomeIcon outcome="failed" />
      <div>
        <h3>{shortJson(error?.message ?? 'No error was recorded', 300)}</h3>
        <p>
          {name}: {pluralize(runs.length, 'run')}
          {tasks > 1 && ` of ${pluralize(tasks, 'task')}`},{' '}
          {runs.length > 1 && `from ${dateText(oldest.endedAt ?? 0, now)} to `}
          {dateText(newest.endedAt ?? 0, now)}
        </p>
      </div>
      <div class="do">
        <a class="button main" href={hrefOf('tasks', newest.task, { run: newest.id })}>
          Details
        </a>
        {canRetry && (
          <button type="button" aria-busy={isBusy} onClick={() => void run()}>
            Retry{which}
          </button>
        )}
        {canRetry && (
          <button type="button" onClick={() => setEdited(true)}>
            Edit and retry
          </button>
        )}
      </div>
      {canRetry && runs.length > 1 && (
        <details onToggle={event => setOpen(event.currentTarget.open)}>
          <summary>Select runs</summary>
          {isOpen && (
            <ul class="picks">
              {runs.map(run => (
                <li key={run.id}>
                  <label>
                    <input type="checkbox" checked={chosen.has(run.id)} onChange={() => toggle(run.id)} />
                    <span>{run.task}</span>
                    <span class="soft">{dateText(run.scheduledAt, now)}</span>
                  </label>
                </li>
              ))}
            </ul>
          )}
        </details>
      )}
      {isEdited && <EditPayloadDialog runs={targets} closed={() => setEdited(false)} driven={driven} />}
    </li>
  )
}
