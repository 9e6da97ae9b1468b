/**
 * The nodes that a client is connected to: one is its gateway, a few more are spares, so that a change of the gateway costs no dial.
 * Holds as many connections as wanted, and no more, but for nodes of one name; says which node may be the next gateway.
 */

import type { Clock } from '../../../ports/clock.ts'
import type { DialFailure, DisconnectReason, Network } from '../../../ports/network.ts'
import type { Random } from '../../../ports/random.ts'

export interface GatewaysOptions {
  /** Connections beside the gateway's. More: a new gateway needs no dial while several nodes fail at once. Less: nodes hold fewer. Default: 3. */
  readonly spares: number
  /** Addresses dialled at a time while connections are missing. More: a node is found sooner where many addresses are dead. Default: 16. */
  readonly dialsMax: number
  /** A node that failed as a gateway is not tried again for so long, ms. Less: a client that knows one node only is back sooner, and asks one that is ill more often. Default: 2,000. */
  readonly returnMs: number
}

interface Connected {
  readonly address: string | undefined
  /** Monotonic ms: not before then. */
  notBefore: number
}

export class Gateways {
  readonly #network: Network
  readonly #clock: Clock
  readonly #random: Random
  readonly #options: GatewaysOptions
  readonly #book: AddressBook
  readonly #nodes = new Map<string, Connected>()
  /** Addresses that the network was asked to hold. */
  readonly #held = new Set<string>()
  #isFirst = true

  constructor(
    ports: { readonly network: Network; readonly clock: Clock; readonly random: Random },
    options: GatewaysOptions,
    join: readonly string[],
  ) {
    this.#network = ports.network
    this.#clock = ports.clock
    this.#random = ports.random
    this.#options = options
    this.#book = new AddressBook(join)
  }

