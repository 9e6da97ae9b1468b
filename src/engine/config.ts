/**
 * The tuning options and limits of engines and clients. Each module declares its own options, and this file holds the
 * defaults.
 */

import type { FreezeView } from '../model/task/controls/freeze.ts'
import type { applyChanges } from '../model/task/options/changes.ts'
import type { ZoneLookup } from '../model/task/schedule/zone.ts'
import type { Clock } from '../ports/clock.ts'
import type { Inbox } from '../ports/inbox.ts'
import type { Network } from '../ports/network.ts'
import type { Random } from '../ports/random.ts'
import type { Store } from '../ports/store.ts'
import type { StoreLease } from '../ports/store-lease.ts'
import { DEFAULT_MEMBERSHIP_OPTIONS } from '../protocols/membership/options.ts'
import { REPLICATION_DEFAULTS } from '../protocols/replication/options.ts'
import type { ClientOptions } from './client/proxy.ts'
import { SPACE_DEFAULTS } from './disk-space.ts'
import type { DispatcherOptions } from './dispatch/dispatcher.ts'
import type { ForwardedRunsOptions } from './dispatch/remote/forwarded-runs.ts'
import type { Mesh } from './mesh/mesh.ts'
import type { MeshOptions } from './mesh/mesh-contract.ts'
import type { CallsOptions } from './requests/call-services.ts'
import type { EngineContext } from './runs/context.ts'
import type { LifecycleOptions } from './runs/lifecycle/core.ts'
import { RUN_HISTORY_DEFAULTS } from './store/history/options.ts'
import type { TaskStoreOptions } from './store/task-store-contract.ts'
import type { DueLoaderOptions } from './timers/due-loader.ts'
import type { RecordTimersOptions } from './timers/record-timers.ts'

export interface EngineOptions {
  readonly store: TaskStoreOptions
  readonly timers: RecordTimersOptions
  readonly dueLoader: DueLoaderOptions
  readonly dispatcher: DispatcherOptions
  /** Options for runs that other engines in the mesh send to this node's workers. */
  readonly forwardedRuns: ForwardedRunsOptions
  readonly lifecycle: LifecycleOptions
  readonly calls: CallsOptions
  /** Used only if the node has a network. */
  readonly mesh: MeshOptions
  /**
   * Sizes the backlog's memory: the weight of the runs that it reads ahead, the number of its lanes, and a quarter of
   * its entries in memory. A higher value uses more memory but reads the store less often.
   */
  readonly backlogMax: number
  /**
   * A task counts towards `queueMax`, `backlogMax` and `loadedMax` once for each started unit of its payload. A node
   * derives the unit from its memory limit (adapters/system/memory-budget.ts).
   */
  readonly payloadUnitBytes: number
  /** New tasks are rejected when the disk has fewer free bytes than this reserve. */
  readonly freeBytesMin: number
  /** Caps the `freeBytesMin` reserve at this fraction of the disk size. */
  readonly freeShareMax: number
  /** The node's display name. Defaults to the node ID. */
  readonly name?: string | undefined
  /** The name of the database that stores the tasks. Undefined if tasks are stored on disk or in memory. */
  readonly database?: string | undefined
  /** A freeze that applies before the first run, unless the mesh was thawed after the freeze began. */
  readonly startupFreeze?: FreezeView | undefined
  /** The interval between housekeeping checks, such as free space and history retention, in ms. */
  readonly housekeepingMs: number
}

/** Below this many low-precision tasks per second, grouping would save less than the cost of an idle node. */
const GROUPED_FROM_RATE = 10

