/**
 * A task with the `on` option fans out: each of its runs is a built-in workflow (api/fan-out) that starts one child task per host.
 *
 * The stored policy describes that workflow, and nests the options of the children in `perHost`. The engine therefore needs no special
 * lifecycle. The stored label is one that no user can declare, so an older release queues the run and never passes it to the handler.
 */

import { DEFAULT_POLICY, isStrict, type Policy, type StoredPolicy } from '../policy/policy.ts'

const FAN_OUT_LABEL = 'hosts:all'

/** Only faults of the mesh fail an attempt of the workflow. The failure of a host fails the run without a retry. */
const FAN_OUT_RETRY = {
  kind: 'exponential',
  baseMs: 500,
  maxDelayMs: 10_000,
  max: 100,
  jitter: true,
} as const

/** True for the queue in which the runs of a task with `on` wait for the built-in workflow. */
export function isFanOutQueue(queue: string): boolean {
  return queue.endsWith(`@${FAN_OUT_LABEL}`)
}

export function toStoredPolicy(policy: Partial<Policy>): Partial<StoredPolicy> {
  if (policy.on === undefined) return policy
  const { guarantee = DEFAULT_POLICY.guarantee, label, retry, ownRetry, timeoutMs, ...shared } = policy
  return {
    ...shared,
    // An at-most-once workflow would not survive a failover. Exactly-once commits one list of children, and survives.
    guarantee: isStrict({ guarantee }) ? 'exactly-once' : 'at-least-once',
    label: FAN_OUT_LABEL,
    retry: FAN_OUT_RETRY,
    perHost: {
      guarantee,
      label,
      ownRetry,
      ...(retry && { retry }),
      ...(timeoutMs !== undefined && { timeoutMs }),
    },
  }
}

/** Returns the policy as the user specified it. */
export function fromStoredPolicy(stored: StoredPolicy): Policy {
  if (stored.perHost === undefined) return stored
  const { perHost, label: _, ...shared } = stored
  return { ...shared, retry: DEFAULT_POLICY.retry, ...perHost }
}

/** Describes the workers that execute a task's runs. Returns '' if any one worker does. */
export function placementText({ on, label }: Pick<Policy, 'on' | 'label'>): string {
  const workers = on === undefined ? 'one worker' : on === 'all' ? 'every host' : 'every process'
  if (label !== undefined) return `${workers} with the label ${label}`
  return on === undefined ? '' : workers
}
