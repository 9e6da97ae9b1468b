/**
 * Decides whether this node may report that a task does not exist, or that a list is complete. A node that owns a range
 * can still lack its data, in five ways:
 *
 * - The node is cut off from the majority, which may have created the task or reused its ID.
 * - The node took the range over while the replicas were unreachable.
 * - A write quorum of the range has vanished at once. It can have acknowledged new tasks until its lease expired.
 * - Unreachable nodes have acknowledged a new task with a generated ID, just before a partition or with `partitions: 'available'`.
 * - Another owner has committed strict changes that this node has not applied yet.
 */

import { CarillonError } from '../../errors.ts'
import { generatedAt } from '../../lib/id-generator.ts'
import type { MissingDataChecks } from '../../model/wire/calls/mesh-calls.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import { decodeRangeSet } from '../../model/wire/range-set.ts'
import type { MemberView } from '../../protocols/membership/view.ts'
import { responsesNeeded } from '../../protocols/replication/range/quorum-round.ts'
import type { RangeReplica } from '../../protocols/replication/range/range-replica.ts'
import { missingDataError } from '../requests/merge-responses.ts'
import type { LiveRun } from '../runs/live-run.ts'
import { findStagedItems } from '../store/strict/staged-records.ts'
import type { TaskStore } from '../store/task-store.ts'
import { PARTITION_DETECTION_MS } from './ranges/owners.ts'
import type { Ranges } from './ranges/ranges.ts'
import type { CatchUpResult } from './replica-catch-up.ts'

interface MissingDataParts {
  readonly self: string
  readonly store: TaskStore<LiveRun>
  readonly ranges: Pick<Ranges, 'absences' | 'owners' | 'contact' | 'voters' | 'strict' | 'replica'>
  readonly view: () => MemberView
  readonly wasRefused: (address: string) => boolean
  readonly catchUp: (ranges: readonly number[]) => Promise<CatchUpResult>
}

/** How many members of each replica set must have passed their data to this node. */
type Evidence = 'quorum' | 'one replica'

const HISTORY_QUERIES = ['history', 'run-counts', 'search-runs'] as const
/** The lists that wait until the run history has followed its range. */
const HISTORY_LISTS: ReadonlySet<CallRequest['method']> = new Set([...HISTORY_QUERIES, 'copy-history'])
/** The lists that must cover all requested ranges. A page of `tasks` names the ranges that it covers, and a backup warns. */
const COMPLETE_LISTS: ReadonlySet<CallRequest['method']> = new Set([
  ...HISTORY_QUERIES,
  'search-tasks',
  'scan-tasks',
])
/** A minority can acknowledge an ID that was generated this long before its absence was noticed. */
const GENERATED_BEFORE_ABSENCE_MS = 90_000
/** Time for a returning member to announce the replica sets that it has formed. */
const RETURN_GRACE_MS = 5000
const CATCHING_UP = 'The responsible node is still loading recent changes from other nodes. Retry the call.'

export class MissingData implements MissingDataChecks {
  readonly #parts: MissingDataParts

  constructor(parts: MissingDataParts) {
    this.#parts = parts
  }

