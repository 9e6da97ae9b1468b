/** Gives keys to the tasks that plain SQL has inserted without one, so that a row which is relayed twice creates no second task. */

import { randomUUID } from 'node:crypto'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { escapeNonAscii, type Row } from './sql.ts'
import { tasksOf } from './table.ts'

/** Returns the new `tasks` column of each row that lacks a key. The row's ID cannot be the key, because plain SQL may reuse it. */
export function keyedTasksOf(rows: readonly Row[]): Map<string, string> {
  const rewritten = new Map<string, string>()
  for (const row of rows) {
    const tasks = tasksOf(row, () => undefined)
    if (!tasks.some(needsKey)) continue
    const keyed = tasks.map(task => (needsKey(task) ? { ...task, key: `outbox ${randomUUID()}` } : task))
    rewritten.set(String(row.id), escapeNonAscii(JSON.stringify(keyed)))
  }
  return rewritten
}

/** A recurring task derives its ID from its options. A key would hide the mistake of `debounce` or `throttle` without one. */
function needsKey(task: TaskOptions): boolean {
  if (typeof task !== 'object' || task === null) return false
  const { id, key, cron, every, rrule, when, debounce, throttle } = task
  return [id, key, cron, every, rrule, when, debounce, throttle].every(each => each === undefined)
}
