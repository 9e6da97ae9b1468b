/** The dialogs that pause a queue and change its concurrency, for all tenants or for one. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { StatusView } from '../../src/model/task/views.ts'
import { useMesh } from '../data/mesh.ts'
import { FormDialog, type FormFields } from '../parts/dialog.tsx'
import { formatExactDuration } from '../parts/format.ts'

const PROCESS_LIMIT_TEXT =
  "Each process also obeys the handler's own concurrency option, which can keep the number lower."

interface QueueDialogProps {
  name: string
  status: StatusView | undefined
  then: () => void
  closed: () => void
}

export function PauseQueueDialog({ name, status: _, ...dialog }: QueueDialogProps): JSX.Element {
  const { calls } = useMesh()
  const pause = async ({ tenant, for: duration }: FormFields): Promise<string> => {
    await calls.pauseQueue(name, { tenant, for: duration })
    return `Queue ${name} paused${tenant === undefined ? '' : ` for tenant ${tenant}`}`
  }
  return (
    <FormDialog {...dialog} title={`Pause the queue ${name}`} action="Pause queue" submit={pause}>
      <p>No new runs start. Runs in flight finish, and new tasks are still accepted.</p>
      <ScopeFields until="until resumed" />
    </FormDialog>
  )
}

export function ConcurrencyDialog({ name, status, ...dialog }: QueueDialogProps): JSX.Element {
  const { calls } = useMesh()
  // The dialog starts with the change that is in force, so that applying it unedited resets nothing.
  const [active] = useState(() => {
    const limit = status?.limits?.find(each => each.name === name && (each.per ?? each.tenant) === undefined)
    const until = limit?.concurrencyChangedUntil
    if (status === undefined || until === undefined) return undefined
    const remaining = until === null ? '' : formatExactDuration(Math.ceil((until - status.now) / 1000) * 1000)
    return { concurrency: String(limit?.concurrency), remaining }
  })
  const change = async ({ concurrency, tenant, for: duration }: FormFields): Promise<string> => {
    const limit =
      concurrency === undefined ? { concurrency: null } : { concurrency: Number(concurrency), for: duration }
    await calls.setLimit(name, { ...limit, tenant })
    return concurrency === undefined
      ? `Concurrency of ${name} reset`
      : `At most ${concurrency} runs of ${name} at a time. ${PROCESS_LIMIT_TEXT}`
  }
  return (
    <FormDialog {...dialog} title={`Change the concurrency of ${name}`} action="Apply" submit={change}>
      <label>
        Runs at a time on all nodes (leave empty to reset)
        <input
          name="concurrency"
          type="number"
          min={1}
          defaultValue={active?.concurrency ?? ''}
          placeholder="as declared in code"
        />
      </label>
      <p class="soft small">{PROCESS_LIMIT_TEXT}</p>
      <ScopeFields until="until reset" duration={active?.remaining} />
    </FormDialog>
  )
}

function ScopeFields({
  until,
  duration = '',
}: {
  until: string
  duration?: string | undefined
}): JSX.Element {
  return (
    <>
      <label>
        Tenant
        <input name="tenant" placeholder="all tenants" />
      </label>
      <label>
        Duration, such as 30m
        <input name="for" defaultValue={duration} placeholder={until} />
      </label>
    </>
  )
}
