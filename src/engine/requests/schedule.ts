/**
 * Executes the batches of `schedule()`: checks ownership, loads the records and deduplicates the requests. Generated IDs
 * are unique and need no lookup. User-supplied IDs are looked up in the index, one batch at a time.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import type { Definition } from '../../model/task/definition.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import { NEVER } from '../../model/task/record.ts'
import { isBulkHandler } from '../../model/task/record-kind.ts'
import { isTaskFinished } from '../../model/task/transitions.ts'
import { delaysOnlyCall } from '../../model/wire/busy-owner-error.ts'
import { isPlainTask } from '../../model/wire/inbox-row.ts'
import { TaskUnavailableError } from '../../model/wire/task-unavailable-error.ts'
import type { LogPosition } from '../runs/commit-log.ts'
import { notCommittedError } from '../runs/commit-log.ts'
import type { LiveRecord } from '../runs/live-run.ts'
import type { OwnedTask } from '../runs/ownership.ts'
import { isCoalesced } from '../runs/schedules/coalescing.ts'
import { withExistingTiming } from '../runs/schedules/replace-definition.ts'
import type { DefiningCall } from '../store/history/recent-results.ts'
import { pauseAging } from '../store/requests/request-log.ts'
import type { RequestPacer } from '../store/requests/request-pacer.ts'
import { fifoQueueOf, orderKeysOfTask, type RetryRound, type TaskCallSequencer } from './call-order.ts'
import { hasCalendars } from './controls/calendars.ts'
import type { RejectedRequests } from './rejected-requests.ts'
import { outboxReceiptIdOf, writeOutboxReceipt } from './schedule/outbox-receipts.ts'
import { keepRejectedTasks } from './schedule/rejected-tasks.ts'
import { EXISTS, findRequest, REPLACED, type ScheduleResult } from './schedule/results.ts'
import { sameDefinition, type TaskUpsert, type TaskUpsertParts } from './schedule/upsert.ts'

interface ScheduleCallsParts extends Omit<TaskUpsertParts, 'queueRefusal'> {
  readonly upsert: TaskUpsert
  readonly order: TaskCallSequencer
  readonly pacer: RequestPacer
  readonly rejectedRequests: RejectedRequests
  /** Calls `use` once the queue lengths that `queueRefusal` needs for these tasks are in memory. */
  readonly withQueueCounts: <T>(tasks: readonly Definition[], use: () => T | Promise<T>) => T | Promise<T>
  /** Returns false while the queues lack tasks after a restart or a takeover. */
  readonly hasLoaded: () => boolean
  readonly hasLimits: (handler: string) => boolean
  /** Returns an error if the node currently accepts no new work. A task from the inbox has been acknowledged. */
  readonly refusal: (isAcknowledged: boolean) => CarillonError | undefined
}

/** A smaller batch is queued so quickly that an earlier commit would gain nothing. */
const COMMIT_FIRST_TASKS_MIN = 16

export class ScheduleCalls {
  readonly #parts: ScheduleCallsParts
  readonly #upsert: TaskUpsert

  constructor(parts: ScheduleCallsParts) {
    this.#parts = parts
    this.#upsert = parts.upsert
  }

  /** Schedules one caller's batch in order. Returns a promise only if the batch must wait for a read. */
  schedule(
    given: readonly Definition[],
    mark: number,
    round: RetryRound,
  ): ScheduledBatch | Promise<ScheduledBatch> {
    const isFromInbox = given[0]?.isFromInbox === true
    // An earlier call about a plain task waits for this batch (inbox/plain-tasks.ts).
    if (isFromInbox && given.every(isPlainTask)) return this.#schedule(given, mark, round)
    const definitions = isFromInbox ? given.map(each => this.#parts.waitedCalls.admit(each)) : given
    const batch = this.#parts.order.change(withFifoQueues(definitions), () =>
      this.#parts.withQueueCounts(definitions, () =>
        definitions.some(hasCalendars)
          ? this.#withCalendars(definitions, mark, round)
          : this.#schedule(definitions, mark, round),
      ),
    )
    if (!isFromInbox) return batch
    const keep = (scheduled: ScheduledBatch): ScheduledBatch | Promise<ScheduledBatch> =>
      keepRejectedTasks(this.#parts, definitions, scheduled)
    return batch instanceof Promise ? batch.then(keep) : keep(batch)
  }

