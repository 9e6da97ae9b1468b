/**
 * Gives every member access to the range epochs. A member sends its request to the Raft leader, which responds after
 * the commit. Unanswered requests are retried, at another member if necessary. Steps are idempotent, so duplicates are
 * harmless.
 */

import { ByteReader, CorruptBytes } from '../../lib/bytes.ts'
import { EarliestTimer } from '../../lib/earliest-timer.ts'
import {
  decode,
  encode,
  hex,
  type Layout,
  lenBytes,
  mapped,
  optional,
  rest,
  union,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { Store } from '../../ports/store.ts'
import { ANSWERS, type EpochAnswer, type EpochStep, STEPS } from './epochs.ts'
import { Group, type GroupOptions, type GroupStore } from './group.ts'
import { GroupDisk } from './group-disk.ts'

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
  readonly stores: () => readonly GroupStore[]
  readonly copies: () => number
  readonly firstVoters: () => readonly string[]
  readonly send: (store: string, bytes: Uint8Array) => void
  readonly failed: (error: unknown) => void
}

interface Asked {
  readonly steps: readonly EpochStep[]
  readonly done: (answers: readonly EpochAnswer[]) => void
  sentAt: number
}

interface Asker {
  readonly store: string
  readonly number: number
  readonly steps: readonly EpochStep[]
}

const STEPS_BYTES_MAX = 4 * 1024 * 1024

/** The leader field has no presence flag. It is present if the message has bytes left. */
const isKnown: Layout<boolean> = { write: () => undefined, read: reader => reader.remaining > 0 }

export const EPOCH_MESSAGE = union('kind', {
  group: { bytes: rest },
  ask: { number: varuint, steps: withLength(STEPS) },
  told: { number: varuint, answers: withLength(ANSWERS) },
  elsewhere: { number: varuint, leader: optional(hex(16), isKnown) },
})
type EpochMessage = ValueOf<typeof EPOCH_MESSAGE>

export class EpochService {
  readonly group: Group
  readonly #parts: EpochServiceParts
  readonly #options: EpochServiceOptions
  readonly #earliestTimer: EarliestTimer
  #number = 0
  /** This member's unanswered requests, by request number. */
  readonly #asked = new Map<number, Asked>()
  /** Requests that this member serves as the leader, by log index and by read number. */
  readonly #proposed = new Map<number, Asker>()
  readonly #reads = new Map<number, Asker>()
  #leader: string | undefined
  /** Round-robin position for choosing a member to ask while the leader is unknown. */
  #turn = 0
  #isStopped = false

  constructor(parts: EpochServiceParts, options: EpochServiceOptions) {
    this.#parts = parts
    this.#options = options
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.#askAgain())
    const { clock, random, store, self, stores, copies, firstVoters, failed } = parts
    this.group = new Group(
      {
        ...{ clock, random, self, stores, copies, firstVoters, failed, disk: new GroupDisk(store, self) },
        send: (to, bytes) => this.#tell(to, { kind: 'group', bytes }),
        applied: (index, answers) => this.#answer(this.#proposed, index, answers),
        confirmed: read => {
          const steps = this.#reads.get(read)?.steps ?? []
          this.#answer(this.#reads, read, this.group.answer(steps))
        },
        ledBy: leader => this.#ledBy(leader),
      },
      options,
    )
  }

  /** The last known leader of the Raft group. */
  get leader(): string | undefined {
    return this.group.leader ?? this.#leader
  }

