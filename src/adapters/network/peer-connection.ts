/**
 * A connection to an admitted peer, with one stream per channel. The connection is up once every channel has received
 * credit, and it closes when any stream closes. A peer that stays silent after being sent data is pinged, and is
 * disconnected if it does not respond.
 */

import type { Clock, Timer } from '../../ports/clock.ts'
import type { DisconnectReason, Plane } from '../../ports/network.ts'
import type { ConnectionHello } from './admission-messages.ts'
import type { ByteStream, EncryptedLink, LinkEnd } from './libp2p.ts'
import { type PlaneLimits, PlaneStream } from './plane-stream.ts'

/** The channels in order of write priority. */
export const PLANES = ['liveness', 'replication', 'bulk', 'calls'] as const satisfies readonly Plane[]

export interface PeerConnectionHost {
  readonly limits: Readonly<Record<Plane, PlaneLimits>>
  isUp(connection: PeerConnection): void
  frame(connection: PeerConnection, plane: Plane, frame: Uint8Array): void
  drained(connection: PeerConnection, plane: Plane): void
  /** Called once when the connection fails. It is not called after `finish`. */
  lost(connection: PeerConnection, why: DisconnectReason): void
}

interface ConnectionFacts {
  /** The connection ID, which is the same on both sides. */
  readonly id: string
  /** The dialled address, or undefined for an inbound connection. */
  readonly address: string | undefined
}

export class PeerConnection {
  readonly id: string
  readonly address: string | undefined
  readonly peer: string
  readonly link: EncryptedLink
  /** The hello that the peer sent during admission. */
  theirs: ConnectionHello | undefined
  state: 'proven' | 'opening' | 'up' | 'over' = 'proven'
  upAt = 0
  readonly #clock: Clock
  readonly #host: PeerConnectionHost
  readonly #planes = new Map<Plane, PlaneStream>()
  readonly #ready = new Set<Plane>()
  /** Frames that arrived before this side was up. The peer's credit bounds their size. */
  #held: { readonly plane: Plane; readonly frame: Uint8Array }[] = []
  #opening: Timer | undefined
  #heardAt: number
  /** The total of bytes sent at the time when data last arrived from the peer. */
  #sentBytes = 0
  #askedAt: number | undefined

  constructor(link: EncryptedLink, facts: ConnectionFacts, clock: Clock, host: PeerConnectionHost) {
    this.id = facts.id
    this.address = facts.address
    this.peer = link.peer
    this.link = link
    this.#clock = clock
    this.#host = host
    this.#heardAt = clock.monotonic()
  }

  /** Activates the connection, which fails unless all channels open within `withinMs`. */
  open(withinMs: number): void {
    if (this.state !== 'proven') return
    this.state = 'opening'
    this.link.admit()
    this.#opening = this.#clock.setTimer(withinMs, () => {
      if (this.state === 'opening') this.fail('timeout')
    })
  }

  attach(plane: Plane, stream: ByteStream): void {
    if (this.state === 'over') return
    if (this.#planes.has(plane)) {
      this.fail('closed')
      return
    }
    const limits = this.#host.limits[plane]
    const made = new PlaneStream(stream, limits, {
      isReady: () => this.#isReady(plane),
      frame: frame => this.#frame(plane, frame),
      drained: () => this.#host.drained(this, plane),
      heard: () => this.#heard(),
      // Defer the failure, so that a closing link can report its more specific reason first.
      ended: why => {
        if (why === 'corrupt') this.fail('closed')
        else queueMicrotask(() => this.fail('reset'))
      },
    })
    this.#planes.set(plane, made)
    if (this.#planes.size === PLANES.length) for (const each of PLANES) this.#planes.get(each)?.start()
  }

  send(plane: Plane, frame: Uint8Array): boolean {
    return this.state === 'up' && (this.#planes.get(plane)?.send(frame) ?? false)
  }

  linkEnded(why: LinkEnd): void {
    this.fail(why)
  }

  /** Pings or disconnects a silent peer. `now` is monotonic. */
  look(now: number, patienceMs: number): void {
    if (this.state !== 'up') return
    const isSilent = now - this.#heardAt >= patienceMs && this.#allSentBytes() > this.#sentBytes
    if (!isSilent) return
    if (this.#askedAt === undefined) {
      this.#askedAt = now
      this.#planes.get('liveness')?.ping()
    } else if (now - this.#askedAt >= patienceMs) {
      this.fail('timeout')
    }
  }

  /** Restarts the silence timeout after this process was suspended. */
  excuse(now: number): void {
    this.#heardAt = now
    this.#askedAt = undefined
  }

  /** Aborts the connection and notifies the host. */
  fail(why: DisconnectReason): void {
    if (this.state === 'over') return
    this.#end()
    this.link.abort()
    this.#host.lost(this, why)
  }

  /** Flushes pending data and closes the connection without notifying the host. */
  async finish(): Promise<void> {
    if (this.state === 'over') return
    for (const plane of PLANES) this.#planes.get(plane)?.flush()
    this.#end()
    await this.link.close()
  }

  #end(): void {
    this.state = 'over'
    this.#opening?.cancel()
    this.#held = []
    for (const plane of this.#planes.values()) plane.stop()
  }

  #isReady(plane: Plane): void {
    this.#ready.add(plane)
    if (this.#ready.size < PLANES.length || this.state !== 'opening') return
    this.state = 'up'
    this.upAt = this.#clock.monotonic()
    this.#opening?.cancel()
    this.#host.isUp(this)
    for (const { plane: on, frame } of this.#held.splice(0)) this.#frame(on, frame)
  }

  #frame(plane: Plane, frame: Uint8Array): void {
    if (this.state === 'up') this.#host.frame(this, plane, frame)
    else if (this.state === 'opening') this.#held.push({ plane, frame })
  }

  #heard(): void {
    this.#heardAt = this.#clock.monotonic()
    this.#askedAt = undefined
    this.#sentBytes = this.#allSentBytes()
  }

  #allSentBytes(): number {
    let bytes = 0
    for (const plane of this.#planes.values()) bytes += plane.sentBytes
    return bytes
  }
}
