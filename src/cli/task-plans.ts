/** For commands that compare the tasks of a file with those of a node before they change any. */

import { idOfKey } from '../model/task/derived-ids.ts'
import type { defineTask } from '../model/task/options/validate.ts'

/** To define a task without a node, and so without its profile. */
export function bareDefaults(now: number, id = ''): Parameters<typeof defineTask>[1] {
  return { policy: {}, policyText: '', mintId: () => id, idOfKey, now: () => now }
}

/** The value as a node gives it back: as JSON has it. */
export function plain(value: unknown): unknown {
  return value === undefined ? undefined : JSON.parse(JSON.stringify(value))
}