  /** Refreshes the calendars first, because one may have just been set on another node. */
  async #withCalendars(
    definitions: readonly Definition[],
    mark: number,
    round: RetryRound,
  ): Promise<ScheduledBatch> {
    try {
      await this.#parts.lifecycle.exceptions.calendars.refresh()
    } catch (error) {
      if (!isCarillonError(error)) throw error
      return this.#rejectBatch(definitions, round, error)
    }
    return this.#schedule(definitions, mark, round)
  }

  #schedule(
    definitions: readonly Definition[],
    mark: number,
    round: RetryRound,
  ): ScheduledBatch | Promise<ScheduledBatch> {
    const { store, now, commitLog } = this.#parts
    const first = definitions[0]
    if (first === undefined) return { results: [], position: commitLog().position() }
    const { caller } = first
    const at = now()
    const bytesBefore = mark === 0 ? store.requests.callerBytes : 0
    // The first call of a process has the mark 0 too.
    // A deferred call is exempt, because the remembered requests do not age while it waits.
    const mayHaveRequestId =
      mark === 0 &&
      !first.isGenerated &&
      (!first.recurring || first.requestNumber === 0) &&
      !this.#parts.waitedCalls.isDeferred(first)
    const refusal =
      this.#parts.refusal(first.isFromInbox || this.#parts.waitedCalls.isDeferred(first)) ??
      store.memoryRefusal ??
      (mayHaveRequestId ? store.requestIdRefusal(at, first.recurring ? 'essential' : 'ordinary') : undefined)
    // A bulk cancellation is a way to free disk space.
    const isExempt = refusal?.code === 'STORE_FULL' && definitions.every(({ name }) => isBulkHandler(name))
    if (refusal !== undefined && !isExempt) return this.#rejectBatch(definitions, round, refusal)
    // This registers the caller, so a rejected call must not get here.
    store.requests.raiseMark(caller, mark, at)
    const delayMs = mayHaveRequestId ? this.#parts.pacer.delayOf(store.requests.callerBytes - bytesBefore) : 0
    const scheduleAll = (): ScheduledBatch => {
      const createAll = (): ScheduledBatch => this.#scheduleAll(definitions, caller, mark, at, round)
      const batch = this.#mayCommitFirst(definitions)
        ? this.#parts.creator.commitFirst(createAll)
        : createAll()
      return delayMs === 0 ? batch : { ...batch, delayMs }
    }
    const isUnknown = (definition: Definition): boolean =>
      mayExist(definition) && store.peek(definition.id) === undefined
    const receipts = definitions.some(isCoalesced)
      ? definitions.flatMap(each => outboxReceiptIdOf(this.#parts, each) ?? [])
      : []
    if (receipts.length === 0 && !definitions.some(isUnknown)) return scheduleAll()
    // Include the records that are in memory. They could be evicted during the read and would then look new.
    const ids = definitions.filter(mayExist).map(({ id }) => id)
    return store.load([...ids, ...receipts]).then(scheduleAll, (error: unknown) => {
      if (isCarillonError(error, 'STORE_UNREACHABLE')) return this.#rejectBatch(definitions, round, error)
      throw error
    })
  }

  /** A `waiting` limit counts the batch's earlier runs. A strict or skippable run needs a write in the same commit. */
  #mayCommitFirst(definitions: readonly Definition[]): boolean {
    const { ownership, hasLimits } = this.#parts
    if (definitions.length < COMMIT_FIRST_TASKS_MIN || ownership().isShared) return false
    return definitions.every(each => {
      const { policy, name, isFromInbox } = each
      const needsWrite = isStrict(policy) || policy.misfire.kind === 'skip' || isFromInbox
      return isPlainTask(each) && !needsWrite && !hasLimits(name)
    })
  }

  /** Rejects a batch, except for repeated requests. Those were already accepted and get their original result. */
  #rejectBatch(
    definitions: readonly Definition[],
    round: RetryRound,
    refusal: CarillonError,
  ): ScheduledBatch {
    const { store, commitLog, rejectedRequests } = this.#parts
    for (const each of definitions) rejectedRequests.add(each, round, refusal)
    const position = commitLog().position()
    const results = definitions.map(definition =>
      findRequest(this.#parts, definition, false) === undefined
        ? round.checkChange(store.rangeOf(definition.id), refusal)
        : this.#scheduleOne(definition, definition.caller, round, position),
    )
    return { results, position }
  }

  #scheduleAll(
    definitions: readonly Definition[],
    caller: string,
    mark: number,
    at: number,
    round: RetryRound,
  ): ScheduledBatch {
    const { ownership, commitLog } = this.#parts
    const noQuorum = ownership().quorumRejection()
    const undecidable = this.#undecidableRanges(definitions)
    let held = round.hasHeldKeys ? this.#heldRanges(definitions, round) : undefined
    const position = commitLog().position()
    const { isShared } = ownership()
    const { requests } = this.#parts.store
    let results: Array<ScheduleResult | undefined> | undefined
    let from = -1
    let to = -2 // Start at -2, because with -1 request number 0 would appear to continue an interval.
    let answer: string | undefined
    for (let i = 0; i < definitions.length; i++) {
      const definition = definitions[i] as Definition
      const n = definition.requestNumber
      const refusal = undecidable?.get(this.#rangeOf(definition)) ?? noQuorum
      const result =
        held?.get(this.#rangeOf(definition)) ??
        this.#scheduleOne(definition, caller, round, position, refusal)
      if (result !== undefined) {
        if (result instanceof CarillonError) this.#parts.rejectedRequests.add(definition, round, result)
        if (delaysOnlyCall(result) || result instanceof TaskUnavailableError)
          held = (held ?? new Map()).set(this.#rangeOf(definition), result)
        results ??= new Array<ScheduleResult | undefined>(definitions.length).fill(undefined)
        results[i] = result
      }
      // A mesh records each request with its change. A standalone node records consecutive requests with equal results
      // as one interval.
      if (isShared || result instanceof CarillonError) continue
      // Only a call with a `requestId`, whose mark is always 0, can be repeated after a standalone node has crashed.
      if (result !== undefined && mark === 0) this.#journalStandaloneResponse(definition, result)
      if (n === to + 1 && result === answer) to = n
      else {
        if (from >= 0) requests.add(caller, from, to, at, answer)
        from = n
        to = n
        answer = result
      }
    }
    if (from >= 0) requests.add(caller, from, to, at, answer)
    if (held !== undefined) this.#holdKeys(definitions, held, round)
    // A few new tasks among many duplicates would keep whole frames alive, which no journal segment accounts for.
    if (results !== undefined && 2 * results.filter(isStored).length < results.length)
      for (const [i, definition] of definitions.entries()) if (isStored(results[i])) definition.releaseFrame()
    return { results: results ?? ALL_CREATED, position }
  }

  #rangeOf({ id }: Definition): number {
    return this.#parts.store.rangeOf(id)
  }

  /** Returns the error for each range in which the batch must stay behind a call whose keys are held. */
  #heldRanges(definitions: readonly Definition[], round: RetryRound): Map<number, CarillonError> {
    const errors = new Map<number, CarillonError>()
    if (this.#parts.hasLoaded()) round.releaseKeys()
    for (const definition of definitions)
      for (const key of orderKeysOfTask(definition)) {
        const error = round.checkKey(key)
        if (error !== undefined) errors.set(this.#rangeOf(definition), error)
      }
    return errors
  }

  /** The tasks of one range are retried together, so even the keys of the accepted tasks are held. */
  #holdKeys(
    definitions: readonly Definition[],
    errors: ReadonlyMap<number, CarillonError>,
    round: RetryRound,
  ): void {
    for (const definition of definitions) {
      const range = this.#rangeOf(definition)
      const error = errors.get(range)
      if (error !== undefined) for (const key of orderKeysOfTask(definition)) round.hold(range, key, error)
    }
  }

  /** Returns the error for each range in which the batch would create or change a task although this node may not decide. */
  #undecidableRanges(definitions: readonly Definition[]): Map<number, CarillonError | undefined> | undefined {
    const ownership = this.#parts.ownership()
    if (ownership.mayDecideAll) return undefined
    let errors: Map<number, CarillonError | undefined> | undefined
    for (const definition of definitions) {
      const range = this.#parts.store.rangeOf(definition.id, definition.range)
      if (ownership.mayDecide(range) || errors?.has(range) || this.#unchangedInMinority(definition)) continue
      errors ??= new Map()
      errors.set(range, ownership.decisionRejection(range))
    }
    return errors
  }

  /** Returns the task if the definition would leave it unchanged. A minority accepts such a call, so that applications can start. */
  #unchangedInMinority(given: Definition): LiveRecord | undefined {
    const { store, ownership } = this.#parts
    const record = ownership().isInMinority ? store.inMemory(given.id) : undefined
    if (record === undefined || isTaskFinished(record) || isCoalesced(given)) return undefined
    const definition = given.recurring ? withExistingTiming(record, given) : given
    return given.ifAbsent || sameDefinition(record.definition, definition) ? record : undefined
  }

  /**
   * Schedules one task, and returns undefined if it was created. Adds the changes that the response depends on to
   * `position`.
   */
  #scheduleOne(
    definition: Definition,
    caller: string,
    round: RetryRound,
    position: LogPosition,
    noQuorum?: CarillonError,
  ): ScheduleResult | undefined {
    const { store, ownership, now } = this.#parts
    try {
      const task = ownership().isShared ? this.#taskForOwnershipCheck(definition) : undefined
      if (task !== undefined) {
        const isEarly = !definition.isGenerated && store.isBeingCreated(definition.id)
        const rejection =
          ownership().rejectionOf(task) ?? (isEarly ? notCommittedError('stalled') : undefined)
        if (rejection !== undefined) return round.about(definition.id).checkChange(task.range, rejection)
        const refusal = round.checkQuery(task.range, undefined)
        if (refusal !== undefined) return refusal
        position.addStrict(task)
      }
      const known = store.requests.find(caller, definition.requestNumber, definition.madeAt, now())
      const rejected = known === undefined ? this.#parts.rejectedRequests.find(definition, round) : undefined
      if (rejected !== undefined) {
        if (rejected.dot !== undefined) position.addAll(rejected.dot.range, [rejected.dot])
        return rejected.isObsolete ? EXISTS : rejected.error
      }
      const unchanged =
        known === undefined && !definition.isGenerated && this.#unchangedInMinority(definition)
      if (unchanged) {
        // The definition must be durable. The task's later runs may be stored only on this side.
        position.addAll(unchanged.range, [{ actor: unchanged.actor, n: unchanged.definedN }])
        return EXISTS
      }
      if (known === undefined && noQuorum !== undefined)
        return round.checkChange(store.rangeOf(definition.id), noQuorum)
      // A creation overrides no task, so the lease is enough and the voters need no ping.
      if (!definition.isGenerated && store.inMemory(definition.id) !== undefined)
        position.needsMajority = true
      if (known === undefined) return this.#define(definition, task, round, position)
      // This is a repeated request, and the original change may not be committed yet.
      if (known.dot !== undefined) position.addAll(known.dot.range, [known.dot])
      return known.answer === EXISTS || known.answer === REPLACED ? known.answer : undefined
    } catch (error) {
      if (isCarillonError(error, 'TOO_OLD')) return this.#resultOfLateRetry(definition, position, error)
      // The call is retried until the owner is ready, so it must not expire.
      if (delaysOnlyCall(error)) pauseAging(store.requests, now())
      if (isCarillonError(error)) return error
      if (error instanceof CorruptBytes) {
        return new CarillonError(
          'INVALID',
          `Cannot read the definition of task "${definition.id}": ${error.message}.`,
        )
      }
      throw error
    }
  }

  #define(
    definition: Definition,
    task: OwnedTask | undefined,
    round: RetryRound,
    position: LogPosition,
  ): ScheduleResult | undefined {
    const { store, rejectedRequests } = this.#parts
    const receiptId = outboxReceiptIdOf(this.#parts, definition)
    const receipt = receiptId === undefined ? undefined : store.inMemory(receiptId)
    if (receipt !== undefined) {
      position.addAll(receipt.range, receipt.dots)
      return EXISTS
    }
    if (task !== undefined) this.#upsert.moveDeadLetterFor(definition, position)
    const mayOvertake = rejectedRequests.mayOvertake(definition, round)
    if (!mayOvertake && receiptId === undefined && (task === undefined || task.definition === definition))
      return this.#upsert.define(definition, position)
    return this.#defineAtomically(definition, task, round, position, receiptId)
  }

  /** This is a separate method so that its closures cause no allocation for ordinary tasks. */
  #defineAtomically(
    definition: Definition,
    task: OwnedTask | undefined,
    round: RetryRound,
    position: LogPosition,
    receiptId: string | undefined,
  ): ScheduleResult | undefined {
    const define = (): ScheduleResult | undefined => {
      const result = this.#upsert.define(definition, position)
      this.#parts.rejectedRequests.journalOvertaken(definition, round)
      if (receiptId !== undefined) position.add(writeOutboxReceipt(this.#parts, receiptId))
      return result
    }
    if (task === undefined) return define()
    let result: ScheduleResult | undefined
    this.#parts.commitLog().atomically(task, () => {
      result = define()
    })
    return result
  }

  /**
   * Reconstructs the result of a request whose ID has expired, from the one-off task that the request created or replaced.
   * Returns `tooOld` if there is no such task. An equal due time proves nothing, because an earlier task may have had it too.
   */
  #resultOfLateRetry(
    definition: Definition,
    position: LogPosition,
    tooOld: CarillonError,
  ): ScheduleResult | undefined {
    const { store } = this.#parts
    const { id, caller, requestNumber } = definition
    if (definition.isGenerated || definition.recurring) return tooOld
    const madeAt = Math.floor(definition.madeAt)
    const record = store.inMemory(id)
    const generation = store.lastGenerationOf(id)
    if (generation === undefined) return tooOld
    if (record !== undefined) position.addAll(record.range, record.dots)
    const lastCall = record?.definition ?? store.history.definingCallOf(id)
    if (lastCall?.caller === caller && lastCall.requestNumber === requestNumber) {
      const wasCreated = record === undefined ? generation >= madeAt : record.rev === 1
      return wasCreated ? undefined : REPLACED
    }
    // A generation is numbered by the time of its creation, so a later call has cancelled or replaced the request's task.
    if (generation === madeAt && (lastCall === undefined || isLaterCall(lastCall, definition)))
      return undefined
    if (record === undefined || !sameDefinition(record.definition, definition)) return tooOld
    return definition.ifAbsent || record.nextAt !== NEVER || record.hasOpenRun ? EXISTS : tooOld
  }

  /**
   * Returns the range and definition that decide whether this call needs a Raft commit. If the ID already belongs to an
   * at-most-once or exactly-once task, that task decides, whatever the new guarantee is.
   */
  #taskForOwnershipCheck(definition: Definition): OwnedTask {
    const { store } = this.#parts
    definition.range = store.rangeOf(definition.id, definition.range)
    const task = { range: definition.range, definition }
    if (definition.isGenerated || isStrict(definition.policy)) return task
    const known = store.changeTargetOf(definition.id)
    return isStrict(known.definition.policy) ? known : task
  }

  #journalStandaloneResponse({ id, caller, requestNumber: n }: Definition, answer: string): void {
    const { store } = this.#parts
    const record = store.inMemory(id)
    if (record?.gone === false) store.updated(record, { request: { caller, n, answer } })
  }
}

