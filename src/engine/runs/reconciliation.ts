/**
 * Repairs what an owner could not know about an at-least-once task during a partition.
 *
 * - The owner created a task that already existed on the other side. The surviving generation inherits the triggers and messages of the
 *   other generation (model/task/inheritance.ts).
 * - The merged task differs from its action log (action-corrector.ts).
 * - Both sides created the same child for different generations of its parent. The parent of the superseded child asks for the end of
 *   the surviving child.
 * - A parent retried its child, and the merge ended or discarded that retry. The child is asked for its outcome again
 *   (model/task/retried-children.ts).
 * - One side ended a run, while the other side started children for it. Those children are cancelled.
 * - The owner completed a run without knowing that a `when` task waits for it. The missing mark is written now.
 *
 * Every replica that sees both sides writes the repair as a follow-up, because the next owner may only ever see the merged state.
 * The ids of the follow-ups derive from their content, so each takes effect once. The merge itself stays a join.
 */

import type { ParentRun } from '../../model/task/definition.ts'
import { runIdOf } from '../../model/task/ids.ts'
import { areConcurrent, inheritanceNotices, misdirectedActions } from '../../model/task/inheritance.ts'
import { outcomeInquiriesFor } from '../../model/task/notices.ts'
import { recordKind } from '../../model/task/record-kind.ts'
import { inquiriesForDiscardedRetry, inquiriesForFinishedRetry } from '../../model/task/retried-children.ts'
import type { Steps } from '../../model/task/steps.ts'
import type { CopyVectors } from '../../protocols/replication/replica-host.ts'
import type { VersionVector } from '../../protocols/replication/version-vector.ts'
import type { ApplyResult } from '../store/change-applier.ts'
import type { EngineContext } from './context.ts'
import type { Lifecycle } from './lifecycle.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import { decodeMarker, encodeMarker, runEndKey } from './when/markers.ts'
import { type MissedCompletion, readMissedCompletions } from './when/missed-completions.ts'

interface ReconciliationParts extends EngineContext {
  readonly lifecycle: Lifecycle
  /** Whether a member runs version 0.3.0. */
  readonly hasOlderMember: () => boolean
}

type RepairCause = LiveRecord | LiveRun | ParentRun | Steps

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
    const { record, before, ignored, ended, forgotten, copy } = applied
    const merged = record ?? applied.logged
    if (merged?.actions !== undefined) this.#parts.lifecycle.corrector.check(merged)
    if (ignored !== undefined) this.#repairSupersededTask(ignored.loser, ignored.winner, copy?.receiver)
    if (record === undefined) return
    if (before !== undefined) this.#repairSupersededTask(before, record, copy?.sender)
    if (recordKind(record.definition) === 'marker') return this.#repairLateSubscription(record, copy)
    this.#repairRetriedChild(record)
    // A failed run keeps its children, because the run may be reopened or retried.
    for (const run of ended)
      if (run.state === 'completed' || run.state === 'cancelled') this.#cancelOrphans(run)
    for (const run of forgotten) this.#cancelOrphans(run)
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
    const isConcurrent = areConcurrent(loser, winner)
    const inherits = isConcurrent || misdirectedActions(loser, winner).length > 0
    const inquires = loser.definition.extras?.parent?.life !== winner.definition.extras?.parent?.life
    const retries = inquiriesForDiscardedRetry(loser, now())
    if (!(inherits || inquires || retries.length > 0)) return
    if (seen?.coversAll(loser.dots) === true) return
    this.#add(loser, {
      record: winner,
      followUps: () => [
        ...(inherits ? inheritanceNotices(loser, winner, isConcurrent, now()) : []),
        ...(inquires ? outcomeInquiriesFor(loser.definition, now()) : []),
        ...retries,
      ],
    })
  }

  /** Called when a record is dropped because a range copy shows that its task has finished. */
  recordDropped({ runs }: LiveRecord): void {
    for (const run of runs) this.#cancelOrphans(run)
  }

  /** The node that ended the run has cancelled only the children that it knew. */
  #cancelOrphans(run: LiveRun): void {
    const { steps, record } = run
    const { lifecycle, ownership } = this.#parts
    if (steps === undefined || run.isFenced || !ownership().mayLackChanges(record.range)) return
    const notices = lifecycle.steps.childCancellationsOf(run)
    if (notices.length > 0) this.#add(steps, { record, followUps: () => notices })
  }

  /** Without a recent partition, the node that ended the child knew of the retry, and has reported to the right step. */
  #repairRetriedChild(record: LiveRecord): void {
    const parent = record.definition.extras?.parent
    if (parent === undefined || record.outbox) return
    const inquiries = inquiriesForFinishedRetry(record, this.#parts.now())
    if (inquiries.length === 0 || !this.#parts.ownership().mayLackChanges(record.range)) return
    // Version 0.3.0 would count a repeated failure against the parent's next retry.
    if (record.runs.at(-1)?.state === 'failed' && this.#parts.hasOlderMember()) return
    this.#add(parent, { record, followUps: () => inquiries })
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
    const { kind, to, from, stamp } = subscription
    if (kind !== 'waits') return
    const reading = readMissedCompletions(store, subscription, writtenAt, (definition, run) =>
      this.#parts.lifecycle.when.nominalTimeOf(definition, run),
    )
    store.mesh.afterRead(reading, missed => {
      if (missed.length === 0 || record.gone) return
      const markerOf = ({ taskId, life, firstLife, run, scheduledAt }: MissedCompletion): Uint8Array => {
        const mark = { kind: 'completed', to: from, from: to, stamp, at: run.endedAt, scheduledAt } as const
        return encodeMarker(mark, runEndKey(runIdOf(taskId, life, firstLife, run.instant)), now())
      }
      this.#add(record, { record, followUps: () => missed.map(markerOf) })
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
