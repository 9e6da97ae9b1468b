/**
 * Executes the deferred calls of one pass, in the order of their rows (docs/internals/inbox.md).
 *
 * Each call is sent to its task's owner under its original request ID. The request log therefore recognizes a row that
 * is read twice, and a call that a scheduler has also received directly.
 *
 * A call that cannot be executed now blocks its task and its FIFO queue for the rest of the pass. Other calls continue.
 */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { printable } from '../../../lib/text.ts'
import { CALLER_BYTES, Definition, withRequest } from '../../../model/task/definition.ts'
import { hashText } from '../../../model/task/ids/derived-ids.ts'
import { toTaskId } from '../../../model/task/ids/ids.ts'
import { APP_PREFIX, type AuditChange } from '../../../model/wire/audit.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import {
  type DeferredCall,
  type DeferredCancel,
  type DeferredRow,
  isPlainTask,
} from '../../../model/wire/inbox-row.ts'
import type { Inbox } from '../../../ports/inbox.ts'
import type { EngineContext } from '../../runs/context.ts'
import { isCoalesced } from '../../runs/schedules/coalescing.ts'
import { fifoQueueOf, isPermanentRejection } from '../call-order.ts'
import type { ScheduleResults } from '../schedule.ts'
import type { PassExecutor } from './passes.ts'

export interface DeferredPassParts extends Pick<EngineContext, 'store' | 'clock'> {
  readonly inbox: Inbox
  readonly schedule: (tasks: readonly Definition[], mark: number) => Promise<ScheduleResults>
  readonly cancel: (request: CallRequest<'cancel'>) => Promise<CallResponses['cancel']>
  readonly audit: (changes: readonly AuditChange[]) => Promise<void>
  /** Whether the range's owner is known and connected. */
  readonly hasOwner: (range: number) => boolean
}

/** For each row that has a blocked call, the positions of the calls that need no repetition. */
export type ExecutedCalls = Map<string, Set<number>>

/** The reason for each blocked task ID and FIFO queue. */
type Reasons = ReadonlyMap<string, CarillonError>

const REASONS_BY_ERROR = new WeakMap<CarillonError, Reasons>()

/** Returns undefined unless the failed pass has executed all calls except those about the blocked tasks. */
export function reasonsOf(passError: CarillonError | undefined): Reasons | undefined {
  return passError && REASONS_BY_ERROR.get(passError)
}

interface Entry {
  readonly process: string
  readonly call: DeferredCall
  /** The executed positions of the call's row, and the call's own position. */
  readonly executed: Set<number>
  readonly position: number
  /** Whether the call has a new request ID, because its own was too old. */
  readonly isRenewed?: true
}

type Outcome = 'created' | 'replaced' | 'exists' | 'cancelled' | 'finished' | CarillonError

/** With more blocked tasks, the pass ends early. All tasks then count as blocked. */
const BLOCKED_KEYS_MAX = 10_000

export class DeferredPass implements PassExecutor<DeferredRow> {
  readonly #parts: DeferredPassParts
  readonly #executed: ExecutedCalls
  readonly #keptRows = new Set<string>()
  readonly #blocked = new Map<string, CarillonError>()
  #failure: CarillonError | undefined
  #noOwnerError: CarillonError | undefined

  constructor(parts: DeferredPassParts, executed: ExecutedCalls) {
    this.#parts = parts
    this.#executed = executed
  }

