/**
 * Adds the requests that this node executes to their tasks' action logs (model/task/actions/log.ts). Nothing is recorded if
 * a task can never have two owners.
 */

import {
  canHaveLog,
  completeLog,
  skipListActions,
  withoutJitter,
} from '../../../model/task/actions/inference.ts'
import {
  type Action,
  type ActionKind,
  type ActionLog,
  CERTAINTY,
  compareActions,
  EMPTY_LOG,
  joinLogs,
  mayBeConcurrent,
  newAction,
  requestKeyOf,
  withActions,
} from '../../../model/task/actions/log.ts'
import type { Definition } from '../../../model/task/definition.ts'
import type { Skip } from '../../../model/task/schedule/schedule.ts'
import { SKIPS_MAX, skipSameTimes } from '../../../model/task/schedule/skip-spans.ts'
import type { LostUserAction } from '../../../model/task/steps/notices.ts'
import type { DefiningCall } from '../../store/history/recent-results.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord } from '../live-run.ts'
import { isCoalesced } from '../schedules/coalescing.ts'

/** How long an action is retained, in request windows. The second window allows time to detect a partition. */
const RETENTION_WINDOWS = 2

export class ActionRecorder {
  readonly #context: RunContext

  constructor(context: RunContext) {
    this.#context = context
  }

