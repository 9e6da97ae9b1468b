/**
 * Extends the Topics port to the peers behind circuits. Gossipsub would reach such a peer only if the relay also
 * subscribed to the topic. If the relay does subscribe, the peer can receive a message twice.
 */

import { decode, encode, rest, union, utf8 } from '../../lib/layout.ts'
import { TOPIC_BYTES_MAX, type TopicEvents, type Topics } from '../../ports/network.ts'
import type { Circuit } from './circuit.ts'

const TOPIC_NAME_BYTES_MAX = 4096
const topic = utf8(TOPIC_NAME_BYTES_MAX)
const TOPIC_FRAME = union('type', {
  subscribe: { topic },
  unsubscribe: { topic },
  message: { topic, bytes: rest },
})

/** The longest frame on the `topics` lane. */
export const TOPIC_FRAME_BYTES_MAX = TOPIC_BYTES_MAX + 2 * TOPIC_NAME_BYTES_MAX

export class RelayedTopics implements Topics {
  readonly #direct: Topics
  readonly #ownTopics = new Set<string>()
  readonly #topicsByCircuit = new Map<Circuit, Set<string>>()
  /** The topics that were last reported to have subscribers. */
  readonly #reportedTopics = new Set<string>()
  #events: TopicEvents | undefined

  constructor(direct: Topics) {
    this.#direct = direct
  }

  listen(events: TopicEvents): void {
    this.#events = events
    this.#direct.listen({
      subscribersChanged: topic => this.#report(topic),
      message: (topic, bytes) => events.message(topic, bytes),
    })
  }

  subscribe(topic: string): void {
    this.#direct.subscribe(topic)
    if (this.#ownTopics.has(topic)) return
    this.#ownTopics.add(topic)
    for (const circuit of this.#topicsByCircuit.keys()) sendSubscription(circuit, 'subscribe', topic)
  }

  unsubscribe(topic: string): void {
    this.#direct.unsubscribe(topic)
    if (!this.#ownTopics.delete(topic)) return
    for (const circuit of this.#topicsByCircuit.keys()) sendSubscription(circuit, 'unsubscribe', topic)
  }

  hasSubscribers(topic: string): boolean {
    return this.#direct.hasSubscribers(topic) || this.#subscribersOf(topic).length > 0
  }

  publish(topic: string, bytes: Uint8Array): void {
    this.#direct.publish(topic, bytes)
    const circuits = this.#subscribersOf(topic)
    if (circuits.length === 0) return
    const frame = encode(TOPIC_FRAME, { type: 'message', topic, bytes })
    for (const circuit of circuits) circuit.send('topics', frame)
  }

  opened(circuit: Circuit): void {
    this.#topicsByCircuit.set(circuit, new Set())
    for (const topic of this.#ownTopics) sendSubscription(circuit, 'subscribe', topic)
  }

  ended(circuit: Circuit): void {
    const topics = this.#topicsByCircuit.get(circuit) ?? []
    this.#topicsByCircuit.delete(circuit)
    for (const topic of topics) this.#report(topic)
  }

  /** Throws CorruptBytes. */
  receive(circuit: Circuit, frame: Uint8Array): void {
    const message = decode(TOPIC_FRAME, frame)
    const { topic } = message
    if (message.type === 'message') {
      if (this.#ownTopics.has(topic)) this.#events?.message(topic, message.bytes)
      return
    }
    this.#topicsByCircuit.get(circuit)?.[message.type === 'subscribe' ? 'add' : 'delete'](topic)
    this.#report(topic)
  }

  #subscribersOf(topic: string): Circuit[] {
    return [...this.#topicsByCircuit].flatMap(([circuit, topics]) => (topics.has(topic) ? circuit : []))
  }

  #report(topic: string): void {
    const hasSubscribers = this.hasSubscribers(topic)
    if (hasSubscribers === this.#reportedTopics.has(topic)) return
    this.#reportedTopics[hasSubscribers ? 'add' : 'delete'](topic)
    this.#events?.subscribersChanged(topic, hasSubscribers)
  }
}

/** Unlike a published message, a subscription must never be dropped. */
function sendSubscription(circuit: Circuit, type: 'subscribe' | 'unsubscribe', topic: string): void {
  circuit.sendWithoutCredit('topics', encode(TOPIC_FRAME, { type, topic }))
}
