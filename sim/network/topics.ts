/**
 * The Topics (publish/subscribe) port of one simulated process. Subscriptions and messages are subject to the loss and
 * latency of their link. Messages are ordered per connection, and are sent only to subscribers.
 */

import type { TopicEvents, Topics } from '../../src/ports/network.ts'
import type { HostedNetwork, Socket } from './host.ts'
import { latencyOf } from './link.ts'

export class SimulatedTopics implements Topics {
  readonly #network: HostedNetwork
  readonly #wanted = new Set<string>()
  /**
   * The peers' subscriptions. They are keyed by socket, because a peer can subscribe over a new connection before its
   * old one is known to be closed.
   */
  readonly #heard = new Map<Socket, Set<string>>()
  /** The messages in flight on each socket, and the arrival time of the last one. */
  readonly #flying = new WeakMap<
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
    if (this.#wanted.has(topic)) return
    this.#wanted.add(topic)
    for (const end of this.#network.ends) this.#tell(end, topic)
  }

  unsubscribe(topic: string): void {
    if (!this.#wanted.delete(topic)) return
    for (const end of this.#network.ends) this.#tell(end, topic)
  }

  isHeard(topic: string): boolean {
    for (const topics of this.#heard.values()) if (topics.has(topic)) return true
    return false
  }

  publish(topic: string, bytes: Uint8Array): void {
    const copy = bytes.slice()
    for (const end of this.#network.ends) {
      if (this.#heard.get(end)?.has(topic) !== true) continue
      const { link, other } = end
      const { clock } = end.host.switch
      const random = end.randomOf('topics')
      if (link.isBlocked || (link.loss > 0 && random.float() < link.loss)) continue
      const now = clock.monotonic()
      const flying = this.#flying.get(end) ?? { arrivesAt: 0, messages: [] }
      this.#flying.set(end, flying)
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
    for (const topic of this.#wanted) this.#tell(end, topic)
  }

  disconnected(end: Socket): void {
    for (const topic of this.#heard.get(end) ?? []) this.told(end, topic, false)
    this.#heard.delete(end)
  }

  told(end: Socket, topic: string, isWanted: boolean): void {
    const before = this.isHeard(topic)
    const topics = this.#heard.get(end) ?? new Set()
    this.#heard.set(end, topics)
    if (isWanted) topics.add(topic)
    else topics.delete(topic)
    if (this.isHeard(topic) !== before) this.#events?.heard(topic, !before)
  }

  received(topic: string, bytes: Uint8Array): void {
    if (this.#wanted.has(topic)) this.#events?.message(topic, bytes)
  }

  /** Sends a subscription update to the peer. The update carries the subscription's state at the time of arrival. */
  #tell(end: Socket, topic: string): void {
    const { other, host } = end
    const isOver = (): boolean => end.state === 'closed' || other.state === 'closed'
    host.switch.packet('subscription', host, other.host, isOver, () => {
      const isWanted = this.#wanted.has(topic)
      other.holder.process.deliver(() => other.holder.topics.told(other, topic, isWanted))
    })
  }
}