/** `undefined` means created. */
export type ScheduleResults = ReadonlyArray<ScheduleResult | undefined>

export interface ScheduledBatch {
  readonly results: ScheduleResults
  /** The position that must be committed before the response is sent. */
  readonly position: LogPosition
  /** How long the response waits, because the request log is filling up (store/requests/request-pacer.ts). */
  readonly delayMs?: number
}

/** Replaces all successful results with the commit error. Rejected tasks keep their own errors. */
export function withCommitError(
  results: ScheduleResults,
  count: number,
  error: CarillonError,
): ScheduleResults {
  return Array.from({ length: count }, (_, i) => (results[i] instanceof CarillonError ? results[i] : error))
}

/** An empty result list means that all tasks were created. */
const ALL_CREATED: ScheduleResults = Object.freeze([])

/** An inbox row can be read twice, so even its generated IDs need a lookup. */
function mayExist({ isGenerated, isFromInbox }: Definition): boolean {
  return !isGenerated || isFromInbox
}

function isLaterCall(a: DefiningCall, b: DefiningCall): boolean {
  return a.caller === b.caller ? a.requestNumber > b.requestNumber : a.madeAt > b.madeAt
}

function isStored(result: ScheduleResult | undefined): boolean {
  return result === undefined || result === REPLACED
}

/** Lists the tasks and the FIFO queues whose pending changes a batch must wait for. */
function withFifoQueues(definitions: readonly Definition[]): ReadonlyArray<{ readonly id: string }> {
  if (!definitions.some(({ policy }) => policy.inOrder === true)) return definitions
  const queues = new Set(definitions.flatMap(definition => fifoQueueOf(definition) ?? []))
  return [...definitions, ...[...queues].map(id => ({ id }))]
}
