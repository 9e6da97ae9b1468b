/** Identifies a recurring task that has no ID by its options, so that the same call at the next startup finds the task. */

import type { DefinitionInput } from '../../model/task/definition.ts'
import { idOfKey } from '../../model/task/ids/derived-ids.ts'
import type { AnyTaskOptions } from '../../model/task/options/options.ts'
import { isJustNow } from '../../model/task/schedule/moving-start.ts'

/**
 * Treats the options of a recurring task without an ID as its deduplication key. The key expires when the task ends, so
 * a finished series can be scheduled again.
 */
export function withRecurringIdentity(options: AnyTaskOptions, input: DefinitionInput): DefinitionInput {
  if (!input.isGenerated || input.schedule.kind === 'at') return input
  const { payload: _, ...rest } = withoutCurrentTimes(options, input)
  const entries = Object.entries(rest).filter(([, value]) => value !== undefined)
  const key = JSON.stringify([entries.sort(([a], [b]) => (a < b ? -1 : 1)), input.payload])
  return { ...input, id: idOfKey(input.name, key), isGenerated: false, ifAbsent: true, keyTtlMs: 1 }
}

/** Omits a `start` or an `anchor` that is the time of the call, because it differs at every startup. */
export function withoutCurrentTimes(
  options: AnyTaskOptions,
  { schedule, madeAt }: DefinitionInput,
): AnyTaskOptions {
  return {
    ...options,
    ...(schedule.kind !== 'at' && isJustNow(schedule.start, madeAt) && { start: undefined }),
    ...(schedule.kind === 'every' && isJustNow(schedule.anchor, madeAt) && { anchor: undefined }),
  }
}