  /** Records a command before it changes the task. Returns the timestamp for the version that the command writes. */
  command(
    record: LiveRecord,
    kind: 'cancel' | 'pause' | 'resume' | 'skip' | 'unskip',
    { caller, n }: { readonly caller: string; readonly n: number },
    spans: readonly Skip[] = [],
  ): number {
    const { definition } = record
    if (!this.#records(record, kind === 'cancel' && definition.isGenerated)) return this.#context.hlc()
    const request = requestKeyOf({ caller, requestNumber: n })
    return this.#append(record, kind, { request, spans: withoutJitter(definition, spans) })
  }

  /** Like `command`, for a replacement. */
  replacing(record: LiveRecord, definition: Definition): number {
    if (!this.#records(record, isCoalesced(definition))) return this.#context.hlc()
    const request = requestKeyOf(definition)
    return this.#append(record, 'define', { request, defines: request })
  }

  /** Records the skips if they have changed as a side effect of replacing `before`. */
  replaced(record: LiveRecord, before: Definition): void {
    const { actions: log, definition, gone } = record
    if (log === undefined || gone) return
    if (!skipSameTimes(withoutJitter(before), withoutJitter(definition), this.#context.now()))
      this.#write(record, withActions(log, skipListActions(definition, this.timestampAfter(log))))
  }

  /** Records a `schedule()` call that matched the task. The call overrides another owner's earlier replacement. */
  matched(record: LiveRecord, call: Definition): void {
    if (call.ifAbsent || !this.#records(record, true)) return
    this.#append(record, 'define', { request: requestKeyOf(call), defines: requestKeyOf(record.definition) })
  }

  /** Records the creation of a task whose ID belonged to the generation `life`, which `call` had defined. */
  recreated(record: LiveRecord, life: number, call: DefiningCall | undefined): void {
    const { definition, hlc } = record
    const mayBeRetried = call !== undefined && call.madeAt * 1000 > hlc - RETENTION_WINDOWS * this.#windowUs
    if (!this.#records(record, !mayBeRetried || isCoalesced(definition))) return
    let log = record.actions ?? EMPTY_LOG
    if (record.actions === undefined && call !== undefined) {
      const request = requestKeyOf(call)
      const definedAt = Math.min(call.madeAt * 1000, life * 1000, hlc - 1)
      log = withActions(log, [
        newAction('define', definedAt, { request, defines: request, isFinished: true }),
      ])
    }
    const request = requestKeyOf(definition)
    this.#add(record, log, newAction('recreate', hlc, { request, defines: request }))
  }

  /** Discards the earlier actions. A restored task keeps its old timestamps, so those actions would override it. */
  restored(record: LiveRecord): void {
    if (this.#records(record, record.firstLife))
      this.#write(record, checkpointOf(record, this.timestampAfter(record.actions)))
  }

  /** Records a change that a member without action logs has seen lose a merge. */
  reportedByOlderRelease(
    record: LiveRecord,
    lost: Extract<LostUserAction, { kind: 'cancel' | 'pause' | 'skips' }>,
  ): void {
    if (!canHaveLog(record.definition)) return
    const log = completeLog(record)
    const fields = { certainty: CERTAINTY.original }
    // A change without a time follows the version that overrode it.
    const hlc = record.hlc + 1
    const action =
      lost.kind === 'skips'
        ? newAction('skip', hlc, {
            ...fields,
            spans: withoutJitter(record.definition, lost.skips.slice(-SKIPS_MAX)),
          })
        : newAction(lost.kind === 'pause' && !lost.paused ? 'resume' : lost.kind, lost.hlc ?? hlc, fields)
    this.#write(record, withActions(log, [action]))
  }

  /** Returns a new timestamp that follows the log's actions, even if an earlier owner's clock was ahead. */
  timestampAfter({ floor, actions }: ActionLog = EMPTY_LOG): number {
    return Math.max(this.#context.hlc(), Math.floor(actions.at(-1)?.hlc ?? floor) + 1)
  }

  get #windowUs(): number {
    return this.#context.store.options.requestWindowMs * 1000
  }

  /** `isRoutine` marks frequent requests, which start a log only if another owner may exist. */
  #records(record: LiveRecord, isRoutine: boolean): boolean {
    const { store, ownership } = this.#context
    const { range, definition, actions } = record
    if (record.gone || record.outbox || !canHaveLog(definition)) return false
    if (actions === undefined && !ownership().mayLackChanges(range, isRoutine ? undefined : 0)) return false
    return ownership().isShared && store.mesh.drafts.for(record) === undefined
  }

  #append(record: LiveRecord, kind: ActionKind, fields: Partial<Action>): number {
    const log = completeLog(record)
    const hlc = this.timestampAfter(log)
    this.#add(record, log, newAction(kind, hlc, fields))
    return hlc
  }

  #add(record: LiveRecord, log: ActionLog, action: Action): void {
    const certainty = this.#certaintyOf(record, log, action)
    const floor = action.hlc - RETENTION_WINDOWS * this.#windowUs
    // A retry would count as a new request if the floor separated it from its first execution.
    const canPrune =
      certainty === CERTAINTY.certain &&
      log.actions.some(({ hlc }) => hlc < floor) &&
      !log.actions.some(each => each.hlc >= floor && mayBeConcurrent(each))
    const retained = canPrune ? joinLogs(log, checkpointOf(record, floor)) : log
    const revisionMin = certainty === CERTAINTY.certain ? 0 : this.#revisionByTime(action)
    this.#write(record, withActions(retained, [{ ...action, certainty, revisionMin }]))
  }

  /**
   * With the time as the revision, the merge itself picks the later request, so a losing definition starts no run before
   * its correction. Returns 0 for a skip, which must not outrank a replacement.
   */
  #revisionByTime({ hlc, spans }: Action): number {
    return spans.length > 0 ? 0 : Math.floor(hlc / 1000)
  }

  #certaintyOf({ range }: LiveRecord, { actions }: ActionLog, { request, hlc }: Action): number {
    if (!this.#context.ownership().mayLackChanges(range)) return CERTAINTY.certain
    const isReused = actions.some(each => each.request === request && each.hlc < hlc - this.#windowUs)
    return isReused ? CERTAINTY.original : CERTAINTY.uncertain
  }

  /** Journals the entries that the record's log lacks. */
  #write(record: LiveRecord, log: ActionLog): void {
    const before = record.actions?.actions ?? []
    const actions = log.actions.filter(
      action =>
        !before.some(each => compareActions(each, action) === 0 && each.certainty === action.certainty),
    )
    record.actions = log
    this.#context.store.updated(record, { actions: { floor: log.floor, actions } })
  }
}

/** Returns a log that replaces the actions before `floor` with the task's pause and skips. */
function checkpointOf({ paused, definition }: LiveRecord, floor: number): ActionLog {
  const skips = skipListActions(definition, floor).filter(({ spans }) => spans.length > 0)
  return { floor, actions: [...(paused ? [newAction('pause', floor)] : []), ...skips] }
}
