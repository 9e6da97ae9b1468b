/**
 * Every knob and limit of an engine, and of a client, with its default: the rooms declare what they need, the values stand here. Each
 * says its unit, and what raising and lowering it costs.
 */

import type { Zones } from '../model/task/schedule/zone.ts'
import type { Clock } from '../ports/clock.ts'
import type { Network } from '../ports/network.ts'
import type { Random } from '../ports/random.ts'
import type { Store } from '../ports/store.ts'
import { DEFAULT_MEMBERSHIP_OPTIONS } from '../protocols/membership/options.ts'
import { REPLICATION_DEFAULTS } from '../protocols/replication/options.ts'
import type { DispatcherOptions } from './dispatch/dispatcher.ts'
import type { ForwardedRunsOptions } from './dispatch/forwarded-runs.ts'
import type { ClientOptions } from './mesh/client/proxy.ts'
import type { Mesh, MeshOptions } from './mesh/mesh.ts'
import type { CallsOptions } from './requests/calls.ts'
import type { LifecycleOptions } from './runs/lifecycle/core.ts'
import { PAST_RUNS_DEFAULTS } from './store/history/options.ts'
import type { TaskStoreOptions } from './store/task-store.ts'
import type { DueLoaderOptions } from './timers/due-loader.ts'
import type { RecordTimersOptions } from './timers/record-timers.ts'

export interface EngineOptions {
  readonly store: TaskStoreOptions
  readonly timers: RecordTimersOptions
  readonly dueLoader: DueLoaderOptions
  readonly dispatcher: DispatcherOptions
  /** Runs of other engines' tasks, in a mesh. */
  readonly forwardedRuns: ForwardedRunsOptions
  readonly lifecycle: LifecycleOptions
  readonly calls: CallsOptions
  /** Of a node with a network. */
  readonly mesh: MeshOptions
  /** Most due records that wait in memory for room in the queue. More: more memory, fewer reads of the index. */
  readonly backlogMax: number
  /** New work is refused below this much free space, bytes. More: earlier; less: the disk itself says so, later. */
  readonly freeBytesMin: number
  /** But never more than this share of the disk. */
  readonly freeShareMax: number
  /** What people call this node; undefined: by its id. */
  readonly name?: string | undefined
  /** The name of the database that has the tasks; undefined: a disk or memory. */
  readonly database?: string | undefined
  /** How often free space, age of kept runs and the like are looked at, ms. */
  readonly housekeepingMs: number
}

export const DEFAULT_OPTIONS: EngineOptions = {
  store: {
    /** A power of two, fixed when the store is made. */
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
      deadMax: 10_000,
      deadMs: 30 * 86_400_000,
      perTaskMax: 20,
    },
    past: PAST_RUNS_DEFAULTS,
    requestWindowMs: 60_000,
    fullRetryMs: 1000,
    segmentsWaitingMax: 2,
    repair: false,
    isInDatabase: false,
    replicated: false,
    endedKeepMs: 86_400_000,
    endedBytesMax: 64 * 1024 * 1024,
  },
  timers: { sleepMsMax: 1000, sliceMax: 4096, sliceMs: 5 },
  dueLoader: { aheadMs: 60_000, loadedMax: 250_000, pageMax: 500 },
  dispatcher: { queueMax: 100_000, inFlightBytesMax: 32 * 1024 * 1024 },
  forwardedRuns: { windowMax: 256, announceMs: 50 },
  lifecycle: { lazyStartMs: 5, lazyStartMsMax: 100, openRunsMax: 1000, deadMs: 30 * 86_400_000 },
  backlogMax: 50_000,
  freeBytesMin: 128 * 1024 * 1024,
  freeShareMax: 0.25,
  housekeepingMs: 1000,
  mesh: {
    ...DEFAULT_MEMBERSHIP_OPTIONS,
    ownership: undefined,
    tasks: {
      replication: REPLICATION_DEFAULTS,
      patienceMs: 5000,
      firmMs: 500,
      orphanMs: 5000,
      /** The group of the mesh: a leader that dies is replaced at once where the view shows it, else in up to 3 s. */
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
      again: { firstMs: 20, mostMs: 500 },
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

// --- The ports of an engine.

export interface EnginePorts {
  readonly clock: Clock
  readonly random: Random
  /** Opened by the caller; the engine closes it when it stops. */
  readonly store: Store
  /** Not started yet; the engine starts and stops it. Without one the node is alone. */
  readonly network?: Network | undefined
  /** Comes with a network: who is alone loads nothing of it, which is a third of all. */
  readonly Mesh?: typeof Mesh | undefined
  /** It goes on in the place of a process that is gone. */
  readonly isStandIn?: true | undefined
  /** A join token of the network, for one node and for ttlMs. */
  readonly makeToken?: ((ttlMs: number | undefined) => string) | undefined
  /** The rules of time zones that next instants are computed by. Default: those of this Node. */
  readonly zones?: Zones | undefined
}
