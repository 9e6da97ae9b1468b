/**
 * Connects parent runs and their child tasks, which may have different owners. They communicate through notices
 * (model/task/steps/notices.ts). A notice is committed together with the event that it reports, so it cannot be lost.
 *
 * A permanently failed child remains the same task, whether a user or the parent's next attempt retries it. The parent
 * sends a retry request, which is a new child task in the same range. The request resumes the failed child after its
 * completed steps, and runs as a task itself only if that is impossible.
 */

import { utf8Of } from '../../../lib/bytes.ts'
import type { Definition, ParentRun } from '../../../model/task/definition.ts'
import { requestedPayloadHashOf } from '../../../model/task/failures/corrected-payload.ts'
import { childIdPrefix } from '../../../model/task/ids/derived-ids.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { PAYLOAD_BYTES_MAX } from '../../../model/task/json-value.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import type { Run } from '../../../model/task/record.ts'
import { isRunEnd, type RunEnd } from '../../../model/task/states.ts'
import {
  awaitedChildrenOf,
  CALL_KINDS,
  isAbandonedEntry,
  NO_BODY,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
} from '../../../model/task/steps/entries.ts'
import { childrenWithoutOutcome, childTaskIdsOf, parentOf } from '../../../model/task/steps/family.ts'
import { groupOfChild } from '../../../model/task/steps/keys.ts'
import {
  NOTE,
  noteEntry,
  noteOf,
  retriedChildNoteKey,
  substituteChildNoteKey,
} from '../../../model/task/steps/notes.ts'
import { type ChildNotice, writeNotice } from '../../../model/task/steps/notices.ts'
import { deadChildrenOf, wasReplaced } from '../../../model/task/steps/relatives.ts'
import { Steps } from '../../../model/task/steps/steps.ts'
import { isTaskFinished, retryManually, retryNow } from '../../../model/task/transitions.ts'
import type { WireError } from '../../../model/wire/frame.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { parseStoredJson } from '../views.ts'

export class ChildTasks {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: Pick<RunContext, 'store' | 'now'>
  readonly #deliver: (run: LiveRun, entry: StepEntry) => void

