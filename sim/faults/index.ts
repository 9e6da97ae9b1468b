/** Injects each enabled fault at least once, and then at random times until `heal()` is called. */

import { clockJump } from './clock-jump.ts'
import { crash } from './crash.ts'
import { crashInFlush } from './crash-in-flush.ts'
import { crashLoop } from './crash-loop.ts'
import { diskFull } from './disk-full.ts'
import { failedSync } from './failed-sync.ts'
import type { Fault, FaultContext } from './fault.ts'
import { pause } from './pause.ts'
import { slowDisk } from './slow-disk.ts'
import { stallCrash } from './stall-crash.ts'
import { workerLoss } from './worker-loss.ts'

/** Faults that target a narrow time window. Only their dedicated mixes use them. */
export const TARGETED_FAULTS: readonly string[] = [crashInFlush.name, stallCrash.name]

export const FAULTS: readonly Fault[] = [
  crash,
  crashLoop,
  diskFull,
  failedSync,
  clockJump,
  slowDisk,
  pause,
  workerLoss,
  crashInFlush,
  stallCrash,
]

/** Delay before a fault that has not taken effect is tried again. */
const RETRY_MS = 500

export class FaultInjector {
  /** The names of the enabled faults that have not taken effect yet. */
  readonly missing = new Set<string>()
  readonly #context: FaultContext
  readonly #endFaultCallbacks = new Set<() => void>()
  #healed = false

  constructor(context: FaultContext) {
    this.#context = context
  }

  /** Starts a fault phase of `phaseMs`. `frequency` multiplies the default rate of each fault. */
  start(faults: readonly Fault[], frequency: number, phaseMs: number): void {
    const { clock, random } = this.#context
    for (const fault of faults) {
      this.missing.add(fault.name)
      this.#scheduleNext(fault, frequency)
      clock.setTimer((0.2 + 0.6 * random.float()) * phaseMs, () => this.#injectIfMissing(fault))
    }
  }

  /** Ends all active faults and stops injecting new ones. */
  heal(): void {
    this.#healed = true
    for (const end of [...this.#endFaultCallbacks]) end()
  }

  #scheduleNext(fault: Fault, frequency: number): void {
    const { clock, random } = this.#context
    const wait = (-Math.log(1 - random.float()) * fault.meanMs) / frequency
    clock.setTimer(wait, () => {
      if (this.#healed) return
      this.#inject(fault)
      this.#scheduleNext(fault, frequency)
    })
  }

  #injectIfMissing(fault: Fault): void {
    const { clock, node } = this.#context
    if (this.#healed || !this.missing.has(fault.name)) return
    const lastsMs = node.isReady ? this.#inject(fault) : 0
    clock.setTimer(lastsMs + RETRY_MS, () => this.#injectIfMissing(fault))
  }

  /** Returns the fault's duration in ms. The fault has taken effect once it has hit a ready node and run its course. */
  #inject(fault: Fault): number {
    const { clock, history, node } = this.#context
    const { name, hitCounter } = fault
    const wasReady = node.isReady
    const injected = fault.inject(this.#context)
    if (injected === undefined) return 0
    history.count(`fault ${name}`)
    const end = (): void => {
      if (!this.#endFaultCallbacks.delete(end)) return
      injected.end()
      if (hitCounter === undefined ? wasReady : hitCounter in history.counters) this.missing.delete(name)
    }
    this.#endFaultCallbacks.add(end)
    clock.setTimer(injected.lastsMs, end)
    return injected.lastsMs
  }
}
