/**
 * The Topics (publish/subscribe) port of one simulated process. Subscriptions and messages are subject to the loss and
 * latency of their link. Messages are ordered per connection, and are sent only to subscribers.
 */

import type { TopicEvents, Topics } from '../../src/ports/network.ts'
import type { HostedNetwork, Socket } from './host.ts'
import { latencyOf } from './link.ts'

export class SimulatedTopics implements Topics {
  readonly #network: HostedNetwork
  readonly #subscriptions = new Set<string>()
  /**
   * The peers' subscriptions. They are keyed by socket, because a peer can subscribe over a new connection before its
   * old one is known to be closed.
   */
  readonly #peerSubscriptions = new Map<Socket, Set<string>>()
  /** The messages in flight on each socket, and the arrival time of the last one. */
  readonly #inFlight = new WeakMap<
    Socket,
    { arrivesAt: number; readonly messages: [topic: string, bytes: Uint8Array][] }
  >()
  #events: TopicEvents | undefined

  constructor(network: HostedNetwork) {
    this.#network = network
  }

  listen(events: TopicEvents): void {
    this.#events = events
  }

  subscribe(topic: string): void {
    if (this.#subscriptions.has(topic)) return
    this.#subscriptions.add(topic)
    for (const end of this.#network.ends) this.#sendSubscription(end, topic)
  }

  unsubscribe(topic: string): void {
    if (!this.#subscriptions.delete(topic)) return
    for (const end of this.#network.ends) this.#sendSubscription(end, topic)
  }

  hasSubscribers(topic: string): boolean {
    for (const topics of this.#peerSubscriptions.values()) if (topics.has(topic)) return true
    return false
  }

  publish(topic: string, bytes: Uint8Array): void {
    const copy = bytes.slice()
    for (const end of this.#network.ends) {
      if (this.#peerSubscriptions.get(end)?.has(topic) !== true) continue
      const { link, other } = end
      const { clock } = end.host.switch
      const random = end.randomOf('topics')
      if (link.isBlocked || (link.loss > 0 && random.float() < link.loss)) continue
      const now = clock.monotonic()
      const flying = this.#inFlight.get(end) ?? { arrivesAt: 0, messages: [] }
      this.#inFlight.set(end, flying)
      flying.arrivesAt = Math.max(flying.arrivesAt, now + latencyOf(link, random))
      flying.messages.push([topic, copy])
      clock.setTimer(flying.arrivesAt - now, () => {
        const next = flying.messages.shift()
        if (next !== undefined && end.state === 'open' && other.state === 'open')
          other.holder.process.deliver(() => other.holder.topics.received(...next))
      })
    }
  }

  // --- called by the network and by peers

  connected(end: Socket): void {
    for (const topic of this.#subscriptions) this.#sendSubscription(end, topic)
  }

  disconnected(end: Socket): void {
    for (const topic of this.#peerSubscriptions.get(end) ?? []) this.onSubscription(end, topic, false)
    this.#peerSubscriptions.delete(end)
  }

  onSubscription(end: Socket, topic: string, isSubscribed: boolean): void {
    const before = this.hasSubscribers(topic)
    const topics = this.#peerSubscriptions.get(end) ?? new Set()
    this.#peerSubscriptions.set(end, topics)
    if (isSubscribed) topics.add(topic)
    else topics.delete(topic)
    if (this.hasSubscribers(topic) !== before) this.#events?.subscribersChanged(topic, !before)
  }

  received(topic: string, bytes: Uint8Array): void {
    if (this.#subscriptions.has(topic)) this.#events?.message(topic, bytes)
  }

  /** Sends a subscription update to the peer. The update carries the subscription's state at the time of arrival. */
  #sendSubscription(end: Socket, topic: string): void {
    const { other, host } = end
    const isOver = (): boolean => end.state === 'closed' || other.state === 'closed'
    host.switch.packet('subscription', host, other.host, isOver, () => {
      const isSubscribed = this.#subscriptions.has(topic)
      other.holder.process.deliver(() => other.holder.topics.onSubscription(other, topic, isSubscribed))
    })
  }
}
