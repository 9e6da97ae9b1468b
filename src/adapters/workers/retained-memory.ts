/**
 * Tracks the memory that runs leave behind in a worker, such as caches and leaks. Each run may allocate as much as it
 * could in a fresh worker, so it is not charged for earlier runs. A worker that retains too much is replaced between
 * runs.
 *
 * Memory retained by the first run, such as a loaded model, counts as the handler's baseline. Otherwise, the worker
 * would be replaced after every run.
 */

import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { runtimeName } from '../system/platform.ts'

const MIB = 1024 * 1024
/**
 * Thresholds for leaked memory, as fractions of the memory that was still available after the first run. At the first
 * threshold, a replacement worker starts. At the second, this worker stops accepting runs. Lower values replace workers
 * more often, and higher values let them exceed their limit further.
 */
const REPLACE_WORKER_FRACTION = 0.25
const STOP_ACCEPTING_FRACTION = 0.5
/** The V8 heap limit is this multiple of a run's limit, to leave room for retained memory. */
const HEAP_FACTOR = 1.5
/** Minimum interval between memory checks, which keeps them cheap for very short runs. */
const CHECK_INTERVAL_MS = 1
/**
 * If a forced GC finds no leak, the next one waits for this multiple of its duration, unless the worker is over its
 * limit.
 */
const GC_PAUSE_FACTOR = 20

/** Returns the V8 heap size for a worker with the given memory limit. */
export function heapMbOf(memoryMb: number): number {
  return Math.ceil(memoryMb * HEAP_FACTOR)
}

export interface RetainedMemoryEvents {
  /** Requests a replacement for this worker. */
  replace(): void
  /** Stops this worker from accepting runs. */
  full(): void
  /** Sets the total memory that the worker may use during the next run. */
  allow(bytes: number): void
}

export class RetainedMemoryMonitor {
  readonly #events: RetainedMemoryEvents
  readonly #measureUsedBytes: () => number
  readonly #limit: number
  readonly #initialBytes: number
  #allowedBytes: number
  #needsBaseline = true
  #replaceThresholdBytes: number
  #stopThresholdBytes: number
  #nextCheckAt = 0
  #nextGcAt = 0
  #state: 'fine' | 'replaced' | 'full' = 'fine'

  /**
   * Create this before the first run. `memoryMb` limits the RSS of a process or the heap of a thread, and defaults to
   * V8's heap limit.
   */
  constructor(memoryMb: number | undefined, isProcess: boolean, events: RetainedMemoryEvents) {
    this.#events = events
    this.#measureUsedBytes = isProcess && memoryMb !== undefined ? process.memoryUsage.rss : heapBytes
    this.#limit = memoryMb === undefined ? getHeapStatistics().heap_size_limit : memoryMb * MIB
    this.#initialBytes = this.#measureUsedBytes()
    this.#allowedBytes = this.#limit
    this.#replaceThresholdBytes =
      this.#initialBytes + this.#headroom(this.#initialBytes) * REPLACE_WORKER_FRACTION
    this.#stopThresholdBytes = Number.POSITIVE_INFINITY
  }

  /** Checks the retained memory. Call this between runs. */
  check(): void {
    const now = performance.now()
    if (this.#state === 'full' || (now < this.#nextCheckAt && !this.#needsBaseline)) return
    let size = this.#measureUsedBytes()
    if (
      size > this.#replaceThresholdBytes &&
      this.#state === 'fine' &&
      (size > this.#limit || now >= this.#nextGcAt)
    ) {
      collectGarbage()
      size = this.#measureUsedBytes()
      const end = performance.now()
      if (this.#needsBaseline) this.#setBaseline(size)
      else if (size > this.#replaceThresholdBytes) {
        this.#state = 'replaced'
        this.#events.replace()
      } else this.#nextGcAt = end + GC_PAUSE_FACTOR * (end - now)
    } else if (this.#needsBaseline) this.#setBaseline(size)
    this.#nextCheckAt = performance.now() + CHECK_INTERVAL_MS
    this.#updateAllowance(size)
    if (this.#state === 'fine' || size <= this.#stopThresholdBytes) return
    this.#state = 'full'
    this.#events.full()
  }

  /** Sets the thresholds from the memory in use after the first run. */
  #setBaseline(size: number): void {
    this.#needsBaseline = false
    this.#replaceThresholdBytes = size + this.#headroom(size) * REPLACE_WORKER_FRACTION
    this.#stopThresholdBytes = size + this.#headroom(size) * STOP_ACCEPTING_FRACTION
  }

  #headroom(size: number): number {
    return Math.max(this.#limit / 2, this.#limit - size)
  }

  #updateAllowance(size: number): void {
    const allowed = Math.max(this.#limit, size + this.#limit - this.#initialBytes)
    // A small change is not worth a message.
    if (Math.abs(allowed - this.#allowedBytes) < this.#limit / 64) return
    this.#allowedBytes = allowed
    this.#events.allow(allowed)
  }
}

function heapBytes(): number {
  return getHeapStatistics().used_heap_size
}

let gc: ((options: object) => void) | undefined

/** Forces a full GC that returns memory to the operating system, so that garbage does not count as retained. */
function collectGarbage(): void {
  if (runtimeName() === 'Bun') return void Reflect.get(globalThis, 'Bun').gc(true)
  if (gc === undefined) {
    setFlagsFromString('--expose-gc')
    gc = runInNewContext('gc') as (options: object) => void
    // Do not expose `gc` to contexts that the application creates.
    setFlagsFromString('--no-expose-gc')
  }
  gc({ type: 'major', execution: 'sync', flavor: 'last-resort' })
}
