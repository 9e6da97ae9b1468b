/** The startup data of an engine thread: the node's options after validation, with defaults applied. */

import type { MessagePort } from 'node:worker_threads'
import type { RunHistoryOptions } from '../../engine/store/history/options.ts'
import type { FreezeView } from '../../model/task/controls/freeze.ts'
import type { MonitorSettings } from '../monitoring/monitor.ts'
import type { NetworkSettings } from '../network/open-network.ts'

/** The `workerData` of an engine thread. */
export interface EngineThreadData {
  readonly port: MessagePort
  readonly nodeName?: string | undefined
  /** Undefined if the node stores its data in a database or in memory. */
  readonly dataDir: string | undefined
  /** The URL of a database. */
  readonly store: string | undefined
  /** Whether the application thread answers password requests (store-password.ts). */
  readonly hasStorePassword?: boolean | undefined
  /** Whether the engine maintains the SQL views. */
  readonly sql?: boolean | undefined
  /** The freeze that the `startFrozen` option requests. */
  readonly startupFreeze?: FreezeView | undefined
  /** The `slots` option: how many processes may share the data directory or database. */
  readonly slots: number | undefined
  /** The encryption keys, newest first. Undefined if the store is not encrypted. */
  readonly keys?: readonly string[] | undefined
  readonly durability: 'sync' | 'interval'
  readonly repair: boolean
  /** The `maxMemory` option, in bytes. */
  readonly maxMemory?: number | undefined
  /** Overrides for the run history's retention. */
  readonly past: Partial<RunHistoryOptions>
  /** The value of `keep.deadLetters`. */
  readonly deadMax?: number | undefined
  /** Undefined for a standalone node. */
  readonly mesh: MeshSettings | undefined
  /** How long the calls of a client wait for a scheduler. */
  readonly waitMs?: number | undefined
  /** The `defer` option. */
  readonly defers?: boolean | undefined
  /** Undefined if the monitoring server is disabled. */
  readonly monitor?: MonitorSettings | undefined
  /** The shell commands that alerts may run. */
  readonly commands?: boolean | readonly string[] | undefined
}

/** The mesh options, with defaults applied. */
export interface MeshSettings extends NetworkSettings {
  readonly previousName?: string | undefined
  readonly replicas: number
  /** How many instances of a shared database hold a slot. It is Infinity if all of them do. */
  readonly schedulers?: number | undefined
  /** Defaults to the stored value, or else `spread`. */
  readonly ownership: 'spread' | 'single' | undefined
  readonly partitions?: 'majority' | 'available' | undefined
  readonly zone: string
  readonly weight: number
  readonly forgetAfterMs?: number | undefined
  readonly profile: 'local' | 'lan' | 'wan'
}

/** A message for the node's log. A bare string message is emitted as a process warning instead. */
export interface LogLine {
  readonly line: string
}
