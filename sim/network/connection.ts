/**
 * A connection between two simulated processes. Each end has its own state, and detects the loss of the other end
 * independently, through a reset or a timeout. This makes one-way partitions and crashes during a partition realistic.
 */

import type { DisconnectReason, NetworkChannel } from '../../src/ports/network.ts'
import type { Random } from '../../src/ports/random.ts'
import type { CloseListener, HostedNetwork, SimulatedHost, Socket } from './host.ts'
import { IDLE_TIMEOUT_MS, type LinkState } from './link.ts'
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
  readonly watchers = new Set<CloseListener>()
  #link: LinkState | undefined
  #linkVersion = -1
  readonly #pipe = new Pipe(this)
  #silenceTimer: { cancel(): void } | undefined
  #isHalfOpen = false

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

  /** The current state of the link towards the other end. */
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

  /** Allows this end to send and receive. */
  open(): void {
    this.state = 'open'
    this.linkChanged()
    // Deliver the frames that the dialler sent before this end was open.
    this.other.#flush()
  }

  send(channel: NetworkChannel, frame: Uint8Array): boolean {
    return this.state === 'open' && this.#pipe.send(channel, frame)
  }

  /** Closes this end, and optionally sends a reset to the peer. The caller emits the local `disconnected` event. */
  close(sendsReset: boolean): void {
    if (this.state === 'closed') return
    this.state = 'closed'
    this.#silenceTimer?.cancel()
    this.#pipe.close()
    for (const watcher of this.watchers) watcher.connectionEnded()
    this.watchers.clear()
    if (!sendsReset || this.other.state === 'closed') return
    // Closing does not wait for packets in flight, so the reset may overtake them.
    const { clock } = this.host.switch
    const isOrderly = this.randomOf('close').float() < 0.5
    const afterMs = isOrderly ? Math.max(0, this.#pipe.arrivesAt - clock.monotonic()) : 0
    clock.setTimer(afterMs, () => this.other.resetByPeer())
  }

  /** Sends a reset from the peer's host to this end. */
  resetByPeer(): void {
    this.host.switch.packet(
      'reset',
      this.other.host,
      this.host,
      () => this.state === 'closed',
      () => this.#onConnectionLost('reset'),
    )
  }

  /** Marks the connection as half-open: the peer's host lost power and will send nothing more. */
  markHalfOpen(): void {
    this.#isHalfOpen = true
    this.linkChanged()
  }

  /** Called when the link state changes in either direction. */
  linkChanged(): void {
    if (this.state !== 'open') return
    const wasClogged = this.#link?.isClogged === true
    const { isBlocked } = this.link
    const isSilent = this.#isHalfOpen || isBlocked || this.other.link.isBlocked
    if (!isSilent) {
      this.#silenceTimer?.cancel()
      this.#silenceTimer = undefined
    } else if (this.#silenceTimer === undefined) {
      const { clock } = this.host.switch
      this.#silenceTimer = clock.setTimer(IDLE_TIMEOUT_MS + this.randomOf('silence').float() * 1000, () =>
        this.timedOut(),
      )
    }
    // Send the held frames as soon as a stall ends. After a partition, the sender instead waits for its retransmission
    // timer, because it cannot see that the link is back.
    if (wasClogged && !isBlocked) this.#flush()
  }

  /** Drops the connection because the peer has stopped responding. */
  timedOut(): void {
    this.#onConnectionLost('timeout')
  }

  #onConnectionLost(why: DisconnectReason): void {
    const { process } = this.holder
    process.deliver(() => {
      if (this.state !== 'closed') this.holder.lost(this, why)
    })
  }

  #flush(): void {
    if (this.state === 'open' && this.other.state !== 'opening' && !this.link.isBlocked) this.#pipe.flush()
  }
}
