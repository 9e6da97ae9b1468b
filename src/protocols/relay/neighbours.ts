/** Tracks the directly connected nodes, and queues relay messages for those whose `calls` channel has no credit. */

import { Deque } from '../../lib/collections/deque.ts'
import type { Network } from '../../ports/network.ts'
import { encodeRelayMessage, type RelayMessage } from './messages.ts'

interface SendQueue {
  readonly frames: Deque<Uint8Array>
  bytes: number
}

export class Neighbours {
  readonly #network: Pick<Network, 'send'>
  readonly #nodes = new Set<string>()
  /** Only a neighbour with waiting frames has a queue. */
  readonly #queues = new Map<string, SendQueue>()

  constructor(network: Pick<Network, 'send'>) {
    this.#network = network
  }

  get all(): Iterable<string> {
    return this.#nodes
  }

  has(node: string): boolean {
    return this.#nodes.has(node)
  }

  add(node: string): void {
    this.#nodes.add(node)
  }

  delete(node: string): void {
    this.#nodes.delete(node)
    this.#queues.delete(node)
  }

  queuedBytes(node: string): number {
    return this.#queues.get(node)?.bytes ?? 0
  }

  send(node: string, message: RelayMessage): void {
    this.sendFrame(node, encodeRelayMessage(message))
  }

  /** Sends the frame after all earlier ones. The caller limits the queue. */
  sendFrame(node: string, frame: Uint8Array): void {
    if (!this.#nodes.has(node)) return
    let queue = this.#queues.get(node)
    if (queue === undefined) {
      if (this.#network.send(node, 'calls', frame)) return
      queue = { frames: new Deque(), bytes: 0 }
      this.#queues.set(node, queue)
    }
    queue.frames.push(frame)
    queue.bytes += frame.length
  }

  /** Sends waiting frames until they amount to `bytesMax`, or until the channel has no credit. */
  flush(node: string, bytesMax = Number.POSITIVE_INFINITY): void {
    const queue = this.#queues.get(node)
    if (queue === undefined) return
    const remainingBytes = queue.bytes - bytesMax
    for (let frame = queue.frames.peek(); frame !== undefined; frame = queue.frames.peek()) {
      if (queue.bytes <= remainingBytes || !this.#network.send(node, 'calls', frame)) return
      queue.frames.shift()
      queue.bytes -= frame.length
    }
    this.#queues.delete(node)
  }
}
