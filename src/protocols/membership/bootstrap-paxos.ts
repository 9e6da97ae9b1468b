/**
 * Bootstraps a mesh with single-decree Paxos (L. Lamport, Paxos Made Simple, 2001) among `expect` or more fresh members,
 * which belong to no mesh yet. They decide a random mesh ID, the founders, the range count Q and the replica count R.
 * The quorum is computed from `expect` and the known members rather than from the reachable members, so two sides of a
 * partition cannot both bootstrap.
 *
 * Invariants
 * - F1 At most one value is decided. Promises and acceptances are synced before they are sent. A proposer syncs its own
 *   promise before sending a prepare, so a ballot is never reused for another value.
 * - F2 Each fresh member counts once towards the quorum. A wiped store counts as a different member.
 * - F3 A quorum has at least `expect` members, and leaves out fewer than `expect` of the known fresh members. It therefore
 *   overlaps every other quorum of those members. The known members are included in messages and persisted with the
 *   promise, so a restart cannot lower the quorum. A member that knows more than it can list stops participating.
 * - F4 All participants use the same `expect`.
 * - F5 A member does not participate before searching for an existing mesh, or while it sees one (bootstrapper.ts). It is
 *   always safe to stop participating.
 *
 * This class is synchronous and has no timers, so the caller decides when to propose. Effects are ordered: a `persist`
 * must be synced before the following sends.
 */

import { InvariantError, invariant } from '../../errors.ts'
import { EXPECTED_MEMBERS_MAX } from './member-codec.ts'
import { bootstrapQuorum } from './timings.ts'
import type { MemberRecord, StoreId } from './view.ts'

export interface Ballot {
  readonly counter: number
  readonly store: StoreId
}

export interface BootstrapDecision {
  /** The random ID of the new mesh, as 32 hex digits. */
  readonly meshId: string
  readonly expect: number
  readonly ranges: number
  readonly replicas: number
  /** True if ranges are not replicated (`replicas` is 1), because another node takes over a failed node's store. */
  readonly isKeptOnce?: true | undefined
  readonly founders: readonly MemberRecord[]
}

/**
 * Marks the new mesh as unreplicated (`isKeptOnce`) if `replicas` is 1 and another node can take over a failed node's
 * store.
 */
export function markUnreplicatedIf(
  isAdoptable: boolean | undefined,
  value: BootstrapDecision,
): BootstrapDecision {
  return isAdoptable === true && value.replicas === 1 ? { ...value, isKeptOnce: true } : value
}

export interface AcceptedProposal {
  readonly ballot: Ballot
  readonly value: BootstrapDecision
}

/** The Paxos acceptor's persistent state. */
export interface BootstrapState {
  readonly expect: number
  /** The known members that belong to no mesh yet, including this one. */
  readonly seen: readonly StoreId[]
  readonly promised: Ballot | undefined
  readonly accepted: AcceptedProposal | undefined
}

export type BootstrapMessage =
  | {
      readonly type: 'prepare'
      readonly ballot: Ballot
      readonly expect: number
      readonly seen: readonly StoreId[]
    }
  | {
      readonly type: 'promise'
      readonly ballot: Ballot
      readonly accepted: AcceptedProposal | undefined
      readonly seen: readonly StoreId[]
    }
  | {
      readonly type: 'accept'
      readonly ballot: Ballot
      readonly value: BootstrapDecision
      readonly seen: readonly StoreId[]
    }
  | { readonly type: 'accepted'; readonly ballot: Ballot }
  /** Rejects a ballot that is lower than the promised ballot. */
  | { readonly type: 'outvoted'; readonly ballot: Ballot; readonly promised: Ballot }

export type BootstrapEffect =
  | { readonly type: 'persist' }
  | { readonly type: 'send'; readonly to: StoreId; readonly message: BootstrapMessage }
  /** Sends the message to all other known fresh members. */
  | { readonly type: 'broadcast'; readonly message: BootstrapMessage }
  | { readonly type: 'decided'; readonly value: BootstrapDecision }

