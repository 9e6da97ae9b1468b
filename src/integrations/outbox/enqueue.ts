/** Writes one or more tasks as a single outbox row in the user's transaction. */

import { randomBytes } from 'node:crypto'
import { idOfKey } from '../../model/task/derived-ids.ts'
import type { AnyTaskOptions, CommandOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { defineTask, type TaskDefaults } from '../../model/task/options/validate.ts'
import type { Dependencies } from '../../model/task/when.ts'
import { escapeNonAscii, isSyncDatabase, run, statement, type Transaction, toPromiseApi } from './sql.ts'

/** A task that `enqueue()` wrote to the outbox table. */
export interface EnqueuedTask {
  /**
   * The task's id. `node.task(id)` finds the task only after your transaction has committed and
   * `relayOutbox()` has scheduled the task.
   */
  readonly id: string
}

/**
 * The task that you pass to `enqueue()`. The options are those of `schedule()`, except `id`. Use `key` to
 * prevent duplicates.
 */
type Options = Omit<AnyTaskOptions, 'id'> | Omit<CommandOptions<Dependencies>, 'id'>

const DEFAULTS: TaskDefaults = {
  policy: {},
  policyText: '{}',
  mintId: () => '',
  idOfKey,
  now: () => Date.now(),
}
const TASKS_PER_ROW_MAX = 1000
/** Maximum JSON length of a row. ASCII text of this length fits a MySQL packet of 16 MiB, but other text may not. */
const ROW_CHARS_MAX = 8_000_000

/**
 * Writes a task to the `carillon_outbox` table in your transaction. If the transaction commits,
 * `relayOutbox()` schedules the task. If the transaction rolls back, the task is never scheduled.
 *
 * The task takes the same options as in `node.schedule()`, except `id`. An `after` delay counts from this
 * call.
 * @throws `INVALID` if the task is invalid. With SQLite, the error is thrown synchronously.
 * @example
 * ```ts
 * await tx.query('insert into orders (id) values ($1)', [17])
 * await enqueue(tx, { name: 'confirm', payload: { order: 17 } })
 * await tx.query('commit')
 * ```
 */
export function enqueue(transaction: Transaction, task: Options): Promise<EnqueuedTask>
/**
 * Writes up to 1,000 tasks to the outbox table in your transaction. The tasks are scheduled only if the
 * transaction commits.
 * @example
 * ```ts
 * await enqueue(tx, [{ name: 'confirm' }, { name: 'remind', after: '3d' }])
 * ```
 */
export function enqueue(transaction: Transaction, tasks: readonly Options[]): Promise<EnqueuedTask[]>
export function enqueue(
  transaction: Transaction,
  tasks: Options | readonly Options[],
): Promise<EnqueuedTask | EnqueuedTask[]> {
  if (isSyncDatabase(transaction)) return enqueueNow(transaction, tasks)
  return new Promise(resolve => resolve(enqueueNow(transaction, tasks)))
}

/** Like `enqueue()`, but throws validation errors synchronously. */
function enqueueNow(
  transaction: Transaction,
  tasks: Options | readonly Options[],
): Promise<EnqueuedTask | EnqueuedTask[]> {
  const isList = Array.isArray(tasks)
  const list = (isList ? tasks : [tasks]) as readonly AnyTaskOptions[]
  if (list.length > TASKS_PER_ROW_MAX)
    throw invalid('tasks', list.length, `at most ${TASKS_PER_ROW_MAX} tasks per call`)
  if (list.length === 0) return Promise.resolve([])
  const row = rowId()
  const ids: EnqueuedTask[] = []
  const stored = list.map((options, i) => {
    const at = isList ? `[${i}]` : ''
    if (options?.id !== undefined)
      throw invalid(
        isList ? `${at}.id` : 'id',
        options.id,
        'this option to be omitted, because the outbox derives the id from the key. Use key to deduplicate the task',
      )
    const isCoalesced = (options?.debounce ?? options?.throttle) !== undefined
    if (isCoalesced && options.key === undefined)
      throw invalid(
        isList ? `${at}.key` : 'key',
        undefined,
        'a key that identifies which calls debounce or throttle merges into one run',
      )
    const { after: _, ...rest } = { ...options, key: options?.key ?? `outbox ${row} ${i}` }
    const { id, schedule, payload } = defineTask(
      typeof options === 'object' && options !== null ? { ...options, key: rest.key } : options,
      DEFAULTS,
      at,
    )
    ids.push({ id })
    // Store the due time, so that a slow relay does not add to the delay. Debounce and throttle set that time themselves.
    const instant = schedule.kind === 'at' && !isCoalesced ? { at: schedule.at } : {}
    // The node derives a shell command's payload, and rejects a task that has both.
    const hasPayload = payload !== undefined && options.payload !== undefined
    return { ...rest, ...instant, payload: hasPayload ? JSON.parse(payload) : undefined }
  })
  const text = JSON.stringify(stored)
  if (text.length > ROW_CHARS_MAX)
    throw invalid('tasks', text.length, `at most ${ROW_CHARS_MAX} characters of JSON in a call`)
  const plain = escapeNonAscii(text)
  const written = insert(transaction, row, plain.length > ROW_CHARS_MAX ? text : plain)
  const result = isList ? ids : (ids[0] as EnqueuedTask)
  return Promise.resolve(written).then(() => result)
}

function insert(transaction: Transaction, row: string, tasks: string): unknown {
  const db = typeof transaction === 'function' ? transaction : toPromiseApi(transaction)
  return run(db, ...statement`insert into carillon_outbox (id, tasks) values (${row}, ${tasks})`)
}

/** Row IDs sort by creation time, so older rows are relayed first. */
function rowId(): string {
  return `${Date.now().toString(36).padStart(9, '0')}-${randomBytes(12).toString('hex')}`
}
