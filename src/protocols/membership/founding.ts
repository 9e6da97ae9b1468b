/**
 * The founding: single-decree Paxos (L. Lamport, Paxos Made Simple, 2001) among fresh stores, at most `expect` of them. The
 * value is the mesh: its random id, its founders, the number of ranges Q and of replicas R. A majority is one of `expect`,
 * never of the stores that happen to be up, so two sides of a partition cannot both found a mesh.
 *
 * Invariants
 * - F1 At most one value is decided. A forgotten promise or acceptance would break this: so both are synced before they are
 *   sent, and a store's own promise before its own prepare (a ballot never stands for two values).
 * - F2 A majority of `expect` counts fresh stores, each once; a wiped store counts as another one.
 * - F3 A store that knows more than `expect` fresh stores takes no further part. Each message has the fresh stores seen so
 *   far, and they are on disk beside the promise, so that a restart does not admit one more.
 * - F4 All stores take part under the same `expect`.
 * - F5 A store that has not yet looked for a founded mesh, or sees one, takes no part (founder.ts). A store may stop taking
 *   part at any time.
 *
 * Synchronous and without time: the coordinator decides when to propose. Effects are in order: the state is synced at
 * `persist`, before the sends that follow.
 */

import { invariant } from '../../errors.ts'
import { foundingQuorum } from './timings.ts'
import type { MemberRecord, StoreId } from './view.ts'

export interface Ballot {
  readonly counter: number
  readonly store: StoreId
}

export interface FoundingValue {
  /** 32 hex digits. */
  readonly meshId: string
  readonly expect: number
  readonly ranges: number
  readonly replicas: number
  /** Each range is in one store, whose place another node takes over when its own is gone. `replicas` is 1. */
  readonly isKeptOnce?: true | undefined
  readonly founders: readonly MemberRecord[]
}

/** A mesh of stores that others take over, and that keep each range once. */
export function keptOnceIf(isAdoptable: boolean | undefined, value: FoundingValue): FoundingValue {
  return isAdoptable === true && value.replicas === 1 ? { ...value, isKeptOnce: true } : value
}

export interface Accepted {
  readonly ballot: Ballot
  readonly value: FoundingValue
}

/** The acceptor's state, on disk. */
export interface FoundingState {
  readonly expect: number
  /** Fresh stores that took part or were ready to, this one included. */
  readonly seen: readonly StoreId[]
  readonly promised: Ballot | undefined
  readonly accepted: Accepted | undefined
}

export type FoundingMessage =
  | {
      readonly type: 'prepare'
      readonly ballot: Ballot
      readonly expect: number
      readonly seen: readonly StoreId[]
    }
  | {
      readonly type: 'promise'
      readonly ballot: Ballot
      readonly accepted: Accepted | undefined
      readonly seen: readonly StoreId[]
    }
  | {
      readonly type: 'accept'
      readonly ballot: Ballot
      readonly value: FoundingValue
      readonly seen: readonly StoreId[]
    }
  | { readonly type: 'accepted'; readonly ballot: Ballot }
  /** The answer to a ballot that is below the promised one. */
  | { readonly type: 'outvoted'; readonly ballot: Ballot; readonly promised: Ballot }

export type FoundingEffect =
  | { readonly type: 'persist' }
  | { readonly type: 'send'; readonly to: StoreId; readonly message: FoundingMessage }
  /** To every known fresh store but this one. */
  | { readonly type: 'broadcast'; readonly message: FoundingMessage }
  | { readonly type: 'decided'; readonly value: FoundingValue }

interface Proposal {
  readonly ballot: Ballot
  readonly ours: FoundingValue
  readonly promises: Map<StoreId, Accepted | undefined>
  /** Set once a majority has promised. */
  value: FoundingValue | undefined
  readonly accepts: Set<StoreId>
}

export class Founding {
  readonly #self: StoreId
  readonly #expect: number
  readonly #seen: Set<StoreId>
  #promised: Ballot | undefined
  #accepted: Accepted | undefined
  #proposal: Proposal | undefined

  constructor(self: StoreId, expect: number, state?: FoundingState) {
    invariant(state === undefined || state.expect === expect, 'a store takes part under one expect')
    this.#self = self
    this.#expect = expect
    this.#seen = new Set(state?.seen ?? [])
    this.#seen.add(self)
    this.#promised = state?.promised
    this.#accepted = state?.accepted
  }

