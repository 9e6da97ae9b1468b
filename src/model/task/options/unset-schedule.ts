import { invalid } from './invalid-input.ts'

const RECURRING_OPTION_NAMES = ['cron', 'every', 'rrule']
const TIMING_OPTION_NAMES = [...RECURRING_OPTION_NAMES, 'after', 'at', 'when', 'debounce', 'throttle']

/**
 * Rejects a task with an ID whose only schedule is undefined, as with an unset environment variable. The task would run
 * immediately, and would replace the recurring task with that ID. `prefix` precedes the field name in the error.
 */
export function checkScheduleIsSet(options: object, prefix: string): void {
  const task = options as Readonly<Record<string, unknown>> | null | undefined
  if (task?.id === undefined) return
  const unset = RECURRING_OPTION_NAMES.find(name => name in task)
  if (unset === undefined || TIMING_OPTION_NAMES.some(name => task[name] !== undefined)) return
  throw invalid(
    `${prefix}${unset}`,
    undefined,
    'a schedule. If the value comes from an environment variable, check that the variable is set. To run the task once and immediately, omit the option or add after: 0',
  )
}
