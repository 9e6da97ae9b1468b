/** Decides whether a definition creates a task, replaces one or matches an existing one, and makes that change. */

import { CarillonError } from '../../../errors.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { fromStoredPolicy } from '../../../model/task/hosts/fan-out.ts'
import { isSameExplicitMeta } from '../../../model/task/policy/meta.ts'
import { isStrict, type Policy } from '../../../model/task/policy/policy.ts'
import { NEVER } from '../../../model/task/record.ts'
import { isBulkHandler } from '../../../model/task/record-kind.ts'
import { carriedOccurrenceCount, maxOccurrencesOf } from '../../../model/task/transitions.ts'
import type { LogPosition } from '../../runs/commit-log.ts'
import type { EngineContext } from '../../runs/context.ts'
import type { Lifecycle } from '../../runs/lifecycle.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { isCoalesced, withDebounce } from '../../runs/schedules/coalescing.ts'
import {
  isSameIgnoringSkips,
  replaceTask,
  runsEndedBy,
  withExistingTiming,
} from '../../runs/schedules/replace-definition.ts'
import { operationIdError } from '../bulk/rejections.ts'
import { checkNewSchedule } from '../controls/calendars.ts'

import { movedCopyOf, storeMovedCopy, takesExpiredKey } from './expired-keys.ts'
import { EXISTS, REPLACED, type ScheduleResult } from './results.ts'
import type { TaskCreator } from './task-creator.ts'
import type { WaitedCalls } from './waited-calls.ts'

export interface TaskUpsertParts extends EngineContext {
  readonly lifecycle: Lifecycle
  readonly creator: TaskCreator
  readonly waitedCalls: WaitedCalls
  /** Returns an error if the handler's queue limit rejects another task that is due now. */
  readonly queueRefusal: (definition: Definition) => CarillonError | undefined
}

export class TaskUpsert {
  readonly #parts: TaskUpsertParts

  constructor(parts: TaskUpsertParts) {
    this.#parts = parts
  }

