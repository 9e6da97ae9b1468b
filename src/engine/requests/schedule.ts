/**
 * Executes `schedule()`. Each definition creates a task, replaces one, or matches an existing one. Generated IDs are
 * unique and need no lookup. User-supplied IDs are looked up in the index, one batch at a time.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { ByteReader, CorruptBytes } from '../../lib/bytes.ts'
import { isActive } from '../../model/task/actions/corrections.ts'
import { Definition, withTimes } from '../../model/task/definition.ts'
import { hashText, isFollowUpId, requestNumberOf } from '../../model/task/derived-ids.ts'
import { fromStoredPolicy } from '../../model/task/fan-out.ts'
import { isSameExplicitMeta } from '../../model/task/meta.ts'
import { outcomeInquiriesFor } from '../../model/task/notices.ts'
import type { Policy } from '../../model/task/policy.ts'
import { isStrict } from '../../model/task/policy.ts'
import { NEVER, TaskRecord } from '../../model/task/record.ts'
import { isBulkHandler } from '../../model/task/record-kind.ts'
import { hasScheduleEnded } from '../../model/task/schedule/recurrence.ts'
import type { Recurring } from '../../model/task/schedule/schedule.ts'
import { toSortableKeyPart } from '../../model/task/staged.ts'
import { distinctGeneration } from '../../model/task/strict-precedence.ts'
import { carriedOccurrenceCount, isTaskFinished, maxOccurrencesOf } from '../../model/task/transitions.ts'
import type { ScheduleStatus } from '../../model/wire/frame.ts'
import { FOLLOW_UPS_BYTES_MAX } from '../../model/wire/worker-protocol.ts'
import { isCoalesced, withDebounce } from '../runs/coalescing.ts'
import type { LogPosition } from '../runs/commit-log.ts'
import { notCommittedError } from '../runs/commit-log.ts'
import type { EngineContext } from '../runs/context.ts'
import type { Lifecycle } from '../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { OwnedTask } from '../runs/ownership.ts'
import { isSameIgnoringSkips, replaceTask, withExistingJitter } from '../runs/replace-definition.ts'
import { receiptIdOf, writeReceipt } from '../runs/strict/receipts.ts'
import type { DefiningCall } from '../store/history/recent-results.ts'
import type { KnownRequest } from '../store/request-log.ts'
import { writeStagedItem } from '../store/staged-records.ts'
import { operationIdError } from './bulk/rejections.ts'
import { checkNewSchedule, hasCalendars } from './calendars.ts'
import { fifoQueueOf, type RetryRound, type TaskCallSequencer } from './call-order.ts'

interface ScheduleCallsParts extends EngineContext {
  readonly lifecycle: Lifecycle
  readonly order: TaskCallSequencer
  /** Returns an error if the node currently accepts no new work. */
  readonly refusal: () => CarillonError | undefined
  /** Returns an error if the handler's queue limit rejects another task that is due now. */
  readonly queueRefusal: (definition: Definition) => CarillonError | undefined
  /** Returns the highest timestamp in an `inOrder` task's queue. */
  readonly stampOf: (definition: Definition) => number
}

export type ScheduleResult = Exclude<ScheduleStatus, 'error'> | CarillonError

export class ScheduleCalls {
  readonly #parts: ScheduleCallsParts

  constructor(parts: ScheduleCallsParts) {
    this.#parts = parts
  }

