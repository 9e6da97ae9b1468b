/**
 * The relay's part of the protocol. It passes the messages of each circuit between two neighbours without changing
 * them. It closes a circuit rather than drop one of its messages.
 */

import type { MessageOfType } from './messages.ts'
import type { Neighbours } from './neighbours.ts'

export interface ForwarderLimits {
  /** The most circuits that pass through this node. Further circuits are declined, so their nodes try other relays. */
  readonly circuitsMax: number
  /** The most bytes that wait for one neighbour. The circuit whose message does not fit is closed. */
  readonly queueBytesMax: number
}

interface ForwardedCircuit {
  readonly ends: readonly [string, string]
  /** How many of the two ends have sent their last message. */
  moveCount: number
}

export class CircuitForwarder {
  readonly #neighbours: Neighbours
  readonly #limits: ForwarderLimits
  readonly #circuits = new Map<string, ForwardedCircuit>()

  constructor(neighbours: Neighbours, limits: ForwarderLimits) {
    this.#neighbours = neighbours
    this.#limits = limits
  }

  /** Whether this node can accept another circuit to `node`. */
  canReach(node: string): boolean {
    return this.#neighbours.has(node) && this.#circuits.size < this.#limits.circuitsMax
  }

  open({ id, from, to }: MessageOfType<'open'>, frame: Uint8Array): void {
    this.#circuits.set(id, { ends: [from, to], moveCount: 0 })
    this.forward(from, { type: 'open', id }, frame)
  }

  /** Passes a message on to the other end of its circuit. Ignores a message of a circuit that has ended. */
  forward(
    from: string,
    { type, id }: { readonly type: string; readonly id: string },
    frame: Uint8Array,
  ): void {
    const circuit = this.#circuits.get(id)
    if (circuit?.ends.includes(from) !== true) return
    const to = circuit.ends[circuit.ends[0] === from ? 1 : 0]
    if (this.#neighbours.queuedBytes(to) + frame.length > this.#limits.queueBytesMax)
      return this.#close(id, circuit)
    this.#neighbours.sendFrame(to, frame)
    if (type === 'close' || (type === 'move' && ++circuit.moveCount === 2)) this.#circuits.delete(id)
  }

  /** Closes the circuits with an end that `isLost` selects. */
  closeWhere(isLost: (node: string) => boolean): void {
    for (const [id, circuit] of this.#circuits) if (circuit.ends.some(isLost)) this.#close(id, circuit)
  }

  #close(id: string, { ends }: ForwardedCircuit): void {
    this.#circuits.delete(id)
    for (const node of ends) this.#neighbours.send(node, { type: 'close', id })
  }
}
