/**
 * Repairs what an owner could not know about an at-least-once task during a partition.
 *
 * - The owner created a task that already existed on the other side. The surviving generation inherits the triggers and messages of the
 *   other generation (model/task/inheritance.ts).
 * - A rollback of the surviving generation must also undo the steps of the other generation (steps/late-steps.ts).
 * - The merged task differs from its action log (action-corrector.ts).
 * - The owner completed a run without knowing that a `when` task waits for it. The missing mark is written now.
 *
 * Every replica that sees both sides writes the repair as a follow-up, because the next owner may only ever see the merged state.
 * The ids of the follow-ups derive from their content, so each takes effect once. The merge itself stays a join.
 */

import { runIdOf } from '../../../model/task/ids/ids.ts'
import {
  areConcurrent,
  inheritanceNotices,
  misdirectedActions,
  wereCreatedConcurrently,
} from '../../../model/task/inheritance.ts'
import type { CopyVectors } from '../../../protocols/replication/replica-host.ts'
import type { VersionVector } from '../../../protocols/replication/version-vector.ts'
import type { ApplyResult } from '../../store/change-applier.ts'
import type { EngineContext } from '../context.ts'
import type { Lifecycle } from '../lifecycle.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import { decodeMarker, encodeMarker, encodeWithResentCopy, runEndKey } from '../when/markers.ts'
import { type MissedCompletion, readMissedCompletions } from '../when/missed-completions.ts'

interface ReconciliationParts extends EngineContext {
  readonly lifecycle: Lifecycle
}

type RepairCause = LiveRecord | LiveRun

interface Repair {
  readonly record: LiveRecord
  readonly followUps: () => readonly Uint8Array[]
}

export class PartitionReconciler {
  readonly #parts: ReconciliationParts
  /** The repairs to write after the current batch of remote changes, keyed by their causes. */
  #pendingRepairs = new Map<RepairCause, Repair>()

  constructor(parts: ReconciliationParts) {
    this.#parts = parts
  }

  /** Called after a change or a copied record from another node has been merged. */
  applied(applied: ApplyResult<LiveRun>): void {
    const { record, before, ignored, ended, copy } = applied
    const merged = record ?? applied.logged
    if (merged?.actions !== undefined) this.#parts.lifecycle.corrector.check(merged)
    if (ignored !== undefined) this.#repairSupersededTask(ignored.loser, ignored.winner, copy?.receiver)
    if (record === undefined) return
    if (before !== undefined) this.#repairSupersededTask(before, record, copy?.sender)
    if (record.definition.kind === 'marker') return this.#repairLateSubscription(record, copy)
    const { when } = this.#parts.lifecycle
    if (ended.length === 0 || !when.isAwaited(record)) return
    for (const run of ended) {
      const marks = when.missingMarkersOf(run, copy)
      if (marks.length > 0) this.#add(run, { record, followUps: () => marks })
    }
  }

  /**
   * Queues the repairs needed when one instance of a task (`winner`) replaces another (`loser`). `seen` is the version
   * vector of the replica that had the winner. If that replica had already seen the loser, the loser is merely stale.
   */
  #repairSupersededTask(loser: LiveRecord, winner: LiveRecord, seen: VersionVector | undefined): void {
    const { now } = this.#parts
    // A stale copy of an earlier task has a definition that the other replica has seen.
    const isStale = seen?.coversAll([{ actor: loser.actor, n: loser.definedN }]) === true
    if (!isStale && wereCreatedConcurrently(loser, winner))
      this.#parts.lifecycle.steps.late.superseded(loser, winner)
    const isConcurrent = areConcurrent(loser, winner)
    if (!isConcurrent && misdirectedActions(loser, winner).length === 0) return
    if (seen?.coversAll(loser.dots) === true) return
    this.#add(loser, {
      record: winner,
      followUps: () => inheritanceNotices(loser, winner, isConcurrent, now()),
    })
  }

  /**
   * Handles a `when` subscription that arrives late, for example after a partition. If the awaited task has completed
   * since the subscription was made, sends the missed completion to the subscriber.
   */
  #repairLateSubscription(record: LiveRecord, copy: CopyVectors | undefined): void {
    const { store, ownership, now } = this.#parts
    const writtenAt = record.hlc / 1000
    if (record.gone || record.outbox || !ownership().mayLackChanges(record.range)) return
    if (copy !== undefined && (copy.sender.contains(copy.receiver) || copy.receiver.coversAll(record.dots)))
      return
    const subscription = decodeMarker(record)
    const { kind, to, from, stamp, isStrict } = subscription
    if (kind !== 'waits') return
    const reading = readMissedCompletions(store, subscription, writtenAt, (definition, run) =>
      this.#parts.lifecycle.when.nominalTimeOf(definition, run),
    )
    store.mesh.afterRead(reading, missed => {
      if (missed.length === 0 || record.gone) return
      const markersOf = ({ taskId, life, firstLife, run, scheduledAt }: MissedCompletion): Uint8Array[] => {
        const mark = { kind: 'completed', to: from, from: to, stamp, at: run.endedAt, scheduledAt } as const
        const key = runEndKey(runIdOf(taskId, life, firstLife, run.instant))
        return isStrict ? encodeWithResentCopy(mark, key, now()) : [encodeMarker(mark, key, now())]
      }
      this.#add(record, { record, followUps: () => missed.flatMap(markersOf) })
    })
  }

  #add(cause: RepairCause, repair: Repair): void {
    if (this.#pendingRepairs.size === 0) this.#parts.clock.defer(() => this.#write())
    this.#pendingRepairs.set(cause, repair)
  }

  #write(): void {
    const { lifecycle, ownership } = this.#parts
    const repairs = this.#pendingRepairs
    this.#pendingRepairs = new Map()
    for (const { record, followUps } of repairs.values())
      if (ownership().isReplicaOf(record.range))
        lifecycle.writer.writeWithFollowUps({ record }, followUps(), () => undefined)
  }
}