  /** False: enough are connected, and this one is closed. */
  connected(node: string, address: string | undefined): boolean {
    if (address !== undefined) this.#book.reached(address)
    // A name may stand for many nodes: it is dialled as a whole, so one that is closed would be dialled again and again.
    const isShared = [...this.#nodes.values()].some(each => address !== undefined && each.address === address)
    if (this.#nodes.size > this.#options.spares && !isShared) {
      if (address !== undefined) this.#forget(address)
      this.#network.disconnect(node)
      return false
    }
    this.#nodes.set(node, { address, notBefore: 0 })
    this.dial()
    return true
  }

  disconnected(node: string, why: DisconnectReason): void {
    const address = this.#nodes.get(node)?.address
    if (address !== undefined) this.#book.failed(address, DISCONNECTED[why])
    if (this.#nodes.delete(node)) this.dial()
  }

  dialFailed(address: string, why: DialFailure): void {
    this.#book.failed(address, DIAL_FAILED[why])
  }

  told(addresses: readonly string[]): void {
    this.#book.told(addresses)
    this.dial()
  }

  /** The node gave no session, or did not keep it: it is not chosen again for a while. */
  failed(node: string, why: string): void {
    const known = this.#nodes.get(node)
    if (known === undefined) return
    known.notBefore = this.#clock.monotonic() + this.#options.returnMs
    if (known.address !== undefined) this.#book.failed(known.address, why)
  }

  /** The connection is of no use: it is ended, and dialled anew. */
  drop(node: string, why: string): void {
    this.failed(node, why)
    if (!this.#nodes.delete(node)) return
    this.#network.disconnect(node)
    this.dial()
  }

  /** The first one that is there; later any, so that those who lose one node don't all go to the same next. */
  choose(): string | undefined {
    const now = this.#clock.monotonic()
    const ready = [...this.#nodes].filter(([, { notBefore }]) => notBefore <= now).map(([node]) => node)
    const node = this.#isFirst ? ready[0] : ready[Math.floor(this.#random.float() * ready.length)]
    if (node !== undefined) this.#isFirst = false
    return node
  }

  /** Another node could be chosen now. */
  hasOther(than: string): boolean {
    const now = this.#clock.monotonic()
    return [...this.#nodes].some(([node, { notBefore }]) => node !== than && notBefore <= now)
  }

  /** Dials while connections are missing, each time what failed longest ago. */
  dial(): void {
    const standing = new Set<string>()
    for (const { address } of this.#nodes.values()) if (address !== undefined) standing.add(address)
    const isFull = this.#nodes.size > this.#options.spares
    const others = isFull ? [] : this.#book.next(this.#options.dialsMax, standing)
    const wanted = new Set([...standing, ...others])
    for (const address of [...this.#held]) if (!wanted.has(address)) this.#forget(address)
    for (const address of wanted) {
      if (this.#held.has(address)) continue
      this.#held.add(address)
      this.#network.connect(address)
    }
  }

  /** No node is connected, and at each address one has refused this client. */
  get areClosed(): boolean {
    return this.#nodes.size === 0 && this.#book.haveAllFailed(DIAL_FAILED.rejected)
  }

  get text(): string {
    return this.#book.text()
  }

  #forget(address: string): void {
    this.#held.delete(address)
    this.#network.forget(address)
  }
}

const DIAL_FAILED: Readonly<Record<DialFailure, string>> = {
  refused: 'connection refused',
  unreachable: 'host unreachable',
  timeout: 'connection timed out',
  rejected: 'handshake rejected: mesh.name or mesh.secret differs, or this is not a Carillon node',
}

const DISCONNECTED: Readonly<Record<DisconnectReason, string>> = {
  closed: 'the node closed the connection',
  reset: 'connection lost',
  timeout: 'the node stopped responding',
}

// --- Where nodes may be dialled: the addresses that a client was given, those that its gateway told it, and how each failed.

/** Told addresses beyond these are not kept. */
const TOLD_MAX = 1000
const ADDRESS_LENGTH_MAX = 300

interface Entry {
  readonly isGiven: boolean
  /** Grows with every failure of any address; 0: it has not failed. */
  failedAt: number
  why: string | undefined
}

class AddressBook {
  readonly #entries = new Map<string, Entry>()
  #failures = 0

  constructor(given: readonly string[]) {
    for (const address of given) this.#entries.set(address, { isGiven: true, failedAt: 0, why: undefined })
  }

  has(address: string): boolean {
    return this.#entries.has(address)
  }

  /** All that a gateway knows: what it told before and no longer does is forgotten. */
  told(addresses: readonly string[]): void {
    const told = new Set(addresses.slice(0, TOLD_MAX).filter(each => each.length <= ADDRESS_LENGTH_MAX))
    for (const [address, { isGiven }] of this.#entries)
      if (!isGiven && !told.has(address)) this.#entries.delete(address)
    for (const address of told)
      if (!this.#entries.has(address))
        this.#entries.set(address, { isGiven: false, failedAt: 0, why: undefined })
  }

  failed(address: string, why: string): void {
    const entry = this.#entries.get(address)
    if (entry === undefined) return
    entry.failedAt = ++this.#failures
    entry.why = why
  }

  reached(address: string): void {
    const entry = this.#entries.get(address)
    if (entry !== undefined) Object.assign(entry, { failedAt: 0, why: undefined })
  }

  /** Up to `count` others to dial: first what has not failed, then what failed longest ago. */
  next(count: number, except: ReadonlySet<string>): string[] {
    return [...this.#entries]
      .filter(([address]) => !except.has(address))
      .sort(([, a], [, b]) => a.failedAt - b.failedAt)
      .slice(0, Math.max(0, count))
      .map(([address]) => address)
  }

  /** Each of them, and at last for this reason. */
  haveAllFailed(why: string): boolean {
    return [...this.#entries.values()].every(entry => entry.why === why)
  }

  /** Each address and how it failed last; of many, the first ones. */
  text(max = 10): string {
    const lines = [...this.#entries].map(([address, { why }]) => `${address} (${why ?? 'no answer yet'})`)
    const more = lines.length - max
    return lines.slice(0, max).join(', ') + (more > 0 ? ` and ${more} more` : '')
  }
}
