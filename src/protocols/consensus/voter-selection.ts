/**
 * Chooses the Raft voters from the mesh's members, and the steps that lead from the current voters to that choice.
 * docs/internals/raft.md gives the reasons for the rules.
 *
 * Invariant: a step is proposed only if a majority of its voters is live and has caught up. A voter change takes effect
 * before it commits, so any other step could leave the group without a quorum.
 */

import { majorityOf } from './raft/followers.ts'
import type { Voters } from './raft/messages.ts'

/** Why a member gives up its vote. A `stopping` member may restart, but a `leaving` member never returns. */
export type Retirement = 'stopping' | 'leaving'

export interface GroupMember {
  readonly store: string
  readonly boot: number
  readonly zone: string
  readonly isLive: boolean
  /** True if the member has been unreachable for a long time, or has withdrawn during its drain. */
  readonly isGone: boolean
  readonly isConnected: boolean
  readonly retirement?: Retirement | undefined
}

interface GroupState extends Voters {
  readonly leader: string | undefined
  /** The whole roster. */
  readonly members: readonly GroupMember[]
  /** The number of replicas per range. */
  readonly replicas: number
}

type VoterStep = { readonly change: Voters } | { readonly transferTo: string }

/** Deterministically picks three founders as voters, or one if there are fewer than three. */
export function firstVotersOf(founders: readonly string[]): readonly string[] {
  return [...founders].sort().slice(0, founders.length >= 3 ? 3 : 1)
}

/** Returns the voters that the group should have, starting with the member that should lead it. */
export function targetVoters(state: GroupState): readonly string[] {
  const { voters, learners, leader } = state
  const staying = state.members.filter(({ retirement }) => retirement !== 'leaving')
  const isAvailable = ({ store, isLive, isConnected, retirement }: GroupMember): boolean =>
    isLive && retirement === undefined && (isConnected || voters.includes(store))
  const availableCount = staying.filter(isAvailable).length
  if (availableCount === 0) return voters.toSorted((a, b) => Number(b === leader) - Number(a === leader))
  const chosen: GroupMember[] = []
  // The most important criterion comes first, and a lower value is better.
  const criteria: ReadonlyArray<(member: GroupMember) => number | boolean> = [
    member => !isAvailable(member),
    member => isAvailable(member) && chosen.filter(({ zone }) => zone === member.zone).length,
    member => isAvailable(member) && member.store !== leader,
    member => !voters.includes(member.store),
    member => !learners.includes(member.store),
    member => !member.isLive,
    member => member.isGone,
  ]
  const better = (a: GroupMember, b: GroupMember): GroupMember => {
    const order = criteria.reduce((order, rank) => order || Number(rank(a)) - Number(rank(b)), 0)
    return order < 0 || (order === 0 && a.store < b.store) ? a : b
  }
  const size = groupSize(state, staying, availableCount)
  while (chosen.length < size) chosen.push(staying.filter(each => !chosen.includes(each)).reduce(better))
  if (size === 5 && needlesslyDependsOnOneZone(chosen.filter(isAvailable))) chosen.length = 3
  return chosen.map(({ store }) => store)
}

/** Whether one zone has most of five voters, although three of them would survive the loss of any zone. */
function needlesslyDependsOnOneZone(voters: readonly GroupMember[]): boolean {
  const zones = voters.map(({ zone }) => zone)
  return new Set(zones).size >= 3 && zones.some(zone => zones.filter(each => each === zone).length >= 3)
}

function groupSize(state: GroupState, staying: readonly GroupMember[], availableCount: number): number {
  const present = staying.filter(({ isGone }) => !isGone)
  // If most voters stop within a short time, the whole mesh is probably stopping. The group then keeps its size, so
  // that any majority of the voters can restart it.
  const hasAllVoters = state.voters.every(id => present.some(({ store }) => store === id))
  const canHave = (size: number): boolean =>
    staying.length >= size && (2 * availableCount > size || (hasAllVoters && state.voters.length >= size))
  // With three members left, five voters tolerate no further failure. Neither does the write quorum of five replicas, so
  // such a mesh waits for absent members before it shrinks the group.
  const remainingCount = state.replicas >= 5 ? present.length : availableCount
  if (state.replicas > 1 && remainingCount > 3 && canHave(5)) return 5
  return canHave(3) ? 3 : 1
}

/** Whether the group has exactly the target voters, no learners, and the right leader. */
export function isAtTarget({ voters, learners, leader }: GroupState, target: readonly string[]): boolean {
  const hasSameVoters = voters.length === target.length && target.every(id => voters.includes(id))
  return hasSameVoters && learners.length === 0 && leader === target[0]
}

/**
 * Returns the leader's next step towards `target`, or undefined if no step is possible yet. A new voter first catches
 * up as a learner. The learner is then promoted, and the voter that it replaces is removed.
 */
export function nextVoterStep(
  { voters, learners, leader, members }: GroupState,
  target: readonly string[],
  hasCaughtUp: (store: string) => boolean,
): VoterStep | undefined {
  const memberOf = (id: string): GroupMember | undefined => members.find(({ store }) => store === id)
  const isLive = (id: string): boolean => memberOf(id)?.isLive === true
  const isReady = (id: string): boolean => id === leader || (isLive(id) && hasCaughtUp(id))
  const canLead = (id: string): boolean =>
    id !== leader && voters.includes(id) && isReady(id) && memberOf(id)?.retirement === undefined
  // A member can be elected before it learns that its removal has committed. Such a leader cannot change the voters.
  const isRemoved = !voters.includes(leader ?? '')
  const successor =
    leader === target[0] && !isRemoved ? undefined : (isRemoved ? voters : target).find(canLead)
  if (successor !== undefined) return { transferTo: successor }

  const incoming = target.filter(id => !voters.includes(id))
  const wanted = incoming.filter(id => isLive(id) && memberOf(id)?.isConnected)
  if (wanted.length !== learners.length || wanted.some(id => !learners.includes(id)))
    return { change: { voters, learners: wanted } }

  const promotable = learners.length > 0 ? learners.filter(isReady) : incoming
  // A sole voter adds all new voters in one step, to avoid a configuration with two voters.
  const additions = promotable.map(id => [...voters, ...(voters.length === 1 ? incoming : [id])])
  const removals = voters
    .filter(id => id !== leader && !target.includes(id))
    .sort((a, b) => Number(isLive(a)) - Number(isLive(b)))
    .map(id => voters.filter(each => each !== id))
  const candidates =
    voters.length > target.length
      ? [...removals, ...additions]
      : [...additions, ...(learners.length === 0 ? removals : [])]
  const next = candidates.find(list => list.filter(isReady).length >= majorityOf(list))
  return next && { change: { voters: next, learners: learners.filter(id => !next.includes(id)) } }
}