  /** Returns undefined if the task was created. Throws if the definition is rejected. */
  define(given: Definition, position: LogPosition): ScheduleResult | undefined {
    const { store, waitedCalls } = this.#parts
    const record = store.inMemory(given.id)
    if (waitedCalls.isSuperseded(given))
      return record === undefined
        ? this.#ignore(given, position)
        : this.#keepExisting(record, given, position)
    const result =
      record !== undefined && takesExpiredKey(record, given, this.#parts.now())
        ? this.#takeKey(record, given, position)
        : this.#checkAndUpsert(given, record, position)
    waitedCalls.executed(given)
    return result
  }

  /**
   * Moves an at-least-once dead letter whose key a strict task is about to take. In a mesh, the two tasks cannot share a
   * commit, and the strict task's commit may fail.
   */
  moveDeadLetterFor(given: Definition, position: LogPosition): void {
    const { store, lifecycle, now } = this.#parts
    const record = given.ifAbsent && isStrict(given.policy) ? store.inMemory(given.id) : undefined
    if (record === undefined || isStrict(record.definition.policy)) return
    const copy = takesExpiredKey(record, given, now()) ? movedCopyOf(record) : undefined
    if (copy === undefined) return
    storeMovedCopy(this.#parts, copy)
    lifecycle.writer.journal(record, { dropped: true })
    lifecycle.disarm(record)
    position.add(copy)
  }

  /** Creates the task as if the earlier task had expired. A dead letter remains under another ID. */
  #takeKey(earlier: LiveRecord, given: Definition, position: LogPosition): ScheduleResult | undefined {
    const copy = movedCopyOf(earlier)
    const result = this.#checkAndUpsert(given, undefined, position)
    if (copy === undefined || result !== undefined) return result
    storeMovedCopy(this.#parts, copy)
    position.add(copy)
    return undefined
  }

  #checkAndUpsert(
    given: Definition,
    record: LiveRecord | undefined,
    position: LogPosition,
  ): ScheduleResult | undefined {
    if (record !== undefined && isBulkHandler(record.definition.name) && !given.ifAbsent)
      throw operationIdError(given.id)
    if (
      usesTaskConditions(given) &&
      !isFollowUp(given) &&
      !(record && (given.ifAbsent || sameDefinition(record.definition, given)))
    )
      checkNewSchedule(this.#parts.lifecycle.exceptions, given)
    if (!given.recurring && record?.definition.recurring !== true)
      return this.#upsert(given, record, position)
    const definition = record === undefined ? given : withExistingTiming(record, given)
    // Validate only new or changed schedules, so that an expired calendar cannot break an application's startup.
    if (
      definition.hasExtendedSchedule &&
      !isFollowUp(given) &&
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
        ? this.#parts.creator.create(definition, position)
        : undefined
    if (known === undefined) {
      // The caller's clock may be ahead.
      const isDue = definition.at <= Math.max(this.#parts.now(), definition.madeAt)
      const isLimited = isDue && !isFollowUp(given) && !this.#parts.waitedCalls.isDeferred(given)
      const refusal = isLimited ? this.#parts.queueRefusal(definition) : undefined
      if (refusal !== undefined) throw refusal
      return this.#parts.creator.create(definition, position)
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
        // The time of the latest follow-up must be stored (call-times.ts).
        !(isFollowUp(definition) && isCoalesced(definition)) &&
        (sameDefinition(known.definition, definition) || isWorkflowInProgress(known, definition)))
    if (isSame) {
      this.#parts.lifecycle.actions.matched(known, definition)
      return this.#keepExisting(known, definition, position)
    }
    return isFinished
      ? this.#recreate(known, definition, position)
      : this.#replace(known, definition, position)
  }

  /** Journals the response although the task has ended, so that a repetition of the request cannot create the task. */
  #ignore({ id, caller, requestNumber: n }: Definition, position: LogPosition): typeof EXISTS {
    const { store } = this.#parts
    const range = store.rangeOf(id)
    // A strict request runs within a proposal, which takes only changes to tasks.
    if (position.strict.size === 0)
      position.addAll(range, [store.journalRequest(range, { caller, n, answer: EXISTS })])
    return EXISTS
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

  /** Recreates a finished task. Its earlier runs still count towards `max`. */
  #recreate(before: LiveRecord, definition: Definition, position: LogPosition): typeof EXISTS | undefined {
    const fired = carriedOccurrenceCount(before, definition)
    if (fired === 0 || fired < maxOccurrencesOf(definition.schedule))
      return this.#parts.creator.create(definition, position, { fired })
    if (!before.gone) this.#parts.lifecycle.expiry.extend(before)
    return this.#keepExisting(before, definition, position)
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
    this.#parts.lifecycle.steps.checkMessagesAreMovable(record.id, runsEndedBy(record, definition))
    const isReplaced = replaceTask(this.#parts, record, definition)
    if (isReplaced) this.#journalResponse(record, definition, REPLACED)
    position.add(record)
    return isReplaced ? REPLACED : this.#recreate(record, definition, position)
  }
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
    record.runs.some(run => (run.steps?.workflowSize ?? 0) > 0 && record.isOpen(run)) &&
    before.name === definition.name &&
    samePolicy(before, definition) &&
    Buffer.compare(before.payload, definition.payload) === 0
  )
}

/** The run of a follow-up has committed, so a full queue or a missing calendar makes the task wait instead of rejecting it. */
function isFollowUp({ extras }: Definition): boolean {
  return extras?.committedAt !== undefined
}

/** Whether an application is scheduling a task that was created manually. The application then takes the task over. */
function isAdoptedByApp(before: Definition, definition: Definition): boolean {
  return before.origin !== undefined && definition.origin === undefined
}

/**
 * Compares definitions without their caller and creation time, so that scheduling the same task at every startup is a
 * no-op.
 */
export function sameDefinition(a: Definition, b: Definition): boolean {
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

/** Returns true for a task with `when.per` or `when.any`, and for a one-off task with calendars. */
function usesTaskConditions(definition: Definition): boolean {
  if (!definition.recurring) return definition.policy.calendars !== undefined
  return definition.runsByPeriod || definition.when?.any !== undefined
}
