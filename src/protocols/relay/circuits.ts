/**
 * Manages the circuits that end at this node, from their opening to their replacement by a direct connection.
 *
 * Invariants (docs/internals/relay.md)
 * - L1 Frames on an ordered channel arrive once and in order, or both ends report a disconnection.
 * - L2 A peer has at most one circuit. `connected` and `disconnected` alternate, whichever path carries the frames.
 * - L3 A direct connection continues a circuit only if both ends have agreed to that on the same connection.
 */

import { CorruptBytes, hexOf } from '../../lib/bytes.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Network, NetworkChannel, NetworkEvents } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import { Circuit } from './circuit.ts'
import { CIRCUIT_ID_BYTES, type MessageOfType, type RelayMessage } from './messages.ts'
import type { Neighbours } from './neighbours.ts'
import { type RelayedTopics, TOPIC_FRAME_BYTES_MAX } from './topics.ts'

/** The time allowed for opening a circuit, and for moving it to a direct connection. */
const HANDSHAKE_MS_MAX = 10_000
/** The most bytes from a direct connection that wait for the end of its circuit. More close both. */
const HELD_BYTES_MAX = 16 * 1024 * 1024
/**
 * A moved circuit's subscriptions last until the direct connection has announced them again. The publisher therefore
 * keeps numbering its events, and the subscriber can detect any that it has missed.
 */
const RESUBSCRIBE_MS_MAX = 2000

interface CircuitsParts {
  readonly clock: Clock
  readonly random: Random
  readonly network: Pick<Network, 'self' | 'frameBytesMax' | 'disconnect'>
  readonly neighbours: Neighbours
  readonly topics: RelayedTopics | undefined
  readonly events: Omit<NetworkEvents, 'dialFailed'>
}

export class Circuits {
  readonly #parts: CircuitsParts
  readonly #byPeer = new Map<string, Circuit>()
  readonly #byId = new Map<string, Circuit>()
  readonly #subscriptionTimers = new Set<Timer>()

  constructor(parts: CircuitsParts) {
    this.#parts = parts
  }

  get(peer: string): Circuit | undefined {
    return this.#byPeer.get(peer)
  }

  withId(id: string): Circuit | undefined {
    return this.#byId.get(id)
  }

