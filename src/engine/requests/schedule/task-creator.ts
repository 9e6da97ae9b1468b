/** Creates the record of a new task, and chooses its generation and its first occurrence. */

import { CarillonError } from '../../../errors.ts'
import { type Definition, withTimes } from '../../../model/task/definition.ts'
import { isFollowUpId } from '../../../model/task/ids/derived-ids.ts'
import { haveSameRequestId } from '../../../model/task/inheritance.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { TaskRecord } from '../../../model/task/record.ts'
import { hasScheduleEnded } from '../../../model/task/schedule/recurrence.ts'
import type { Recurring } from '../../../model/task/schedule/schedule.ts'
import { distinctGeneration } from '../../../model/task/strict-precedence.ts'
import type { LogPosition } from '../../runs/commit-log.ts'
import type { EngineContext } from '../../runs/context.ts'
import type { Lifecycle } from '../../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'

import { EXISTS } from './results.ts'

export interface TaskCreatorParts extends EngineContext {
  readonly lifecycle: Lifecycle
  /** Returns the highest timestamp in an `inOrder` task's queue. */
  readonly stampOf: (definition: Definition) => number
}

interface CreateOptions {
  /** The number of occurrences from earlier generations that count towards `max`. */
  readonly fired?: number
  /** True if another range has committed the definition, so that a repeated creation has the same due time. */
  readonly isCommitted?: boolean
  /** Called before a run opens. */
  readonly prepare?: (record: LiveRecord) => void
}

const NO_OPTIONS: CreateOptions = {}

export class TaskCreator {
  readonly #parts: TaskCreatorParts
  /** The records that `commitFirst` has yet to pass to the lifecycle. */
  #unsettled: LiveRecord[] | undefined

  constructor(parts: TaskCreatorParts) {
    this.#parts = parts
  }

  /**
   * Starts the commit of the tasks that `createAll` creates, and only then queues their runs. The callers wait for that
   * commit, so the queueing overlaps with the sync. No task in the batch may depend on the run of an earlier one.
   */
  commitFirst<T>(createAll: () => T): T {
    const records: LiveRecord[] = []
    this.#unsettled = records
    try {
      return createAll()
    } finally {
      this.#unsettled = undefined
      this.#parts.store.flush()
      for (const record of records) this.#parts.lifecycle.settle(record)
    }
  }

  create(
    given: Definition,
    position?: LogPosition,
    { fired = 0, isCommitted = false, prepare }: CreateOptions = NO_OPTIONS,
  ): typeof EXISTS | undefined {
    const { store, lifecycle, now } = this.#parts
    const definition = given.policy.inOrder === true ? clampToOwnerClock(given, now()) : given
    if (this.#hasScheduleEnded(definition)) return EXISTS
    const previousGeneration = definition.isGenerated ? undefined : this.#previousGenerationOf(definition)
    const before = definition.isGenerated ? undefined : store.inMemory(definition.id)
    // A mesh member retains an ended record until all replicas have it, even after the task's result is deleted.
    const stored =
      previousGeneration === undefined ? undefined : store.stored(store.rangeOf(definition.id), definition.id)
    const record = this.createRecord(
      definition,
      store.rangeOf(definition.id),
      (previousGeneration ?? 0) + 1,
      previousGeneration === undefined,
      fired,
      previousGeneration === undefined ? undefined : lifecycle.actions.timestampAfter(stored?.actions),
    )
    if (previousGeneration !== undefined)
      lifecycle.actions.recreated(
        record,
        previousGeneration,
        (before ?? stored)?.definition ??
          store.history.definingCallOf(record.id) ??
          store.copiedGenerations.of(record.id)?.call,
      )
    // Do this only after the creation has succeeded. A rejected request must not erase the previous result or
    // generation.
    if (previousGeneration !== undefined) store.removeResult(record)
    if (before !== undefined) lifecycle.disarm(before)
    // Another owner's clock can give a FIFO task another due time.
    if (!isCommitted || given.policy.inOrder === true) lifecycle.creationGate.add(record)
    prepare?.(record)
    lifecycle.reporter.taskCreated(record)
    if (this.#unsettled === undefined) lifecycle.settle(record)
    else this.#unsettled.push(record)
    position?.add(record)
    return undefined
  }

  #previousGenerationOf(definition: Definition): number | undefined {
    const { id, policy } = definition
    const { store, ownership, now } = this.#parts
    const known = store.lastGenerationOf(id)
    const copied = store.copiedGenerations.of(id)
    if (known !== undefined || copied === undefined) return known
    const { call } = copied
    const mayBeRetry =
      call === undefined ||
      (haveSameRequestId(call, definition) && now() - call.madeAt < store.options.requestWindowMs)
    // A replica that lacks changes may not know the request of a retried creation, which must keep its run ID.
    const isReliable = !mayBeRetry || isStrict(policy) || !ownership().mayLackChanges(store.rangeOf(id))
    return isReliable ? copied.life : undefined
  }

  /** `stamp` is the timestamp of the version. The first occurrence follows the time `since`. */
  createRecord(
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

/** Makes an immediate FIFO task due by the owner's clock, because the caller's clock may be ahead. */
function clampToOwnerClock(definition: Definition, now: number): Definition {
  const { at, madeAt } = definition
  return at <= madeAt && at > now ? withTimes(definition, Math.floor(now), madeAt) : definition
}