  /** The state to be synced. */
  get state(): FoundingState {
    return {
      expect: this.#expect,
      seen: [...this.#seen],
      promised: this.#promised,
      accepted: this.#accepted,
    }
  }

  /** True once this store has promised. */
  get bound(): boolean {
    return this.#promised !== undefined
  }

  get seen(): ReadonlySet<StoreId> {
    return this.#seen
  }

  /** More fresh stores are known than may take part. */
  get overfull(): boolean {
    return this.#seen.size > this.#expect
  }

  /** Adds a fresh store; true if it was not known. Keeps at most one more than may take part. */
  meet(store: StoreId): boolean {
    if (this.#seen.has(store) || this.overfull) return false
    this.#seen.add(store)
    return true
  }

  /** Asks for promises, under a ballot above all known ones. */
  propose(ours: FoundingValue): FoundingEffect[] {
    invariant(ours.founders.length >= foundingQuorum(this.#expect), 'the founders are at least a quorum')
    if (this.overfull) return []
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
    const message: FoundingMessage = { type: 'prepare', ballot, expect: this.#expect, seen: [...this.#seen] }
    return [{ type: 'persist' }, { type: 'broadcast', message }, ...this.#choose(proposal)]
  }

  /** Takes no part in the message, but counts the stores it names (F3). */
  overhear(from: StoreId, message: FoundingMessage): FoundingEffect[] {
    this.meet(from)
    if ('seen' in message) for (const store of message.seen) this.meet(store)
    return this.overfull && this.bound ? [{ type: 'persist' }] : []
  }

  receive(from: StoreId, message: FoundingMessage): FoundingEffect[] {
    const effects = this.overhear(from, message)
    if (this.overfull) return effects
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

  #onPrepare(from: StoreId, ballot: Ballot, expect: number): FoundingEffect[] {
    if (expect !== this.#expect || ballot.store !== from) return []
    if (this.#promised !== undefined && compareBallots(ballot, this.#promised) < 0) {
      const message: FoundingMessage = { type: 'outvoted', ballot, promised: this.#promised }
      return [{ type: 'send', to: from, message }]
    }
    this.#promised = ballot
    const message: FoundingMessage = {
      type: 'promise',
      ballot,
      accepted: this.#accepted,
      seen: [...this.#seen],
    }
    return [{ type: 'persist' }, { type: 'send', to: from, message }]
  }

  #onPromise(from: StoreId, ballot: Ballot, accepted: Accepted | undefined): FoundingEffect[] {
    const proposal = this.#proposal
    if (proposal === undefined || compareBallots(proposal.ballot, ballot) !== 0) return []
    if (proposal.value !== undefined || proposal.promises.has(from)) return []
    proposal.promises.set(from, accepted)
    return this.#choose(proposal)
  }

  /** With a majority of promises, chooses the accepted value of the highest ballot, or this store's own if there is none. */
  #choose(proposal: Proposal): FoundingEffect[] {
    if (proposal.promises.size < foundingQuorum(this.#expect)) return []
    if (compareBallots(proposal.ballot, this.#promised as Ballot) !== 0) return []
    let highest: Accepted | undefined
    for (const accepted of proposal.promises.values()) {
      if (accepted === undefined) continue
      if (highest === undefined || compareBallots(accepted.ballot, highest.ballot) > 0) highest = accepted
    }
    const value = highest?.value ?? proposal.ours
    proposal.value = value
    this.#accepted = { ballot: proposal.ballot, value }
    proposal.accepts.add(this.#self)
    const message: FoundingMessage = { type: 'accept', ballot: proposal.ballot, value, seen: [...this.#seen] }
    return [{ type: 'persist' }, { type: 'broadcast', message }, ...this.#conclude(proposal)]
  }

  #onAccept(from: StoreId, ballot: Ballot, value: FoundingValue): FoundingEffect[] {
    if (value.expect !== this.#expect || ballot.store !== from) return []
    if (this.#promised !== undefined && compareBallots(ballot, this.#promised) < 0) {
      const message: FoundingMessage = { type: 'outvoted', ballot, promised: this.#promised }
      return [{ type: 'send', to: from, message }]
    }
    this.#promised = ballot
    this.#accepted = { ballot, value }
    return [{ type: 'persist' }, { type: 'send', to: from, message: { type: 'accepted', ballot } }]
  }

  #onAccepted(from: StoreId, ballot: Ballot): FoundingEffect[] {
    const proposal = this.#proposal
    if (proposal?.value === undefined || compareBallots(proposal.ballot, ballot) !== 0) return []
    proposal.accepts.add(from)
    return this.#conclude(proposal)
  }

  #conclude(proposal: Proposal): FoundingEffect[] {
    if (proposal.accepts.size < foundingQuorum(this.#expect)) return []
    invariant(proposal.value !== undefined, 'what is decided was proposed')
    return [{ type: 'decided', value: proposal.value }]
  }

  /** Gives the proposal up; the next one has a higher ballot. To promise more than was asked is always safe. */
  #onOutvoted(ballot: Ballot, promised: Ballot): FoundingEffect[] {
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