  /** Schedules one caller's batch in order. Returns a promise only if the batch must wait for a read. */
  schedule(
    definitions: readonly Definition[],
    mark: number,
    round: RetryRound,
  ): ScheduledBatch | Promise<ScheduledBatch> {
    // An earlier call about such a task waits for this batch (inbox-reader.ts).
    if (definitions[0]?.isFromInbox === true) return this.#schedule(definitions, mark, round)
    return this.#parts.order.change(withFifoQueues(definitions), () =>
      definitions.some(hasCalendars)
        ? this.#withCalendars(definitions, mark, round)
        : this.#schedule(definitions, mark, round),
    )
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
      return this.#rejectBatch(definitions, definitions[0]!.caller, round, error)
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
    store.requests.raiseMark(caller, mark, at)
    // The first call of a process has the mark 0 too. Its recurring tasks are exempt, so that the application can start.
    const mayHaveRequestId = mark === 0 && !first.isGenerated && !first.recurring
    const refusal =
      this.#parts.refusal() ??
      store.memoryRefusal ??
      (mayHaveRequestId ? store.requestIdRefusal(at) : undefined)
    // A bulk cancellation is a way to free disk space.
    const isExempt = refusal?.code === 'STORE_FULL' && definitions.every(({ name }) => isBulkHandler(name))
    if (refusal !== undefined && !isExempt) return this.#rejectBatch(definitions, caller, round, refusal)
    const isUnknown = (definition: Definition): boolean =>
      mayExist(definition) && store.peek(definition.id) === undefined
    if (!definitions.some(isUnknown)) return this.#scheduleAll(definitions, caller, mark, at, round)
    // Include the records that are in memory. They could be evicted during the read and would then look new.
    const ids = definitions.filter(mayExist).map(({ id }) => id)
    return store.load(ids).then(
      () => this.#scheduleAll(definitions, caller, mark, at, round),
      (error: unknown) => {
        if (isCarillonError(error, 'STORE_UNREACHABLE'))
          return this.#rejectBatch(definitions, caller, round, error)
        throw error
      },
    )
  }

  /** Rejects a batch, except for repeated requests. Those were already accepted and get their original result. */
  #rejectBatch(
    definitions: readonly Definition[],
    caller: string,
    round: RetryRound,
    refusal: CarillonError,
  ): ScheduledBatch {
    const { store, commitLog } = this.#parts
    const position = commitLog().position()
    const results = definitions.map(definition =>
      this.#findRequest(definition, false) === undefined
        ? round.checkChange(store.rangeOf(definition.id), refusal)
        : this.#scheduleOne(definition, caller, round, position),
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
      const refusal = undecidable?.get(this.#parts.store.rangeOf(definition.id)) ?? noQuorum
      const result = this.#scheduleOne(definition, caller, round, position, refusal)
      if (result !== undefined) {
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
    // A few new tasks among many duplicates would keep whole frames alive, which no journal segment accounts for.
    if (results !== undefined && 2 * results.filter(isStored).length < results.length)
      for (const [i, definition] of definitions.entries()) if (isStored(results[i])) definition.releaseFrame()
    return { results: results ?? ALL_CREATED, position }
  }

  /**
   * Returns the error for each range in which the batch would change a named task although this node may not decide. The
   * error also applies to the range's generated IDs, because the tasks of one range are retried and rejected together.
   */
  #undecidableRanges(definitions: readonly Definition[]): Map<number, CarillonError | undefined> | undefined {
    const ownership = this.#parts.ownership()
    if (!ownership.isShared) return undefined
    let errors: Map<number, CarillonError | undefined> | undefined
    for (const definition of definitions) {
      if (definition.isGenerated) continue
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
    const definition = given.recurring ? withExistingJitter(record.definition, given) : given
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
    try {
      const { store, ownership, now } = this.#parts
      const task = ownership().isShared ? this.#taskForOwnershipCheck(definition) : undefined
      if (task !== undefined) {
        const isEarly = !definition.isGenerated && store.isBeingCreated(definition.id)
        const rejection =
          ownership().rejectionOf(task) ?? (isEarly ? notCommittedError('stalled') : undefined)
        const refusal = round.checkChange(task.range, rejection)
        // On the minority side, rejected changes to named tasks must not hold back the creation of independent tasks.
        const isIndependent =
          rejection === undefined && definition.isGenerated && definition.policy.inOrder !== true
        if (refusal !== undefined && !(isIndependent && ownership().isInMinority)) return refusal
        position.addStrict(task)
      }
      const known = store.requests.find(caller, definition.requestNumber, definition.madeAt, now())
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
      if (known === undefined && task !== undefined && task.definition !== definition)
        return store.mesh.drafts.together(task, () => this.#define(definition, position))
      if (known === undefined) return this.#define(definition, position)
      // This is a repeated request, and the original change may not be committed yet.
      if (known.dot !== undefined) position.addAll(known.dot.range, [known.dot])
      return known.answer === EXISTS || known.answer === REPLACED ? known.answer : undefined
    } catch (error) {
      if (isCarillonError(error, 'TOO_OLD')) return this.#resultOfLateRetry(definition, position, error)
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

  /** Returns an error if a run's follow-ups are too large. Called before the run's outcome is written. */
  followUpRefusal(list: readonly Uint8Array[]): CarillonError | undefined {
    const length = list.reduce((sum, bytes) => sum + bytes.length, 0)
    if (length > FOLLOW_UPS_BYTES_MAX)
      return new CarillonError(
        'TOO_MANY',
        `The follow-up tasks total ${length} bytes, but the maximum is ${FOLLOW_UPS_BYTES_MAX}. Schedule fewer or smaller follow-up tasks.`,
      )
    return undefined
  }

  /**
   * Creates a follow-up in the same commit as the completion of its run, which is in range `source`. A follow-up for
   * another range goes to the outbox of `source` (docs/internals/replication.md, rule 11). Returns the outbox record in
   * that case.
   */
  followUp(bytes: Uint8Array, source: number): LiveRecord | undefined {
    const { store, ownership } = this.#parts
    const definition = new Definition(new ByteReader(bytes), bytes.length)
    if (!ownership().isShared) {
      if (store.inMemory(definition.id) === undefined) this.#create(definition)
      return undefined
    }
    // The request ID derives from the run ID, so the follow-ups of a repeated attempt are deduplicated.
    const isForOutbox = store.rangeOf(definition.id) !== source
    if (this.#findRequest(definition, isForOutbox) !== undefined)
      return this.#requestChildOutcome(definition, source)
    if (isForOutbox) {
      for (const { id } of store.outboxOf(source)) if (id === definition.id) return undefined
      return this.#createRecord(definition, source, 0, true)
    }
    if (this.#wasCreated(definition.id)) return this.#requestChildOutcome(definition, source)
    if (store.mesh.drafts.isProposing || !isStrict(definition.policy)) this.#create(definition)
    else {
      // The follow-up needs a Raft commit, but its at-least-once parent run does not wait for one. Store the definition
      // now, and let the range's owner create the task later.
      const item = {
        kind: 'follow-up',
        key: `${toSortableKeyPart(this.#parts.hlc())}-${hashText(definition.id)}`,
        bytes,
      } as const
      for (const part of writeStagedItem(store, source, item, this.#parts.now()))
        this.#parts.lifecycle.settle(part)
    }
    return undefined
  }

  /**
   * Handles a duplicate request for a child task by asking the child to report its outcome again. The first report may
   * have gone to an earlier instance of the parent task.
   */
  #requestChildOutcome(definition: Definition, source: number): LiveRecord | undefined {
    const [inquiry] = outcomeInquiriesFor(definition, this.#parts.now())
    return inquiry && this.followUp(inquiry, source)
  }

  /**
   * Detects a duplicate after its request ID has expired. A finished follow-up is never recreated, because that could
   * repeat endlessly during a long partition.
   */
  #wasCreated(id: string): boolean {
    const { store } = this.#parts
    return store.inMemory(id) !== undefined || (isFollowUpId(id) && store.lastGenerationOf(id) !== undefined)
  }

  /**
   * Looks up an earlier request. A request that is too old to check counts as new, because a duplicate follow-up is
   * better than a lost one.
   */
  #findRequest(definition: Definition, isForOutbox: boolean): KnownRequest | undefined {
    const { store, now } = this.#parts
    const { caller, madeAt } = definition
    try {
      return store.requests.find(caller, requestNumberOf(definition, isForOutbox), madeAt, now())
    } catch (error) {
      if (isCarillonError(error, 'TOO_OLD')) return undefined
      throw error
    }
  }

  /**
   * Creates a follow-up delivered from another range, unless it is a duplicate. Returns undefined if this node cannot
   * accept it now.
   */
  async acceptFollowUp(bytes: Uint8Array, source: number): Promise<LogPosition | undefined> {
    const { store } = this.#parts
    const definition = new Definition(new ByteReader(bytes), bytes.length)
    const receipt = isStrict(definition.policy) ? receiptIdOf(store, definition.id) : undefined
    await store.loadForEngine(receipt === undefined ? [definition.id] : [definition.id, receipt])
    const ownership = this.#parts.ownership()
    const range = store.rangeOf(definition.id)
    const task = { range, definition }
    if (ownership.rejectionOf(task) !== undefined || this.#parts.refusal() !== undefined) return undefined
    const position = this.#parts.commitLog().position()
    position.addStrict(task)
    const known = this.#findRequest(definition, false)
    const isRepeated =
      known !== undefined ||
      this.#wasCreated(definition.id) ||
      (receipt !== undefined && store.inMemory(receipt) !== undefined)
    if (known?.dot !== undefined) position.addAll(range, [known.dot])
    else if (this.#wasCreated(definition.id))
      position.addAll(range, store.recordIn(range, definition.id)?.dots ?? [])
    else if (receipt === undefined) this.#createOrDiscard(definition, position)
    else if (store.inMemory(receipt) === undefined)
      store.mesh.drafts.together(task, () => {
        writeReceipt(store, definition.id, source, this.#parts.now())
        this.#createOrDiscard(definition, position)
      })
    if (isRepeated) this.#requestChildOutcome(definition, range)
    return position
  }

  /**
   * Creates a follow-up task, or drops it if it is invalid. Reporting the error would only make the sender retry
   * forever.
   */
  #createOrDiscard(definition: Definition, position: LogPosition): void {
    try {
      this.#create(definition, position)
    } catch (error) {
      if (!isCarillonError(error)) throw error
    }
  }

  /** Removes a follow-up from the outbox after its target range has acknowledged it. */
  removeFromOutbox(source: number, id: string): void {
    const { store, ownership } = this.#parts
    if (ownership().rejection(source) !== undefined) return
    for (const record of store.outboxOf(source)) {
      if (record.id !== id) continue
      // For an at-most-once or exactly-once follow-up, commit the removal through Raft. The receiver drops its
      // deduplication receipt on the strength of that removal.
      const task = { range: source, definition: record.definition }
      if (ownership().ownsTask(task))
        store.mesh.drafts.together(task, () => store.updated(record, { times: true, dropped: true }))
      return
    }
  }

  reinstate(record: LiveRecord, definition: Definition, hlc: number): void {
    const { store, lifecycle } = this.#parts
    lifecycle.when.defineWithSubscriptions(definition, record.gone ? undefined : record, () => {
      if (isActive(record) && replaceTask(this.#parts, record, definition, hlc)) return
      const since = Math.max(Math.floor(definition.madeAt), record.lastAt + 1)
      const created = this.#createRecord(definition, record.range, record.life + 1, false, 0, hlc, since)
      store.removeResult(created)
      lifecycle.disarm(record)
      lifecycle.reporter.taskCreated(created)
    })
  }

  #define(given: Definition, position: LogPosition): ScheduleResult | undefined {
    const record = this.#parts.store.inMemory(given.id)
    if (record !== undefined && isBulkHandler(record.definition.name) && !given.ifAbsent)
      throw operationIdError(given.id)
    if (
      usesTaskConditions(given) &&
      !(record && (given.ifAbsent || sameDefinition(record.definition, given)))
    )
      checkNewSchedule(this.#parts.lifecycle.exceptions, given)
    if (!given.recurring && record?.definition.recurring !== true)
      return this.#upsert(given, record, position)
    const definition = record === undefined ? given : withExistingJitter(record.definition, given)
    // Validate only new or changed schedules, so that an expired calendar cannot break an application's startup.
    if (
      definition.hasExtendedSchedule &&
      !(record !== undefined && isSameIgnoringSkips(record.definition, definition))
    )
      checkNewSchedule(this.#parts.lifecycle.exceptions, definition)
    return this.#parts.lifecycle.when.defineWithSubscriptions(given, record, () =>
      this.#upsert(definition, record, position),
    )
  }

  #upsert(
    given: Definition,
    known: LiveRecord | undefined,
    position: LogPosition,
  ): ScheduleResult | undefined {
    const definition = withDebounce(known, given)
    // The caller has already acknowledged a task from the inbox, so queue limits do not apply.
    if (known === undefined && definition.isFromInbox)
      return this.#parts.store.lastGenerationOf(definition.id) === undefined
        ? this.#create(definition, position)
        : undefined
    if (known === undefined) {
      const refusal = definition.at <= this.#parts.now() ? this.#parts.queueRefusal(definition) : undefined
      if (refusal !== undefined) throw refusal
      return this.#create(definition, position)
    }
    // Generated IDs are unique, so this is a repeated request whose log entry has expired.
    if (definition.isGenerated) {
      position.addAll(known.range, known.dots)
      return undefined
    }
    const isFinished = known.nextAt === NEVER && !known.hasOpenRun
    const isSame =
      definition.ifAbsent ||
      (!isFinished &&
        !isAdoptedByApp(known.definition, definition) &&
        (sameDefinition(known.definition, definition) || isWorkflowInProgress(known, definition)))
    if (isSame) {
      this.#parts.lifecycle.actions.matched(known, definition)
      return this.#keepExisting(known, definition, position)
    }
    return isFinished
      ? this.#recreate(known, definition, position)
      : this.#replace(known, definition, position)
  }

  #keepExisting(record: LiveRecord, definition: Definition, position: LogPosition): typeof EXISTS {
    this.#journalResponse(record, definition, EXISTS)
    position.addAll(record.range, record.dots)
    return EXISTS
  }

  /**
   * Replicates the response, so that a retry on another node gets the same response and cannot undo a later
   * replacement.
   */
  #journalResponse(record: LiveRecord, { caller, requestNumber: n }: Definition, answer: string): void {
    const { ownership, store } = this.#parts
    if (ownership().isShared && !record.gone) store.updated(record, { request: { caller, n, answer } })
  }

  #journalStandaloneResponse({ id, caller, requestNumber: n }: Definition, answer: string): void {
    const { store } = this.#parts
    const record = store.inMemory(id)
    if (record?.gone === false) store.updated(record, { request: { caller, n, answer } })
  }

  /** Recreates a finished task. Its earlier runs still count towards `max`. */
  #recreate(before: LiveRecord, definition: Definition, position: LogPosition): typeof EXISTS | undefined {
    const fired = carriedOccurrenceCount(before, definition)
    if (fired === 0 || fired < maxOccurrencesOf(definition.schedule))
      return this.#create(definition, position, fired)
    if (!before.gone) this.#parts.lifecycle.expiry.extend(before)
    return this.#keepExisting(before, definition, position)
  }

  /** `fired` is the number of occurrences from earlier generations that count towards `max`. */
  #create(given: Definition, position?: LogPosition, fired = 0): typeof EXISTS | undefined {
    const { store, lifecycle, now } = this.#parts
    const definition = given.policy.inOrder === true ? clampToOwnerClock(given, now()) : given
    if (this.#hasScheduleEnded(definition)) return EXISTS
    const previousGeneration = definition.isGenerated ? undefined : this.#previousGenerationOf(definition)
    const before = definition.isGenerated ? undefined : store.inMemory(definition.id)
    const record = this.#createRecord(
      definition,
      store.rangeOf(definition.id),
      (previousGeneration ?? 0) + 1,
      previousGeneration === undefined,
      fired,
      previousGeneration === undefined
        ? undefined
        : lifecycle.actions.timestampAfter(
            store.stored(store.rangeOf(definition.id), definition.id)?.actions,
          ),
    )
    if (previousGeneration !== undefined)
      lifecycle.actions.recreated(
        record,
        previousGeneration,
        before?.definition ?? store.history.definingCallOf(record.id),
      )
    // Do this only after the creation has succeeded. A rejected request must not erase the previous result or
    // generation.
    if (previousGeneration !== undefined) store.removeResult(record)
    if (before !== undefined) lifecycle.disarm(before)
    lifecycle.reporter.taskCreated(record)
    lifecycle.settle(record)
    position?.add(record)
    return undefined
  }

  #previousGenerationOf({ id, policy }: Definition): number | undefined {
    const { store, ownership } = this.#parts
    const known = store.lastGenerationOf(id)
    const copied = store.historyTransfer?.generations.of(id)
    if (known !== undefined || copied === undefined) return known
    // A replica that lacks changes cannot recognize a retried creation, which must still inherit a cancellation.
    return isStrict(policy) || !ownership().mayLackChanges(store.rangeOf(id)) ? copied : undefined
  }

  /** `stamp` is the timestamp of the version. The first occurrence follows the time `since`. */
  #createRecord(
    definition: Definition,
    range: number,
    lifeMin: number,
    isFirstLife: boolean,
    fired = 0,
    stamp = this.#parts.hlc(),
    since = Math.floor(definition.madeAt),
  ): LiveRecord {
    const { store, now, ownership, stampOf } = this.#parts
    // A single-use ID gets the same generation on every node, so concurrent creations produce the same task.
    const isSingleUseId = definition.isGenerated || isFollowUpId(definition.id)
    const floor = isSingleUseId ? Number.NEGATIVE_INFINITY : ownership().generationMin(range)
    const mayCollide = !isSingleUseId && ownership().mayLackChanges(range, 0)
    // The generation number derives from the creation time. If another owner may have created the same ID during a
    // partition, use this node's clock, so that a call which waited for a failover gets the higher number. Otherwise
    // use the caller's time, so that a retried creation gets the same number and an attempt that is running on a client
    // stays valid.
    const createdAt = mayCollide ? now() : definition.madeAt
    const earliest = Math.max(Math.floor(createdAt), lifeMin, floor)
    const life = mayCollide ? distinctGeneration(earliest, definition) : earliest
    const record = new TaskRecord<LiveRun>(definition.id, range, life, isFirstLife, definition)
    record.hlc = definition.policy.inOrder === true ? Math.max(stamp, stampOf(definition) + 1) : stamp
    record.actor = store.actorOf(record)
    record.next = this.#firstOccurrence(definition, fired, since)
    record.fired = fired
    if (definition.hasExtendedSchedule) this.#parts.lifecycle.exceptions.startVersion(record, since)
    store.created(record)
    return record
  }

  #replace(
    record: LiveRecord,
    definition: Definition,
    position: LogPosition,
  ): typeof REPLACED | typeof EXISTS | undefined {
    const [from, to] = [record.definition, definition].map(({ policy }) => fromStoredPolicy(policy).guarantee)
    if (from !== to) {
      throw new CarillonError(
        'CONFLICT',
        `Cannot change the guarantee of task "${record.id}" from ${from} to ${to}. Cancel the task first, or use another id.`,
      )
    }
    if (definition.policy.guarantee !== record.definition.policy.guarantee)
      throw new CarillonError(
        'CONFLICT',
        `Cannot add or remove the \`on\` option of the at-most-once task "${record.id}". Cancel the task first, or use another id.`,
      )
    const isReplaced = replaceTask(this.#parts, record, definition)
    if (isReplaced) this.#journalResponse(record, definition, REPLACED)
    position.add(record)
    return isReplaced ? REPLACED : this.#recreate(record, definition, position)
  }

  /**
   * Whether the schedule has passed its `end`, in which case scheduling it again is a no-op. This applies only to
   * user-supplied IDs, which may have been scheduled before.
   */
  #hasScheduleEnded(definition: Definition): boolean {
    const { isGenerated, schedule, madeAt } = definition
    if (isGenerated || schedule.kind === 'at') return false
    const recurrence = this.#parts.lifecycle.occurrences.recurrence({ definition })
    return recurrence !== undefined && hasScheduleEnded(recurrence, schedule, Math.floor(madeAt))
  }

  /** `fired` is the number of occurrences in earlier generations. */
  #firstOccurrence(definition: Definition, fired: number, since: number): number {
    if (!definition.recurring) return definition.at
    const recurrence = this.#parts.lifecycle.occurrences.recurrence({ definition })
    const first = recurrence?.next(since)
    if (first === undefined) {
      throw new CarillonError(
        'INVALID',
        `Task "${definition.id}" would never run, because its schedule has no future occurrence.`,
        { field: 'schedule' },
      )
    }
    const isNow =
      (definition.schedule as Recurring).first === 'now' && fired === 0 && since <= definition.madeAt
    // The clock of the caller may be ahead.
    return isNow ? Math.floor(Math.min(definition.madeAt, this.#parts.now())) : first
  }
}

/** `undefined` means created. */
export type ScheduleResults = ReadonlyArray<ScheduleResult | undefined>

export interface ScheduledBatch {
  readonly results: ScheduleResults
  /** The position that must be committed before the response is sent. */
  readonly position: LogPosition
}

/** Replaces all successful results with the commit error. Rejected tasks keep their own errors. */
export function withCommitError(
  results: ScheduleResults,
  count: number,
  error: CarillonError,
): ScheduleResults {
  return Array.from({ length: count }, (_, i) => (results[i] instanceof CarillonError ? results[i] : error))
}

const EXISTS = 'exists'
const REPLACED = 'replaced'

/** An empty result list means that all tasks were created. */
const ALL_CREATED: ScheduleResults = Object.freeze([])

/** An inbox row can be read twice, so even its generated IDs need a lookup. */
function mayExist({ isGenerated, isFromInbox }: Definition): boolean {
  return !isGenerated || isFromInbox
}

function isLaterCall(a: DefiningCall, b: DefiningCall): boolean {
  return a.caller === b.caller ? a.requestNumber > b.requestNumber : a.madeAt > b.madeAt
}

/** Makes an immediate FIFO task due by the owner's clock, because the caller's clock may be ahead. */
function clampToOwnerClock(definition: Definition, now: number): Definition {
  const { at, madeAt } = definition
  return at <= madeAt && at > now ? withTimes(definition, Math.floor(now), madeAt) : definition
}

/**
 * Whether the definition repeats an immediate one-off task whose workflow is still in progress. This happens when an
 * application restarts, and a second run would repeat all steps.
 */
function isWorkflowInProgress(record: LiveRecord, definition: Definition): boolean {
  const before = record.definition
  if (before.recurring || definition.recurring || record.nextAt !== NEVER) return false
  if (isCoalesced(definition) || definition.at > definition.madeAt || before.at > before.madeAt) return false
  return (
    record.runs.some(run => run.steps !== undefined && record.isOpen(run)) &&
    before.name === definition.name &&
    samePolicy(before, definition) &&
    Buffer.compare(before.payload, definition.payload) === 0
  )
}

/** Whether an application is scheduling a task that was created manually. The application then takes the task over. */
function isAdoptedByApp(before: Definition, definition: Definition): boolean {
  return before.origin !== undefined && definition.origin === undefined
}

/**
 * Compares definitions without their caller and creation time, so that scheduling the same task at every startup is a
 * no-op.
 */
function sameDefinition(a: Definition, b: Definition): boolean {
  if (a.name !== b.name || !isSameIgnoringSkips(a, b) || !samePolicy(a, b)) return false
  if (!Object.is(a.at, b.at) || a.keyTtlMs !== b.keyTtlMs || a.tenant !== b.tenant) return false
  return Buffer.compare(a.payload, b.payload) === 0 && isSameExplicitMeta(a, b)
}

/** Equal policies are usually the same object, so compare by identity first. */
function samePolicy({ policy: a }: Definition, { policy: b, recurring, at, madeAt }: Definition): boolean {
  if (a === b) return true
  // Version 0.4.0 did not store `ownRetry`. That difference must not replace a task that may have started.
  const ignored: Partial<Policy> = !recurring && at <= madeAt ? { ownRetry: undefined } : {}
  return JSON.stringify({ ...a, ...ignored }) === JSON.stringify({ ...b, ...ignored })
}

function isStored(result: ScheduleResult | undefined): boolean {
  return result === undefined || result === REPLACED
}

/** Returns true for a task with `when.per` or `when.any`, and for a one-off task with calendars. */
function usesTaskConditions(definition: Definition): boolean {
  if (!definition.recurring) return definition.policy.calendars !== undefined
  return definition.runsByPeriod || definition.when?.any !== undefined
}

/** Lists the tasks and the FIFO queues whose pending changes a batch must wait for. */
function withFifoQueues(definitions: readonly Definition[]): ReadonlyArray<{ readonly id: string }> {
  if (!definitions.some(({ policy }) => policy.inOrder === true)) return definitions
  const queues = new Set(definitions.flatMap(definition => fifoQueueOf(definition) ?? []))
  return [...definitions, ...[...queues].map(id => ({ id }))]
}
