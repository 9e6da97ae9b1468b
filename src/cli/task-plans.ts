/** Helpers for commands that compare the tasks in a file with a node's tasks before changing them. */

import { idOfKey } from '../model/task/ids/derived-ids.ts'
import type { defineTask } from '../model/task/options/validate.ts'

/**
 * Returns the defaults for validating a task in the CLI. The policy is empty, because the real policy defaults come
 * from the node that receives the task.
 */
export function offlineTaskDefaults(now: number, id = ''): Parameters<typeof defineTask>[1] {
  return { policy: {}, policyText: '', mintId: () => id, idOfKey, now: () => now }
}

/** Round-trips a value through JSON, so that it can be compared with a value from a node. */
export function jsonRoundTrip(value: unknown): unknown {
  return value === undefined ? undefined : JSON.parse(JSON.stringify(value))
}
