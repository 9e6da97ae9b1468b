/**
 * Manages a client's connections and chooses its gateway, the node that serves its calls. A few spare connections stay
 * open so that failover needs no dialing. Surplus connections are closed unless they share a host name.
 */

import type { Clock } from '../../ports/clock.ts'
import type { DialFailure, DisconnectReason, Network } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'

export interface GatewaysOptions {
  /**
   * The number of spare connections. More spares cover more simultaneous failures but add load to the nodes. Default:
   * 3.
   */
  readonly spares: number
  /**
   * The maximum number of addresses dialed concurrently. A higher value finds a node sooner if many addresses are dead.
   * Default: 16.
   */
  readonly dialsMax: number
  /**
   * The delay before a failed gateway is tried again, in ms. A lower value reconnects sooner to a single node, but
   * retries an unhealthy node more often. Default: 2,000.
   */
  readonly returnMs: number
}

interface ConnectedNode {
  readonly address: string | undefined
  /** The earliest time at which the node may become the gateway, in monotonic ms. */
  notBefore: number
}

export class Gateways {
  readonly #network: Network
  readonly #clock: Clock
  readonly #random: Random
  readonly #options: GatewaysOptions
  readonly #addressBook: AddressBook
  readonly #nodes = new Map<string, ConnectedNode>()
  /** The addresses that the network has been asked to stay connected to. */
  readonly #dialedAddresses = new Set<string>()
  #isFirstChoice = true

  constructor(
    ports: { readonly network: Network; readonly clock: Clock; readonly random: Random },
    options: GatewaysOptions,
    join: readonly string[],
  ) {
    this.#network = ports.network
    this.#clock = ports.clock
    this.#random = ports.random
    this.#options = options
    this.#addressBook = new AddressBook(join)
  }

