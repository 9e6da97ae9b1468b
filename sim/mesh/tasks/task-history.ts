/**
 * TaskHistory: the observations of a mesh's clients and handlers: each call with all its answers, each attempt with its
 * node, and a last look at the stores. Together with the faults (MeshHistory) the checkers of tasks know nothing else.
 *
 * Instants named `at` are on the monotonic clock; those with `wall` in their names are epoch ms.
 */

import type { RangeInspection } from '../../../src/engine/mesh/ranges/ranges.ts'
import type { Explanation, RunView } from '../../../src/model/task/views.ts'
import { storyIn } from '../../history.ts'
import type { AuditHistory } from '../audit/audit-history.ts'
import type { Collections } from '../collections.ts'
import type { FlowHistory } from '../flow/flow-history.ts'
import type { Gauge } from '../gauges.ts'
import type { OldRule } from '../old-rules.ts'
import type { StepHistory } from '../steps/step-history.ts'
import type { TimingHistory } from '../timing/timing-history.ts'
import type { MeshStory } from './mesh-op.ts'

/** One node's report about one range. */
export interface Inspection extends RangeInspection {
  readonly node: number
  readonly range: number
}

/** The end of a run, as the node that acts for its task told its users: it counts. */
interface AcceptedEnd extends Pick<RunView, 'state' | 'result'> {
  readonly at: number
  readonly node: number
  readonly runId: string
}

/** A change of a node's wall clock: from `at` on it shows the true time plus so many ms. */
interface Skew {
  readonly at: number
  readonly node: number
  readonly ms: number
}

/** The entries of a node's collections at the end of an hour, when users had nothing open. */
export interface Hour {
  readonly at: number
  readonly node: number
  readonly boot: number
  readonly collections: Collections
}

export class TaskHistory {
  readonly stories = new Map<string, MeshStory>()
  /** Connections of workers that were lost while the engine lived. */
  readonly workerLosses: { readonly at: number; readonly node: number }[] = []
  readonly skews: Skew[] = []
  /** Only where there are strict tasks. */
  readonly accepted: AcceptedEnd[] = []
  /** Old zone data of some nodes, and until when they had them. */
  readonly oldRules: { readonly rule: OldRule; to: number }[] = []
  /** The true wall clock minus the monotonic clock. */
  readonly wallOffset: number
  /** From when on clients made calls. */
  beganAt = Number.POSITIVE_INFINITY
  /** The last look at all ranges of all running nodes; empty: the engines do not report them. */
  inspections: readonly Inspection[] = []
  /** Undefined: no handler has steps. */
  steps: StepHistory | undefined
  /** Undefined: no handler has limits, and no task is in order. */
  flow: FlowHistory | undefined
  audit: AuditHistory | undefined
  timing: TimingHistory | undefined
  /** At the end, as a user gets them from one node; undefined: none answered. */
  pastRuns: readonly RunView[] | undefined
  /** Of some runs that handlers had, by their ids. */
  explanations: ReadonlyMap<string, Explanation> = new Map()
  /** When a look showed that all ranges had converged; undefined: none did. */
  convergedAt: number | undefined
  /** The ranges that had not converged in time, with the reasons. */
  apart: ReadonlyMap<number, string> = new Map()
  /** The same for the time after the end of the faults, while users went on; only for a rush. */
  behind: ReadonlyMap<number, string> = new Map()
  /** The open work of each node once all was at rest: measured twice, some time apart. */
  readonly gauges: Gauge[] = []
  /** For each hour and each running node; only in runs of hours. */
  readonly hours: Hour[] = []
  /** From when on there was nothing left to do but to converge. */
  settledAt: number | undefined

  constructor(wallOffset: number) {
    this.wallOffset = wallOffset
  }

  story(id: string, loose = false): MeshStory {
    return storyIn(this.stories, id, loose)
  }

  /** The true monotonic instant of a wall instant. */
  atOf(wall: number): number {
    return wall - this.wallOffset
  }

  /** When the clock with this skew was set again; undefined: it was not. */
  skewEnd(at: number): number | undefined {
    const node = this.skews[at]?.node
    return this.skews.find((each, i) => i > at && each.node === node)?.at
  }

  /** The time on the clock of a node. */
  wallOf(node: number, at: number): number {
    const last = this.skews.findLast(skew => skew.node === node && skew.at <= at)
    return at + this.wallOffset + (last?.ms ?? 0)
  }

  /** The earliest wall time by which a node may have acted in the span. */
  lowestWall(since: number, until: number): number {
    const shown = this.skews.filter((skew, i) => skew.at <= until && (this.skewEnd(i) ?? until) >= since)
    return since + this.wallOffset + Math.min(0, ...shown.map(({ ms }) => ms))
  }

  /** The latest wall time by which a node may have acted, up to `at`: its own, or that of one it took over from. */
  highestWall(at: number): number {
    const shown = this.skews.filter(skew => skew.at <= at).map(({ ms }) => ms)
    return at + this.wallOffset + Math.max(0, ...shown)
  }
}
