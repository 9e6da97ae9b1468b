/**
 * A dialog that retries failed runs with an edited payload: a replacement for one run, or a merge patch for several.
 */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { RunView } from '../../src/model/task/views.ts'
import { LOAD_ONCE, useLoaded, useMesh } from '../data/mesh.ts'
import { CallForm, Dialog } from '../parts/dialog.tsx'
import { pluralize } from '../parts/format.ts'
import { hrefOf } from '../route.ts'
import { parsePayload } from '../task/draft.ts'
import { parsePayloadPatch, redrive, redriveSummary } from './redrive.ts'

export function EditPayloadDialog({
  runs,
  closed,
  driven,
}: {
  runs: readonly RunView[]
  closed: () => void
  driven: (runs: readonly RunView[]) => void
}): JSX.Element {
  const { calls } = useMesh()
  const [text, setText] = useState<string | undefined>()
  const [newest] = runs
  const { value: task, error } = useLoaded(
    `payload ${newest?.task}`,
    signal => calls.task(newest?.task ?? '', { signal }),
    LOAD_ONCE,
  )
  const isOne = runs.length === 1
  const known = task?.payload === undefined ? '' : JSON.stringify(task.payload, null, 2)
  const written = text ?? (isOne ? known : '')
  const isRecurring = task != null && task.schedule.kind !== 'at'
  const submit = async (): Promise<string> => {
    const edit = isOne ? { payload: parsePayload(written) ?? null } : { merge: parsePayloadPatch(written) }
    const outcome = await redrive(calls, runs, edit)
    driven([...outcome.started, ...outcome.well])
    if (outcome.refused > 0) throw new Error(redriveSummary(outcome))
    return redriveSummary(outcome)
  }
  return (
    <Dialog
      title={
        isOne
          ? `Retry ${newest?.task} with a new payload`
          : `Edit ${pluralize(runs.length, 'payload')} and retry`
      }
      closed={closed}
    >
      {task === null || error !== undefined ? (
        <p>{error?.message ?? 'The task has finished, and its payload is no longer stored.'}</p>
      ) : isRecurring ? (
        <>
          <p>
            All runs of a recurring task share its payload. To change the payload,{' '}
            <a href={hrefOf('schedule', task.id)}>edit the task</a>. Then retry the run.
          </p>
          <div class="acts">
            <button type="button" onClick={closed}>
              Close
            </button>
          </div>
        </>
      ) : (
        <CallForm
          action={isOne ? 'Retry' : `Retry ${pluralize(runs.length, 'run')}`}
          submit={submit}
          isDisabled={task === undefined}
          closed={closed}
        >
          <label>
            {isOne ? 'Payload (JSON)' : 'Fields to change in each payload (JSON, null removes a field)'}
            <textarea
              value={written}
              rows={isOne ? 8 : 4}
              spellcheck={false}
              onInput={event => setText(event.currentTarget.value)}
              placeholder={isOne ? 'null' : '{"field": "new value"}'}
            />
          </label>
          {!isOne && known !== '' && (
            <>
              <p class="soft small">Payload of the latest failed task, {newest?.task}:</p>
              <pre>{known}</pre>
            </>
          )}
        </CallForm>
      )}
    </Dialog>
  )
}
