/**
 * Stores and spreads the queue controls (model/task/controls/queue-controls.ts). They travel like a freeze, and for the same
 * reason: a starting node must know them before its first run, even if no other node is reachable. Each node stores all
 * controls. A change is broadcast, and clock responses carry the controls to nodes that join or return.
 */

import { CarillonError } from '../../../errors.ts'
import { tryParseChecksummedJson } from '../../../lib/checksum.ts'
import {
  areQueueControls,
  CONTROLS_MAX,
  type ControlChange,
  controlAt,
  controlKey,
  isActive,
  isLaterControl,
  type QueueControl,
} from '../../../model/task/controls/queue-controls.ts'
import { coverChange } from '../../../model/task/controls/temporary-changes.ts'
import type { MeshCalls } from '../../../model/wire/calls/mesh-calls.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import { QUEUE_CONTROLS_KEY } from '../../store/keys.ts'
import { ValueWriter, type ValueWriterParts } from '../../store/value-writer.ts'

interface QueueControlsParts extends ValueWriterParts {
  readonly clock: Pick<Clock, 'now' | 'setTimer'>
  /** Returns undefined on a standalone node. */
  readonly mesh: () => Pick<MeshCalls, 'nodes' | 'others'> | undefined
  /** When the latest current or recent absence of a member began, in epoch ms. */
  readonly latestAbsenceAt: () => number
  /** Called with all controls after one has changed or expired. */
  readonly apply: (controls: readonly QueueControl[], now: number) => void
  /** Ends the pauses that rate limit errors or a circuit breaker have caused. Returns false if there were none. */
  readonly endAutomaticPauses: (handler: string, tenant: string | undefined) => boolean
}

const PEER_TIMEOUT_MS = 2000
/** A peer must respond within PEER_TIMEOUT_MS, even if its store is unavailable. */
const PEER_SYNC_TIMEOUT_MS = 1500
const OWN_SYNC_TIMEOUT_MS = 5000
const RESEND_INTERVAL_MS = 1000
/** Resending bridges the minute until the next clock response. */
const RESENDS_MAX = 60
/** The clock of a control's author can be ahead of this node's clock. */
const CLOCK_MARGIN_MS = 5000

export class QueueControls {
  readonly #parts: QueueControlsParts
  readonly #controls = new Map<string, QueueControl>()
  /** When the next active control expires, in epoch ms. */
  nextExpiryAt = Number.POSITIVE_INFINITY
  readonly #writer: ValueWriter
  #resendTimer: Timer | undefined
  #isStopped = false

  constructor(parts: QueueControlsParts) {
    this.#parts = parts
    this.#writer = new ValueWriter(parts, QUEUE_CONTROLS_KEY, () => this.all)
  }

  /** Applies the stored controls. A corrupt value is ignored, because the other nodes will send theirs. */
  start(bytes: Uint8Array | undefined): void {
    const stored = tryParseChecksummedJson(bytes)
    if (!areQueueControls(stored)) return
    for (const each of stored) this.#controls.set(controlKey(each), each)
    this.#apply()
  }

  stop(): void {
    this.#isStopped = true
    this.#writer.stop()
    this.#resendTimer?.cancel()
  }