  /** Calls `done` with one result per step once the steps are committed. There is no timeout. */
  ask(steps: readonly EpochStep[], done: (answers: readonly EpochAnswer[]) => void): void {
    if (this.#isStopped) return
    const number = ++this.#number
    const asked = { steps, done, sentAt: 0 }
    this.#asked.set(number, asked)
    this.#send(number, asked)
  }

  viewChanged(): void {
    this.group.viewChanged()
    const leader = this.#leader
    if (leader !== undefined && !this.#isLive(leader)) this.#ledBy(undefined)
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
    const { number } = message
    if (message.kind === 'ask') return this.#serve({ store: from, number, steps: message.steps })
    if (message.kind === 'told') return this.#told(number, message.answers)
    const { leader } = message
    const asked = this.#asked.get(number)
    if (asked === undefined || leader === undefined || leader === this.#parts.self) return
    if (!this.#isLive(leader)) return
    this.#leader = leader
    this.#send(number, asked)
  }

  #tell(store: string, message: EpochMessage): void {
    this.#parts.send(store, encode(EPOCH_MESSAGE, message))
  }

  stop(): void {
    this.#isStopped = true
    this.#earliestTimer.cancel()
    this.group.stop()
  }

  // --- Requesting side

  #isLive(id: string): boolean {
    return this.#parts.stores().some(({ store, isLive }) => isLive && store === id)
  }

  #send(number: number, asked: Asked): void {
    const { clock, self } = this.#parts
    asked.sentAt = clock.monotonic()
    this.group.wake()
    this.#earliestTimer.by(asked.sentAt + this.#options.askAgainMs)
    const to = this.group.mayAct ? self : (this.#leader ?? this.#next())
    if (to === self) return this.#serve({ store: self, number, steps: asked.steps })
    if (to !== undefined) this.#tell(to, { kind: 'ask', number, steps: asked.steps })
  }

  /** Picks the next live member to ask. Voters come first, because they know the leader. */
  #next(): string | undefined {
    const { self, stores } = this.#parts
    const voters = this.group.voters
    const live = stores().filter(({ store, isLive }) => isLive && store !== self)
    const inOrder = live.map(({ store }) => store).sort((a, b) => rank(voters, a) - rank(voters, b))
    return inOrder[this.#turn++ % Math.max(1, inOrder.length)]
  }

  #askAgain(): void {
    const { askAgainMs } = this.#options
    const now = this.#parts.clock.monotonic()
    const late = [...this.#asked].filter(([, { sentAt }]) => sentAt + askAgainMs <= now)
    if (late.length > 0 && this.#leader !== this.group.leader) this.#leader = undefined
    for (const [number, asked] of late) this.#send(number, asked)
    if (this.#asked.size > late.length) this.#earliestTimer.by(now + askAgainMs)
  }

  #ledBy(leader: string | undefined): void {
    this.#leader = leader
    if (leader !== undefined) for (const [number, asked] of [...this.#asked]) this.#send(number, asked)
  }

  #told(number: number, answers: readonly EpochAnswer[]): void {
    const asked = this.#asked.get(number)
    if (asked === undefined || answers.length !== asked.steps.length) return
    this.#asked.delete(number)
    asked.done(answers)
  }

  // --- Leader side

  #serve(asker: Asker): void {
    const { group } = this
    group.wake()
    const isRead = asker.steps.every(({ kind }) => kind === 'look')
    // A read or proposal can complete synchronously, so its callback registers the request first.
    if (!group.mayAct) return this.#elsewhere(asker)
    if (isRead) group.read(read => this.#reads.set(read, asker))
    else group.propose(encode(STEPS, asker.steps), index => this.#proposed.set(index, asker))
  }

  #answer(among: Map<number, Asker>, key: number, answers: readonly EpochAnswer[] | undefined): void {
    const asker = among.get(key)
    if (asker === undefined) return
    among.delete(key)
    if (answers === undefined) return this.#elsewhere(asker)
    const { store, number } = asker
    if (store === this.#parts.self) return this.#told(number, answers)
    this.#tell(store, { kind: 'told', number, answers })
  }

  /** Redirects a remote requester to the leader. Local requests are resent by the retry timer. */
  #elsewhere({ store, number }: Asker): void {
    if (store !== this.#parts.self)
      this.#tell(store, { kind: 'elsewhere', number, leader: this.group.leader })
  }
}

function rank(voters: readonly string[], store: string): number {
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
