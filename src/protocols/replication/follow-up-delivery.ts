/**
 * Delivers follow-up tasks that belong to a different range than the run that created them
 * (docs/internals/replication.md, rule 11). A follow-up is journaled in an outbox in the run's range before the
 * completion, so every replica that has the completion also has the follow-up.
 *
 * The source range's owner sends it to the target range's owner until it is acknowledged, and then ends the outbox
 * record. A new owner resumes from the outbox. IDs have the form `runId/k` and are created only if absent, so duplicate
 * deliveries are harmless.
 *
 * Invariant: a follow-up is delivered only after the completion is replicated. If the completion were lost, the run
 * would restart and could end differently.
 *
 * Only a limited number of deliveries are unacknowledged at a time. Otherwise, the retries of a large fan-out would
 * overload the receivers, and cause further retries.
 */

import { Deque } from '../../lib/collections/deque.ts'
import { isVectorReplicated } from './acknowledgements.ts'
import type { DeliverFollowUp, FollowUpDelivered } from './messages.ts'
import type { Replica } from './range/replica.ts'
import type { FollowUp, ReplicaHost } from './replica-host.ts'
import type { VersionVector } from './version-vector.ts'

const HOPS_MAX = 2
const IN_FLIGHT_MAX = 1000

export class FollowUpDelivery {
  readonly #host: ReplicaHost
  readonly #self: string
  readonly #retryMs: number
  readonly #replicaOf: (range: number) => Replica | undefined
  #sentAt = Number.NEGATIVE_INFINITY
  #hasUndelivered = true
  /**
   * For each follow-up ID, the range's version vector when a tick first saw it. This vector covers the run's
   * completion.
   */
  #firstSeenVectors: ReadonlyMap<string, VersionVector> = new Map()
  #deliveryPause: { readonly except: ReadonlySet<string>; readonly held: Map<string, FollowUp> } | undefined
  /** The IDs of the unacknowledged deliveries. */
  readonly #inFlight = new Set<string>()
  /** The follow-ups that wait for room in `#inFlight`, by source range. The ranges are served round-robin. */
  readonly #waiting = new Map<number, Deque<FollowUp>>()
  #hasProgressed = false

  constructor(
    host: ReplicaHost,
    self: string,
    retryMs: number,
    replicaOf: (range: number) => Replica | undefined,
  ) {
    this.#host = host
    this.#self = self
    this.#retryMs = retryMs
    this.#replicaOf = replicaOf
  }

  tick(replicas: Iterable<Replica>, now: number): void {
    if (now - this.#sentAt < this.#retryMs) return
    this.#sentAt = now
    // An unreachable receiver must not block the other deliveries.
    if (!this.#hasProgressed || this.#waiting.size === 0) this.#inFlight.clear()
    this.#hasProgressed = false
    this.#sendWaiting()
    const found = new Map<string, VersionVector>()
    for (const replica of replicas) {
      if (!replica.isOpen || !replica.hasData || this.#waiting.has(replica.range)) continue
      for (const followUp of this.#host.followUps.outbox(replica.range)) {
        const since = this.#firstSeenVectors.get(followUp.id) ?? replica.applied
        found.set(followUp.id, since)
        if (isVectorReplicated(replica, since)) this.send(followUp, replica)
      }
    }
    this.#firstSeenVectors = found
    this.#hasUndelivered = found.size + this.#inFlight.size > 0
  }

  /**
   * Time of the next delivery retry. New follow-ups are sent immediately, and a later tick finds them if they need a
   * retry.
   */
  get nextAt(): number {
    return this.#hasUndelivered || this.#waiting.size > 0
      ? this.#sentAt + this.#retryMs
      : Number.POSITIVE_INFINITY
  }

  /**
   * Pauses the delivery of follow-up tasks, except those with the given IDs, until the returned function is called.
   * Backups use this to take a consistent snapshot.
   */
  hold(except: ReadonlySet<string>): () => void {
    const held = new Map<string, FollowUp>()
    this.#deliveryPause = { except, held }
    return () => {
      this.#deliveryPause = undefined
      for (const followUp of held.values()) {
        const source = this.#replicaOf(followUp.source)
        if (source?.isOpen === true) this.send(followUp, source)
      }
    }
  }

  send(followUp: FollowUp, source: Replica): void {
    const { range, id } = followUp
    if (this.#deliveryPause?.except.has(id) === false) return void this.#deliveryPause.held.set(id, followUp)
    if (this.#inFlight.size >= IN_FLIGHT_MAX) return this.#enqueue(followUp)
    this.#inFlight.add(id)
    const to = this.#ownerOf(range, source)
    if (to === this.#self)
      this.#host.followUps.deliverFollowUp(followUp, () => this.#onDelivered(followUp.source, id))
    else if (to !== undefined) {
      this.#host.transport.send(to, { type: 'deliver', ...followUp, origin: this.#self, hops: HOPS_MAX })
    }
  }

  #enqueue(followUp: FollowUp): void {
    if (this.#inFlight.has(followUp.id)) return
    const queue = this.#waiting.get(followUp.source) ?? new Deque()
    this.#waiting.set(followUp.source, queue)
    queue.push(followUp)
  }

  #onDelivered(source: number, id: string): void {
    this.#host.followUps.followUpDelivered(source, id)
    this.#hasProgressed = this.#inFlight.delete(id) || this.#hasProgressed
    this.#sendWaiting()
  }

  #sendWaiting(): void {
    // The loop also visits the ranges that it adds again.
    for (const [range, queue] of this.#waiting) {
      if (this.#inFlight.size >= IN_FLIGHT_MAX) return
      const followUp = queue.shift() as FollowUp
      this.#waiting.delete(range)
      if (queue.length > 0) this.#waiting.set(range, queue)
      const source = this.#replicaOf(range)
      if (source?.isOpen === true && this.#host.followUps.isPending(followUp)) this.send(followUp, source)
    }
  }

  #ownerOf(range: number, source: Replica): string | undefined {
    const replica = this.#replicaOf(range)
    if (replica !== undefined) return replica.owner()
    const view = source.parts.view()
    return view.list(range).find(store => view.isLive(store))
  }

  receive(message: DeliverFollowUp | FollowUpDelivered): void {
    const { range, source, id } = message
    if (message.type === 'delivered') return this.#onDelivered(source, id)
    const replica = this.#replicaOf(range)
    const { origin, hops } = message
    if (replica?.isOpen === true) {
      return this.#host.followUps.deliverFollowUp(message, () =>
        this.#host.transport.send(origin, { type: 'delivered', range, source, id }),
      )
    }
    // Forward the follow-up to the owner. A sender outside the replica set does not know which replicas are ready.
    const to = replica?.owner()
    if (to !== undefined && to !== this.#self && hops > 0)
      this.#host.transport.send(to, { ...message, hops: hops - 1 })
  }
}
