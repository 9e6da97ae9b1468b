/**
 * What the clients and handlers of a mesh observed: every call with its responses, every attempt with its node, and a
 * final inspection of the replicas. The task checkers use only this and the faults in MeshHistory.
 *
 * Times named `at` are on the monotonic clock. Times with `wall` in their names are epoch milliseconds.
 */

import type { RangeInspection } from '../../../src/engine/mesh/ranges/range-inspection.ts'
import type { Explanation, RunView } from '../../../src/model/task/views.ts'
import { getOrCreateTaskLog } from '../../history.ts'
import type { AuditHistory } from '../audit/audit-history.ts'
import type { CollectionSizes } from '../collections.ts'
import type { DecisionHistory } from '../decisions/decision-history.ts'
import type { FlowHistory } from '../flow/flow-history.ts'
import type { NodeSample } from '../gauges.ts'
import type { OutdatedZoneRule } from '../outdated-zones.ts'
import type { StepHistory } from '../steps/step-history.ts'
import type { TimingHistory } from '../timing/timing-history.ts'
import type { MeshTaskLog } from './mesh-op.ts'

/** One node's report about one range. */
export interface Inspection extends RangeInspection {
  readonly node: number
  readonly range: number
}

/** A run's outcome, as the task's owner reported it in an event. */
interface RunEndEvent extends Pick<RunView, 'state' | 'result'> {
  readonly at: number
  readonly node: number
  readonly runId: string
}

/** A change of a node's wall clock. From `at` onwards, the clock shows the true time plus `ms`. */
interface ClockSkew {
  readonly at: number
  readonly node: number
  readonly ms: number
}

/** A node's collection sizes, sampled in the idle period at the end of an hour. */
export interface HourlySample {
  readonly at: number
  readonly node: number
  readonly boot: number
  readonly collections: CollectionSizes
}

export class TaskHistory {
  /** The log of each task, by task ID. */
  readonly stories = new Map<string, MeshTaskLog>()
  /** Worker connections that were lost while the engine was running. */
  readonly workerLosses: { readonly at: number; readonly node: number }[] = []
  readonly skews: ClockSkew[] = []
  /** Outcomes reported by events. They are recorded only in simulations with strict tasks. */
  readonly accepted: RunEndEvent[] = []
  /** The outdated time zone rules that some nodes used, and until when. */
  readonly outdatedZoneRules: { readonly rule: OutdatedZoneRule; to: number }[] = []
  /** The true wall clock minus the monotonic clock. */
  readonly wallOffset: number
  /** When the clients started making calls. */
  beganAt = Number.POSITIVE_INFINITY
  /** The latest inspection of every range on every running node. */
  inspections: readonly Inspection[] = []
  /** The history of the workflow workload, if it is enabled. */
  steps: StepHistory | undefined
  /** The history of the flow-control workload, if it is enabled. */
  flow: FlowHistory | undefined
  audit: AuditHistory | undefined
  decisions: DecisionHistory | undefined
  timing: TimingHistory | undefined
  /** The run history as read from one node at the end, or undefined if the read failed. */
  pastRuns: readonly RunView[] | undefined
  /** The results of `explain` for a sample of runs, by run ID. */
  explanations: ReadonlyMap<string, Explanation> = new Map()
  /** When all ranges were found to have converged, if ever. */
  convergedAt: number | undefined
  /** The ranges that had not converged in time, with the reasons. */
  unconvergedRanges: ReadonlyMap<number, string> = new Map()
  /**
   * The ranges whose replicas did not converge in time under continuing load, with the reasons. Only high-load
   * simulations check this.
   */
  laggingRanges: ReadonlyMap<number, string> = new Map()
  /** Two resource samples per node, taken some time apart after the mesh became idle. */
  readonly gauges: NodeSample[] = []
  /** Hourly samples of each running node, in multi-hour simulations. */
  readonly hours: HourlySample[] = []
  /** When the calls had finished and the membership views had settled. */
  settledAt: number | undefined

  constructor(wallOffset: number) {
    this.wallOffset = wallOffset
  }

  taskLog(id: string, loose = false): MeshTaskLog {
    return getOrCreateTaskLog(this.stories, id, loose)
  }

  /** Converts true wall-clock time to monotonic time. */
  toMonotonic(wall: number): number {
    return wall - this.wallOffset
  }

  /**
   * Returns when the clock offset `skews[at]` was replaced by that node's next offset, or undefined if it never was.
   */
  skewEnd(at: number): number | undefined {
    const node = this.skews[at]?.node
    return this.skews.find((each, i) => i > at && each.node === node)?.at
  }

  /** Returns a node's wall-clock reading at the monotonic time `at`. */
  wallClockOf(node: number, at: number): number {
    const last = this.skews.findLast(skew => skew.node === node && skew.at <= at)
    return at + this.wallOffset + (last?.ms ?? 0)
  }

  /** Returns a lower bound on all nodes' wall-clock readings in the interval. */
  lowestWall(since: number, until: number): number {
    const shown = this.skews.filter((skew, i) => skew.at <= until && (this.skewEnd(i) ?? until) >= since)
    return since + this.wallOffset + Math.min(0, ...shown.map(({ ms }) => ms))
  }

  /**
   * Returns an upper bound on all nodes' wall-clock readings up to `at`. A new owner can inherit such a time from its
   * predecessor.
   */
  highestWall(at: number): number {
    const shown = this.skews.filter(skew => skew.at <= at).map(({ ms }) => ms)
    return at + this.wallOffset + Math.max(0, ...shown)
  }
}
