/** Implements `pauseQueue()` and `resumeQueue()`, and sends the concurrency changes of `setLimit()`. */

import {
  CONTROL_MS_MAX,
  type ControlChange,
  type ControlTarget,
  pauseOf,
} from '../../model/task/controls/queue-controls.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import type { Duration } from '../../model/task/options/options.ts'
import { checkName } from '../../model/task/options/validate.ts'
import { TENANT_FORMAT_HINT, TENANT_LENGTH_MAX, TENANT_PATTERN } from '../../model/task/policy/policy-text.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import type { CallSender } from '../calls/call-sender.ts'
import type {
  PauseQueueOptions,
  QueuePaused,
  QueueResumed,
  ResumeQueueOptions,
} from '../contracts/common-calls.ts'

export async function pauseQueue(
  sender: CallSender,
  name: string,
  options?: PauseQueueOptions,
): Promise<QueuePaused> {
  const { tenant, for: duration, signal } = checkedCallOptions(options, ['tenant', 'for', 'signal'])
  const change = { ...checkedTarget('pause', name, tenant), forMs: checkedDuration(duration) }
  const { control, unconfirmed } = await sendControl(sender, change, signal)
  return { ...pauseOf(control), unconfirmed }
}

export async function resumeQueue(
  sender: CallSender,
  name: string,
  options?: ResumeQueueOptions,
): Promise<QueueResumed> {
  const { tenant, signal } = checkedCallOptions(options, ['tenant', 'signal'])
  const target = checkedTarget('pause', name, tenant)
  const { wasActive, unconfirmed } = await sendControl(sender, { ...target, isEnded: true }, signal)
  return { name, tenant: target.tenant, resumed: wasActive, unconfirmed }
}

export function checkedTarget(kind: ControlTarget['kind'], name: string, tenant: unknown): ControlTarget {
  checkName(name, 'name')
  if (tenant === undefined) return { kind, name, tenant: null }
  if (typeof tenant === 'string' && tenant.length <= TENANT_LENGTH_MAX && TENANT_PATTERN.test(tenant))
    return { kind, name, tenant }
  throw invalid('tenant', tenant, TENANT_FORMAT_HINT)
}

export function checkedDuration(duration: Duration | undefined): number | undefined {
  if (duration === undefined) return undefined
  const ms = parseDuration(duration, 'for')
  if (ms < 1000 || ms > CONTROL_MS_MAX) throw invalid('for', duration, 'a duration from 1 s to 366 days')
  return ms
}

export function sendControl(
  sender: CallSender,
  change: ControlChange,
  signal: AbortSignal | undefined,
): Promise<CallResponses['control-queue']> {
  const requestId = change.isEnded ? sender.newRequestId() : undefined
  return sender.queryMember('control-queue', { change, requestId }, { signal })
}