  get all(): readonly Circuit[] {
    return [...this.#byPeer.values()]
  }

  open(peer: string, via: string): void {
    const { clock, random, neighbours, network } = this.#parts
    const circuit = this.#add(hexOf(random.bytes(CIRCUIT_ID_BYTES)), peer, via)
    circuit.deadline = clock.setTimer(HANDSHAKE_MS_MAX, () => this.close(circuit))
    neighbours.send(via, { type: 'open', id: circuit.id, from: network.self, to: peer })
  }

  /** Accepts a circuit. It replaces any earlier one, which the peer has evidently lost. */
  accept({ id, from }: MessageOfType<'open'>, via: string): void {
    const earlier = this.#byPeer.get(from)
    if (earlier !== undefined) this.close(earlier)
    const circuit = this.#add(id, from, via)
    this.#parts.neighbours.send(via, { type: 'accept', id })
    this.#announce(circuit)
  }

  /** Handles a message from the circuit's relay, or from its peer over the direct connection. */
  receive(circuit: Circuit, message: RelayMessage): void {
    if (circuit.state === 'closed') return
    if (message.type === 'close') this.close(circuit)
    else if (circuit.state === 'opening') {
      if (message.type === 'accept') this.#announce(circuit)
    } else if (message.type === 'data') this.#onData(circuit, message)
    else if (message.type === 'credit') {
      if (circuit.addCredit(message) && message.lane !== 'topics')
        this.#parts.events.drained(circuit.peer, message.lane)
    } else if (message.type === 'move' || message.type === 'resume') {
      if (message.type === 'move') circuit.hasPeerMoved = true
      else if (circuit.state === 'open') {
        circuit.state = 'moving'
        this.#parts.neighbours.send(circuit.via, { type: 'move', id: circuit.id })
      }
      if (circuit.state === 'moving' && circuit.hasPeerMoved) this.#finishMove(circuit)
    }
  }

  /** Makes the peer's new direct connection the successor of its circuit. Returns false if there is no open circuit. */
  directConnected(peer: string): boolean {
    const circuit = this.#byPeer.get(peer)
    if (circuit === undefined) return false
    if (circuit.state !== 'open') {
      this.close(circuit)
      return false
    }
    circuit.hasSuccessor = true
    return true
  }

  /** Offers to continue the peer's circuit on its successor. */
  offerMove(peer: string): void {
    const circuit = this.#byPeer.get(peer)
    if (circuit?.hasSuccessor !== true || circuit.state !== 'open') return
    const { clock, network, neighbours } = this.#parts
    circuit.deadline = clock.setTimer(HANDSHAKE_MS_MAX, () => network.disconnect(peer))
    neighbours.send(peer, { type: 'resume', id: circuit.id })
  }

  /** Returns true if the peer's circuit stays open, because no frame has depended on the direct connection yet. */
  directLost(peer: string): boolean {
    const circuit = this.#byPeer.get(peer)
    if (circuit === undefined) return false
    if (circuit.state !== 'open' || circuit.hasPeerMoved) {
      this.close(circuit)
      return false
    }
    circuit.hasSuccessor = false
    circuit.deadline?.cancel()
    return true
  }

  /** Handles a frame from the direct connection that is to continue the circuit. */
  directFrame(circuit: Circuit, lane: NetworkChannel, frame: Uint8Array): void {
    // Before `resume`, the sender may be another process with the peer's node ID, such as a clone.
    if (circuit.state !== 'moving') {
      if (lane !== 'liveness') this.#parts.network.disconnect(circuit.peer)
    } else if (lane === 'liveness') this.#parts.events.frame(circuit.peer, lane, frame)
    else {
      circuit.heldFrames.push({ lane, frame })
      circuit.heldBytes += frame.length
      if (circuit.heldBytes > HELD_BYTES_MAX) this.close(circuit)
    }
  }

  /** Closes the circuit, and reports the disconnection. */
  close(circuit: Circuit): void {
    if (this.#byId.get(circuit.id) !== circuit) return
    const { peer } = circuit
    const { network, neighbours, topics, events } = this.#parts
    this.#stopSending(circuit)
    this.#remove(circuit)
    topics?.ended(circuit)
    // Frames may have been lost, so a direct connection cannot continue the circuit. Its end is reported instead.
    if (circuit.hasSuccessor) {
      if (neighbours.has(peer)) network.disconnect(peer)
    } else if (circuit.isAnnounced) events.disconnected(peer, 'closed')
  }

  /** Closes the circuit without firing an event during the call. */
  closeLater(circuit: Circuit): void {
    this.#stopSending(circuit)
    this.#parts.clock.defer(() => this.close(circuit))
  }

  /** Forgets all circuits without events. Their relays notify the peers. */
  stop(): void {
    for (const circuit of this.#byId.values()) circuit.deadline?.cancel()
    for (const timer of this.#subscriptionTimers) timer.cancel()
    this.#byId.clear()
    this.#byPeer.clear()
  }

  #add(id: string, peer: string, via: string): Circuit {
    const { network, neighbours } = this.#parts
    const transmit = (message: RelayMessage): void => neighbours.send(via, message)
    const circuit = new Circuit({ id, peer, via, transmit, messageBytesMax: network.frameBytesMax.calls })
    this.#byPeer.set(peer, circuit)
    this.#byId.set(id, circuit)
    return circuit
  }

  #announce(circuit: Circuit): void {
    circuit.deadline?.cancel()
    circuit.state = 'open'
    circuit.isAnnounced = true
    this.#parts.topics?.opened(circuit)
    this.#parts.events.connected(circuit.peer, undefined)
  }

  #onData(circuit: Circuit, message: MessageOfType<'data'>): void {
    const { network, topics, events } = this.#parts
    const { lane } = message
    let frame: Uint8Array | undefined
    try {
      frame = circuit.receive(
        message,
        lane === 'topics' ? TOPIC_FRAME_BYTES_MAX : network.frameBytesMax[lane],
      )
      if (frame !== undefined && lane === 'topics') topics?.receive(circuit, frame)
    } catch (error) {
      if (!(error instanceof CorruptBytes)) throw error
      return this.close(circuit)
    }
    if (frame !== undefined && lane !== 'topics') events.frame(circuit.peer, lane, frame)
  }

  #finishMove(circuit: Circuit): void {
    const { peer, heldFrames, blockedLanes } = circuit
    const { clock, topics, events } = this.#parts
    circuit.state = 'closed'
    this.#remove(circuit)
    const timer = clock.setTimer(RESUBSCRIBE_MS_MAX, () => {
      this.#subscriptionTimers.delete(timer)
      topics?.ended(circuit)
    })
    this.#subscriptionTimers.add(timer)
    for (const { lane, frame } of heldFrames) events.frame(peer, lane, frame)
    for (const lane of blockedLanes) if (lane !== 'topics') events.drained(peer, lane)
  }

  #stopSending(circuit: Circuit): void {
    if (circuit.state !== 'closed')
      this.#parts.neighbours.send(circuit.via, { type: 'close', id: circuit.id })
    circuit.state = 'closed'
  }

  #remove(circuit: Circuit): void {
    circuit.deadline?.cancel()
    this.#byId.delete(circuit.id)
    this.#byPeer.delete(circuit.peer)
  }
}