export const DEFAULT_OPTIONS: EngineOptions = {
  store: {
    /** The number of hash ranges. It must be a power of two, and cannot change after the store is created. */
    ranges: 256,
    journal: {
      durability: 'sync',
      intervalMs: 1000,
      segmentBytesMax: 16 * 1024 * 1024,
      segmentChangesMax: 65_536,
      lazyMs: 3,
      fullPatienceMs: 5000,
      idleMs: 5000,
      idleChangesMin: 1000,
      restMs: 1000,
    },
    history: {
      completedMax: 1000,
      completedMs: 3_600_000,
      completedTotalMax: 50_000,
      deadResultsMax: 10_000,
      deadMax: Number.POSITIVE_INFINITY,
      deadMs: 30 * 86_400_000,
      perTaskMax: 20,
    },
    past: RUN_HISTORY_DEFAULTS,
    requestWindowMs: 60_000,
    fullRetryMs: 1000,
    segmentsWaitingMax: 2,
    segmentMemoryMax: 32 * 1024 * 1024,
    replayBytesMax: 64 * 1024 * 1024,
    repair: false,
    isInDatabase: false,
    replicated: false,
    endedKeepMs: 86_400_000,
    endedBytesMax: 64 * 1024 * 1024,
  },
  timers: { sleepMsMax: 1000, sliceMax: 4096, sliceMs: 5, groupedFromRate: GROUPED_FROM_RATE },
  dueLoader: { aheadMs: 60_000, loadedMax: 250_000, pageMax: 500 },
  dispatcher: { queueMax: 100_000, inFlightBytesMax: 32 * 1024 * 1024 },
  forwardedRuns: { windowMax: 1024, announceMs: 50 },
  lifecycle: {
    lazyStartMs: 5,
    lazyStartMsMax: 100,
    openRunsMax: 1000,
    deadMs: 30 * 86_400_000,
    groupedFromRate: GROUPED_FROM_RATE,
    groupedCommitMs: 500,
  },
  backlogMax: 50_000,
  payloadUnitBytes: Number.POSITIVE_INFINITY,
  ...SPACE_DEFAULTS,
  housekeepingMs: 1000,
  mesh: {
    ...DEFAULT_MEMBERSHIP_OPTIONS,
    ownership: undefined,
    tasks: {
      replication: REPLICATION_DEFAULTS,
      patienceMs: 5000,
      firmMs: 500,
      orphanMs: 5000,
      /**
       * The mesh-wide Raft group. A dead leader is replaced as soon as the membership view shows its death, or
       * otherwise within 3 s.
       */
      epochs: {
        electionMs: 1500,
        heartbeatMs: 500,
        entriesMax: 1000,
        logMax: 5000,
        restAfterMs: 10_000,
        restMs: 60_000,
        copyMs: 2000,
        askAgainMs: 300,
      },
    },
    requests: {
      callDeadlineMs: 10_000,
      again: { firstMs: 20, maxMs: 500 },
      callsMax: 500_000,
      bytesMax: 256 * 1024 * 1024,
      skewMs: 60_000,
      link: { callsMax: 10_000, bytesMax: 64 * 1024 * 1024 },
    },
  },
  calls: { logTasksMax: 1000, logLinesMax: 200, waitersMax: 100_000 },
}

export const DEFAULT_CLIENT_OPTIONS: ClientOptions = {
  spares: 3,
  dialsMax: 16,
  returnMs: 2000,
  callDeadlineMs: 10_000,
  probeMs: 2000,
  silenceMs: 5000,
  peersMs: 30_000,
  unansweredMax: 200_000,
  unansweredBytesMax: 64 * 1024 * 1024,
  farewellMs: 1000,
}

// --- Engine ports

/** Copies the engine's data elsewhere (sql/mirror.ts), or deletes such a copy (sql/eraser.ts). */
export interface Mirror {
  /** Called with the ranges that the engine has acquired or released. */
  ownershipChanged(ranges: Iterable<number>): void
  /** Writes the last changes, but leaves longer work to a successor. Resolves after `timeoutMs` at the latest. */
  stop(timeoutMs: number, hasSuccessor: boolean): Promise<void>
}

export interface EnginePorts {
  readonly clock: Clock
  readonly random: Random
  /** Opened by the caller; the engine closes it when it stops. */
  readonly store: Store
  /** Writes a warning to the node's log. */
  readonly log?: ((line: string) => void) | undefined
  /** Set if the store is in a database. */
  readonly inbox?: Inbox | undefined
  /** Set if the store is in a database. */
  readonly lease?: StoreLease | undefined
  /** Set if the database has SQL views. The mirror is injected so that other nodes never load its code. */
  readonly startMirror?: ((context: EngineContext) => Mirror) | undefined
  /** The engine starts and stops the network. Without a network, the node is standalone. */
  readonly network?: Network | undefined
  /**
   * Required with `network`. The class is injected so that a standalone node never loads the mesh code, a third of the
   * total.
   */
  readonly Mesh?: typeof Mesh | undefined
  /**
   * The validation of `update()`. By default, the first update loads it, because it needs the schema library. An engine in
   * virtual time cannot wait for a module.
   */
  readonly applyChanges?: typeof applyChanges | undefined
  /** Set for a failover engine, which takes over the database slot of a stopped process. */
  readonly isStandIn?: true | undefined
  /** Creates a join token that admits one node and expires after `ttlMs`. */
  readonly makeToken?: ((ttlMs: number | undefined, meshId: string | undefined) => string) | undefined
  /** Returns the addresses at which this scheduler's standbys accept TCP clients. */
  readonly standbyAddresses?: (() => readonly string[]) | undefined
  /** The time zone rules used to compute occurrences. Defaults to the rules built into Node.js. */
  readonly zones?: ZoneLookup | undefined
}