  async execute(rows: ReadonlyMap<string, DeferredRow>): Promise<string[]> {
    if (this.#blocked.size > BLOCKED_KEYS_MAX) throw this.#failure
    const entries = [...rows].flatMap(([id, { process, calls }]) => {
      const executed = this.#executed.get(id) ?? new Set<number>()
      this.#executed.set(id, executed)
      return calls.flatMap((call, position) =>
        executed.has(position) ? [] : [{ process, call, executed, position }],
      )
    })
    const changes: AuditChange[] = []
    await this.#executeInOrder(entries, changes)
    if (changes.length > 0) this.#parts.audit(changes).catch(() => undefined)
    const done: string[] = []
    for (const [id, { calls }] of rows) {
      if (this.#executed.get(id)?.size !== calls.length) this.#keptRows.add(id)
      else if (this.#executed.delete(id)) done.push(id)
    }
    return done
  }

  end(): void {
    // Another scheduler has deleted the other rows.
    for (const id of this.#executed.keys()) if (!this.#keptRows.has(id)) this.#executed.delete(id)
    if (this.#failure === undefined) return
    // The engine shares some errors between calls.
    const error = new CarillonError(this.#failure.code, this.#failure.message)
    REASONS_BY_ERROR.set(error, this.#blocked)
    throw error
  }

  async #executeInOrder(entries: readonly Entry[], changes: AuditChange[]): Promise<void> {
    for (const group of independentRequests(entries)) {
      const requests = group
        .map(request => request.filter(({ call }) => !this.#isBlocked(call)))
        .filter(request => request.length > 0)
      const outcomes = (await Promise.all(requests.map(request => this.#send(request)))).flat()
      const tooOld: Entry[] = []
      for (const [i, entry] of requests.flat().entries()) {
        const outcome = outcomes[i] as Outcome
        if (!isCarillonError(outcome)) changes.push(...auditChangeOf(entry, outcome))
        else if (isPermanentRejection(outcome)) this.#logRejection(entry.call, outcome)
        else if (outcome.code !== 'TOO_OLD') {
          this.#block(entry.call, outcome)
          continue
        } else if (entry.isRenewed !== true) {
          tooOld.push(renewed(entry))
          continue
        }
        entry.executed.add(entry.position)
      }
      await this.#executeInOrder(tooOld, changes)
    }
  }

  /** If the call must wait, this also blocks the calls that follow it. */
  #isBlocked(call: DeferredCall): boolean {
    const reason = reasonFor(orderKeysOf(call), this.#blocked) ?? this.#ownerError(call)
    if (reason !== undefined) this.#block(call, reason)
    return reason !== undefined
  }

  #block(call: DeferredCall, reason: CarillonError): void {
    this.#failure ??= reason
    for (const key of orderKeysOf(call)) this.#blocked.set(key, reason)
  }

  #ownerError({ id }: DeferredCall): CarillonError | undefined {
    if (this.#parts.hasOwner(this.#parts.store.rangeOf(toTaskId(id)))) return undefined
    this.#noOwnerError ??= new CarillonError(
      'NOT_OWNER',
      'An earlier deferred call is waiting for the scheduler of its task.',
    )
    return this.#noOwnerError
  }

  /** Sends one cancellation, or the tasks of one caller. Returns an outcome for each entry. */
  async #send(entries: readonly Entry[]): Promise<readonly Outcome[]> {
    const { clock, schedule, cancel } = this.#parts
    const calls = entries.map(({ call }) => call)
    const madeAt = clock.now()
    try {
      // The owner needs the time of the call to order the calls about a task (schedule/waited-calls.ts).
      if (!(calls[0] instanceof Definition)) {
        const call = calls[0] as DeferredCancel
        const { cancelled } = await cancel({ ...call, method: 'cancel', madeAt, deferredAt: call.madeAt })
        return [cancelled ? 'cancelled' : 'finished']
      }
      const tasks = (calls as Definition[]).map(task =>
        withRequest(task, { isFromInbox: true, ...(isPlainTask(task) && { madeAt }) }),
      )
      // The mark 0 lets the owner forget none of the caller's requests.
      const results = await schedule(tasks, 0)
      return tasks.map((_, i) => results[i] ?? 'created')
    } catch (error) {
      if (!isCarillonError(error)) throw error
      return calls.map(() => (error.code === 'NOT_FOUND' ? 'finished' : error))
    }
  }

  #logRejection(call: DeferredCall, { message }: CarillonError): void {
    const [method, effect] =
      call instanceof Definition ? ['schedule', 'is kept as a dead letter'] : ['cancel', 'has no effect']
    this.#parts.inbox.log(
      printable(
        `The deferred ${method}() call for task "${call.id}" was rejected, and ${effect}. ${message}`,
      ),
    )
  }
}

/** Calls that share one of these keys must keep their order. */
export function orderKeysOf(call: Definition | { readonly id: string }): string[] {
  const queue = call instanceof Definition ? fifoQueueOf(call) : undefined
  return queue === undefined ? [toTaskId(call.id)] : [call.id, queue]
}

/** Returns the reason why one of the keys is blocked. */
export function reasonFor(keys: readonly string[], reasons: Reasons): CarillonError | undefined {
  const key = keys.find(each => reasons.has(each))
  return key === undefined ? undefined : reasons.get(key)
}

/**
 * Splits the entries into groups of requests that can be in flight together. Two requests of a group never concern the
 * same task or FIFO queue, because one could succeed while the other has to be repeated.
 */
function* independentRequests(entries: readonly Entry[]): Generator<Entry[][]> {
  let requests = new Map<unknown, Entry[]>()
  const requestByKey = new Map<string, unknown>()
  for (const entry of entries) {
    const { call } = entry
    const request = call instanceof Definition ? call.caller : call
    const keys = orderKeysOf(call)
    if (keys.some(key => (requestByKey.get(key) ?? request) !== request)) {
      yield [...requests.values()]
      requests = new Map()
      requestByKey.clear()
    }
    for (const key of keys) requestByKey.set(key, request)
    const same = requests.get(request)
    if (same === undefined) requests.set(request, [entry])
    else same.push(entry)
  }
  if (requests.size > 0) yield [...requests.values()]
}

/**
 * Derives a new request ID for a call whose own ID the owner can no longer check, because a repeated call is better than
 * a lost one. Only this call uses the new caller ID, so a second TOO_OLD proves that the call was executed.
 */
function renewed(entry: Entry): Entry {
  const { call } = entry
  const isTask = call instanceof Definition
  const hash = hashText(`${call.caller} ${isTask ? call.requestNumber : call.n}`)
  const request = { caller: hash.slice(0, 2 * CALLER_BYTES), n: 0 }
  return { ...entry, call: isTask ? withRequest(call, request) : { ...call, ...request }, isRenewed: true }
}

/** Lists the change if the caller would have recorded it, had the caller known the outcome. */
function auditChangeOf({ process, call }: Entry, outcome: string): AuditChange[] {
  const change = { at: call.madeAt, by: APP_PREFIX + process, id: call.id, task: toTaskId(call.id) }
  if (!(call instanceof Definition)) return outcome === 'cancelled' ? [{ ...change, call: 'cancel' }] : []
  const isChange = outcome === 'created' ? call.recurring : outcome === 'replaced' && !isCoalesced(call)
  return isChange ? [{ ...change, call: 'schedule', detail: outcome }] : []
}
