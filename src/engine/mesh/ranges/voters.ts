/** Connects the Raft group to the mesh's nodes. It reports the voters, hands over this node's vote and starts a recovery. */

import { CarillonError } from '../../../errors.ts'
import { waitUntil } from '../../../lib/time/try-again.ts'
import type { StrictView } from '../../../model/task/views.ts'
import type { KnownVoters } from '../../../model/wire/calls/peers.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { EpochHolder } from '../../../protocols/consensus/epoch-holder.ts'
import type { EpochService } from '../../../protocols/consensus/epoch-service.ts'
import type { GroupMember, Retirement } from '../../../protocols/consensus/voter-selection.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { Transport } from './transport.ts'

interface VotersParts {
  readonly clock: Clock
  /** This node's ID. */
  readonly self: string
  readonly transport: Pick<Transport, 'send' | 'isConnected'>
  /** Returns undefined until this node has joined a mesh. */
  readonly epochs: () => EpochService | undefined
  /** Returns undefined until this node has joined a mesh. */
  readonly strict: () => EpochHolder | undefined
  readonly nodeOf: (store: string) => string | undefined
  readonly askForVoters: () => void
  readonly isStopped: () => boolean
  readonly requestTurnEnd: () => void
}

interface VotersOptions {
  /** The shortest interval between two announcements of a retirement. */
  readonly askAgainMs: number
  /** The interval between checks of a handover's progress. */
  readonly pollMs: number
}

export class Voters {
  readonly #parts: VotersParts
  readonly #options: VotersOptions
  #view: MemberView | undefined
  /** The nodes that have passed the version gate or have sent a Raft message. Only they get Raft messages and count as live candidates. */
  readonly #raftNodes = new Set<string>()
  /** When each retirement may be announced again, in monotonic ms. */
  readonly #announceAt = { stopping: Number.NEGATIVE_INFINITY, leaving: Number.NEGATIVE_INFINITY }

  constructor(parts: VotersParts, options: VotersOptions) {
    this.#parts = parts
    this.#options = options
  }

  get #epochs(): EpochService | undefined {
    return this.#parts.epochs()
  }

  viewChanged(view: MemberView): void {
    const nodes = new Set(view.stores.map(({ node }) => node))
    for (const { node } of this.#view?.stores ?? []) if (!nodes.has(node)) this.#raftNodes.delete(node)
    this.#view = view
  }

  get known(): KnownVoters | undefined {
    return this.#epochs?.group.known
  }

  /** Whether this node waits for a change of the voters, and must therefore poll its peers. */
  get needsUpdates(): boolean {
    return this.#parts.strict()?.waitsForVoters === true || this.#epochs?.group.awaitsHandover === true
  }

  /** The nodes of the current voters, and of any proposed voters. Empty if the group can never have a quorum again. */
  get nodeSets(): ReadonlyArray<readonly string[]> {
    const group = this.#epochs?.group
    if (group === undefined || group.needsRecovery) return []
    const { voters, proposed } = group.known
    const sets = proposed === undefined ? [voters] : [voters, proposed.voters]
    return sets.map(stores => stores.map(id => this.#nodeOf(id)))
  }

  /** The members that have announced a drain. */
  get leavingMembers(): readonly string[] {
    return this.#epochs?.leavingMembers ?? []
  }

  /** Tells the other members that this member gives up its vote. Call it repeatedly, because the message can be lost. */
  announce(retirement: Retirement): void {
    const now = this.#parts.clock.monotonic()
    if (this.#parts.isStopped() || now < this.#announceAt[retirement]) return
    this.#announceAt[retirement] = now + this.#options.askAgainMs
    this.#epochs?.retire(retirement)
    this.#parts.askForVoters()
  }

  /** Gives this member's Raft vote to another member. Stops waiting for the result after `limitMs`. */
  handOver(retirement: Retirement, limitMs: number): Promise<void> {
    const { clock, isStopped } = this.#parts
    // In a shared database, another process continues as the same member, and the vote stays with that member.
    if (retirement === 'stopping' && this.#view?.isKeptOnce === true) return Promise.resolve()
    const isDone = (): boolean => {
      this.announce(retirement)
      return isStopped() || this.#epochs?.group.awaitsHandover !== true
    }
    return waitUntil(clock, isDone, { pauseMs: this.#options.pollMs, forMs: limitMs })
  }

  /** Records the Raft voters that a node reported. `known` is undefined if the node's version has no Raft. */
  learn(node: string, known: KnownVoters | null | undefined): void {
    if (known) this.#epochs?.group.learn(known)
    this.#setSupportsRaft(node, known !== undefined)
  }

  #setSupportsRaft(node: string, isIn: boolean): void {
    if (isIn === this.#raftNodes.has(node)) return
    if (isIn) this.#raftNodes.add(node)
    else this.#raftNodes.delete(node)
    this.#epochs?.viewChanged()
    this.#parts.requestTurnEnd()
  }

  send(to: string, bytes: Uint8Array): void {
    if (!this.#raftNodes.has(this.#nodeOf(to))) return
    this.#parts.transport.send(to, { type: 'group', range: 0, bytes })
    this.#parts.requestTurnEnd()
  }

  receive(from: string, bytes: Uint8Array): void {
    this.#setSupportsRaft(this.#nodeOf(from), true)
    this.#epochs?.receive(from, bytes)
  }

  candidates(): readonly GroupMember[] {
    const self = this.#parts.self
    return (this.#view?.stores ?? []).map(({ store, node, state, boot, zone }) => ({
      store,
      boot,
      zone,
      isLive: state === 'live' && (node === self || this.#raftNodes.has(node)),
      isGone: state === 'gone',
      isConnected: node === self || this.#parts.transport.isConnected(store),
    }))
  }

  /** Returns the unreachable voters if the Raft group has lost its quorum. */
  missing(): readonly string[] {
    return this.#epochs?.group.missingQuorum?.away.map(id => this.#nodeOf(id)) ?? []
  }

  #nodeOf(id: string): string {
    return this.#parts.nodeOf(id) ?? id
  }

  /** Returns the Raft status, or null if the mesh is not known to have used strict tasks. */
  status(): StrictView | null {
    const group = this.#epochs?.group
    if (group === undefined || (!group.isUsed && this.#parts.strict()?.isInUse !== true)) return null
    const leader = this.#epochs?.leader
    return {
      voters: group.voters.map(id => this.#nodeOf(id)),
      leader: leader === undefined ? null : this.#nodeOf(leader),
      missed: this.missing(),
    }
  }

  /** Recreates the Raft group on this member if the group has lost its quorum. Returns the unreachable former voters. */
  async recover(): Promise<readonly string[]> {
    const group = this.#epochs?.group
    const { away = [], left = [] } = group?.missingQuorum ?? {}
    if (group === undefined || away.length === 0) return []
    const others = left.map(id => this.#nodeOf(id))
    if (others.length > 0 && !others.includes(this.#parts.self))
      throw new CarillonError(
        'CONFLICT',
        `Run the recovery on ${others.join(' or ')}, which has newer data about at-most-once and exactly-once tasks.`,
      )
    const missed = away.map(id => this.#nodeOf(id))
    const strict = this.#parts.strict()
    const hasStrictTasks = group.isUsed || strict?.isInUse === true || strict?.isAcquiring === true
    await group.recover(hasStrictTasks ? this.#view?.ranges : 0)
    this.#parts.requestTurnEnd()
    return missed
  }
}
