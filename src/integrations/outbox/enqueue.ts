/** Writes one or more tasks as a single outbox row in the user's transaction. */

import { randomBytes } from 'node:crypto'
import { CarillonError } from '../../errors.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { idOfKey } from '../../model/task/ids/derived-ids.ts'
import type { AnyTaskOptions, CommandOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { defineTask, type TaskDefaults } from '../../model/task/options/validate.ts'
import type { Dependencies } from '../../model/task/schedule/when.ts'
import {
  escapeNonAscii,
  isPool,
  isSyncDatabase,
  run,
  statement,
  type Transaction,
  toPromiseApi,
} from './sql.ts'

/** A task that `enqueue()` wrote to the outbox table. */
export interface EnqueuedTask {
  /**
   * The task's id. `node.task(id)` finds the task only after your transaction has committed and
   * `relayOutbox()` has scheduled the task. `node.cancel(id)` waits for the node's relay.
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
 * @throws `INVALID` if the task is invalid, or if `transaction` is a pool. With SQLite, the error is thrown synchronously.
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
  // Show only the class name, because the pool's settings may contain a password.
  if (isPool(transaction))
    throw invalid(
      'transaction',
      transaction.constructor.name,
      'a connection with an open transaction. A pool would store the task even if your transaction rolls back',
    )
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
    if (isCoalesced(options) && options.key === undefined)
      throw invalid(
        isList ? `${at}.key` : 'key',
        undefined,
        'a key that identifies which calls debounce or throttle merges into one run',
      )
    // Validate the options as given, because the generated key would hide some errors. `keyTtl` applies to that key.
    const key = options?.key ?? `outbox ${row} ${i}`
    const definition = defineTask(options?.keyTtl === undefined ? options : { ...options, key }, DEFAULTS, at)
    const task = toStoredTask({ ...options, key }, definition)
    // The relay must accept the task in the form that it reads.
    ids.push({ id: defineTask({ ...task, payload: undefined }, DEFAULTS, at).id })
    return task
  })
  const text = JSON.stringify(stored)
  if (text.length > ROW_CHARS_MAX)
    throw invalid('tasks', text.length, `at most ${ROW_CHARS_MAX} characters of JSON in a call`)
  const plain = escapeNonAscii(text)
  const written = insert(transaction, row, plain.length > ROW_CHARS_MAX ? text : plain)
  const result = isList ? ids : (ids[0] as EnqueuedTask)
  return Promise.resolve(written).then(outcome => {
    // Most query builders execute a query only when it is awaited.
    if (outcome === undefined && typeof transaction === 'function')
      throw new CarillonError(
        'INVALID',
        'The function passed to enqueue() returned nothing, so the task may not have been stored. Return the query or its result.',
        { field: 'transaction' },
      )
    return result
  })
}

function isCoalesced(options: AnyTaskOptions | undefined): boolean {
  return (options?.debounce ?? options?.throttle) !== undefined
}

/** Converts a task to JSON values. The due time is stored, so that a slow relay does not add to the delay. */
function toStoredTask(options: AnyTaskOptions, { schedule, payload }: DefinitionInput): AnyTaskOptions {
  const { after, payload: given, ...rest } = options
  // The time of a clock that runs ahead would delay an ordered task, and let its successors overtake it.
  const isQueued =
    rest.inOrder === true && (after ?? rest.at ?? rest.startWithin ?? rest.doneBy) === undefined
  const hasDueTime = schedule.kind === 'at' && !isCoalesced(options) && !isQueued
  return {
    ...JSON.parse(JSON.stringify(rest)),
    ...(hasDueTime && rest.at === undefined && { at: schedule.at }),
    // The node derives a shell command's payload, and rejects a task that has both.
    payload: payload === undefined || given === undefined ? undefined : JSON.parse(payload),
  }
}

function insert(transaction: Transaction, row: string, tasks: string): unknown {
  const db = typeof transaction === 'function' ? transaction : toPromiseApi(transaction)
  return run(db, ...statement`insert into carillon_outbox (id, tasks) values (${row}, ${tasks})`)
}

let latestRowAt = 0
let rowSequence = 0

/** Rows are relayed in the order of their IDs. The IDs of one process increase, even if the clock is set back. */
function rowId(): string {
  const now = Date.now()
  rowSequence = now > latestRowAt ? 0 : rowSequence + 1
  latestRowAt = Math.max(latestRowAt, now)
  const sequence = rowSequence.toString(16).padStart(8, '0')
  return `${latestRowAt.toString(36).padStart(9, '0')}-${sequence}${randomBytes(8).toString('hex')}`
}
