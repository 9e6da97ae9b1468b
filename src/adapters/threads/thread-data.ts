/** What an engine's thread is started with: the options of a node, checked and with defaults. */

import type { MessagePort } from 'node:worker_threads'
import type { PastRunsOptions } from '../../engine/store/history/options.ts'
import type { MonitorSettings } from '../monitoring/monitor.ts'
import type { NetworkSettings } from '../network/open-network.ts'

/** The data of a new engine thread. */
export interface EngineThreadData {
  readonly port: MessagePort
  readonly nodeName?: string | undefined
  /** Undefined: a database, or memory only. */
  readonly dataDir: string | undefined
  /** The URL of a database. */
  readonly store: string | undefined
  /** How many processes may share the data directory, or the database; undefined: this one has all of it. */
  readonly slots: number | undefined
  /** The keys that the store is encrypted by, the newest first; undefined: it is plain. */
  readonly keys?: readonly string[] | undefined
  readonly durability: 'sync' | 'interval'
  readonly repair: boolean
  /** How past runs are kept, where it is not as usual. */
  readonly past: Partial<PastRunsOptions>
  /** Undefined: the node is alone. */
  readonly mesh: MeshSettings | undefined
  /** Undefined: none. */
  readonly monitor?: MonitorSettings | undefined
  /** Those that alerts may run. */
  readonly commands?: boolean | readonly string[] | undefined
}

/** The mesh options of the user, with defaults. */
export interface MeshSettings extends NetworkSettings {
  readonly replicas: number
  /** Undefined: the value in the data directory, or `spread`. */
  readonly ownership: 'spread' | 'single' | undefined
  readonly zone: string
  readonly weight: number
  readonly forgetAfterMs?: number | undefined
  readonly profile: 'local' | 'lan' | 'wan'
}

/** For the log of the node. A text by itself is a warning of the process. */
export interface LogLine {
  readonly line: string
}
