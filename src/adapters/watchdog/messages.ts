/** The messages between the watchdog (watchdog.ts) and the application thread (probe.ts). */

import type { MessagePort } from 'node:worker_threads'

/** The script name of the code that interrupts the application thread. It marks where the interrupted stack begins. */
export const INTERRUPT_SCRIPT = 'carillon-interrupt'

/** Asks the engine thread or client thread to start the watchdog. */
export interface WatchdogRequest {
  readonly watchdog: MessagePort
  readonly worker: string
  readonly thresholdMs: number
  /** The diagnostics channel whose `onInterrupt` makes the application thread send a stack sample. */
  readonly channel: string
  /** True if the log goes to standard error, which the watchdog can write to during a block. */
  readonly logsToStderr: boolean
}

/** The code that was executing. Without `handler` and `location`, the code is unknown. */
export interface Culprit {
  readonly handler?: string | undefined
  readonly run?: string | undefined
  /** True if the code is known to belong to no active run. */
  readonly isApplication?: boolean
  /** The ID of a timer callback. If set, `handler` and `run` apply only if the pong lists this ID in `awaited`. */
  readonly ifAwaited?: number | undefined
  readonly location?: string | undefined
}

export interface MemoryUse {
  readonly bytes: number
  readonly limit: number
}

export interface MemorySample {
  readonly heap: MemoryUse
  readonly resident: MemoryUse
  /** Omitted while memory use is low. */
  readonly active?: {
    readonly count: number
    readonly runs: ReadonlyArray<{ readonly id: string; readonly name: string }>
  }
}

export type ProbeMessage = { readonly memory: MemorySample; readonly canInterrupt: boolean } & (
  | { readonly type: 'stack'; readonly culprit: Culprit }
  | {
      readonly type: 'pong'
      /** How long the event loop has been busy since the previous pong. */
      readonly busyMs: number
      /** The original locations of the stack samples since the previous pong, according to source maps. */
      readonly origins: ReadonlyMap<string, string>
      /** The sampled timer callbacks since the previous pong that only their own run has awaited. */
      readonly awaited: readonly number[]
    }
)