  /** Registers a new connection. Closes it and returns false if there are already enough connections. */
  connected(node: string, address: string | undefined): boolean {
    if (address !== undefined) this.#addressBook.reached(address)
    // Keep a surplus connection if it shares its address with another one. A host name can resolve to many nodes and
    // the network dials all of them, so it would keep reopening the connection.
    const isShared = [...this.#nodes.values()].some(each => address !== undefined && each.address === address)
    if (this.#nodes.size > this.#options.spares && !isShared) {
      if (address !== undefined) this.#stopDialing(address)
      this.#network.disconnect(node)
      return false
    }
    this.#nodes.set(node, { address, notBefore: 0 })
    this.dial()
    return true
  }

  disconnected(node: string, why: DisconnectReason): void {
    const address = this.#nodes.get(node)?.address
    if (address !== undefined) this.#addressBook.failed(address, DISCONNECT_REASON_TEXT[why])
    if (this.#nodes.delete(node)) this.dial()
  }

  dialFailed(address: string, why: DialFailure): void {
    this.#addressBook.failed(address, DIAL_FAILURE_TEXT[why])
  }

  /** Records why a connected node cannot be a gateway. Its connection does not count as a spare. */
  unusable(address: string | undefined, why: string): void {
    if (address !== undefined) this.#addressBook.failed(address, why)
    this.dial()
  }

  setDiscovered(addresses: readonly string[]): void {
    this.#addressBook.setDiscovered(addresses)
    this.dial()
  }

  /** Excludes a node from gateway selection for `returnMs` after its session failed. */
  failed(node: string, why: string): void {
    const known = this.#nodes.get(node)
    if (known === undefined) return
    known.notBefore = this.#clock.monotonic() + this.#options.returnMs
    if (known.address !== undefined) this.#addressBook.failed(known.address, why)
  }

  /** Closes an unusable connection and dials again. */
  drop(node: string, why: string): void {
    this.failed(node, why)
    if (!this.#nodes.delete(node)) return
    this.#network.disconnect(node)
    this.dial()
  }

  /**
   * Picks the next gateway. The first pick is the first connected node. Later picks are random, to spread out the
   * clients of a failed node.
   */
  choose(): string | undefined {
    const now = this.#clock.monotonic()
    const ready = [...this.#nodes].filter(([, { notBefore }]) => notBefore <= now).map(([node]) => node)
    const node = this.#isFirstChoice ? ready[0] : ready[Math.floor(this.#random.float() * ready.length)]
    if (node !== undefined) this.#isFirstChoice = false
    return node
  }

  /** Whether a different node is available as a gateway. */
  hasOther(than: string): boolean {
    const now = this.#clock.monotonic()
    return [...this.#nodes].some(([node, { notBefore }]) => node !== than && notBefore <= now)
  }

  /** Dials more addresses if there are too few connections. Addresses that failed recently come last. */
  dial(): void {
    const connectedAddresses = new Set<string>()
    for (const { address } of this.#nodes.values()) if (address !== undefined) connectedAddresses.add(address)
    const isFull = this.#nodes.size > this.#options.spares
    const others = isFull ? [] : this.#addressBook.next(this.#options.dialsMax, connectedAddresses)
    const wanted = new Set([...connectedAddresses, ...others])
    for (const address of [...this.#dialedAddresses]) if (!wanted.has(address)) this.#stopDialing(address)
    for (const address of wanted) {
      if (this.#dialedAddresses.has(address)) continue
      this.#dialedAddresses.add(address)
      this.#network.connect(address)
    }
  }

  /** Whether no node is connected and every address has rejected the handshake. */
  get haveAllRejected(): boolean {
    return this.#nodes.size === 0 && this.#addressBook.haveAllFailed(DIAL_FAILURE_TEXT.rejected)
  }

  get text(): string {
    return this.#addressBook.text()
  }

  #stopDialing(address: string): void {
    this.#dialedAddresses.delete(address)
    this.#network.forget(address)
  }
}

const DIAL_FAILURE_TEXT: Readonly<Record<DialFailure, string>> = {
  refused: 'connection refused',
  unreachable: 'host unreachable',
  timeout: 'connection timed out',
  rejected: 'handshake rejected: mesh.name or mesh.secret differs, or this is not a Carillon node',
}

const DISCONNECT_REASON_TEXT: Readonly<Record<DisconnectReason, string>> = {
  closed: 'the node closed the connection',
  reset: 'connection lost',
  timeout: 'the node stopped responding',
}

// --- Address book: configured and discovered addresses, each with its last failure

/** The maximum number of addresses accepted from a gateway. */
const DISCOVERED_ADDRESSES_MAX = 1000
const ADDRESS_LENGTH_MAX = 300

interface AddressEntry {
  readonly isConfigured: boolean
  /** The sequence number of the address's last failure, or 0 if it has not failed. */
  failedAt: number
  why: string | undefined
}

class AddressBook {
  readonly #entries = new Map<string, AddressEntry>()
  #failures = 0

  constructor(given: readonly string[]) {
    for (const address of given)
      this.#entries.set(address, { isConfigured: true, failedAt: 0, why: undefined })
  }

  /** Replaces the discovered addresses with the gateway's current list. Configured addresses stay. */
  setDiscovered(addresses: readonly string[]): void {
    const discovered = new Set(
      addresses.slice(0, DISCOVERED_ADDRESSES_MAX).filter(each => each.length <= ADDRESS_LENGTH_MAX),
    )
    for (const [address, { isConfigured }] of this.#entries)
      if (!isConfigured && !discovered.has(address)) this.#entries.delete(address)
    for (const address of discovered)
      if (!this.#entries.has(address))
        this.#entries.set(address, { isConfigured: false, failedAt: 0, why: undefined })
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

  /** Returns up to `count` addresses to dial, with the most recently failed addresses last. */
  next(count: number, except: ReadonlySet<string>): string[] {
    return [...this.#entries]
      .filter(([address]) => !except.has(address))
      .sort(([, a], [, b]) => a.failedAt - b.failedAt)
      .slice(0, Math.max(0, count))
      .map(([address]) => address)
  }

  /** Whether the last failure of every address had this reason. */
  haveAllFailed(why: string): boolean {
    return [...this.#entries.values()].every(entry => entry.why === why)
  }

  /** Lists up to `max` addresses with their last failures, for error messages. */
  text(max = 10): string {
    const lines = [...this.#entries].map(([address, { why }]) => `${address} (${why ?? 'no answer yet'})`)
    const more = lines.length - max
    return lines.slice(0, max).join(', ') + (more > 0 ? ` and ${more} more` : '')
  }
}
