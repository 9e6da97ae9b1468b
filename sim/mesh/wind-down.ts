/**
 * The final phase of a simulation with tasks. After the faults end, it lets the mesh settle, and collects the data that
 * the checkers need from each node.
 */

import { QUARANTINE_WAIT_MS_MAX } from '../../src/engine/runs/crashes/quarantine.ts'
import { SimulatedProcess } from '../process.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import { findUnconvergedRanges } from './checkers/convergence.ts'
import { firstMemberLossAt } from './checkers/fault-queries.ts'
import { type EngineNode, RANGES } from './engine-node.ts'
import { type NodeSample, sampleNode } from './gauges.ts'
import type { MeshHistory } from './history.ts'
import { fetchExplanations, fetchRunHistory } from './run-history.ts'
import type { MeshWorkloads } from './tasks/mesh-tasks.ts'
import type { Inspection, TaskHistory } from './tasks/task-history.ts'

export const WIND_DOWN_WAIT_MS = 60_000
/** Time limit for the membership views to settle, which includes declaring lost members gone. */
const SETTLE_MS_MAX = 120_000
/** The views count as settled after this long without a change. */
const QUIET_PERIOD_MS = 5000
/** Time limit, after the views settle, for each range to have one owner and equal replicas. */
const CONVERGE_MS_MAX = 10_000
/** Time limit, after the views agree, for a partitioned node to catch up while calls continue. */
const CATCH_UP_MS_MAX = 15_000
/** Time limit for former replicas to delete their records. */
const CLEANUP_MS_MAX = 45_000
/** Maximum number of runs for which `explain` is called at the end. */
const EXPLAINED_RUNS_MAX = 40
/** Time limit for the queues to drain, once no run is quarantined. */
const BACKLOG_DRAIN_MS_MAX = 63_000
/** Time allowed for the last due tasks to run. */
const FINAL_RUNS_MS = 32_000
/**
 * A run without progress for this long counts as stuck. The engine may legitimately delay a run by up to a minute,
 * after a cancellation or a crash.
 */
const STALL_MS = 75_000
/** Runs that keep making progress without finishing are reported after this long. */
const FINISH_MS_MAX = 600_000

interface WindDownParts {
  readonly clock: VirtualClock
  readonly trace: Trace
  readonly history: MeshHistory
  readonly nodes: readonly EngineNode[]
  readonly users: MeshWorkloads
  /** Advances time until the predicate is true. Returns false if the limit is reached first. */
  runUntil(predicate: () => boolean, limitMs: number): Promise<boolean>
  /** Like `runUntil`, but throws if the limit is reached. */
  until(what: string, predicate: () => boolean, limitMs: number): Promise<void>
}

export class WindDown {
  readonly #parts: WindDownParts

  constructor(parts: WindDownParts) {
    this.#parts = parts
  }