  absenceRejection(id: string): CarillonError | undefined {
    const { store, self } = this.#parts
    const range = store.rangeOf(id)
    // A majority node that has seen the task finish needs no other replica to confirm the end.
    const isKnown = store.lastGenerationOf(id) !== undefined
    const reason =
      this.#minorityReason(range) ??
      (isKnown
        ? undefined
        : (this.#replicaReason(range, 'quorum') ??
          this.#lostQuorumReason(range, generatedAt(id)) ??
          this.#otherSideReason(id, range))) ??
      this.#strictReason(range) ??
      (isKnown && generatedAt(id) !== undefined ? undefined : this.#votersReason(range))
    return reason === undefined ? undefined : missingDataError(id, reason, self)
  }

  rangeRejection(range: number): CarillonError | undefined {
    const reason = this.#copyReason(range) ?? this.#strictReason(range)
    return reason === undefined ? undefined : new CarillonError('NOT_OWNER', reason)
  }

  listRejection(request: CallRequest): ReturnType<MissingDataChecks['listRejection']> {
    const { method } = request
    if (!(COMPLETE_LISTS.has(method) || HISTORY_LISTS.has(method))) return undefined
    if (!('ranges' in request) || request.ranges === undefined) return undefined
    const ranges = [...decodeRangeSet(request.ranges)]
    const rejection = this.#firstRejection(method, ranges)
    if (rejection !== undefined || !HISTORY_LISTS.has(method)) return rejection
    if (ranges.every(range => this.#parts.ranges.owners.owns(range))) return undefined
    return this.#parts.catchUp(ranges).then(({ mayLag }) => {
      if (mayLag)
        return new CarillonError('TIMEOUT', 'The node has not received the latest runs yet. Retry the call.')
      // A replica can catch up through a new copy of a range. It then lacks that range's history.
      return this.#firstRejection(method, ranges)
    })
  }

  #firstRejection(method: CallRequest['method'], ranges: readonly number[]): CarillonError | undefined {
    for (const range of ranges) {
      const rejection =
        (COMPLETE_LISTS.has(method) ? this.rangeRejection(range) : undefined) ??
        (HISTORY_LISTS.has(method) ? this.historyRejection(range) : undefined)
      if (rejection !== undefined) return rejection
    }
    return undefined
  }

  historyRejection(range: number): CarillonError | undefined {
    const { store, ranges } = this.#parts
    // The history is marked as missing only when the range's copy is complete.
    const hasCopy = ranges.owners.owns(range) || ranges.replica(range)?.isReady === true
    if (hasCopy && store.historyTransfer?.arrivedRanges.has(range) !== true) return undefined
    return new CarillonError('NOT_OWNER', 'The run history is still moving to another node. Retry the call.')
  }

  lacksCurrentCopy(range: number): boolean {
    return this.#copyReason(range) !== undefined
  }

  /** A list needs only one replica of each range, unless a write quorum has vanished. */
  #copyReason(range: number): string | undefined {
    return (
      this.#minorityReason(range) ??
      this.#replicaReason(range, 'one replica') ??
      this.#lostQuorumReason(range)
    )
  }

  #minorityReason(range: number): string | undefined {
    const { owners, contact } = this.#parts.ranges
    if (!contact.hasWriteQuorum || !owners.isPrimary)
      return 'The responsible node cannot reach a majority of the mesh. Retry later, or call another node.'
    return owners.mayDecide(range) ? undefined : CATCHING_UP
  }

  #replicaReason(range: number, evidence: Evidence): string | undefined {
    const replica = this.#parts.ranges.replica(range)
    if (replica === undefined) return undefined
    const missing = missingReplicas(replica, this.#parts.view().replicas, evidence)
    return missing.length === 0 ? undefined : this.#unreachableReason(missing)
  }

