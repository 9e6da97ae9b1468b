/**
 * Lets any member acquire, check and commit under a range's epoch, which is the exclusive right to change the range's
 * strict tasks. A member sends its request to the Raft leader, which responds after the commit. Unanswered requests are
 * retried, at another member if necessary. The operations (steps) are idempotent, so duplicates are harmless.
 */

import { ByteReader, CorruptBytes } from '../../lib/bytes.ts'
import {
  bool,
  decode,
  encode,
  hex,
  type Layout,
  lenBytes,
  list,
  mapped,
  optional,
  rest,
  struct,
  union,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'
import { EarliestTimer } from '../../lib/time/earliest-timer.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { Store } from '../../ports/store.ts'
import { EPOCH_RESULTS, EPOCH_STEPS_LAYOUT, type EpochResult, type EpochStep } from './epochs.ts'
import { Group, type GroupOptions } from './group.ts'
import { RaftStorage } from './group-disk.ts'
import { Retirements } from './retirements.ts'
import type { GroupMember, Retirement } from './voter-selection.ts'

export interface EpochServiceOptions extends GroupOptions {
  /**
   * Time after which an unanswered request is resent. A shorter time recovers faster from a lost leader, but sends
   * duplicates to a slow one.
   */
  readonly askAgainMs: number
}

interface EpochServiceParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly random: Random
  readonly store: Pick<Store, 'getMany' | 'cursor' | 'write'>
  readonly self: string
  readonly stores: () => readonly GroupMember[]
  /** Returns the number of replicas per range. */
  readonly copies: () => number
  readonly firstVoters: () => readonly string[]
  readonly send: (store: string, bytes: Uint8Array) => void
  /** True if all members write to one database, and this member's writes do not fail. */
  readonly hasHealthyDatabase: () => boolean
  /** Called when earlier responses may be void, because this member's commits conflict with the leader's log. */
  readonly forked: () => void
  readonly failed: (error: unknown) => void
}

interface PendingRequest {
  readonly steps: readonly EpochStep[]
  readonly done: (answers: readonly EpochResult[]) => void
  sentAt: number
}

interface IncomingRequest {
  readonly store: string
  readonly number: number
  readonly steps: readonly EpochStep[]
}

const STEPS_BYTES_MAX = 4 * 1024 * 1024
/** The product of these two constants is a safe integer. */
const REQUEST_NUMBERS_PER_BOOT = 2 ** 40
const BOOTS_UNTIL_NUMBERS_REPEAT = 2 ** 12

/** The leader field has no presence flag. It is present if the message has bytes left. */
const PRESENT_IF_BYTES_REMAIN: Layout<boolean> = {
  write: () => undefined,
  read: reader => reader.remaining > 0,
}

const VOTERS_MAX = 1000
const VOTERS_AT_ENTRY = { index: varuint, term: varuint, voters: list(hex(16), VOTERS_MAX) }

export const EPOCH_MESSAGE = union('kind', {
  group: { bytes: rest },
  ask: { number: varuint, steps: withLength(EPOCH_STEPS_LAYOUT) },
  told: { number: varuint, answers: withLength(EPOCH_RESULTS) },
  elsewhere: { number: varuint, leader: optional(hex(16), PRESENT_IF_BYTES_REMAIN) },
  /** The sender wants to give up its vote. */
  retiring: { boot: varuint, isLeaving: bool },
  /** The voters have changed. Members outside the group have no log from which to learn this. */
  voters: { generation: varuint, ...VOTERS_AT_ENTRY, proposed: optional(struct(VOTERS_AT_ENTRY)) },
})
type EpochMessage = ValueOf<typeof EPOCH_MESSAGE>

export class EpochService {
  readonly group: Group
  readonly #parts: EpochServiceParts
  readonly #options: EpochServiceOptions
  readonly #earliestTimer: EarliestTimer
  readonly #retirements = new Retirements()
  #lastRequestNumber: number | undefined
  /** This member's unanswered requests, by request number. */
  readonly #pending = new Map<number, PendingRequest>()
  /** Requests that this member serves as the leader, by log index and by read number. */
  readonly #requestsByLogIndex = new Map<number, IncomingRequest>()
  readonly #requestsByReadNumber = new Map<number, IncomingRequest>()
  #leader: string | undefined
  /** Round-robin position for choosing a member to ask while the leader is unknown. */
  #nextMemberIndex = 0
  #isStopped = false