  /**
   * Waits for pending calls, range transfers and due tasks. It only records the results, and leaves failures to the
   * checkers.
   */
  async run(tasks: TaskHistory, isRush: boolean): Promise<void> {
    const { clock, history, trace } = this.#parts
    if (isRush) {
      const { apart, tookMs } = await this.#waitForConvergence(tasks, CATCH_UP_MS_MAX)
      tasks.laggingRanges = apart
      history.recordMax('catching up max, ms', Math.ceil(tookMs))
    }
    this.#parts.users.stopNewCalls()
    const answered = (): Promise<boolean> =>
      this.#parts.runUntil(() => this.#parts.users.openCount === 0, WIND_DOWN_WAIT_MS)
    const isAnswered = (await answered()) || ((await this.#recoverRaftQuorum()) && (await answered()))
    if (!isAnswered) history.count('calls never answered', this.#parts.users.openCount)
    await this.#detectCorruption()
    const quietFor = (): number => clock.monotonic() - (history.views.at(-1)?.at ?? 0)
    // An unreachable member stays in its replica lists until it is declared gone, so placement is not final before
    // then.
    const isAnybodyAway = (): boolean => {
      const seen = this.#parts.nodes.find(node => node.isUp)?.membership?.view.stores ?? []
      return seen.some(({ state }) => state === 'away')
    }
    await this.#parts.runUntil(() => quietFor() >= QUIET_PERIOD_MS && !isAnybodyAway(), SETTLE_MS_MAX)
    tasks.settledAt = clock.monotonic()
    trace.note('the views are at rest')
    const { apart, tookMs } = await this.#waitForConvergence(tasks, CONVERGE_MS_MAX)
    tasks.unconvergedRanges = apart
    if (apart.size === 0 && tasks.inspections.length > 0) {
      tasks.convergedAt = clock.monotonic()
      history.recordMax('convergence max, ms', Math.ceil(tookMs))
    }
    // A node is not idle just after a restart, because it executes the runs of its downtime together.
    await clock.advanceTo((history.starts.at(-1)?.at ?? 0) + CATCH_UP_MS_MAX)
    tasks.gauges.push(...(await this.#sampleNodes()))
    const isQuarantineEmpty = (): boolean => !this.#parts.nodes.some(node => node.hasQuarantinedRuns)
    await this.#parts.until('an empty quarantine', isQuarantineEmpty, QUARANTINE_WAIT_MS_MAX)
    await this.#drainBacklog(tasks.gauges)
    await clock.runUntil(() => history.faults.length > 0, FINAL_RUNS_MS)
    tasks.gauges.push(...(await this.#sampleNodes()))
    await this.#finishRuns(tasks.settledAt)
    const until = tasks.settledAt + CLEANUP_MS_MAX
    for (;;) {
      tasks.inspections = await this.#inspectRanges()
      if (findUnconvergedRanges(tasks.inspections, true).size === 0 || clock.monotonic() >= until) break
      await clock.advanceBy(2000)
    }
    await this.#readRunHistory(tasks)
  }

  /** Waits until every long run has finished or is stuck, so that the checkers never have to guess how long a run needs. */
  async #finishRuns(settledAt: number): Promise<void> {
    const { clock, history, users } = this.#parts
    while (history.faults.length === 0 && clock.monotonic() < settledAt + FINISH_MS_MAX) {
      const idleMs = clock.monotonic() - Math.max(settledAt, users.progressAt)
      if (idleMs >= (users.isPending ? STALL_MS : QUIET_PERIOD_MS)) break
      await clock.advanceBy(1000)
    }
    let isOver = false
    void users.end().finally(() => {
      isOver = true
    })
    await this.#parts.until('the final reads', () => isOver, WIND_DOWN_WAIT_MS)
  }

  /** Runs the operator's recovery command, because a wiped disk may have belonged to the only Raft voter. */
  async #recoverRaftQuorum(): Promise<boolean> {
    let recovered: boolean | undefined
    const act = async (): Promise<boolean> => {
      for (const node of this.#parts.nodes) if (node.isUp && (await node.recover())) return true
      return false
    }
    act().then(is => {
      recovered = is
    })
    await this.#parts.runUntil(() => recovered !== undefined, WIND_DOWN_WAIT_MS)
    if (recovered !== true) return false
    const { history } = this.#parts
    history.count('recovered')
    // Record the outage as a fault, because strict tasks have been blocked since the disk was lost.
    const from = firstMemberLossAt(history) ?? history.now
    history.injectedFaults.push({ fault: 'lost votes', nodes: [], others: [], from, to: history.now })
    return true
  }

  /** Reads every record, so that an engine with a corrupt record detects it and restarts before the checks. */
  async #detectCorruption(): Promise<void> {
    const incarnations = (): string => this.#parts.nodes.map(({ life }) => life).join()
    const isThere = (node: EngineNode): boolean => node.isRetired || node.life !== undefined
    for (let before = ''; before !== incarnations(); ) {
      before = incarnations()
      await this.#inspectRanges()
      await this.#parts.runUntil(() => this.#parts.nodes.every(isThere), WIND_DOWN_WAIT_MS)
    }
  }

  /** Polls until each range has been seen converged once. Returns the ranges that never were, with the reasons. */
  async #waitForConvergence(
    tasks: TaskHistory,
    limitMs: number,
  ): Promise<{ readonly apart: Map<number, string>; readonly tookMs: number }> {
    const { clock, history } = this.#parts
    const from = clock.monotonic()
    const converged = new Set<number>()
    let apart = new Map<number, string>()
    for (;;) {
      tasks.inspections = await this.#inspectRanges()
      const now = findUnconvergedRanges(tasks.inspections, false, tasks.flow?.waitingIn(tasks.inspections))
      for (let range = 0; range < RANGES; range++) if (!now.has(range)) converged.add(range)
      apart = new Map([...now].filter(([range]) => !converged.has(range)))
      const tookMs = clock.monotonic() - from
      const isOver = tasks.inspections.length === 0 || history.faults.length > 0 || tookMs >= limitMs
      if (converged.size === RANGES || isOver) return { apart, tookMs }
      await clock.advanceBy(500)
    }
  }

  /** Inspects every range on every running node. */
  async #inspectRanges(): Promise<Inspection[]> {
    const found: Inspection[] = []
    const open = new Set<{ readonly node: EngineNode; readonly life: number | undefined }>()
    for (const node of this.#parts.nodes.filter(each => each.isUp)) {
      node.checkCounts()
      for (let range = 0; range < RANGES; range++) {
        const request = { node, life: node.life }
        open.add(request)
        node
          .inspect(range)
          .then(each => {
            if (each !== undefined) found.push({ node: node.number, range, ...each })
          })
          .finally(() => open.delete(request))
      }
    }
    // An engine that stops on a corrupt record never responds.
    const isOver = (): boolean => [...open].every(({ node, life }) => node.life !== life)
    await this.#parts.until('a look at all ranges', isOver, WIND_DOWN_WAIT_MS)
    return found
  }

  /** Waits until no run is queued, because the last run to start may need all of `FINAL_RUNS_MS`. */
  async #drainBacklog(first: readonly NodeSample[]): Promise<void> {
    const { clock, history } = this.#parts
    const until = clock.monotonic() + BACKLOG_DRAIN_MS_MAX
    for (let gauges = first; gauges.some(({ queued }) => queued > 0); gauges = await this.#sampleNodes()) {
      if (clock.monotonic() >= until || history.faults.length > 0) return
      await clock.advanceBy(3000)
    }
  }

  /** Samples the resource usage and backlog of every running node. */
  async #sampleNodes(): Promise<NodeSample[]> {
    const { clock, trace, history } = this.#parts
    const clientProcess = new SimulatedProcess(clock, trace)
    const gauges: NodeSample[] = []
    let left = 0
    for (const node of this.#parts.nodes.filter(each => each.isUp)) {
      left++
      sampleNode(node, clientProcess, text => history.fault(text))
        .then(each => each !== undefined && gauges.push(each))
        .finally(() => left--)
    }
    await this.#parts.until('the state of all nodes', () => left === 0, WIND_DOWN_WAIT_MS)
    return gauges
  }

  async #readRunHistory(tasks: TaskHistory): Promise<void> {
    const { clock, trace, history } = this.#parts
    const node = this.#parts.nodes.find(each => each.isUp)
    if (node === undefined) return
    const clientProcess = new SimulatedProcess(clock, trace)
    let isOver = false
    fetchRunHistory(node, clientProcess, text => history.fault(text)).then(runs => {
      tasks.pastRuns = runs
      isOver = true
    })
    await this.#parts.until('the past runs', () => isOver, WIND_DOWN_WAIT_MS)
    const runs = [...tasks.stories.values()].flatMap(({ attempts }) => attempts.map(({ runId }) => runId))
    isOver = false
    fetchExplanations(node, clientProcess, [...new Set(runs)].slice(0, EXPLAINED_RUNS_MAX), text =>
      history.fault(text),
    ).then(explanations => {
      tasks.explanations = explanations
      isOver = true
    })
    await this.#parts.until('the explanations', () => isOver, WIND_DOWN_WAIT_MS)
  }
}
