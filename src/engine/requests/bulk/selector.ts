/** Decides whether a bulk operation applies to a task. The count before an operation and the operation itself share this code. */

import { isCarillonError } from '../../../errors.ts'
import { isDeadLetterGroup } from '../../../model/task/bulk.ts'
import type { QueueState } from '../../../model/task/controls/queues.ts'
import { failureGroupOf } from '../../../model/task/failures/failed-run.ts'
import { isContentSearch } from '../../../model/task/search.ts'
import { FINAL_TASK_STATES, isFailed } from '../../../model/task/states.ts'
import { deadRunOf } from '../../../model/task/transitions.ts'
import type { RunView } from '../../../model/task/views.ts'
import type { Selection, Target } from '../../../model/wire/bulk.ts'
import { fifoPositionOf } from '../../runs/backlog/fifo-sequence.ts'
import type { Lifecycle } from '../../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { openRunView, stateOf } from '../../runs/views.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { hasRun, isLeftToRelative } from '../actions/relatives.ts'
import { type Queries, RUNS_MAX } from '../queries/queries.ts'
import { isListed, retryingRunsOf } from '../queries/task-lists.ts'
import { TaskMatcher } from '../search/task-matcher.ts'
import { failureRevisionOf, isInState, pauseRevisionOf } from './precondition.ts'

export interface SelectorParts {
  readonly store: TaskStore<LiveRun>
  readonly queries: Pick<Queries, 'runs'>
  readonly now: () => number
  readonly lifecycle: Pick<Lifecycle, 'context'>
}

export interface Match {
  readonly target: Target
  /** The failed, retrying or blocked run, if the task was selected because of a run. */
  readonly run?: RunView
}

/** A timestamp that is further in the future comes from a clock that has since been corrected. */
const CLOCK_SKEW_MS_MAX = 60_000
/** A recurring task has these states because of one run, so they must not select the whole schedule for cancellation. */
const RUN_QUEUE_STATES: readonly (QueueState | undefined)[] = ['queued', 'running', 'retrying', 'sleeping']
const NO_MATCHES: readonly Match[] = []

export class Selector {
  /** True if only dead tasks can match. */
  readonly needsOnlyDeadLetters: boolean
  readonly #parts: SelectorParts
  readonly #selection: Selection
  readonly #contents: TaskMatcher | undefined

  /** Throws INVALID. */
  constructor(parts: SelectorParts, selection: Selection) {
    const { filter, action } = selection
    const { state, queueState, failure, where, text } = filter
    this.#parts = parts
    this.#selection = selection
    this.#contents = isContentSearch(filter)
      ? new TaskMatcher(parts.store, { where, text }, parts.now)
      : undefined
    this.needsOnlyDeadLetters =
      state === 'dead' ||
      queueState === 'dead' ||
      (action !== 'retry' && isDeadLetterGroup({ failure, queueState }))
  }

