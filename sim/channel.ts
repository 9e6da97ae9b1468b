/**
 * A WorkerChannel between two simulated processes. Frames are copied when sent, and arrive in order after a short
 * delay. If either process dies, frames in flight may be lost.
 */

import { invariant } from '../src/errors.ts'
import { CopyBuffers } from '../src/lib/bytes.ts'
import { type Random, streamOf } from '../src/ports/random.ts'
import type { WorkerChannel, WorkerChannelEvents } from '../src/ports/worker-channel.ts'
import type { SimulatedProcess } from './process.ts'
import { TRACE_EVENT_KIND } from './trace.ts'
import type { VirtualClock } from './virtual-clock.ts'

/** Maximum latency of a frame, unless the receiving process is paused. */
export const LATENCY_MS_MAX = 4

interface ChannelPorts {
  readonly clock: VirtualClock
  readonly random: Random
  /** Draws the latency of a frame, ms. Default: 0.02 to {@link LATENCY_MS_MAX}, mostly short. */
  readonly latencyMs?: (random: Random) => number
}

const frameCopyBuffers = new CopyBuffers(16 * 1024)

/** Creates the two ends of a channel between the processes `a` and `b`. */
export function channelPair(
  ports: ChannelPorts,
  a: SimulatedProcess,
  b: SimulatedProcess,
): [ChannelEnd, ChannelEnd] {
  const left = new ChannelEnd(ports, a, TRACE_EVENT_KIND.frameIn)
  const right = new ChannelEnd(ports, b, TRACE_EVENT_KIND.frameOut)
  left.peer = right
  right.peer = left
  return [left, right]
}

export class ChannelEnd implements WorkerChannel {
  peer!: ChannelEnd
  readonly #clock: VirtualClock
  readonly #random: Random
  readonly #latencyMs: (random: Random) => number
  readonly #process: SimulatedProcess
  readonly #traceKind: number
  #events: WorkerChannelEvents | undefined
  /** Events that arrived before `start()` was called. */
  #earlyEvents: Array<() => void> = []
  #closed = false
  /** Arrival time of the latest frame. Later frames must not overtake it. */
  #lastArrivalAt = 0

  constructor(ports: ChannelPorts, process: SimulatedProcess, kind: number) {
    this.#clock = ports.clock
    this.#random = streamOf(ports.random, kind)
    this.#latencyMs = ports.latencyMs ?? localLatency
    this.#process = process
    this.#traceKind = kind
  }

  start(events: WorkerChannelEvents): void {
    invariant(this.#events === undefined, 'the channel was started twice')
    this.#events = events
    for (const each of this.#earlyEvents.splice(0)) this.#clock.defer(each)
  }

  send(bytes: Uint8Array): void {
    if (this.#closed || this.#process.isDead) return
    const frame = frameCopyBuffers.copy(bytes)
    this.#process.trace.markBytes(this.#traceKind, frame)
    this.peer.#deliverAfterLatency(events => events.frame(frame))
    // The sender must not reuse a buffer after sending it. Overwrite the buffer to expose any reuse.
    bytes.fill(0xaa)
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.peer.#deliverAfterLatency(events => {
      this.peer.#closed = true
      events.closed()
    })
  }

  /** Closes the channel, as the kernel does when the process at this end dies. */
  cut(): void {
    this.close()
  }

  #deliverAfterLatency(what: (events: WorkerChannelEvents) => void): void {
    const latency = this.#latencyMs(this.#random)
    const at = Math.max(this.#lastArrivalAt, this.#clock.monotonic() + latency)
    this.#lastArrivalAt = at
    this.#clock.setTimer(at - this.#clock.monotonic(), () => {
      if (this.#closed) return
      this.#process.deliver(() => {
        if (this.#closed) return
        if (this.#events === undefined)
          this.#earlyEvents.push(() => what(this.#events as WorkerChannelEvents))
        else what(this.#events)
      })
    })
  }
}

function localLatency(random: Random): number {
  return 0.02 + random.float() ** 4 * (LATENCY_MS_MAX - 0.1)
}