interface Proposal {
  readonly ballot: Ballot
  /** The value to propose unless a member has already accepted another. */
  readonly ours: BootstrapDecision
  readonly promises: Map<StoreId, AcceptedProposal | undefined>
  /** The value proposed in Paxos phase 2. It is set once a quorum has promised. */
  value: BootstrapDecision | undefined
  readonly accepts: Set<StoreId>
}

export class BootstrapPaxos {
  readonly #self: StoreId
  readonly #expectedMemberCount: number
  readonly #participants: Set<StoreId>
  #promised: Ballot | undefined
  #accepted: AcceptedProposal | undefined
  #proposal: Proposal | undefined

  constructor(self: StoreId, expect: number, state?: BootstrapState) {
    if (state !== undefined && state.expect !== expect)
      throw new InvariantError(
        `the mesh bootstrap expects ${expect} members, but its stored state expects ${state?.expect}`,
      )
    this.#self = self
    this.#expectedMemberCount = expect
    this.#participants = new Set(state?.seen ?? [])
    this.#participants.add(self)
    this.#promised = state?.promised
    this.#accepted = state?.accepted
  }

  /** The state to be synced. */
  get state(): BootstrapState {
    return {
      expect: this.#expectedMemberCount,
      seen: [...this.#participants],
      promised: this.#promised,
      accepted: this.#accepted,
    }
  }

  /** True once this member has made a promise. */
  get hasPromised(): boolean {
    return this.#promised !== undefined
  }

  get seen(): ReadonlySet<StoreId> {
    return this.#participants
  }

  /** How many members must promise and accept (invariant F3). */
  get quorum(): number {
    return bootstrapQuorum(this.#expectedMemberCount, this.#participants.size)
  }

  /** True if more members want to form the mesh than a message can list. */
  get hasTooManyParticipants(): boolean {
    return this.#participants.size > EXPECTED_MEMBERS_MAX
  }

  /** Adds a fresh member, and returns true if it was added. Tracking stops at one member above the limit. */
  addParticipant(store: StoreId): boolean {
    if (this.#participants.has(store) || this.hasTooManyParticipants) return false
    this.#participants.add(store)
    return true
  }

  /** Starts Paxos phase 1 with a ballot above all known ballots. */
  propose(ours: BootstrapDecision): BootstrapEffect[] {
    if (ours.founders.length < this.#expectedMemberCount)
      throw new InvariantError(
        `a new mesh was proposed with ${ours.founders.length} of ${this.#expectedMemberCount} members, which is not a quorum`,
      )
    if (this.hasTooManyParticipants) return []
    const ballot = { counter: (this.#promised?.counter ?? 0) + 1, store: this.#self }
    this.#promised = ballot
    const proposal: Proposal = {
      ballot,
      ours,
      promises: new Map([[this.#self, this.#accepted]]),
      value: undefined,
      accepts: new Set(),
    }
    this.#proposal = proposal
    const message: BootstrapMessage = {
      type: 'prepare',
      ballot,
      expect: this.#expectedMemberCount,
      seen: [...this.#participants],
    }
    return [{ type: 'persist' }, { type: 'broadcast', message }, ...this.#startAcceptPhase(proposal)]
  }

  /**
   * Counts the sender and the members that it lists as bootstrap participants (invariant F3), without responding to the
   * message.
   */
  recordParticipants(from: StoreId, message: BootstrapMessage): BootstrapEffect[] {
    this.addParticipant(from)
    if ('seen' in message) for (const store of message.seen) this.addParticipant(store)
    return this.hasTooManyParticipants && this.hasPromised ? [{ type: 'persist' }] : []
  }

  receive(from: StoreId, message: BootstrapMessage): BootstrapEffect[] {
    const effects = this.recordParticipants(from, message)
    if (this.hasTooManyParticipants) return effects
    switch (message.type) {
      case 'prepare':
        return this.#onPrepare(from, message.ballot, message.expect)
      case 'promise':
        return this.#onPromise(from, message.ballot, message.accepted)
      case 'accept':
        return this.#onAccept(from, message.ballot, message.value)
      case 'accepted':
        return this.#onAccepted(from, message.ballot)
      case 'outvoted':
        return this.#onOutvoted(message.ballot, message.promised)
    }
  }

  #onPrepare(from: StoreId, ballot: Ballot, expect: number): BootstrapEffect[] {
    if (expect !== this.#expectedMemberCount || ballot.store !== from) return []
    if (this.#promised !== undefined && compareBallots(ballot, this.#promised) < 0) {
      const message: BootstrapMessage = { type: 'outvoted', ballot, promised: this.#promised }
      return [{ type: 'send', to: from, message }]
    }
    this.#promised = ballot
    const message: BootstrapMessage = {
      type: 'promise',
      ballot,
      accepted: this.#accepted,
      seen: [...this.#participants],
    }
    return [{ type: 'persist' }, { type: 'send', to: from, message }]
  }

  #onPromise(from: StoreId, ballot: Ballot, accepted: AcceptedProposal | undefined): BootstrapEffect[] {
    const proposal = this.#proposal
    if (proposal === undefined || compareBallots(proposal.ballot, ballot) !== 0) return []
    if (proposal.value !== undefined || proposal.promises.has(from)) return []
    proposal.promises.set(from, accepted)
    return this.#startAcceptPhase(proposal)
  }

  /**
   * Starts phase 2 once a quorum has promised. Proposes the accepted value with the highest ballot, or else this
   * member's own value.
   */
  #startAcceptPhase(proposal: Proposal): BootstrapEffect[] {
    if (proposal.promises.size < this.quorum) return []
    if (compareBallots(proposal.ballot, this.#promised as Ballot) !== 0) return []
    let highest: AcceptedProposal | undefined
    for (const accepted of proposal.promises.values()) {
      if (accepted === undefined) continue
      if (highest === undefined || compareBallots(accepted.ballot, highest.ballot) > 0) highest = accepted
    }
    const value = highest?.value ?? proposal.ours
    proposal.value = value
    this.#accepted = { ballot: proposal.ballot, value }
    proposal.accepts.add(this.#self)
    const message: BootstrapMessage = {
      type: 'accept',
      ballot: proposal.ballot,
      value,
      seen: [...this.#participants],
    }
    return [{ type: 'persist' }, { type: 'broadcast', message }, ...this.#decideIfAccepted(proposal)]
  }

  #onAccept(from: StoreId, ballot: Ballot, value: BootstrapDecision): BootstrapEffect[] {
    if (value.expect !== this.#expectedMemberCount || ballot.store !== from) return []
    if (this.#promised !== undefined && compareBallots(ballot, this.#promised) < 0) {
      const message: BootstrapMessage = { type: 'outvoted', ballot, promised: this.#promised }
      return [{ type: 'send', to: from, message }]
    }
    this.#promised = ballot
    this.#accepted = { ballot, value }
    return [{ type: 'persist' }, { type: 'send', to: from, message: { type: 'accepted', ballot } }]
  }

  #onAccepted(from: StoreId, ballot: Ballot): BootstrapEffect[] {
    const proposal = this.#proposal
    if (proposal?.value === undefined || compareBallots(proposal.ballot, ballot) !== 0) return []
    proposal.accepts.add(from)
    return this.#decideIfAccepted(proposal)
  }

  #decideIfAccepted(proposal: Proposal): BootstrapEffect[] {
    if (proposal.accepts.size < this.quorum) return []
    invariant(proposal.value !== undefined, 'a quorum accepted a bootstrap proposal that has no value')
    return [{ type: 'decided', value: proposal.value }]
  }

  /**
   * Abandons the proposal and adopts the higher ballot, so the next proposal exceeds it. Raising a promise is always
   * safe.
   */
  #onOutvoted(ballot: Ballot, promised: Ballot): BootstrapEffect[] {
    const proposal = this.#proposal
    if (proposal === undefined || compareBallots(proposal.ballot, ballot) !== 0) return []
    this.#proposal = undefined
    if (this.#promised !== undefined && compareBallots(promised, this.#promised) > 0) {
      this.#promised = promised
      return [{ type: 'persist' }]
    }
    return []
  }
}

export function compareBallots(a: Ballot, b: Ballot): number {
  return a.counter - b.counter || (a.store < b.store ? -1 : a.store > b.store ? 1 : 0)
}
