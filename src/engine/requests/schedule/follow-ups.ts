/** Creates the tasks that runs schedule, and delivers them to other ranges (docs/internals/replication.md, rule 11). */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { ByteReader } from '../../../lib/bytes.ts'
import { isActive } from '../../../model/task/actions/corrections.ts'
import { Definition, withRequest } from '../../../model/task/definition.ts'
import { hashText, isFollowUpId } from '../../../model/task/ids/derived-ids.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { toSortableKeyPart } from '../../../model/task/staged.ts'
import { outcomeInquiriesFor } from '../../../model/task/steps/notices.ts'
import { isScheduleNotice } from '../../../model/task/steps/schedule-notice.ts'
import { FOLLOW_UPS_BYTES_MAX } from '../../../model/wire/worker-protocol.ts'
import type { LogPosition } from '../../runs/commit-log.ts'
import type { EngineContext } from '../../runs/context.ts'
import type { Lifecycle } from '../../runs/lifecycle.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { replaceTask } from '../../runs/schedules/replace-definition.ts'
import { receiptIdOf, writeReceipt } from '../../runs/strict/receipts.ts'
import { writeStagedItem } from '../../store/strict/staged-records.ts'
import { hasEndedSince, unlessOutdated } from './call-times.ts'
import { findRequest } from './results.ts'
import type { TaskCreator } from './task-creator.ts'
import type { TaskUpsert } from './upsert.ts'

interface FollowUpsParts extends EngineContext {
  readonly lifecycle: Lifecycle
  readonly creator: TaskCreator
  readonly upsert: TaskUpsert
  /** Returns an error if the node currently accepts no new work. */
  readonly refusal: () => CarillonError | undefined
}

export class FollowUps {
  readonly #parts: FollowUpsParts

  constructor(parts: FollowUpsParts) {
    this.#parts = parts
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
    const definition = new Definition(new ByteReader(bytes), bytes.length)
    if (!isScheduleNotice(definition)) return this.#add(definition, source)
    // The timestamp has microseconds, so it also orders the calls of one commit.
    return this.#add(withRequest(definition, { madeAt: this.#parts.hlc() / 1000 }), source)
  }

  /** Creates a strict follow-up that has waited for its Raft commit (runs/strict/staged-input.ts). */
  createStaged(bytes: Uint8Array, range: number): void {
    this.#add(new Definition(new ByteReader(bytes), bytes.length), range)
  }

  #add(definition: Definition, source: number): LiveRecord | undefined {
    const { store, ownership } = this.#parts
    if (!ownership().isShared) {
      if (store.inMemory(definition.id) === undefined) this.#parts.creator.create(definition)
      return undefined
    }
    // The request ID derives from the run ID, so the follow-ups of a repeated attempt are deduplicated.
    const isForOutbox = store.rangeOf(definition.id) !== source
    if (findRequest(this.#parts, definition, isForOutbox) !== undefined)
      return this.#requestChildOutcome(definition, source)
    if (isForOutbox) {
      if (store.outboxRecord(source, definition.id) !== undefined) return undefined
      return this.#parts.creator.createRecord(definition, source, 0, true)
    }
    if (this.#wasCreated(definition.id)) return this.#requestChildOutcome(definition, source)
    if (store.mesh.drafts.isProposing || !isStrict(definition.policy)) this.#parts.creator.create(definition)
    else {
      // The follow-up needs a Raft commit, but its at-least-once parent run does not wait for one. Store the definition
      // now, and let the range's owner create the task later.
      const item = {
        kind: 'follow-up',
        key: `${toSortableKeyPart(this.#parts.hlc())}-${hashText(definition.id)}`,
        bytes: definition.source.subarray(definition.start, definition.end),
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
    const known = findRequest(this.#parts, definition, false)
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
      this.#parts.creator.create(definition, position, { isCommitted: true })
    } catch (error) {
      if (!isCarillonError(error)) throw error
    }
  }

  /** Removes a follow-up from the outbox after its target range has acknowledged it. */
  removeFromOutbox(source: number, id: string): void {
    const { store, ownership } = this.#parts
    const record = store.outboxRecord(source, id)
    if (record === undefined || ownership().rejection(source) !== undefined) return
    // For an at-most-once or exactly-once follow-up, commit the removal through Raft. The receiver drops its
    // deduplication receipt on the strength of that removal.
    const task = { range: source, definition: record.definition }
    if (ownership().ownsTask(task))
      store.mesh.drafts.together(task, () => store.updated(record, { times: true, dropped: true }))
  }

  /**
   * Executes a follow-up that has an `id` or a `key`, like a `schedule()` call. The task's record must have been loaded.
   * `endedAt` is the end of the last run of a task that has no record.
   */
  schedule(given: Definition, endedAt = 0): void {
    const { store, upsert, ownership, commitLog, lifecycle } = this.#parts
    const record = store.inMemory(given.id)
    const call = record === undefined ? store.history.definingCallOf(given.id) : undefined
    if (call !== undefined && hasEndedSince(given, call, endedAt)) return
    const definition = record === undefined ? given : unlessOutdated(given, record)
    if (definition === undefined) return
    const position = commitLog().position()
    position.addStrict({ range: store.rangeOf(given.id), definition })
    position.addStrict(store.changeTargetOf(given.id))
    try {
      if (ownership().isShared) upsert.moveDeadLetterFor(definition, position)
      upsert.define(definition, position)
    } catch (error) {
      if (!isCarillonError(error)) throw error
      lifecycle.context.host.warn(
        `A follow-up for the handler "${given.name}" was rejected after its run had committed: ${error.message}`,
      )
    }
  }

  reinstate(record: LiveRecord, definition: Definition, hlc: number): void {
    const { store, lifecycle } = this.#parts
    lifecycle.when.defineWithSubscriptions(definition, record.gone ? undefined : record, () => {
      if (isActive(record) && replaceTask(this.#parts, record, definition, hlc)) return
      const since = Math.max(Math.floor(definition.madeAt), record.lastAt + 1)
      const created = this.#parts.creator.createRecord(
        definition,
        record.range,
        record.life + 1,
        false,
        0,
        hlc,
        since,
      )
      store.removeResult(created)
      lifecycle.disarm(record)
      lifecycle.reporter.taskCreated(created)
    })
  }
}
