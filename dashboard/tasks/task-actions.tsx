/** The toolbars of the Tasks view. One acts on the selected tasks, and the other on all tasks that match the filter. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { BulkOperation } from '../../src/http/route.ts'
import type { BulkFilter } from '../../src/model/task/bulk.ts'
import { errorOf, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { Dialog } from '../parts/dialog.tsx'
import { numberText, pluralize } from '../parts/format.ts'
import { useNotify } from '../parts/parts.tsx'
import { BulkButton } from './bulk-dialog.tsx'
import type { TaskRow } from './task-list.ts'

export function FilterActions(bulk: {
  filter: BulkFilter
  errorText: string | undefined
}): JSX.Element | null {
  const { queueState } = bulk.filter
  if (!useHasRole('operator')) return null
  return (
    <div class="acts matching" role="toolbar" aria-label="Actions for all matching tasks">
      <span class="soft">All matching tasks:</span>
      {(queueState === undefined || queueState === 'dead' || queueState === 'retrying') && (
        <BulkButton action="retry" {...bulk}>
          Retry
        </BulkButton>
      )}
      {queueState !== 'dead' && queueState !== 'paused' && (
        <BulkButton action="pause" {...bulk}>
          Pause
        </BulkButton>
      )}
      {(queueState ?? 'paused') === 'paused' && (
        <BulkButton action="resume" {...bulk}>
          Resume
        </BulkButton>
      )}
      <BulkButton action="cancel" {...bulk}>
        Cancel
      </BulkButton>
    </div>
  )
}

/** If the user selects a whole list that is longer than this, the server changes the tasks. */
const BROWSER_TASKS_MAX = 500

interface SelectionAction {
  readonly needs: 'worker' | 'operator'
  readonly word: string
  readonly done: string
  readonly call: BulkOperation
}

const SELECTION_ACTIONS: readonly SelectionAction[] = [
  { needs: 'worker', word: 'Run now', done: 'started', call: 'trigger' },
  { needs: 'operator', word: 'Pause', done: 'paused', call: 'pause' },
  { needs: 'operator', word: 'Resume', done: 'resumed', call: 'resume' },
  { needs: 'operator', word: 'Retry', done: 'retried', call: 'retry' },
  { needs: 'worker', word: 'Cancel', done: 'cancelled', call: 'cancel' },
]

export function SelectionActions({
  filter,
  rows,
  picked,
  done,
  again,
}: {
  filter: BulkFilter
  rows: readonly TaskRow[]
  picked: ReadonlySet<string>
  done: () => void
  again: () => void
}): JSX.Element | null {
  const { calls } = useMesh()
  const notify = useNotify()
  const isOperator = useHasRole('operator')
  const [processed, setProcessed] = useState<number | undefined>()
  const [confirming, setConfirming] = useState<SelectionAction | undefined>()
  if (picked.size === 0) return null
  const usesServer = isOperator && picked.size > BROWSER_TASKS_MAX && rows.every(({ id }) => picked.has(id))
  const execute = async (action: SelectionAction): Promise<void> => {
    setConfirming(undefined)
    setProcessed(0)
    let [count, refused] = [0, 0]
    let why: string | undefined
    try {
      for await (const changed of calls.each(action.call, [...picked])) {
        count += changed.done
        refused += changed.refused.length
        why ??= changed.refused[0]?.message
        setProcessed(count + refused)
      }
    } catch (error) {
      refused = picked.size - count
      why = errorOf(error).message
    }
    setProcessed(undefined)
    const text = `${pluralize(count, 'task')} ${action.done}`
    notify(refused === 0 ? text : `${text}, ${numberText(refused)} failed: ${why}`, refused > 0)
    if (refused === 0) done()
    again()
  }
  return (
    <div class="bulk" role="toolbar" aria-label="Actions for the selected tasks">
      <b>
        {processed === undefined
          ? `${numberText(picked.size)} selected`
          : `${numberText(processed)} of ${numberText(picked.size)}`}
      </b>
      {SELECTION_ACTIONS.filter(({ needs }) => isOperator || needs === 'worker').map(action =>
        usesServer && action.call !== 'trigger' ? (
          <BulkButton key={action.word} action={action.call} filter={filter} started={done}>
            {action.word}
          </BulkButton>
        ) : (
          <button
            key={action.word}
            type="button"
            aria-busy={processed !== undefined}
            onClick={() => {
              if (processed !== undefined) return
              // Ask for confirmation if the action is irreversible or affects many tasks.
              if (action.word === 'Cancel' || picked.size > 20) setConfirming(action)
              else void execute(action)
            }}
          >
            {action.word}
          </button>
        ),
      )}
      {confirming !== undefined && (
        <Dialog
          title={`${confirming.word}: ${pluralize(picked.size, 'task')}?`}
          closed={() => setConfirming(undefined)}
        >
          <p>
            {rows
              .filter(({ id }) => picked.has(id))
              .slice(0, 5)
              .map(({ label }) => label)
              .join(', ')}
            {picked.size > 5 && ` and ${numberText(picked.size - 5)} more`}
          </p>
          {confirming.word === 'Cancel' && <p>These tasks will not run again. You cannot undo this.</p>}
          <div class="acts">
            <button type="button" class="main" onClick={() => void execute(confirming)}>
              {confirming.word === 'Cancel' ? 'Cancel the tasks' : confirming.word}
            </button>
            <button type="button" onClick={() => setConfirming(undefined)}>
              Close
            </button>
          </div>
        </Dialog>
      )}
    </div>
  )
}
