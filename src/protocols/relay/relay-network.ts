/**
 * Wraps the Network port, so that two members without a direct connection communicate through a third. The users of
 * this port see an ordinary connection. See docs/internals/relay.md.
 *
 * Invariant L4: a relay and both ends of its circuits are admitted members of one mesh.
 */

import { CorruptBytes } from '../../lib/bytes.ts'
import type { Clock } from '../../ports/clock.ts'
import type { DisconnectReason, Network, NetworkChannel, NetworkEvents } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import type { MemberState } from '../membership/view.ts'
import { Circuits } from './circuits.ts'
import { CircuitForwarder, type ForwarderLimits } from './forwarder.ts'
import { LinkMonitor } from './link-monitor.ts'
import {
  decodeRelayMessage,
  encodeRelayMessage,
  isRelayFrame,
  type MessageOfType,
  type RelayMessage,
} from './messages.ts'
import { Neighbours } from './neighbours.ts'
import { DIAL_WAIT_MS, PathFinder } from './path-finder.ts'
import { RelayedTopics } from './topics.ts'

export const RELAY_LIMITS: ForwarderLimits = { circuitsMax: 4096, queueBytesMax: 32 * 1024 * 1024 }
/** When a neighbour's `calls` channel has credit again, relayed data may use this much before this node's own calls. */
const RELAYED_SHARE_BYTES = 1024 * 1024
/** After a link is abandoned, its circuit gets this long to open before a new direct connection is used instead. */
const CIRCUIT_WAIT_MS = 3000
/** An abandoned link stays relayed for at least this long. The time doubles with each repeated failure. */
const BACKOFF_MS_MIN = 10_000
const BACKOFF_MS_MAX = 600_000

export interface RelayPorts {
  readonly clock: Clock
  readonly random: Random
  readonly network: Network
}

/** The membership, as far as the relay needs it. */
export interface RelayMembers {
  /** Empty unless this node is admitted. */
  readonly members: ReadonlyArray<{ readonly node: string; readonly state: MemberState }>
  isSuspect(node: string): boolean
}

/** A running member to which this node has no direct connection. `via` is the relay, if there is one. */
export interface IndirectLink {
  readonly node: string
  readonly via: string | undefined
}

export class RelayNetwork implements Network {
  readonly self: string
  readonly frameBytesMax: Network['frameBytesMax']
  readonly topics: RelayedTopics | undefined
  readonly databaseOutage?: () => Error | undefined
  readonly #direct: Network
  readonly #neighbours: Neighbours
  readonly #circuits: Circuits
  readonly #forwarder: CircuitForwarder
  readonly #pathFinder: PathFinder
  readonly #monitor: LinkMonitor
  readonly #clock: Clock
  /** When the link to each member was abandoned, in monotonic ms. An entry lasts until the link is used again. */
  readonly #abandonedAt = new Map<string, number>()
  /** The latest backoff of each member's link. `until` is in monotonic ms. */
  readonly #backoffs = new Map<string, { readonly ms: number; readonly until: number }>()
  /** The state of each other member's node. */
  #members: ReadonlyMap<string, MemberState> = new Map()
  #isSuspect: RelayMembers['isSuspect'] = () => false
  #events: NetworkEvents | undefined

