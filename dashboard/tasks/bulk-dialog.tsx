/** Starts a bulk operation on the server. The dialog first shows how many tasks the operation would change. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { omitUndefined } from '../../src/lib/omit-undefined.ts'
import { type BulkAction, type BulkFilter, deletedSchedulesText } from '../../src/model/task/bulk.ts'
import { LOAD_ONCE, useLoaded, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { FormDialog, type FormFields } from '../parts/dialog.tsx'
import { pluralize } from '../parts/format.ts'
import { ErrorBanner } from '../parts/parts.tsx'
import { parsePayloadPatch } from '../runs/redrive.ts'
import { BULK_WORDS, filterText } from './bulk-texts.ts'
import { omitsDeadTasks } from './task-filter.ts'

interface BulkProps {
  action: BulkAction
  filter: BulkFilter
  /** An error of the filter's failure group. */
  errorText?: string | undefined
  /** Asks for fields to change in each payload. */
  editsPayload?: boolean
  started?: (() => void) | undefined
}

export function BulkButton({ children, ...bulk }: BulkProps & { children: string }): JSX.Element | null {
  const [isOpen, setOpen] = useState(false)
  if (!useHasRole('operator')) return null
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        {children}
      </button>
      {isOpen && <BulkDialog {...bulk} closed={() => setOpen(false)} />}
    </>
  )
}

function BulkDialog({
  action,
  filter,
  errorText,
  editsPayload = false,
  started,
  closed,
}: BulkProps & { closed: () => void }): JSX.Element {
  const { bulk } = useMesh().calls
  const {
    value: preview,
    error,
    again,
  } = useLoaded(
    `count ${action} ${JSON.stringify(filter)}`,
    signal => bulk.preview(action, omitUndefined(filter), { signal }),
    LOAD_ONCE,
  )
  const count = preview?.count
  const warning = action === 'cancel' && preview !== undefined ? deletedSchedulesText(preview) : undefined
  const { verb, done } = BULK_WORDS[action]
  const start = async ({ rate, merge = '' }: FormFields): Promise<string> => {
    await bulk.start(action, omitUndefined(filter), {
      rate,
      ...(editsPayload && { merge: parsePayloadPatch(merge) }),
    })
    started?.()
    return 'The bulk operation has started. It continues if you close this page.'
  }
  return (
    <FormDialog
      title={`${verb} all matching tasks?`}
      action={`${verb} ${count === undefined ? 'the tasks' : pluralize(count, 'task')}`}
      // Only a cancellation must wait for the count, because it cannot be undone.
      isDisabled={count === 0 || (count === undefined && action === 'cancel')}
      submit={start}
      closed={closed}
    >
      <p role="status">
        <b>
          {count !== undefined
            ? `${pluralize(count, 'task')} will be ${done}.`
            : error === undefined && 'Counting the tasks…'}
        </b>{' '}
        Filter: {filterText(filter, errorText)}.
      </p>
      <ErrorBanner error={error} again={again} />
      {warning !== undefined && (
        <p>
          <b>{warning}</b>
        </p>
      )}
      {action === 'cancel' && <p>These tasks will not run again. You cannot undo this.</p>}
      {action === 'cancel' && omitsDeadTasks(filter) && (
        <p class="soft">Dead tasks are not included. To cancel them, filter by the state dead.</p>
      )}
      {action === 'retry' && filter.queueState === undefined && (
        <p class="soft">
          This includes failures of any age. A recurring task is retried only if its latest run failed.
        </p>
      )}
      {editsPayload && (
        <label>
          Fields to change in each payload (JSON, null removes a field)
          <textarea name="merge" rows={4} spellcheck={false} placeholder={'{"field": "new value"}'} />
        </label>
      )}
      <label>
        Rate, such as 100/s
        <input name="rate" placeholder="as fast as possible" />
      </label>
    </FormDialog>
  )
}
