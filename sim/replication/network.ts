/**
 * The explorer's network. It can delay, drop, duplicate and reorder messages, and partition each direction separately.
 */

import type { ReplicationMessage } from '../../src/protocols/replication/messages.ts'
import type { Environment } from './environment.ts'

interface Receiver {
  readonly isUp: boolean
  receive(from: string, message: ReplicationMessage): void
}

interface NetworkEnvironment extends Environment {
  process(store: string): Receiver | undefined
  onSend(from: string, to: string, message: ReplicationMessage): void
}

export class LossyNetwork {
  readonly #world: NetworkEnvironment
  /** Partitioned links, keyed as `"<from> <to>"`. */
  readonly #partitionedLinks = new Set<string>()
  /** The time until which each congested link holds its messages, keyed as `"<from> <to>"`. */
  readonly #stalledUntilByLink = new Map<string, number>()
  /** The number of messages lost in either direction, keyed as `"<from> <to>"`. */
  readonly #lossesByLink = new Map<string, number>()
  lossRate = 0
  duplicateRate = 0
  delayRate = 0
  sent = 0

  constructor(world: NetworkEnvironment) {
    this.#world = world
  }

  cut(from: string, to: string): void {
    this.#partitionedLinks.add(`${from} ${to}`)
  }

  isCut(from: string, to: string): boolean {
    return this.#partitionedLinks.has(`${from} ${to}`)
  }

  /** Holds all messages on the link until the given time, without breaking the connection. */
  clog(from: string, to: string, until: number): void {
    this.#stalledUntilByLink.set(`${from} ${to}`, until)
  }

  isClogged(from: string, to: string): boolean {
    return this.#remainingStallMs(from, to) > 0
  }

  #remainingStallMs(from: string, to: string): number {
    return Math.max(0, (this.#stalledUntilByLink.get(`${from} ${to}`) ?? 0) - this.#world.agenda.now)
  }

  heal(): void {
    this.#partitionedLinks.clear()
    this.#stalledUntilByLink.clear()
  }

  resetRates(): void {
    this.lossRate = 0
    this.duplicateRate = 0
    this.delayRate = 0
  }

  send(from: string, to: string, message: ReplicationMessage): void {
    this.sent++
    const { random } = this.#world
    this.#world.onSend(from, to, message)
    const copies = random.float() < this.duplicateRate ? 2 : 1
    for (let i = 0; i < copies; i++) {
      if (random.float() >= this.lossRate) this.#deliver(from, to, message)
      else this.#lose(from, to)
    }
  }

  /** A real connection closes when it loses a message, so this count stands for the connection's identity. */
  lossesBetween(one: string, other: string): number {
    return this.#lossesByLink.get(`${one} ${other}`) ?? 0
  }

  #lose(from: string, to: string): void {
    const losses = this.lossesBetween(from, to) + 1
    this.#lossesByLink.set(`${from} ${to}`, losses).set(`${to} ${from}`, losses)
  }

  #deliver(from: string, to: string, message: ReplicationMessage): void {
    const { agenda, random } = this.#world
    const receiver = this.#world.process(to)
    const delay = random.float() < this.delayRate ? 20 + 400 * random.float() : 0.3 + 2 * random.float()
    agenda.after(this.#remainingStallMs(from, to) + delay, () => {
      const now = this.#world.process(to)
      // Drop the message if the receiver has crashed or restarted since it was sent.
      if (now === undefined || now !== receiver || !now.isUp || this.isCut(from, to))
        return this.#lose(from, to)
      now.receive(from, message)
    })
  }
}
