/** Injects each enabled fault at random times, until `heal()` is called. */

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

export class FaultInjector {
  readonly #context: FaultContext
  readonly #endFaultCallbacks = new Set<() => void>()
  #healed = false

  constructor(context: FaultContext) {
    this.#context = context
  }

  /** Starts injecting faults. `frequency` multiplies the default rate of each fault. */
  start(faults: readonly Fault[], frequency: number): void {
    for (const fault of faults) this.#scheduleNext(fault, frequency)
  }

  /** Ends all active faults and stops injecting new ones. */
  heal(): void {
    this.#healed = true
    for (const end of [...this.#endFaultCallbacks]) end()
  }

  #scheduleNext(fault: Fault, frequency: number): void {
    const { clock, random, history } = this.#context
    const wait = (-Math.log(1 - random.float()) * fault.meanMs) / frequency
    clock.setTimer(wait, () => {
      if (this.#healed) return
      const lasting = fault.inject(this.#context)
      history.count(`fault ${fault.name}`)
      if (lasting !== undefined) {
        const end = (): void => {
          if (this.#endFaultCallbacks.delete(end)) lasting.end()
        }
        this.#endFaultCallbacks.add(end)
        clock.setTimer(lasting.lastsMs, end)
      }
      this.#scheduleNext(fault, frequency)
    })
  }
}
