/**
 * A connection between two processes: two ends, each with its own state. An end learns that the other is gone by a reset, if
 * packets can pass, or by silence, each at its own time. That makes one-way cuts and crashes during a partition realistic.
 */

import type { DisconnectReason, Plane } from '../../src/ports/network.ts'
import type { Random } from '../../src/ports/random.ts'
import type { EndWatcher, HostedNetwork, SimulatedHost, Socket } from './host.ts'
import { type LinkState, SILENCE_MS } from './link.ts'
import { Pipe } from './pipe.ts'

export function connectionBetween(
  near: HostedNetwork,
  far: HostedNetwork,
  address: string,
): [ConnectionEnd, ConnectionEnd] {
  const ends = [new ConnectionEnd(near, address), new ConnectionEnd(far, undefined)] as const
  ends[0].other = ends[1]
  ends[1].other = ends[0]
  return [...ends]
}

export class ConnectionEnd implements Socket {
  other!: ConnectionEnd
  readonly holder: HostedNetwork
  /** The address that this side dialled; undefined if the peer dialled. */
  readonly address: string | undefined
  state: Socket['state'] = 'opening'
  readonly watchers = new Set<EndWatcher>()
  #link: LinkState | undefined
  #linkVersion = -1
  readonly #pipe = new Pipe(this)
  #silence: { cancel(): void } | undefined
  #isGhost = false

  constructor(holder: HostedNetwork, address: string | undefined) {
    this.holder = holder
    this.address = address
  }

  get host(): SimulatedHost {
    return this.holder.host
  }

  get peer(): string {
    return this.other.holder.self
  }

  /** The present conditions from here to the other end. */
  get link(): LinkState {
    const { switch: theSwitch } = this.host
    if (this.#link === undefined || this.#linkVersion !== theSwitch.version) {
      this.#link = theSwitch.link(this.host, this.other.host)
      this.#linkVersion = theSwitch.version
    }
    return this.#link
  }

  /** The random stream for one purpose on the link from here to the other end. */
  randomOf(purpose: string): Random {
    return this.host.switch.randomOf(this.host.address, this.other.host.address, purpose)
  }

  /** From now on this side may send and receive. */
  open(): void {
    this.state = 'open'
    this.linkChanged()
    // Frames that the dialler sent before this end was open.
    this.other.#flush()
  }

  send(plane: Plane, frame: Uint8Array): boolean {
    return this.state === 'open' && this.#pipe.send(plane, frame)
  }

  /** Ends this side. With `tell`, the machine sends the other side a reset. The caller reports to this side's own user. */
  close(tell: boolean): void {
    if (this.state === 'closed') return
    this.state = 'closed'
    this.#silence?.cancel()
    this.#pipe.close()
    for (const watcher of this.watchers) watcher.connectionEnded()
    this.watchers.clear()
    if (!tell || this.other.state === 'closed') return
    // The reset comes after packets on their way, or overtakes them: a close waits for nothing.
    const { clock } = this.host.switch
    const isOrderly = this.randomOf('close').float() < 0.5
    const afterMs = isOrderly ? Math.max(0, this.#pipe.arrivesAt - clock.monotonic()) : 0
    clock.setTimer(afterMs, () => this.other.resetByPeer())
  }

  /** The machine of the other end sends a reset. */
  resetByPeer(): void {
    this.host.switch.packet(
      'reset',
      this.other.host,
      this.host,
      () => this.state === 'closed',
      () => this.#lost('reset'),
    )
  }

  /** The other end was lost with its machine's power: it sends nothing more. */
  becomeGhost(): void {
    this.#isGhost = true
    this.linkChanged()
  }

  /** The state of the link, in either direction, has changed. */
  linkChanged(): void {
    if (this.state !== 'open') return
    const wasClogged = this.#link?.isClogged === true
    const { isBlocked } = this.link
    const isSilent = this.#isGhost || isBlocked || this.other.link.isBlocked
    if (!isSilent) {
      this.#silence?.cancel()
      this.#silence = undefined
    } else if (this.#silence === undefined) {
      const { clock } = this.host.switch
      this.#silence = clock.setTimer(SILENCE_MS + this.randomOf('silence').float() * 1000, () =>
        this.timedOut(),
      )
    }
    // The end of a cut is not signalled to the sender: it retries at its usual time.
    if (wasClogged && !isBlocked) this.#flush()
  }

  /** No packet was answered. */
  timedOut(): void {
    this.#lost('timeout')
  }

  #lost(why: DisconnectReason): void {
    const { process } = this.holder
    process.deliver(() => {
      if (this.state !== 'closed') this.holder.lost(this, why)
    })
  }

  #flush(): void {
    if (this.state === 'open' && this.other.state !== 'opening' && !this.link.isBlocked) this.#pipe.flush()
  }
}
