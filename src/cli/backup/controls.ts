/** Backs up and restores what operators have changed at run time: queue pauses, rates and concurrency limits. */

import { printable } from '../../lib/text.ts'
import { CONTROL_MS_MAX } from '../../model/task/controls/queue-controls.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { RemoteNode } from '../remote.ts'

/** A pause has neither `rate` nor `concurrency`. */
export interface BackupControl {
  readonly name: string
  readonly tenant?: string | undefined
  readonly rate?: string | undefined
  readonly concurrency?: number | undefined
  /** When the change expires, in epoch ms, or null for never. */
  readonly until: number | null
}

export interface BackupControls {
  /** The ID of the mesh or the standalone node that was backed up. */
  readonly source: string
  readonly changes: readonly BackupControl[]
}

/** The shortest duration that a change accepts. */
const CONTROL_MS_MIN = 1000

/** `rates` adds the rates of the limits that no running process declares, which the status omits. */
export function controlsOf(
  { pausedQueues = [], limits = [], mesh, store }: StatusView,
  rates: readonly BackupControl[] = [],
): BackupControls {
  const changes: BackupControl[] = pausedQueues.map(({ name, tenant, until }) => ({
    name,
    tenant: tenant ?? undefined,
    until,
  }))
  for (const { name, tenant, rate, concurrency, changedUntil, concurrencyChangedUntil } of limits) {
    // A tenant's entry repeats the handler's rate.
    if (changedUntil !== undefined && tenant === undefined) changes.push({ name, rate, until: changedUntil })
    if (concurrencyChangedUntil !== undefined)
      changes.push({ name, tenant, concurrency, until: concurrencyChangedUntil })
  }
  const listed = new Set(changes.map(subjectOf))
  return {
    source: mesh?.id ?? store,
    changes: [...changes, ...rates.filter(each => !listed.has(subjectOf(each)))],
  }
}

/** True if the backup comes from another mesh. The backed-up mesh itself has newer pauses and limits than its backup. */
export function isFromElsewhere(
  backedUp: BackupControls | undefined,
  status: StatusView,
): backedUp is BackupControls {
  return backedUp !== undefined && backedUp.source !== controlsOf(status).source
}

/** Returns the changes that still apply and that the destination lacks. */
export function missingControls(backedUp: BackupControls, status: StatusView): BackupControl[] {
  const present = controlsOf(status)
  const known = new Set(present.changes.map(subjectOf))
  return backedUp.changes.filter(
    each => !known.has(subjectOf(each)) && (each.until ?? Number.POSITIVE_INFINITY) > status.now,
  )
}

export function isPause({ rate, concurrency }: BackupControl): boolean {
  return rate === undefined && concurrency === undefined
}

/** Returns a phrase such as `the pause of "mail" for tenant "acme"`. */
export function subjectOf(control: BackupControl): string {
  const what = isPause(control) ? 'pause' : control.rate === undefined ? 'concurrency' : 'rate'
  const scope = control.tenant === undefined ? '' : ` for tenant "${control.tenant}"`
  return printable(`the ${what} of "${control.name}"${scope}`)
}

/** Applies the changes. The application usually starts after the restore, so its limits may not be declared yet. */
export async function restoreControls(
  node: RemoteNode,
  controls: readonly BackupControl[],
  now: number,
): Promise<void> {
  for (const control of controls) {
    const { name, tenant, rate, concurrency, until } = control
    const forMs = until === null ? undefined : Math.max(CONTROL_MS_MIN, Math.ceil(until - now))
    const scope = { tenant, for: forMs && rate === undefined ? Math.min(forMs, CONTROL_MS_MAX) : forMs }
    if (isPause(control)) await node.pauseQueue(name, scope)
    else await node.setLimit(name, { ...scope, rate, concurrency, force: true })
  }
}