  #unreachableReason(missing: readonly string[]): string {
    const nodes = this.#parts
      .view()
      .stores.filter(({ store, state }) => state !== 'live' && missing.includes(store))
    if (nodes.length === 0) return CATCHING_UP
    return `The data is stored on unreachable nodes (${nodes.map(({ node }) => node).join(', ')}). Retry when they are back, or remove lost nodes with \`carillon forget\`.`
  }

  /**
   * Members that vanish one by one or shut down gracefully pass their changes on. A write quorum that vanishes at once
   * may not have done so. `createdAt` is the time in a task's generated ID.
   */
  #lostQuorumReason(range: number, createdAt = Number.POSITIVE_INFINITY): string | undefined {
    const { ranges, view } = this.#parts
    const replica = ranges.replica(range)
    const { stores } = view()
    // If a write needs most members, the majority has every acknowledged task.
    if (replica === undefined || replica.quorum === 1 || 2 * replica.quorum > stores.length) return undefined
    const vanished = ranges.absences
      .within(RETURN_GRACE_MS)
      .filter(({ store, isSudden }) => isSudden === true && !replica.activation.isGone(store))
      .filter(({ noticedAt }) => noticedAt <= createdAt + GENERATED_BEFORE_ABSENCE_MS)
    for (const { members, quorum } of [
      { members: replica.list, quorum: replica.quorum },
      ...replica.lists.open,
    ]) {
      const absent = vanished.filter(({ store }) => members.includes(store))
      for (const { noticedAt: from } of absent) {
        const together = absent.filter(
          ({ noticedAt }) => noticedAt >= from && noticedAt - from <= PARTITION_DETECTION_MS,
        )
        if (together.length >= Math.max(quorum, 2))
          return this.#unreachableReason(together.map(({ store }) => store))
      }
    }
    return undefined
  }

  /** A write quorum of unreachable members may have stored the task, unless their hosts show that they have stopped. */
  #otherSideReason(id: string, range: number): string | undefined {
    const { ranges, view, wasRefused } = this.#parts
    const createdAt = generatedAt(id)
    const replica = ranges.replica(range)
    if (createdAt === undefined || replica === undefined) return undefined
    const absent = ranges.absences
      .within(RETURN_GRACE_MS)
      .filter(({ earliestAt }) => earliestAt <= createdAt + GENERATED_BEFORE_ABSENCE_MS)
      .flatMap(absence => view().stores.find(({ store }) => store === absence.store) ?? [])
      .filter(({ store, addresses }) => !replica.activation.isGone(store) && !addresses.some(wasRefused))
    if (absent.length < replica.quorum) return undefined
    const nodes = absent.filter(({ state }) => state !== 'live').map(({ node }) => node)
    if (nodes.length === 0) return CATCHING_UP
    return `Unreachable nodes (${nodes.join(', ')}) may have stored the task. Retry when they are back, or remove lost nodes with \`carillon forget\`.`
  }

  /** If both sides of a partition decide, as in a pair, the side with the voters can still create strict tasks. */
  #votersReason(range: number): string | undefined {
    const { ranges, view, wasRefused } = this.#parts
    if (view().stores.every(({ state }) => state === 'live') || !ranges.contact.canDiverge) return undefined
    const missed = ranges.strict?.waitsForVoters ? ranges.voters.missing() : ranges.voters.status()?.missed
    const isLive = (node: string): boolean =>
      view().stores.some(each => each.node === node && each.state === 'live')
    const voter = view().stores.find(
      ({ store, node, addresses }) =>
        missed?.includes(node) &&
        !isLive(node) &&
        (!addresses.some(wasRefused) || mayLackChangesOf(ranges.replica(range), store)),
    )
    return (
      voter &&
      `Node ${voter.node}, which coordinates at-most-once and exactly-once tasks, is unreachable. Retry later, or run \`carillon recover\` if that node is lost.`
    )
  }

  #strictReason(range: number): string | undefined {
    const { store, ranges } = this.#parts
    // The range has drafts once its owner has applied everything that earlier owners committed.
    if (!ranges.owners.owns(range) || store.mesh.drafts.in(range) !== undefined) return undefined
    // The survivor of a pair may never get the epoch. It can lack only the changes whose intents it stores.
    const canGetEpoch = ranges.voters.status()?.missed.length === 0
    if (!canGetEpoch && findStagedItems(store, range, 'intent').length === 0) return undefined
    if (ranges.strict?.hasLostCommits(range) === true) return undefined
    return ranges.strict?.refusal(range)?.message
  }
}

/** A stopped member writes nothing new, but it may have written while this node was down. */
function mayLackChangesOf(replica: RangeReplica | undefined, store: string): boolean {
  if (replica === undefined) return false
  const sets = [replica.list, ...replica.lists.open.map(({ members }) => members)]
  if (!sets.some(members => members.includes(store))) return false
  const reported = replica.peers.get(store)?.reported
  return reported === undefined || !replica.applied.contains(reported)
}

/**
 * Returns the members that may have data which this replica lacks. An unreachable member counts only if its replica set
 * needed temporary replicas, or if no copy has arrived from that set. Any other set kept a live write quorum, which passed
 * the data on. A mesh that loses its nodes one by one therefore stays complete, although its new owners are unconfirmed.
 */
function missingReplicas(replica: RangeReplica, replicaCount: number, evidence: Evidence): readonly string[] {
  const { list, quorum, lists, unsure, round, parts } = replica
  const view = parts.view()
  const hasDataOf = (store: string): boolean =>
    unsure ? round?.isResponseApplied(store, parts.self, replica.applied) === true : view.isLive(store)
  for (const set of [{ members: list, quorum }, ...lists.open]) {
    const absent = set.members.filter(store => !hasDataOf(store))
    if (set.members.length - absent.length >= responsesNeeded(set)) continue
    const missing = absent.filter(store => !replica.activation.isGone(store))
    const live = missing.filter(store => view.isLive(store))
    if (live.length > 0) return live
    if (missing.length === 0) continue
    const hasNoCopy = unsure && absent.length === set.members.length && !replica.activation.hasInheritedCopy
    if (hasNoCopy) return missing
    if (set.members.length <= replicaCount) continue
    // Nodes that stop gracefully in quick succession pass their data on to the temporary replicas. A crash looks the
    // same here, so an unconfirmed owner relies on such a copy only once the mesh has replaced the missing members.
    const needsQuorum = unsure && evidence === 'quorum'
    if (replica.activation.hasInheritedCopy && !(needsQuorum && set.members === list)) continue
    // A handover confirms the successor even if its predecessor had no copy, so check confirmed owners too.
    const hasCopy = set.members.slice(0, replicaCount).some(hasDataOf)
    if (!hasCopy || needsQuorum) return missing
  }
  return []
}