  constructor(parts: EpochServiceParts, options: EpochServiceOptions) {
    this.#parts = parts
    this.#options = options
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.#resendExpired())
    const { clock, random, store, self, copies, firstVoters, hasHealthyDatabase, forked, failed } = parts
    this.group = new Group(
      {
        clock,
        random,
        self,
        copies,
        firstVoters,
        forked,
        failed,
        disk: new RaftStorage(store, self),
        hasHealthyDatabase,
        stores: () => this.#members(),
        votersChanged: () => this.#announceVoters(),
        send: (to, bytes) => this.#sendMessage(to, { kind: 'group', bytes }),
        applied: (index, answers) => this.#respond(this.#requestsByLogIndex, index, answers),
        confirmed: read => {
          const steps = this.#requestsByReadNumber.get(read)?.steps ?? []
          this.#respond(this.#requestsByReadNumber, read, this.group.evaluateReads(steps))
        },
        leaderChanged: leader => this.#onLeaderChanged(leader),
      },
      options,
    )
  }

  /** The last known leader of the Raft group. */
  get leader(): string | undefined {
    return this.group.leader ?? this.#leader
  }

  /** Calls `done` with one result per step once the steps are committed. There is no timeout. */
  ask(steps: readonly EpochStep[], done: (answers: readonly EpochResult[]) => void): void {
    if (this.#isStopped) return
    // The leader may still answer a request of this member's previous process, so each boot uses its own numbers.
    this.#lastRequestNumber ??= ((this.#boot ?? 0) % BOOTS_UNTIL_NUMBERS_REPEAT) * REQUEST_NUMBERS_PER_BOOT
    const number = ++this.#lastRequestNumber
    const pending = { steps, done, sentAt: 0 }
    this.#pending.set(number, pending)
    this.#send(number, pending)
  }

  /**
   * Asks the group to give this member's vote to another member, and not to choose this member again. The message can
   * be lost, so repeat the call while `group.awaitsHandover` is true.
   */
  retire(retirement: Retirement): void {
    const { self } = this.#parts
    const boot = this.#boot
    if (boot === undefined || this.#isStopped) return
    const message = { kind: 'retiring', boot, isLeaving: retirement === 'leaving' } as const
    this.#broadcast(message)
    this.group.wake()
    this.#receive(self, message)
  }

  get #boot(): number | undefined {
    const { self, stores } = this.#parts
    return stores().find(({ store }) => store === self)?.boot
  }

  /** The members that have announced a drain. */
  get leavingMembers(): readonly string[] {
    return this.#members().flatMap(({ store, retirement }) => (retirement === 'leaving' ? store : []))
  }

  #members(): readonly GroupMember[] {
    return this.#retirements.apply(this.#parts.stores())
  }