  constructor({ clock, random, network }: RelayPorts, limits = RELAY_LIMITS) {
    this.#direct = network
    this.#clock = clock
    this.self = network.self
    this.frameBytesMax = network.frameBytesMax
    this.topics = network.topics && new RelayedTopics(network.topics)
    if (network.databaseOutage !== undefined) this.databaseOutage = network.databaseOutage.bind(network)
    const neighbours = new Neighbours(network)
    this.#neighbours = neighbours
    this.#forwarder = new CircuitForwarder(neighbours, limits)
    this.#circuits = new Circuits({
      clock,
      random,
      network,
      neighbours,
      topics: this.topics,
      events: {
        connected: (peer, address) => this.#reportConnected(peer, address),
        disconnected: (peer, why) => this.#reportDisconnected(peer, why, 0),
        frame: (peer, channel, frame) => this.#events?.frame(peer, channel, frame),
        drained: (peer, channel) => this.#events?.drained(peer, channel),
      },
    })
    this.#pathFinder = new PathFinder(clock, {
      relays: isLastResort =>
        isLastResort ? [...neighbours.all].filter(node => this.#mayRelay(node)) : this.#relays,
      isSuspect: node => this.#isSuspect(node),
      probe: (via, node) => this.#probe(via, node),
    })
    this.#monitor = new LinkMonitor(clock, {
      relaysTo: node => (this.#members.get(node) === 'live' ? this.#relays.filter(via => via !== node) : []),
      ping: (via, to, round, sentAt) =>
        this.#sendLiveness(via, { type: 'ping', from: this.self, to, round, sentAt }),
      failed: (to, via) => {
        neighbours.send(via, { type: 'abandon', from: this.self, to })
        this.#abandon(to)
      },
      recovered: node => {
        if (clock.monotonic() >= (this.#backoffs.get(node)?.until ?? 0)) this.#endTrial(node)
      },
    })
  }

  get addresses(): readonly string[] {
    return this.#direct.addresses
  }

  start(events: NetworkEvents): Promise<void> {
    this.#events = events
    return this.#direct.start({
      connected: (peer, address) => this.#onDirectConnected(peer, address),
      disconnected: (peer, why) => this.#onNeighbourLost(peer, why),
      dialFailed: (address, why) => this.#events?.dialFailed(address, why),
      frame: (peer, channel, frame) => this.#onDirectFrame(peer, channel, frame),
      drained: (peer, channel) => {
        if (channel === 'calls') this.#neighbours.flush(peer, RELAYED_SHARE_BYTES)
        this.#events?.drained(peer, channel)
        if (channel === 'calls') this.#neighbours.flush(peer)
      },
    })
  }

  connect(address: string): void {
    this.#direct.connect(address)
  }

  forget(address: string): void {
    this.#direct.forget(address)
  }

  isFirstContactPending(address: string): boolean {
    return this.#direct.isFirstContactPending(address)
  }

  isRelayed(peer: string): boolean {
    return this.#circuits.get(peer)?.state === 'open'
  }

  /** Checks each link on the path to a peer whose response is overdue. */
  checkPath(peer: string): void {
    const via = this.#circuits.get(peer)?.via
    this.#monitor.begin('check', via ?? peer)
    if (via !== undefined) this.#sendLiveness(via, { type: 'check', to: peer })
  }

  disconnect(peer: string): void {
    const circuit = this.#circuits.get(peer)
    if (circuit === undefined) this.#direct.disconnect(peer)
    else this.#circuits.closeLater(circuit)
  }

  send(peer: string, channel: NetworkChannel, frame: Uint8Array): boolean {
    const circuit = this.#circuits.get(peer)
    if (channel === 'replication') this.#monitor.sentReplicationFrame(circuit?.via ?? peer)
    // Liveness frames have no order, so they need not wait for a move.
    const isDirect = circuit === undefined || (circuit.state === 'moving' && channel === 'liveness')
    return isDirect ? this.#direct.send(peer, channel, frame) : circuit.send(channel, frame)
  }

  stop(): Promise<void> {
    this.#events = undefined
    this.#pathFinder.stop()
    this.#monitor.stop()
    this.#circuits.stop()
    return this.#direct.stop()
  }

  /** Applies a new membership view. No event fires during the call. */
  setMembers({ members, isSuspect }: RelayMembers): void {
    // On a shared database, a relay would use the same database as a direct connection.
    if (this.databaseOutage !== undefined) return
    const states = new Map<string, MemberState>()
    // A node has two members while its new data directory replaces its old one.
    for (const { node, state } of members)
      if (node !== this.self && states.get(node) !== 'live') states.set(node, state)
    this.#members = states
    this.#isSuspect = isSuspect
    for (const node of this.#abandonedAt.keys()) if (!states.has(node)) this.#abandonedAt.delete(node)
    for (const node of this.#backoffs.keys()) if (!states.has(node)) this.#backoffs.delete(node)
    this.#forwarder.closeWhere(node => !states.has(node))
    for (const circuit of this.#circuits.all)
      if (!states.has(circuit.peer) || !this.#mayRelay(circuit.via)) this.#circuits.closeLater(circuit)
    for (const node of this.#pathFinder.nodes) if (states.get(node) !== 'live') this.#pathFinder.end(node)
    for (const node of states.keys()) this.#searchFor(node, DIAL_WAIT_MS)
  }

  get indirectLinks(): IndirectLink[] {
    const relayed = this.#circuits.all.filter(({ state }) => state === 'open')
    return [
      ...relayed.map(({ peer, via }) => ({ node: peer, via })),
      ...this.#pathFinder.unreached.map(node => ({ node, via: undefined })),
    ]
  }

  get #relays(): string[] {
    return [...this.#neighbours.all].filter(node => this.#mayRelay(node) && !this.#abandonedAt.has(node))
  }

  /** A `gone` member that is still connected is draining, and may be the only relay. */
  #mayRelay(node: string): boolean {
    return (this.#members.get(node) ?? 'away') !== 'away'
  }

  #searchFor(node: string, waitMs: number): void {
    const isConnected = this.#neighbours.has(node) || this.#circuits.get(node)?.isAnnounced === true
    if (!isConnected && this.#members.get(node) === 'live') this.#pathFinder.begin(node, waitMs)
  }

  #reportConnected(peer: string, address: string | undefined): void {
    this.#pathFinder.end(peer)
    this.#events?.connected(peer, address)
  }

  #reportDisconnected(peer: string, why: DisconnectReason, dialWaitMs: number): void {
    this.#searchFor(peer, dialWaitMs)
    this.#events?.disconnected(peer, why)
  }

  #onDirectConnected(peer: string, address: string | undefined): void {
    const abandonedAt = this.#abandonedAt.get(peer)
    // A dial can succeed on a lossy link before the circuit has opened.
    const awaitsCircuit = abandonedAt !== undefined && this.#clock.monotonic() - abandonedAt < CIRCUIT_WAIT_MS
    if (awaitsCircuit && !this.isRelayed(peer)) return this.#direct.disconnect(peer)
    this.#neighbours.add(peer)
    this.#monitor.add(peer)
    if (!this.#circuits.directConnected(peer)) {
      this.#abandonedAt.delete(peer)
      this.#reportConnected(peer, address)
    } else if (abandonedAt === undefined) this.#circuits.offerMove(peer)
    else this.#monitor.begin('trial', peer)
  }

  #abandon(peer: string): void {
    // Both ends may report the same failure.
    if (!this.#abandonedAt.has(peer)) this.#backOff(peer)
    this.#abandonedAt.set(peer, this.#clock.monotonic())
    this.#monitor.delete(peer)
    this.#direct.disconnect(peer)
    // One fault often breaks several links, and a call may need more than one of them.
    for (const node of this.#relays) this.#monitor.begin('check', node)
  }

  #backOff(peer: string): void {
    const now = this.#clock.monotonic()
    const last = this.#backoffs.get(peer)
    const isRepeated = last !== undefined && now - last.until < BACKOFF_MS_MAX
    const ms = isRepeated ? Math.min(2 * last.ms, BACKOFF_MS_MAX) : BACKOFF_MS_MIN
    this.#backoffs.set(peer, { ms, until: now + ms })
  }

  #endTrial(peer: string): void {
    this.#monitor.end(peer)
    if (this.#abandonedAt.delete(peer)) this.#circuits.offerMove(peer)
  }

  #onNeighbourLost(node: string, why: DisconnectReason): void {
    if (!this.#neighbours.has(node)) return
    this.#monitor.delete(node)
    this.#neighbours.delete(node)
    this.#forwarder.closeWhere(end => end === node)
    for (const circuit of this.#circuits.all) if (circuit.via === node) this.#circuits.close(circuit)
    if (this.#circuits.directLost(node)) return
    // After a timeout, a new dial is unlikely to succeed.
    this.#reportDisconnected(node, why, why === 'timeout' || this.#abandonedAt.has(node) ? 0 : DIAL_WAIT_MS)
  }

  #onDirectFrame(node: string, channel: NetworkChannel, frame: Uint8Array): void {
    if (!this.#neighbours.has(node)) return
    this.#monitor.received(node, frame.length)
    if (isRelayFrame(channel, frame)) return this.#onRelayFrame(node, channel, frame)
    const circuit = this.#circuits.get(node)
    if (circuit === undefined) this.#events?.frame(node, channel, frame)
    else this.#circuits.directFrame(circuit, channel, frame)
  }

  #onRelayFrame(sender: string, channel: NetworkChannel, frame: Uint8Array): void {
    let message: RelayMessage
    try {
      message = decodeRelayMessage(frame)
    } catch (error) {
      if (!(error instanceof CorruptBytes)) throw error
      if (channel === 'calls') this.#direct.disconnect(sender)
      return
    }
    if (message.type === 'probe') return this.#onProbe(sender, message, frame)
    if (message.type === 'ping' || message.type === 'pong' || message.type === 'abandon')
      return this.#onLinkMessage(sender, message, frame)
    if (message.type === 'check') {
      if (this.#members.has(sender)) this.#monitor.begin('check', message.to)
      return
    }
    if (channel !== 'calls') return
    if (message.type === 'open') return this.#onOpen(sender, message, frame)
    const circuit = this.#circuits.withId(message.id)
    if (message.type === 'resume') {
      // Without the circuit, this node treats the connection as a new one. The peer does not, so the connection must end.
      if (circuit?.peer !== sender) return this.#direct.disconnect(sender)
      // The peer's trial has tested both directions.
      this.#endTrial(sender)
      this.#circuits.receive(circuit, message)
    } else if (circuit?.via === sender) this.#circuits.receive(circuit, message)
    else this.#forwarder.forward(sender, message, frame)
  }

  #onLinkMessage(
    sender: string,
    message: MessageOfType<'ping' | 'pong' | 'abandon'>,
    frame: Uint8Array,
  ): void {
    const { from, to } = message
    if (this.#mayForward(sender, message)) {
      if (message.type === 'abandon') this.#neighbours.sendFrame(to, frame)
      // A path over an abandoned link is no reason to abandon another link.
      else if (!this.#abandonedAt.has(from) && !this.#abandonedAt.has(to))
        this.#direct.send(to, 'liveness', frame)
    } else if (to !== this.self || !this.#members.has(sender) || !this.#members.has(from)) return
    else if (message.type === 'pong') this.#monitor.onPong(sender, message)
    else if (message.type === 'abandon') this.#abandon(from)
    else {
      const receivedBytes = this.#monitor.receivedBytes(from)
      this.#sendLiveness(sender, { ...message, type: 'pong', from: to, to: from, receivedBytes })
    }
  }

  #sendLiveness(node: string, message: RelayMessage): void {
    this.#direct.send(node, 'liveness', encodeRelayMessage(message))
  }

  #probe(via: string, node: string): void {
    this.#sendLiveness(via, { type: 'probe', from: this.self, to: node })
  }

  /** The node with the lower ID opens the circuit. The other node answers a probe with its own probe. */
  #onProbe(sender: string, path: MessageOfType<'probe'>, frame: Uint8Array): void {
    const { from, to } = path
    if (this.#mayForward(sender, path)) this.#direct.send(to, 'liveness', frame)
    else if (!this.#mayAccept(sender, path)) return
    else if (from < this.self) this.#probe(sender, from)
    else if (this.#circuits.get(from) === undefined) this.#circuits.open(from, sender)
  }

  #onOpen(sender: string, message: MessageOfType<'open'>, frame: Uint8Array): void {
    if (this.#mayForward(sender, message)) this.#forwarder.open(message, frame)
    else if (this.#mayAccept(sender, message)) this.#circuits.accept(message, sender)
    else if (this.#members.has(sender)) this.#neighbours.send(sender, { type: 'close', id: message.id })
  }

  #mayForward(sender: string, { from, to }: { readonly from: string; readonly to: string }): boolean {
    const areMembers = this.#members.has(from) && this.#members.has(to)
    return sender === from && from !== to && areMembers && this.#forwarder.canReach(to)
  }

  #mayAccept(sender: string, { from, to }: { readonly from: string; readonly to: string }): boolean {
    // A bad link is used only if the search has found no other path.
    if (this.#abandonedAt.has(sender) && !this.#pathFinder.unreached.includes(from)) return false
    return (
      to === this.self && this.#mayRelay(sender) && this.#members.has(from) && !this.#neighbours.has(from)
    )
  }
}
