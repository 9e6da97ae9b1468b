/**
 * Maintains a connection to one address, redialling with backoff after a failure or disconnect. A dial simulates the
 * five packets of the TCP and Noise handshakes, and retransmits lost packets. The dialler does not wait for the last
 * packet, which opens the peer's end.
 */

import type { Timer } from '../../src/ports/clock.ts'
import type { DialFailure } from '../../src/ports/network.ts'
import type { CloseListener, HostedNetwork, Socket } from './host.ts'

const DIAL_TIMINGS = {
  /** A dial fails if it gets no response within this time. */
  timeoutMs: 5000,
  /** Delay after the first failure. It doubles up to `backoffMsMax`, and half of each delay is jitter. */
  backoffMs: 100,
  backoffMsMax: 5000,
  /** Retransmission delay of the SYN packet, which is longer in TCP than for other packets. */
  synAgainMs: 1000,
} as const

export interface DiallerOwner extends HostedNetwork {
  /** Called after a successful handshake. Returns the existing connection to the peer, or a new one. */
  establishConnection(listener: HostedNetwork, address: string): Socket
  dialFailed(address: string, why: DialFailure): void
}

export class Dialler implements CloseListener {
  /** True until a dial succeeds, or fails for a reason other than a timeout. */
  isFirstContactPending = true
  readonly #network: DiallerOwner
  readonly #address: string
  #timer: Timer | undefined
  #failures = 0
  /** The number of the current dial; packets of an older one are ignored. */
  #dialNumber = 0
  #socket: Socket | undefined
  #isCancelled = false

  constructor(holder: DiallerOwner, address: string) {
    this.#network = holder
    this.#address = address
    this.#scheduleDial(0)
  }

  cancel(): void {
    this.#isCancelled = true
    this.#dialNumber++
    this.#timer?.cancel()
    this.#socket?.watchers.delete(this)
  }

  connectionEnded(): void {
    this.#socket = undefined
    this.#failures = 0
    this.#backOff()
  }

  #scheduleDial(delayMs: number): void {
    this.#timer?.cancel()
    this.#timer = this.#network.process.clock.setTimer(delayMs, () => this.#dial())
  }

  #backOff(): void {
    const most = Math.min(DIAL_TIMINGS.backoffMs * 2 ** this.#failures, DIAL_TIMINGS.backoffMsMax)
    const { host } = this.#network
    this.#scheduleDial(
      most * (0.5 + 0.5 * host.switch.randomOf(host.address, this.#address, 'backoff').float()),
    )
  }

  #dial(): void {
    const { host, process } = this.#network
    const { switch: theSwitch } = host
    const round = ++this.#dialNumber
    const isOver = (): boolean => round !== this.#dialNumber || process.isDead
    const fail = (why: DialFailure): void => {
      process.deliver(() => {
        if (!isOver()) this.#onDialFailed(why)
      })
    }
    host.traffic.dials++
    const target = theSwitch.hostAt(this.#address)
    this.#timer = process.clock.setTimer(target === undefined ? 1 : DIAL_TIMINGS.timeoutMs, () =>
      fail(target === undefined ? 'unreachable' : 'timeout'),
    )
    if (target === undefined) return
    const sendResponse = (then: () => void): void => theSwitch.packet('handshake', target, host, isOver, then)
    const sendRequest = (then: () => void, againMs?: number): void =>
      theSwitch.packet('handshake', host, target, isOver, () => target.isOn && then(), againMs)
    const refuse = (): void => sendResponse(() => fail('refused'))

    const syn = (): void => {
      const { listener } = target
      // The kernel responds to a SYN even while the process is paused.
      if (listener === undefined) refuse()
      else sendResponse(() => process.deliver(() => sendRequest(() => noise(listener))))
    }
    const noise = (listener: HostedNetwork): void => {
      if (target.listener !== listener) refuse()
      else
        listener.process.deliver(() => sendResponse(() => process.deliver(() => finishHandshake(listener))))
    }
    const finishHandshake = (listener: HostedNetwork): void => {
      if (isOver()) return
      const { self, secret } = this.#network
      if (listener.self === self || listener.secret !== secret) this.#onDialFailed('rejected')
      else if (!listener.isListening) this.#onDialFailed('refused')
      else this.#onHandshakeDone(listener)
    }
    sendRequest(syn, DIAL_TIMINGS.synAgainMs)
  }

  #onHandshakeDone(listener: HostedNetwork): void {
    this.#dialNumber++
    this.isFirstContactPending = false
    this.#timer?.cancel()
    this.#failures = 0
    this.#socket = this.#network.establishConnection(listener, this.#address)
    // A `connected` listener may have cancelled this dialler or closed the connection.
    if (this.#isCancelled) return
    if (this.#socket.state === 'closed') this.connectionEnded()
    else this.#socket.watchers.add(this)
  }

  #onDialFailed(why: DialFailure): void {
    this.#dialNumber++
    if (why !== 'timeout') this.isFirstContactPending = false
    this.#backOff()
    this.#failures++
    this.#network.dialFailed(this.#address, why)
  }
}