  #announceVoters(): void {
    const { term = 0, proposed, ...known } = this.group.known
    this.#broadcast({ kind: 'voters', ...known, term, proposed })
  }

  #broadcast(message: EpochMessage): void {
    for (const { store, isConnected } of this.#parts.stores())
      if (isConnected && store !== this.#parts.self) this.#sendMessage(store, message)
  }

  viewChanged(): void {
    this.#retirements.prune(this.#parts.stores())
    this.group.viewChanged()
    const leader = this.#leader
    if (leader !== undefined && !this.#isLive(leader)) this.#onLeaderChanged(undefined)
  }

  /**
   * Handles a message from another member. Undecodable messages are assumed to come from a newer version and are
   * ignored.
   */
  receive(from: string, bytes: Uint8Array): void {
    try {
      this.#receive(from, EPOCH_MESSAGE.read(new ByteReader(bytes)))
    } catch (error) {
      if (!(error instanceof CorruptBytes)) throw error
    }
  }

  #receive(from: string, message: EpochMessage): void {
    if (this.#isStopped) return
    if (message.kind === 'group') return this.group.receive(from, message.bytes)
    if (message.kind === 'voters') {
      const { kind: _, ...known } = message
      return this.group.learn(known)
    }
    if (message.kind === 'retiring') {
      const retirement = message.isLeaving ? 'leaving' : 'stopping'
      if (this.#retirements.record(from, message.boot, retirement)) this.group.viewChanged()
      return
    }
    const { number } = message
    if (message.kind === 'ask') return this.#serve({ store: from, number, steps: message.steps })
    if (message.kind === 'told') {
      if (this.#leader === undefined && this.#isLive(from)) this.#leader = from
      return this.#onResponse(number, message.answers)
    }
    const { leader } = message
    const pending = this.#pending.get(number)
    if (pending === undefined || leader === undefined || leader === this.#parts.self) return
    if (!this.#isLive(leader)) return
    this.#leader = leader
    this.#send(number, pending)
  }

  #sendMessage(store: string, message: EpochMessage): void {
    this.#parts.send(store, encode(EPOCH_MESSAGE, message))
  }

  stop(): void {
    this.#isStopped = true
    this.#earliestTimer.cancel()
    this.group.stop()
  }

  // --- Requesting side

  #isLive(id: string): boolean {
    return this.#members().some(({ store, isLive }) => isLive && store === id)
  }

  #send(number: number, pending: PendingRequest): void {
    const { clock, self } = this.#parts
    pending.sentAt = clock.monotonic()
    this.group.wake()
    this.#earliestTimer.fireBy(pending.sentAt + this.#options.askAgainMs)
    const to = this.group.isReadyLeader ? self : (this.#leader ?? this.#nextMember())
    if (to === self) return this.#serve({ store: self, number, steps: pending.steps })
    if (to !== undefined) this.#sendMessage(to, { kind: 'ask', number, steps: pending.steps })
  }

  /** Picks the next live member to ask. Voters come first, because they know the leader. */
  #nextMember(): string | undefined {
    const { self } = this.#parts
    const voters = this.group.voters
    const live = this.#members().filter(({ store, isLive }) => isLive && store !== self)
    const inOrder = live.map(({ store }) => store).sort((a, b) => voterRank(voters, a) - voterRank(voters, b))
    return inOrder[this.#nextMemberIndex++ % Math.max(1, inOrder.length)]
  }

  #resendExpired(): void {
    const { askAgainMs } = this.#options
    const now = this.#parts.clock.monotonic()
    const late = [...this.#pending].filter(([, { sentAt }]) => sentAt + askAgainMs <= now)
    if (late.length > 0 && this.#leader !== this.group.leader) this.#leader = undefined
    for (const [number, pending] of late) this.#send(number, pending)
    if (this.#pending.size > late.length) this.#earliestTimer.fireBy(now + askAgainMs)
  }

  #onLeaderChanged(leader: string | undefined): void {
    this.#leader = leader
    // Raft drops the unconfirmed reads of a deposed leader. Their requesters send them again.
    if (leader !== this.#parts.self) this.#requestsByReadNumber.clear()
    if (leader !== undefined) for (const [number, pending] of [...this.#pending]) this.#send(number, pending)
  }

  #onResponse(number: number, answers: readonly EpochResult[]): void {
    const pending = this.#pending.get(number)
    if (pending === undefined || answers.length !== pending.steps.length) return
    this.#pending.delete(number)
    pending.done(answers)
  }

  // --- Leader side

  #serve(request: IncomingRequest): void {
    const { group } = this
    group.wake()
    const isRead = request.steps.every(({ kind }) => kind === 'look')
    // A read or proposal can complete synchronously, so its callback registers the request first.
    if (!group.isReadyLeader) return this.#redirect(request)
    if (isRead) group.read(read => this.#requestsByReadNumber.set(read, request))
    else if (!this.#isWaitingForWrite(request))
      group.propose(encode(EPOCH_STEPS_LAYOUT, request.steps), index =>
        this.#requestsByLogIndex.set(index, request),
      )
  }

  /** Returns true for a resent request whose entry is not applied yet. Another entry would only add slow writes. */
  #isWaitingForWrite({ store, number }: IncomingRequest): boolean {
    if (!this.#parts.hasHealthyDatabase()) return false
    return [...this.#requestsByLogIndex.values()].some(each => each.store === store && each.number === number)
  }

  #respond(
    among: Map<number, IncomingRequest>,
    key: number,
    answers: readonly EpochResult[] | undefined,
  ): void {
    const request = among.get(key)
    if (request === undefined) return
    among.delete(key)
    if (answers === undefined) return this.#redirect(request)
    const { store, number } = request
    if (store === this.#parts.self) return this.#onResponse(number, answers)
    this.#sendMessage(store, { kind: 'told', number, answers })
  }

  /** Redirects a remote requester to the leader. Local requests are resent by the retry timer. */
  #redirect({ store, number }: IncomingRequest): void {
    if (store !== this.#parts.self)
      this.#sendMessage(store, { kind: 'elsewhere', number, leader: this.group.leader })
  }
}

function voterRank(voters: readonly string[], store: string): number {
  const at = voters.indexOf(store)
  return at < 0 ? voters.length : at
}

function withLength<T>(layout: Layout<T>): Layout<T> {
  return mapped(
    lenBytes(STEPS_BYTES_MAX),
    bytes => decode(layout, bytes),
    value => encode(layout, value),
  )
}
