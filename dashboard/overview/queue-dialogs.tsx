/** The dialogs that pause a queue and change its concurrency, for all tenants or for one. */

import type { JSX } from 'preact'
import { useMesh } from '../data/mesh.ts'
import { FormDialog, type FormFields } from '../parts/dialog.tsx'

interface QueueDialogProps {
  name: string
  then: () => void
  closed: () => void
}

export function PauseQueueDialog({ name, ...dialog }: QueueDialogProps): JSX.Element {
  const { calls } = useMesh()
  const pause = async ({ tenant, duration }: FormFields): Promise<string> => {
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

export function ConcurrencyDialog({ name, ...dialog }: QueueDialogProps): JSX.Element {
  const { calls } = useMesh()
  const change = async ({ concurrency, tenant, duration }: FormFields): Promise<string> => {
    const limit =
      concurrency === undefined ? { concurrency: null } : { concurrency: Number(concurrency), for: duration }
    await calls.setLimit(name, { ...limit, tenant })
    return `Concurrency of ${name} ${concurrency === undefined ? 'reset' : `set to ${concurrency}`}`
  }
  return (
    <FormDialog {...dialog} title={`Change the concurrency of ${name}`} action="Apply" submit={change}>
      <label>
        Runs at a time on all nodes (leave empty to reset)
        <input name="concurrency" type="number" min={1} placeholder="as declared in code" />
      </label>
      <ScopeFields until="until reset" />
    </FormDialog>
  )
}

function ScopeFields({ until }: { until: string }): JSX.Element {
  return (
    <>
      <label>
        Tenant
        <input name="tenant" placeholder="all tenants" />
      </label>
      <label>
        Duration, such as 30m
        <input name="duration" placeholder={until} />
      </label>
    </>
  )
}