  /** All controls and tombstones, in the same order on every node. */
  get all(): QueueControl[] {
    return [...this.#controls].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, control]) => control)
  }

  /** Ends the expired controls. Call this after each clock reading. */
  refresh(now: number): void {
    if (now >= this.nextExpiryAt) this.#apply()
  }

  /** Forgets the tombstones from this node's time outside the mesh, which must not end the mesh's pauses. */
  joined(): void {
    if (this.#controls.size === 0) return
    this.#prune(0)
    this.#writer.save()
  }

  merge(controls: readonly QueueControl[]): void {
    const later = controls.filter(each => isLaterControl(each, this.#controls.get(controlKey(each))))
    if (later.length === 0 || this.#isStopped) return
    const now = this.#parts.clock.now()
    for (const each of later) this.#controls.set(controlKey(each), controlAt(each, now))
    this.#prune(CONTROLS_MAX, this.#parts.latestAbsenceAt() + CLOCK_MARGIN_MS)
    this.#apply()
    this.#writer.save()
  }

  /** Merges a peer's controls. Responds after the sync, with the controls that supersede them. */
  async exchange(controls: readonly QueueControl[]): Promise<CallResponses['queue-controls']> {
    this.merge(controls)
    const isStored = await this.#awaitSync(PEER_SYNC_TIMEOUT_MS)
    if (!isStored) this.#writer.save()
    return { isStored, later: controls.flatMap(each => this.#successorOf(each) ?? []) }
  }

  /** Resolves when every reachable node has applied and stored the change. */
  async change(change: ControlChange, requestId?: string): Promise<CallResponses['control-queue']> {
    const { clock, endAutomaticPauses } = this.#parts
    const { kind, name, tenant, isEnded } = change
    this.refresh(clock.now())
    const before = this.#controls.get(controlKey(change))
    let wasActive =
      isActive(before, clock.now()) || (requestId !== undefined && before?.endedBy === requestId)
    this.#check(change, wasActive)
    if (kind === 'pause' && isEnded && endAutomaticPauses(name, tenant ?? undefined)) wasActive = true
    const published =
      isEnded && wasActive && requestId !== undefined ? { ...change, endedBy: requestId } : change
    const first = await this.#publish(published)
    // A peer may know an earlier change that has a higher stamp, because its author's clock was ahead.
    const result = this.#successorOf(first.control) === undefined ? first : await this.#publish(published)
    return { ...result, wasActive }
  }

  #check({ isEnded }: ControlChange, wasActive: boolean): void {
    const mesh = this.#parts.mesh()
    if (mesh?.nodes.length === 0)
      throw new CarillonError(
        'NOT_OWNER',
        'This node has not joined a mesh yet. Try again, or use another node.',
      )
    if (isEnded) return
    const now = this.#parts.clock.now()
    if (!wasActive && [...this.#controls.values()].filter(each => isActive(each, now)).length >= CONTROLS_MAX)
      throw new CarillonError(
        'CONFLICT',
        `The mesh already has ${CONTROLS_MAX} queue pauses and concurrency changes, the maximum. Resume or reset some of them first.`,
      )
  }

  async #publish({
    forMs,
    ...change
  }: ControlChange): Promise<{ control: QueueControl; unconfirmed: string[] }> {
    const now = Math.floor(this.#parts.clock.now())
    const before = this.#controls.get(controlKey(change))
    const expiresAt = forMs === undefined ? null : now + forMs
    const endedAt = before === undefined ? 0 : Math.min(before.until ?? now, now)
    const since = before !== undefined && isActive(before, now) ? before.since : now
    const firstSince = before?.firstSince ?? before?.since ?? since
    const latest: QueueControl = {
      ...change,
      stamp: Math.max(now, (before?.stamp ?? 0) + 1),
      since,
      ...(firstSince < since && { firstSince }),
      until: change.isEnded ? endedAt : expiresAt,
    }
    const control =
      change.kind === 'concurrency' && !change.isEnded && isActive(before, now)
        ? coverChange(latest, before, other => other.concurrency === change.concurrency)
        : latest
    this.merge([control])
    if (this.#parts.mesh() !== undefined) this.#resend(new Set(), RESENDS_MAX)
    const peers = this.#peers
    const [isStored, confirmed] = await Promise.all([
      this.#awaitSync(OWN_SYNC_TIMEOUT_MS),
      this.#send(peers, [control]),
    ])
    if (isStored) return { control, unconfirmed: peers.filter(node => !confirmed.includes(node)) }
    throw new CarillonError(
      'NOT_DURABLE',
      `The change to queue "${change.name}" has taken effect, but this node could not store it. Repeat the call when the storage is available.`,
    )
  }

  get #peers(): string[] {
    const mesh = this.#parts.mesh()
    return [...new Set(mesh?.nodes)].filter(node => node !== mesh?.others.self)
  }

  /** Returns the nodes that have stored the controls. */
  async #send(nodes: readonly string[], controls: readonly QueueControl[]): Promise<string[]> {
    const sent = await this.#parts
      .mesh()
      ?.others.askAll(nodes, { method: 'queue-controls', controls }, PEER_TIMEOUT_MS)
    const responses = [...(sent?.responses ?? [])]
    for (const [, { later }] of responses) this.merge(later)
    return responses.flatMap(([node, { isStored }]) => (isStored ? node : []))
  }

  /** Reaches the nodes that missed a broadcast, or that joined while it was in flight. */
  #resend(informed: Set<string>, triesLeft: number): void {
    this.#resendTimer?.cancel()
    if (this.#isStopped || triesLeft === 0) return
    const missing = (): string[] => this.#peers.filter(node => !informed.has(node))
    const send = async (): Promise<void> => {
      for (const node of await this.#send(missing(), this.all)) informed.add(node)
      if (this.#resendTimer === timer && missing().length > 0) this.#resend(informed, triesLeft - 1)
    }
    const timer = this.#parts.clock.setTimer(RESEND_INTERVAL_MS, () => void send().catch(this.#parts.failed))
    this.#resendTimer = timer
  }

  #successorOf(control: QueueControl): QueueControl | undefined {
    const known = this.#controls.get(controlKey(control))
    return known !== undefined && isLaterControl(known, control) ? known : undefined
  }

  /** Retains the `max` most recent tombstones, and those of the controls that a member absent since `absenceAt` may have. */
  #prune(max: number, absenceAt = Number.NEGATIVE_INFINITY): void {
    if (this.#controls.size <= max) return
    const now = this.#parts.clock.now()
    const ended = this.all
      .filter(each => !isActive(controlAt(each, now), now) && (each.firstSince ?? each.since) > absenceAt)
      .sort((a, b) => b.stamp - a.stamp)
    for (const each of ended.slice(max)) this.#controls.delete(controlKey(each))
  }

  #apply(): void {
    const now = this.#parts.clock.now()
    const uncovered = this.all.filter(each => controlAt(each, now) !== each)
    for (const each of uncovered) this.#controls.set(controlKey(each), controlAt(each, now))
    if (uncovered.length > 0) this.#writer.save()
    const { all } = this
    this.nextExpiryAt = Math.min(...all.flatMap(each => (isActive(each, now) ? (each.until ?? []) : [])))
    this.#parts.apply(all, now)
  }

  /** Resolves with false if the last write fails or is late. The store keeps retrying a write during an outage. */
  #awaitSync(timeoutMs: number): Promise<boolean> {
    const { promise: late, resolve } = Promise.withResolvers<false>()
    const timer = this.#parts.clock.setTimer(timeoutMs, () => resolve(false))
    return Promise.race([this.#writer.lastWrite, late]).finally(() => timer.cancel())
  }
}