  /** A task has several matches only if several of its runs are blocked. */
  match(stored: LiveRecord): readonly Match[] | Promise<readonly Match[]> {
    const matches = this.matchAlone(stored)
    const record = this.#parts.store.visible(stored)
    return matches instanceof Promise
      ? matches.then(found => this.#unlessLeftToRelative(record, found))
      : this.#unlessLeftToRelative(record, matches)
  }

  #unlessLeftToRelative(
    record: LiveRecord,
    matches: readonly Match[],
  ): readonly Match[] | Promise<readonly Match[]> {
    const [first] = matches
    if (first === undefined) return matches
    const isLeft = isLeftToRelative(this.#parts.lifecycle.context, this.#selection, record, first.run)
    const select = (isLeftOut: boolean): readonly Match[] => (isLeftOut ? NO_MATCHES : matches)
    return isLeft instanceof Promise ? isLeft.then(select) : select(isLeft)
  }

  /** Ignores the task's relatives. */
  matchAlone(stored: LiveRecord): readonly Match[] | Promise<readonly Match[]> {
    const { action, ignoreStepChanges, filter } = this.#selection
    const record = this.#parts.store.visible(stored)
    if (!this.#passesFilter(record) || (action === 'resume' && !record.paused)) return NO_MATCHES
    const dead = deadRunOf(record)
    if (dead !== undefined && (action === 'retry' || this.needsOnlyDeadLetters))
      return this.#matchFailure(record, openRunView(record, dead, undefined))
    if (this.needsOnlyDeadLetters || FINAL_TASK_STATES.includes(stateOf(record))) return NO_MATCHES
    if (action !== 'retry')
      return filter.failure === undefined || this.#matchRetryingRuns(record).length > 0
        ? [{ target: taskTargetOf(record) }]
        : NO_MATCHES
    if (ignoreStepChanges === true) return this.#matchBlockedRuns(record)
    if (filter.queueState === 'retrying') return this.#matchRetryingRuns(record)
    return record.definition.recurring && !record.hasOpenRun ? this.#matchLatestRun(record) : NO_MATCHES
  }

  #passesFilter(record: LiveRecord): boolean {
    const { filter, action } = this.#selection
    const { name, tenant, tag } = filter
    const { definition, pausedVersion } = record
    if (action === 'cancel' && definition.recurring && RUN_QUEUE_STATES.includes(filter.queueState))
      return false
    const setsPause = action === 'pause' || action === 'resume'
    return (
      (name === undefined || definition.name === name) &&
      (tenant === undefined || definition.tenant === tenant) &&
      (tag === undefined || definition.policy.tags.includes(tag)) &&
      (isListed(record) || isFailedCleanUp(record)) &&
      isInState(record, filter, this.#parts.now()) &&
      !this.#isNewChange(record.hlc) &&
      !(setsPause && this.#isNewChange(pausedVersion?.hlc ?? 0)) &&
      (this.#contents === undefined || this.#contents.matchRecord(record) !== undefined)
    )
  }

  #matchFailure(record: LiveRecord, run: RunView): readonly Match[] {
    const { action, ignoreStepChanges, cutoff, since = 0 } = this.#selection
    const at = run.endedAt ?? run.scheduledAt
    if (at < since || (cutoff !== undefined && at > cutoff.at && this.#isPlausible(at))) return NO_MATCHES
    if (ignoreStepChanges === true && run.error?.code !== 'STEPS_CHANGED') return NO_MATCHES
    if (!this.#isInGroup(run)) return NO_MATCHES
    if (action === 'cancel') return [{ run, target: taskTargetOf(record, failureRevisionOf(record)) }]
    return [{ run, target: action === 'retry' ? runTargetOf(record, run) : taskTargetOf(record) }]
  }

  #matchBlockedRuns(record: LiveRecord): readonly Match[] {
    return record.runs
      .filter(run => run.steps !== undefined && record.isOpen(run))
      .map(run => openRunView(record, run, undefined))
      .filter(run => run.held !== undefined && this.#isInGroup(run))
      .map(run => ({ run, target: runTargetOf(record, run) }))
  }

  #matchRetryingRuns(record: LiveRecord): readonly Match[] {
    const { since = 0 } = this.#selection
    return retryingRunsOf(record)
      .filter(run => this.#isInGroup(run) && (run.startedAt ?? run.scheduledAt) >= since)
      .map(run => ({ run, target: runTargetOf(record, run) }))
  }

  /** The finished runs of a recurring task leave its record, so this reads the history. */
  async #matchLatestRun(record: LiveRecord): Promise<readonly Match[]> {
    try {
      const { queries } = this.#parts
      const [latest] = (await queries.runs(record.id, 1)).runs
      // A run that hangs makes its task skip the later occurrences.
      const run =
        latest === undefined || hasRun(latest)
          ? latest
          : (await queries.runs(record.id, RUNS_MAX)).runs.find(hasRun)
      return run !== undefined && isFailed(run) ? this.#matchFailure(record, run) : NO_MATCHES
    } catch (error) {
      if (isCarillonError(error, 'NOT_FOUND')) return NO_MATCHES
      throw error
    }
  }

  #isInGroup(run: RunView): boolean {
    const { failure } = this.#selection.filter
    return failure === undefined || failureGroupOf(run).id === failure
  }

  #isNewChange(hlc: number): boolean {
    const { cutoff } = this.#selection
    if (cutoff === undefined || hlc <= cutoff.hlc) return false
    // A hybrid logical clock stays ahead after the wall clock is set back.
    return this.#isPlausible(hlc / 1000) || (hlc - cutoff.hlc) / 1000 < CLOCK_SKEW_MS_MAX
  }

  #isPlausible(at: number): boolean {
    return at <= this.#parts.now() + CLOCK_SKEW_MS_MAX
  }
}

/** The clean-up of a cancelled workflow is internal, but needs a manual retry once it is a dead letter. */
function isFailedCleanUp(record: LiveRecord): boolean {
  return record.definition.kind === 'notice' && deadRunOf(record) !== undefined
}

function taskTargetOf(record: LiveRecord, revision = pauseRevisionOf(record)): Target {
  return targetOf(record, record.id, revision)
}

function runTargetOf(record: LiveRecord, { id, attempt }: RunView): Target {
  return targetOf(record, id, attempt)
}

function targetOf(record: LiveRecord, id: string, revision: number): Target {
  const { madeAt, policy } = record.definition
  return policy.inOrder === true ? [id, madeAt, revision, fifoPositionOf(record)] : [id, madeAt, revision]
}
