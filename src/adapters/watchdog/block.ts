/**
 * Collects the evidence about one period in which the application thread does not answer a ping.
 *
 * Elapsed time proves nothing, because the process may be suspended or starved of CPU. Only work counts: the time in which
 * the thread used a CPU or slept in a synchronous call. Each stack sample is weighted by the work that preceded it.
 */

import type { ProcessIncident } from '../../model/task/monitoring/process-incident.ts'
import type { ThreadUsage } from './main-thread.ts'
import type { Culprit } from './messages.ts'

export const TICK_MS = 250
/** A longer gap between two ticks means that the process was suspended. */
const SUSPENSION_MS = 1000
/** An endless block stops collecting samples at this count. */
const SAMPLES_MAX = 10_000

interface WeightedSample extends Culprit {
  readonly workMs: number
}

export class Block {
  readonly #thresholdMs: number
  readonly #samples: WeightedSample[] = []
  #cpuMs: number
  #workMs = 0
  #unsampledMs = 0
  #suspendedMs = 0

  constructor(thresholdMs: number, { cpuMs }: ThreadUsage) {
    this.#thresholdMs = thresholdMs
    this.#cpuMs = cpuMs
  }

  /** Whether the block has reached the threshold. On average, one tick of a block is not observed. */
  get isLong(): boolean {
    return this.#workMs + TICK_MS >= this.#thresholdMs
  }

  tick(elapsedMs: number, { cpuMs, isSleeping }: ThreadUsage): void {
    const usedMs = Math.max(0, cpuMs - this.#cpuMs)
    const workMs = isSleeping ? TICK_MS : Math.min(TICK_MS, usedMs)
    if (elapsedMs - usedMs > SUSPENSION_MS) this.#suspendedMs += elapsedMs - Math.max(usedMs, TICK_MS)
    this.#cpuMs = cpuMs
    this.#workMs += workMs
    this.#unsampledMs += workMs
  }

  addSample(culprit: Culprit): void {
    if (this.#samples.length === SAMPLES_MAX) this.#workMs -= this.#unsampledMs
    else this.#samples.push({ ...culprit, workMs: this.#unsampledMs })
    this.#unsampledMs = 0
  }

  /** Names a culprit only if it did most of the work, or enough work to reach the threshold by itself. */
  describe(
    elapsedMs: number,
    isOver: boolean,
    origins?: ReadonlyMap<string, string>,
    awaited: readonly number[] = [],
  ): Pick<ProcessIncident, 'ms' | 'text' | 'handler' | 'runs'> {
    const ms = Math.round(Math.max(this.#workMs, elapsedMs - this.#suspendedMs))
    const identified = this.#samples
      .map(
        (each): WeightedSample =>
          each.ifAwaited === undefined || awaited.includes(each.ifAwaited)
            ? each
            : { location: each.location, workMs: each.workMs },
      )
      .filter(({ handler, location }) => (handler ?? location) !== undefined)
    const top = heaviest(identified, ({ handler, isApplication }) => handler ?? isApplication)
    const isToBlame = (samples: readonly WeightedSample[]): boolean =>
      workOf(samples) > Math.min(this.#workMs / 2, this.#thresholdMs)
    const blamed = isToBlame(top) ? top : []
    const { handler, isApplication, location } = heaviest(blamed, each => each.location)[0] ?? {}
    const ofRun = heaviest(blamed, each => each.run)
    const run = isToBlame(ofRun) ? ofRun[0]?.run : undefined
    const subject =
      handler !== undefined ? `Handler ${handler}` : isApplication ? 'Application code' : 'Unidentified code'
    const ownMs = blamed.length === 0 ? ms : (ms * workOf(blamed)) / workOf(this.#samples)
    const duration = `${isOver ? '' : 'at least '}${(ownMs / 1000).toFixed(1)} s`
    const place = location === undefined ? '' : ` at ${origins?.get(location) ?? location}`
    return {
      ms,
      text: `${subject} blocked the event loop for ${duration}${place}`,
      ...(handler !== undefined && { handler }),
      runs: run === undefined ? [] : [run],
    }
  }
}

function workOf(samples: readonly WeightedSample[]): number {
  return samples.reduce((sum, { workMs }) => sum + workMs, 0)
}

/** Groups the samples, and returns the group with the most work. */
function heaviest(samples: readonly WeightedSample[], keyOf: (sample: Culprit) => unknown): WeightedSample[] {
  return [...Map.groupBy(samples, keyOf).values()].sort((a, b) => workOf(b) - workOf(a))[0] ?? []
}
