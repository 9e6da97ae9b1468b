/**
 * Watches the application thread from the engine thread or client thread. Each tick sends a ping. While a ping is
 * unanswered, each tick interrupts the application thread for a stack sample instead.
 */

import { write } from 'node:fs'
import { receiveMessageOnPort } from 'node:worker_threads'
import { printable } from '../../lib/text.ts'
import type { ProcessIncident } from '../../model/task/monitoring/process-incident.ts'
import { Block, TICK_MS } from './block.ts'
import { interruptMainThread, mainThreadUsage } from './main-thread.ts'
import { MemoryTrend } from './memory-trend.ts'
import type { ProbeMessage, WatchdogRequest } from './messages.ts'

export interface IncidentSink {
  blocked(incident: ProcessIncident, isOver: boolean): void
  /** Sets or clears the incident to report if the process dies. */
  setCrashReport?(incident: ProcessIncident | undefined): void
}

interface Ping {
  readonly block: Block
  /** When the ping was sent, in epoch ms and in monotonic ms. */
  readonly at: number
  readonly sentAt: number
  reportedAt: number
  isInterruptPending: boolean
  isLogged: boolean
}

/** How often the report of a block in progress is updated. */
const UPDATE_MS = 5000
/** A block that lasts this long may never end, so it is logged without the application thread. */
const LOG_DIRECTLY_MS = 10_000

export class Watchdog {
  readonly #request: WatchdogRequest
  readonly #sink: IncidentSink
  readonly #memory = new MemoryTrend()
  #ping: Ping | undefined
  #tickedAt = performance.now()
  #canInterrupt = false

  constructor(request: WatchdogRequest, sink: IncidentSink) {
    this.#request = request
    this.#sink = sink
  }

  /** Watches until this thread exits. */
  start(): void {
    this.#request.watchdog.on('message', (message: ProbeMessage) => this.#receive(message)).unref()
    setInterval(() => this.#tick(), TICK_MS).unref()
    this.#tick()
  }

  #tick(): void {
    const { watchdog: port, thresholdMs, channel } = this.#request
    // If this thread was busy, the pong may be waiting in the port.
    for (let next = receiveMessageOnPort(port); next !== undefined; next = receiveMessageOnPort(port))
      this.#receive(next.message)
    const now = performance.now()
    const ping = this.#ping
    if (ping === undefined) {
      this.#ping = {
        block: new Block(thresholdMs, mainThreadUsage()),
        at: Date.now(),
        sentAt: now,
        reportedAt: Number.NEGATIVE_INFINITY,
        isInterruptPending: false,
        isLogged: false,
      }
      port.postMessage('ping')
    } else if (this.#canInterrupt) {
      if (ping.block.isLong && now - ping.reportedAt >= UPDATE_MS) this.#reportInProgress(ping, now)
      ping.block.tick(now - this.#tickedAt, mainThreadUsage())
      if (!ping.isInterruptPending) interruptMainThread(channel)
      ping.isInterruptPending = true
    }
    this.#tickedAt = now
  }

  #receive(message: ProbeMessage): void {
    const { worker } = this.#request
    const at = Date.now()
    const report = this.#memory.add(at, message.memory)
    this.#sink.setCrashReport?.(report && { kind: 'out-of-memory', worker, at, ms: 0, ...report })
    this.#canInterrupt = message.canInterrupt
    const ping = this.#ping
    if (ping === undefined) return
    if (message.type === 'stack') {
      ping.isInterruptPending = false
      return ping.block.addSample(message.culprit)
    }
    this.#ping = undefined
    if (!ping.block.isLong) return
    // The block began at most one tick before the ping.
    const elapsedMs = Math.min(message.busyMs, performance.now() - ping.sentAt + TICK_MS)
    const block = ping.block.describe(elapsedMs, true, message.origins, message.awaited)
    this.#sink.blocked({ kind: 'blocked', worker, at: ping.at, ...block }, true)
  }

  #reportInProgress(ping: Ping, now: number): void {
    const { worker, logsToStderr } = this.#request
    const block = ping.block.describe(this.#tickedAt - ping.sentAt, false)
    ping.reportedAt = now
    this.#sink.blocked({ kind: 'blocked', worker, at: ping.at, ...block }, false)
    if (!logsToStderr || ping.isLogged || block.ms < LOG_DIRECTLY_MS) return
    ping.isLogged = true
    // A thread's `process.stderr` depends on the main thread. A failed write loses only this line.
    write(2, `carillon: ${printable(block.text)}. The event loop is still blocked.\n`, () => undefined)
  }
}