  /** `deliver` adds an incoming entry to a run's steps. */
  constructor(
    lifecycle: FeatureLifecycle,
    parts: Pick<RunContext, 'store' | 'now'>,
    deliver: (run: LiveRun, entry: StepEntry) => void,
  ) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#deliver = deliver
  }

  /** Returns the notice that reports a child run's end to its parent, if the task has one. */
  endNoticesOf(record: LiveRecord, run: Run, state: RunEnd, body: Uint8Array): Uint8Array[] {
    const { id, life, firstLife, definition } = record
    const parent = parentOf(record, run)
    if (parent === undefined) return []
    const round = `${runIdOf(id, life, firstLife, run.instant)} ${run.retryRound}`
    // Include the state in the deduplication key. During a partition, two owners can end the same run differently, and
    // the winning outcome must not be dropped as a duplicate.
    const from = state === 'completed' ? round : `${round} ${state}`
    const isDead = state === 'failed' && definition.policy.guarantee !== 'at-most-once'
    const retriedAs = noteOf<string>(run.steps, NOTE.retriedAs)
    const notice = {
      parent,
      id,
      ...childNotice(id, state, body),
      ...(isDead ? { isDead, round: run.retryRound } : {}),
      retriedAs,
    }
    return [writeNotice('child', parent.task, from, this.#parts.now(), notice)]
  }

  /**
   * Returns a notice that repeats a child's outcome for an inquiring parent. `dead` is the child's record, if retained.
   * Without `run`, the outcome is reported as lost.
   */
  inquiryResponse(
    parent: ParentRun,
    id: string,
    run: Run | undefined,
    dead: LiveRecord | undefined,
  ): Uint8Array {
    const isDead =
      run?.state === 'failed' && dead !== undefined && dead.definition.policy.guarantee !== 'at-most-once'
    const end = childNotice(id, finalStateOf(run), run?.body ?? NO_BODY)
    const notice: ChildNotice = {
      parent,
      id,
      ...end,
      ...(isDead ? { isDead, round: run.retryRound } : {}),
      isAnswer: true,
    }
    return writeNotice(
      'child',
      parent.task,
      `${id} answer ${parent.life} ${parent.child}`,
      this.#parts.now(),
      notice,
    )
  }

  /** Returns a cancellation notice for each unfinished child of the run, or only of the step with the key `all`. */
  cancelNoticesOf({ steps }: LiveRun, all?: string): Uint8Array[] {
    const notices: Uint8Array[] = []
    for (const { group, n } of childrenWithoutOutcome(steps, all)) {
      if (group.detached === true) continue
      const own = `${group.prefix}${n}`
      for (const id of childTaskIdsOf(group, n))
        notices.push(
          writeNotice('cancel', id, group.again?.[n] === undefined ? id : `${id} ${own}`, this.#parts.now()),
        )
    }
    return notices
  }

  /** Returns the notices that discard the dead children which a run no longer wants when it ends in this state. */
  discardNoticesOf(run: LiveRun, state: RunEnd): Uint8Array[] {
    const { steps, attempt, record } = run
    // The next occurrence can cancel a run, and must not delete dead letters.
    if (state === 'cancelled' && record.definition.recurring) return []
    // Only a later attempt can have replaced a child.
    if (steps === undefined || (state !== 'cancelled' && (state !== 'completed' || attempt < 2))) return []
    return [...deadChildrenOf(this.#lifecycle.runId(run), steps)]
      .filter(([key]) => state === 'cancelled' || wasReplaced(steps, key))
      .map(([, id]) => this.#discardNotice(id))
  }

  /**
   * Calls `retry`, which may give the run's steps a new generation. The run keeps the dead children whose outcomes it still
   * has. Returns the notices that discard the others, because the run will start new children in their place.
   */
  carryOver(run: LiveRun, retry: () => void): Uint8Array[] {
    const { steps } = run
    const dead = deadChildrenOf(this.#lifecycle.runId(run), steps)
    const generation = steps?.generation
    retry()
    if (steps === undefined || steps.generation === generation) return []
    const kept = [...dead].filter(([key]) => steps.get('child', key) !== undefined)
    // The ID of a child contains the generation that started it.
    for (const [key, id] of kept) steps.add(noteEntry(steps, substituteChildNoteKey(key), id))
    const keptIds = new Set(kept.map(([, id]) => id))
    return [...dead.values()].filter(id => !keptIds.has(id)).map(id => this.#discardNotice(id))
  }

  #discardNotice(id: string): Uint8Array {
    return writeNotice('cancel', id, `${id} discard`, this.#parts.now())
  }

  /** Records the end of a child in its parent. Returns false if the step that started the child may not have reached this node yet. */
  ended(target: LiveRecord, notice: ChildNotice): boolean {
    // Keep the notice if it is addressed to a newer instance of the parent task, which has not reached this node yet.
    return this.#recordEnd(target, notice) && target.life >= notice.parent.life
  }

  #recordEnd(
    target: LiveRecord,
    { parent, id, unescaped, isDead, isAnswer, round = 0, retriedAs, ...outcome }: ChildNotice,
  ): boolean {
    const { ok, body } =
      unescaped === undefined ? outcome : { ok: unescaped.ok, body: JSON.stringify(unescaped.value) }
    // An at-most-once or exactly-once parent ignores repeated outcomes. It never exists twice, so it receives the
    // child's original notice.
    if (isAnswer && isStrict(target.definition.policy)) return true
    // A restored or concurrently created instance of the parent may wait for the same child, which is matched by ID
    // below. A notice without a child ID applies only to the exact instance that it names.
    if (target.life !== parent.life && id === undefined) return target.life > parent.life
    const run = target.findRun(parent.instant)
    if (run === undefined) return false
    // A failed run still records the child's end, because the run may be retried.
    if (!target.isOpen(run) && run.state !== 'failed') return true
    const { steps } = run
    const key = noteOf<string>(steps, retriedChildNoteKey(parent.child)) ?? parent.child
    const group = steps?.get('all', groupOfChild(key))
    if (steps === undefined || group === undefined) return false
    if (retriedAs !== undefined && steps.get('all', groupOfChild(retriedAs)) === undefined) return false
    if (id !== undefined && !isChildOf(run, steps, group, key, id)) return false
    if (isAnswer && (key !== parent.child || group.state !== 'open' || steps.get('child', key) !== undefined))
      return true
    // If the child that failed the parent's step has since been retried successfully, the parent can use that result.
    const isFixed = ok && isAbandonedEntry(group)
    if (!isFixed && group.state !== 'open') return true
    if (
      isDead &&
      key === parent.child &&
      id !== undefined &&
      (awaitedChildrenOf(group).again?.[childNumberInGroup(group, key)] ?? id) !== id
    )
      this.#deliver(run, noteEntry(steps, substituteChildNoteKey(key), id))
    const lack = steps.exceededLimit(0, Buffer.byteLength(body ?? ''))
    const storedBody = lack === undefined ? body : resultTooLargeError(`already stores ${lack}`)
    this.#deliver(run, {
      ...STEP_ENTRY_DEFAULTS,
      kind: 'child',
      key,
      order: steps.nextOrder,
      at: this.#parts.now(),
      state: ok && lack === undefined ? 'done' : 'failed',
      tries: isDead === true ? round + 1 : 0,
      body: storedBody === undefined ? NO_BODY : Buffer.from(storedBody),
    })
    if (isFixed && canResumeAfterFix(run, steps, group)) this.#restart(run)
    else this.#lifecycle.writer.writeIncomingEntries(run)
    return true
  }

  #restart(run: LiveRun): void {
    const { record } = run
    const write = (): void => this.#lifecycle.writer.journal(record, { times: true, runs: [run] })
    if (run.state === 'retrying') {
      retryNow(run, this.#parts.now())
      return write()
    }
    this.#lifecycle.steps.retry(run, () => {
      retryManually(record, run, this.#parts.now())
      this.#parts.store.removeResult(record)
      return write
    })
  }

  /**
   * Retries a failed child for its parent, unless a user already has. Also records the key of the parent's step, so
   * that the child's next outcome is delivered only once that step has reached the parent's owner.
   */
  retryForParentStep(run: LiveRun, key: string | undefined, request: Definition): void {
    run.steps ??= new Steps()
    const round = run.retryRound + (run.state === 'failed' ? 1 : 0)
    const ms = request.extras?.isDetached === true ? 0 : round
    run.steps.add({ ...noteEntry(run.steps, NOTE.retriedAs, key), ms })
    const parentId = request.extras?.parent?.task
    if (parentId !== run.record.definition.extras?.parent?.task)
      run.steps.add(noteEntry(run.steps, NOTE.movedParent, parentId))
    if (run.state === 'failed') this.#restart(run)
    else this.#lifecycle.writer.writeIncomingEntries(run)
  }

  /**
   * Executes a retry request for a failed child. `last` is the child's final run if its record is gone. Returns false
   * if the request must run as a task itself.
   */
  executeRetryRequest(record: LiveRecord, failed: LiveRecord | undefined, last: Run | undefined): boolean {
    const { definition } = record
    const lifecycle = this.#lifecycle
    const run = failed?.runs.at(-1) ?? last
    if (
      failed !== undefined &&
      requestedPayloadHashOf(failed.definition) !== requestedPayloadHashOf(definition)
    ) {
      // The parent has corrected the child's payload, so drop the old child to prevent a retry of it.
      if (isTaskFinished(failed)) lifecycle.expiry.drop(failed)
      return false
    }
    if (failed !== undefined && (!isTaskFinished(failed) || run?.state === 'failed')) {
      if (run !== undefined)
        this.retryForParentStep(run as LiveRun, definition.extras?.parent?.child, definition)
      lifecycle.expiry.drop(record)
    } else if (run?.state === 'completed')
      lifecycle.writer.writeWithFollowUps(
        { record },
        this.endNoticesOf(record, run, 'completed', run.body),
        () => lifecycle.expiry.drop(record),
      )
    else return false
    return true
  }
}

/** True if the child's record does not yet include the failure that `request` retries. A new owner can lag behind the parent. */
export function isFailureNotReplicatedYet(request: LiveRecord, child: LiveRecord): boolean {
  // An operator has corrected the payload since, which starts the child's retry rounds again.
  if (child.definition.extras?.requestedPayload !== undefined) return false
  const failedRound = request.definition.extras?.againRound ?? 0
  const round = child.runs.at(-1)?.retryRound ?? 0
  return round < failedRound || (round === failedRound && !isTaskFinished(child))
}

/** A finished task keeps an open run only if its cancellation was merged with a retry. */
function finalStateOf(run: Run | undefined): RunEnd {
  if (run === undefined) return 'unknown'
  return isRunEnd(run.state) ? run.state : 'cancelled'
}

function childNumberInGroup(group: StepEntry, child: string): number {
  return Number(child.slice(group.key.length + 1))
}

/**
 * Returns true if the task is a child of the run's current generation. The key alone is not enough, because keys repeat
 * after a restart.
 */
function isChildOf(
  { record, instant }: LiveRun,
  steps: Steps,
  group: StepEntry,
  key: string,
  id: string,
): boolean {
  if (group.state === 'open')
    return childTaskIdsOf(awaitedChildrenOf(group), childNumberInGroup(group, key)).includes(id)
  return id.startsWith(
    childIdPrefix(runIdOf(record.id, record.life, record.firstLife, instant), steps.generation),
  )
}

/**
 * Returns true if the run last failed because of this group of children, and all of the failed children have since
 * succeeded.
 */
function canResumeAfterFix({ state, record }: LiveRun, steps: Steps, group: StepEntry): boolean {
  if ((state !== 'failed' && state !== 'retrying') || steps.isCompensating) return false
  if (record.definition.policy.guarantee === 'at-most-once') return false
  // The groups of one call have the same order.
  const blocks = ({ kind, key, order }: StepEntry): boolean =>
    order > group.order ||
    (kind === 'all' && order === group.order && steps.childOutcomeCounts(key).failed > 0)
  return ![...steps.values()].some(entry => CALL_KINDS.includes(entry.kind) && blocks(entry))
}

function childNotice(
  id: string,
  state: RunEnd,
  bytes: Uint8Array,
): Pick<ChildNotice, 'ok' | 'body' | 'unescaped'> {
  const ok = state === 'completed'
  if (ok && bytes.length === 0) return { ok }
  if (ok || (state === 'failed' && bytes.length > 0)) {
    const body = utf8Of(bytes)
    // Escapes at most double the length of JSON text.
    if (2 * bytes.length <= PAYLOAD_BYTES_MAX || Buffer.byteLength(JSON.stringify(body)) <= PAYLOAD_BYTES_MAX)
      return { ok, body }
    const error = resultTooLargeError('has an owner of an earlier release')
    return { ok: false, body: error, unescaped: { ok, value: parseStoredJson(bytes) } }
  }
  const error: WireError = {
    name: 'CarillonError',
    message: `task "${id}" is ${state}`,
    code: ERROR_CODE_BY_STATE[state] ?? 'RUN_FAILED',
  }
  return { ok: false, body: JSON.stringify(error) }
}

const ERROR_CODE_BY_STATE: Readonly<Partial<Record<RunEnd, string>>> = {
  cancelled: 'RUN_CANCELLED',
  missed: 'RUN_MISSED',
  skipped: 'RUN_MISSED',
  unknown: 'RUN_LOST',
}

function resultTooLargeError(why: string): string {
  const message = `The result is too large for the parent run, which ${why}. Store the result elsewhere and return a reference to it.`
  return JSON.stringify({ name: 'CarillonError', message, code: 'INVALID' } satisfies WireError)
}
