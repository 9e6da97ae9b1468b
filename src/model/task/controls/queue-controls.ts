/**
 * A queue control is an operator's change to one handler or tenant: a pause, or a concurrency limit. Each control is a
 * last-writer-wins register. An ended control remains as a tombstone, so that a returning node cannot revive it.
 */

import { CONCURRENCY_MAX } from './limits.ts'
import { areEarlierChanges, type Covering, changeAt, EARLIER_CHANGES_MAX } from './temporary-changes.ts'

/** A pause that `pauseQueue()` started. */
export interface QueuePause {
  /** The handler name. */
  readonly name: string
  /** The paused tenant, or `null` if all of the handler's tasks are paused. */
  readonly tenant: string | null
  /** When the pause began, in epoch ms. */
  readonly since: number
  /** When the pause expires, in epoch ms, or `null` if it lasts until `resumeQueue()`. */
  readonly until: number | null
}

export interface ControlTarget extends Pick<QueuePause, 'name' | 'tenant'> {
  readonly kind: 'pause' | 'concurrency'
}

export interface ControlChange extends ControlTarget {
  readonly concurrency?: number | undefined
  readonly forMs?: number | undefined
  /** Set by a resume or a reset. The control is then over even on a node whose clock is behind. */
  readonly isEnded?: true | undefined
}

export interface QueueControl extends QueuePause, Omit<ControlChange, 'forMs'>, Covering<QueueControl> {
  /** Higher than the stamp of every earlier change to this target that the author knew. */
  readonly stamp: number
  /** When the target's first known control began, in epoch ms. It is absent if that is `since`. */
  readonly firstSince?: number | undefined
  /** The ID of the request that ended an active control. A repetition of that request gets the same response. */
  readonly endedBy?: string | undefined
}

/** The maximum number of active controls. The same number of tombstones is retained, besides those that an absent member needs. */
export const CONTROLS_MAX = 1000
export const CONTROL_MS_MAX = 366 * 86_400_000

export function controlKey({ kind, name, tenant }: ControlTarget): string {
  return `${kind}/${name}/${tenant ?? ''}`
}

export function isActive(control: QueueControl | undefined, now: number): boolean {
  return control !== undefined && control.isEnded !== true && (control.until === null || now < control.until)
}

/**
 * Returns the covered control that has replaced an expired one, or else `control`. Every node derives the same stamp.
 * That stamp supersedes the expired control, but no later change by an operator.
 */
export function controlAt(control: QueueControl, now: number): QueueControl {
  const current = changeAt(control, now)
  if (current === undefined || current === control) return control
  const expired = (control.earlier?.length ?? 0) - (current.earlier?.length ?? 0)
  return { ...current, stamp: control.stamp + expired / (2 * EARLIER_CHANGES_MAX) }
}

export function isLaterControl(a: QueueControl, b: QueueControl | undefined): boolean {
  return (
    b === undefined || a.stamp > b.stamp || (a.stamp === b.stamp && JSON.stringify(a) > JSON.stringify(b))
  )
}

export function pauseOf({ name, tenant, since, until }: QueuePause): QueuePause {
  return { name, tenant, since, until }
}

export function isControlChange(value: unknown): value is ControlChange {
  const { kind, name, tenant, concurrency = 0, forMs = 1, isEnded } = (value ?? {}) as Partial<ControlChange>
  if (typeof name !== 'string' || (tenant !== null && typeof tenant !== 'string')) return false
  if (!Number.isFinite(forMs) || forMs <= 0 || forMs > CONTROL_MS_MAX) return false
  const isLimit = Number.isInteger(concurrency) && concurrency >= 1 && concurrency <= CONCURRENCY_MAX
  return kind === 'pause' || (kind === 'concurrency' && (isEnded === true || isLimit))
}

export function areQueueControls(value: unknown): value is readonly QueueControl[] {
  const hasTimes = ({ stamp, since, firstSince = 0, until }: QueueControl): boolean =>
    [stamp, since, firstSince, until === null ? 0 : until].every(Number.isFinite)
  const isControl = (each: unknown): boolean =>
    isControlChange(each) &&
    hasTimes(each as QueueControl) &&
    areEarlierChanges((each as QueueControl).earlier, isControl)
  return Array.isArray(value) && value.every(isControl)
}

/** Returns a clause such as `queue "mail" is paused for tenant "acme" until 12:00`. */
export function queuePauseText(
  { name, tenant, until }: QueuePause,
  timeText: (at: number) => string,
): string {
  const scope = tenant === null ? '' : ` for tenant "${tenant}"`
  return `queue "${name}" is paused${scope}${until === null ? '' : ` until ${timeText(until)}`}`
}

/** The reader's shell is unknown, so a tenant that shells would quote differently becomes a placeholder. */
function quoteForAnyShell(tenant: string): string {
  return /["$`\\!%\p{C}\p{Pi}\p{Pf}\u201e]/u.test(tenant) ? 'TENANT' : `"${tenant}"`
}

export function resumeAdvice({ name, tenant }: QueuePause, quote = quoteForAnyShell): string {
  const flag = tenant === null ? '' : ` --tenant ${quote(tenant)}`
  const words = name.startsWith('-') ? `${flag} -- ${name}` : ` ${name}${flag}`
  return `To resume the queue, run \`carillon resume-queue${words}\`.`
}
