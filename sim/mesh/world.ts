/**
 * Drives a mesh simulation. The nodes run under faults for some virtual minutes. The faults then end, and the nodes
 * must agree on one view in bounded time, settle, and shut down gracefully. run.ts then runs the checkers.
 */

import type { MeshOptions } from '../../src/engine/mesh/mesh-contract.ts'
import { streamOf } from '../../src/ports/random.ts'
import { DEFAULT_MEMBERSHIP_OPTIONS } from '../../src/protocols/membership/options.ts'
import { suspicionMsMax, suspicionMsMin, TIMINGS } from '../../src/protocols/membership/timings.ts'
import { type MemberView, stateSeverity } from '../../src/protocols/membership/view.ts'
import { SimulatedSwitch } from '../network/switch.ts'
import type { StoreHook } from '../process.ts'
import type { SeededRandom } from '../seeded-random.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import { watchCommits } from './commit-watch.ts'
import { EngineNode } from './engine-node.ts'
import { FAULT_COOLDOWN_MS, GONE_AFTER_MS } from './fault-schedule.ts'
import type { MeshFaultContext, PlannedFault } from './faults/fault.ts'
import { getMeshFault } from './faults/index.ts'
import type { MeshHistory } from './history.ts'
import { runHours } from './hours.ts'
import type { MeshNode } from './node.ts'
import { NodeStates } from './node-states.ts'
import { describeTopology, type MeshPlan, type NodePlan } from './planner.ts'
import { MeshWorkloads } from './tasks/mesh-tasks.ts'
import type { PlannedCall } from './tasks/planned-calls.ts'
import { TaskHistory } from './tasks/task-history.ts'
import { GroundTruth } from './truth.ts'
import { WIND_DOWN_WAIT_MS, WindDown } from './wind-down.ts'
import { ineffectiveFaults } from './work.ts'

const BOOTSTRAP_TIMEOUT_MS = 120_000
const STOP_MS_MAX = 30_000
/** A frame that takes at least this long is recorded as congestion. A call waits equally long for its write quorum. */
const CONGESTION_THRESHOLD_MS = 5000

interface WorldPorts {
  readonly clock: VirtualClock
  readonly trace: Trace
  readonly history: MeshHistory
  readonly random: SeededRandom
  readonly storeHook: StoreHook | undefined
}

export class MeshWorld {
  readonly #plan: MeshPlan
  readonly #ports: WorldPorts
  readonly #switch: SimulatedSwitch
  readonly #nodes: readonly EngineNode[]
  readonly #truth: GroundTruth
  readonly #states: NodeStates
  readonly #faultContext: MeshFaultContext
  readonly #activeFaults = new Set<() => void>()
  readonly #workloads: MeshWorkloads | undefined
  readonly #latestViews = new Map<number, MemberView>()
  /**
   * Declaring a member unreachable is a false alarm if the member has been healthy for this long. The time covers the
   * failure detector's longest timeout plus the gossip delay.
   */
  readonly falseAlarmWindowMs: number
  /**
   * Time limit for agreeing on one view after the faults end. It covers failure detection, reconnect backoff and
   * gossip.
   */
  readonly #agreeMsMax: number
  #isHealed = false

  constructor(plan: MeshPlan, ports: WorldPorts) {
    const { clock, random, trace, history, storeHook } = ports
    this.#plan = plan
    this.#ports = ports
    const timings = TIMINGS[plan.profile]
    const suspicionMs = suspicionMsMax(timings, plan.nodes.length)
    this.falseAlarmWindowMs = suspicionMs + 20 * timings.probeMs
    this.#agreeMsMax = this.falseAlarmWindowMs + 2 * plan.nodes.length * timings.probeMs + 20_000
    this.#switch = new SimulatedSwitch(
      { clock, random: random.fork('switch') },
      { conditions: plan.conditions },
    )
    this.#switch.onInFlight = (sentAt, until) => this.#recordCongestion(sentAt, until)
    const hasStrict = plan.tasks?.hasStrict === true || plan.tasks?.hasTiming === true
    const hosts = plan.nodes.map((_, number) => this.#switch.host(`n${number}`))
    const addresses = hosts.map(host => host.address)
    this.#nodes = hosts.map(
      (host, number) =>
        new EngineNode(
          number,
          {
            clock,
            trace,
            history,
            host,
            random: random.fork(`node ${number}`),
            storeHook,
            hasStrict,
            capacities: plan.capacities,
          },
          isFirstStore => this.#optionsOf(plan.nodes[number] as NodePlan, number, addresses, isFirstStore),
          {
            changed: (node, isNew) => this.#nodeChanged(node, isNew),
            viewChanged: (node, view) => this.#viewChanged(node, view),
            ready: ({ number }) => {
              this.#states.update()
              this.#workloads?.nodeReady(number)
            },
            ended: ({ number }, powerCut) => this.#workloads?.nodeEnded(number, powerCut),
            paused: ({ number }, paused) => this.#workloads?.nodePaused(number, paused),
            lagged: ({ number }, ms) => this.#workloads?.nodeLagged(number, ms),
          },
        ),
    )
    for (const [number, { isReserve }] of plan.nodes.entries())
      if (isReserve === true) this.#nodes[number]?.retire(true)
    if (plan.tasks !== undefined) {
      const tasks = new TaskHistory(clock.wallOffset)
      history.tasks = tasks
      const own = { clock, trace, history, tasks, random: random.fork('tasks'), nodes: this.#nodes }
      this.#workloads = new MeshWorkloads(plan.tasks, { ...own, tenants: plan.capacities?.tenants })
    }
    const heldMsMax = suspicionMsMin(timings, plan.nodes.length)
    this.#truth = new GroundTruth(
      this.#switch,
      this.#nodes,
      this.falseAlarmWindowMs,
      timings.ackMs / 3,
      heldMsMax,
    )
    this.#states = new NodeStates(this.#nodes, this.#truth, history)
    this.#faultContext = {
      clock,
      trace,
      history,
      random: random.fork('faults'),
      nodes: this.#nodes,
      night: plan.tasks?.night,
      disturb: (from, to, disturbance) => {
        const end = this.#switch.disturb(hostsOf(from), hostsOf(to), disturbance)
        this.#updateNodeHealth()
        return () => {
          end()
          this.#updateNodeHealth()
        }
      },
      loseWorker: (node, dies) => this.#workloads?.loseWorker(node.number, dies) ?? (() => {}),
      nodesOf: numbers => (numbers ?? []).map(number => this.#nodes[number] as MeshNode),
    }
  }

  /** The calls that clients have made so far. */
  get calls(): readonly PlannedCall[] {
    return this.#workloads?.calls ?? []
  }

  run(faultsMs: number): Promise<void> {
    const stopWatching = watchCommits(this.#nodes, this.#ports.history)
    return this.#runPhases(faultsMs).finally(stopWatching)
  }

  async #runPhases(faultsMs: number): Promise<void> {
    const { clock, trace, history } = this.#ports
    const { nodes, strikes, isEarly } = this.#plan
    const startedAt = clock.monotonic()
    const faults = new Set(strikes.map(({ fault }) => fault))
    trace.note(
      `${describeTopology(this.#plan)}, ${strikes.length} strikes of ${[...faults].join(' ') || 'nothing'}`,
    )
    for (const [number, { startAtMs, isReserve }] of nodes.entries()) {
      if (isReserve !== true) clock.setTimer(startAtMs, () => this.#nodes[number]?.start())
    }
    if (!isEarly)
      await this.#runUntilOrThrow('the mesh is founded', () => this.#viewsAgree(), BOOTSTRAP_TIMEOUT_MS)
    this.#workloads?.start()
    for (const strike of strikes) clock.setTimer(strike.atMs, () => this.#injectFault(strike))
    await this.#runFaults(faultsMs)
    await this.#repeatIneffectiveFaults()
    if (history.faults.length > 0) return
    this.#heal()
    // Wait for the frames that were sent while a link was slow, because they still block their connections.
    await clock.advanceTo(history.congestionPeriods.at(-1)?.to ?? 0)
    const met = await this.#runUntilAgreed()
    if (met)
      history.recordMax('agreement max, ms', Math.ceil((history.agreedAt as number) - history.healedAt))
    else history.disagreement = this.#describeViews()
    history.stableFrom = clock.monotonic() + 10_000
    await this.#settle()
    history.count('nodes', this.#nodes.length)
    history.count(
      'virtual node-minutes',
      Math.round((this.#nodes.length * (history.now - startedAt)) / 60_000),
    )
    for (const { code } of history.rejections) history.count(`refused ${code}`)
    history.count('alarms', history.alarms.length)
    history.count('suspicions', history.suspicions.length)
    history.count('views', history.views.length)
    history.endedAt = clock.monotonic()
    await this.#stop()
  }

  async #runFaults(lastsMs: number): Promise<void> {
    const { clock, history } = this.#ports
    const run = (ms: number): Promise<boolean> => clock.runUntil(() => history.faults.length > 0, ms)
    // Hourly sampling needs idle periods. Explicit calls leave them idle only if they all come at the start.
    const calls = this.#plan.tasks?.calls
    const canIdle = calls === undefined || (calls.length > 0 && calls.every(({ atMs }) => atMs < 60_000))
    const users = canIdle ? this.#workloads : undefined
    const doneMs = users === undefined ? 0 : await runHours(lastsMs, run, users, this.#nodes, history)
    await run(lastsMs - doneMs)
  }

  /** A promised fault can miss a node that is still starting or joining. A second removal could exceed what the mesh tolerates. */
  async #repeatIneffectiveFaults(): Promise<void> {
    const { clock, history } = this.#ports
    const hasFailed = (): boolean => history.faults.length > 0
    for (const name of ineffectiveFaults(this.#plan, history)) {
      const [strike] = this.#plan.strikes
        .filter(({ fault }) => fault === name)
        .sort((a, b) => b.lastsMs - a.lastsMs)
      if (strike === undefined || getMeshFault(name).removesMember === true || hasFailed()) continue
      for (const end of [...this.#activeFaults]) end()
      if (await clock.runUntil(hasFailed, FAULT_COOLDOWN_MS)) return
      this.#injectFault(strike)
      await clock.runUntil(hasFailed, strike.lastsMs)
    }
  }

  #injectFault(strike: PlannedFault): void {
    if (this.#isHealed) return
    const { clock, history } = this.#ports
    history.count(`fault ${strike.fault}`)
    const { fault, nodes, others = [] } = strike
    const report = { fault, nodes, others, from: history.now, to: Number.POSITIVE_INFINITY }
    history.injectedFaults.push(report)
    this.#recordVoters()
    const random = streamOf(this.#faultContext.random, `${fault} ${nodes}`)
    const endFault = getMeshFault(fault).strike({ ...this.#faultContext, random }, strike)
    const end = (): void => {
      if (!this.#activeFaults.delete(end)) return
      report.to = history.now
      endFault()
    }
    this.#activeFaults.add(end)
    clock.setTimer(strike.lastsMs, end)
  }

  #recordVoters(): void {
    const { history } = this.#ports
    for (const { number: node, voterSets } of this.#nodes.filter(({ isUp }) => isUp))
      for (const names of voterSets) {
        const voters = this.#nodes.filter(({ name }) => names.includes(name)).map(({ number }) => number)
        history.voterSets.push({ at: history.now, node, voters })
      }
  }

  #recordCongestion(from: number, to: number): void {
    if (to - from < CONGESTION_THRESHOLD_MS) return
    const { congestionPeriods: jams } = this.#ports.history
    const last = jams.at(-1)
    if (last === undefined || last.to < from) jams.push({ from, to })
    else Object.assign(last, { from: Math.min(last.from, from), to: Math.max(last.to, to) })
  }

  /** Ends all faults and starts all nodes, except for those in `leftDead`, which it kills. */
  #heal(): void {
    const { trace, history, random } = this.#ports
    trace.note('healing')
    this.#isHealed = true
    for (const end of [...this.#activeFaults]) end()
    this.#switch.heal()
    const dead = this.#plan.leftDead.map(number => this.#nodes[number] as EngineNode)
    for (const node of this.#nodes) {
      node.pause(false)
      node.lag(0)
      if (this.#workloads !== undefined) node.resetClock()
      if (!dead.includes(node)) node.start()
      else if (random.float() < 0.5) node.kill()
      else node.powerCut()
    }
    this.#updateNodeHealth()
    history.healedAt = history.now
  }

  async #runUntilAgreed(): Promise<boolean> {
    const { clock, history, trace } = this.#ports
    // The limit includes the suspicion timeout needed to detect the last crashes.
    const met = await this.#runUntil(() => this.#viewsAgree(), this.#agreeMsMax)
    if (met) history.agreedAt = clock.monotonic()
    trace.note(met ? 'all agree' : 'they do not agree')
    return met
  }

  async #settle(): Promise<void> {
    const { clock, history } = this.#ports
    if (this.#workloads === undefined || history.tasks === undefined) {
      await clock.runUntil(() => history.faults.length > 0, WIND_DOWN_WAIT_MS)
      return
    }
    await new WindDown({
      ...this.#ports,
      nodes: this.#nodes,
      users: this.#workloads,
      runUntil: (...args) => this.#runUntil(...args),
      until: (...args) => this.#runUntilOrThrow(...args),
    }).run(history.tasks, this.#plan.isRush === true)
  }

  async #stop(): Promise<void> {
    let left = 0
    for (const node of this.#nodes.filter(each => each.isUp)) {
      left++
      void node.stop().then(() => left--)
    }
    await this.#runUntilOrThrow('an orderly stop', () => left === 0, STOP_MS_MAX)
  }

  /** Whether all running nodes have the same view, in which exactly those nodes are live. */
  #viewsAgree(): boolean {
    const up = this.#nodes.filter(node => node.isUp)
    const there = this.#nodes.filter(node => !node.isRetired)
    if (up.length < there.length && !this.#isHealed) return false
    const id = up[0]?.membership?.viewId
    const stores = new Set(up.map(node => node.store))
    return up.every(({ membership }) => {
      if (membership === undefined || !membership.isAdmitted || membership.viewId !== id) return false
      const live = membership.view.stores.filter(({ state }) => state === 'live')
      return live.length === up.length && live.every(({ store }) => stores.has(store))
    })
  }

  #nodeChanged(node: EngineNode, isNewProcess: boolean): void {
    if (isNewProcess) {
      this.#latestViews.delete(node.number)
      this.#truth.restarted(node)
    }
    this.#updateNodeHealth()
  }

  /** Recomputes node health and states after a node or link changes. */
  #updateNodeHealth(): void {
    this.#truth.update()
    this.#states.update()
  }

  #viewChanged(node: EngineNode, view: MemberView): void {
    const { history } = this.#ports
    const latest = this.#latestViews.get(node.number)
    const before = new Map(latest?.stores.map(each => [each.store, each]))
    this.#latestViews.set(node.number, view)
    history.views.push({ at: history.now, node: node.number, view })
    // A process loads its first view from disk, so that view does not count as newly declaring any member unreachable.
    if (latest === undefined) return
    for (const { store, boot, state } of view.stores) {
      const about = this.#nodes.find(each => each.store === store && each.boot === boot)
      const was = before.get(store)
      const isWorse =
        state !== 'live' && (was?.boot !== boot || stateSeverity(was.state) < stateSeverity(state))
      if (about === undefined || about === node || !isWorse) continue
      history.alarms.push({
        at: history.now,
        node: node.number,
        about: about.number,
        state,
        healthyMs: this.#truth.healthyMs(about.number),
        excuse: this.#truth.findPossibleFalseAlarmSource() ?? this.#truth.nameIfPoorlyConnected(about.number),
      })
    }
  }

  #optionsOf(
    { expect, isFounder, zone }: NodePlan,
    number: number,
    addresses: readonly string[],
    isFirstStore: boolean,
  ): Partial<MeshOptions> {
    // A node that has lost its disk only joins, and takes no part in the bootstrap.
    const joinsBootstrap = isFirstStore && !isFounder
    return {
      zone,
      profile: this.#plan.profile,
      replicas: this.#plan.replicas,
      partitions: this.#plan.partitions,
      isAdoptable: this.#plan.isKeptOnce,
      limits: {
        ...DEFAULT_MEMBERSHIP_OPTIONS.limits,
        chunkBytes: this.#plan.chunkBytes ?? DEFAULT_MEMBERSHIP_OPTIONS.limits.chunkBytes,
      },
      goneAfterMs: this.#plan.tasks === undefined ? DEFAULT_MEMBERSHIP_OPTIONS.goneAfterMs : GONE_AFTER_MS,
      join: isFounder && isFirstStore ? [] : addresses.filter((_, each) => each !== number),
      ...(joinsBootstrap && expect !== undefined ? { expect } : {}),
    }
  }

  async #runUntilOrThrow(what: string, predicate: () => boolean, limitMs: number): Promise<void> {
    if (!(await this.#runUntil(predicate, limitMs))) {
      throw new Error(`${what}: not within ${limitMs} virtual ms\n${this.#describeViews()}`)
    }
  }

  /**
   * Advances time until the predicate holds, and returns false if `limitMs` passes first. The predicate is expensive,
   * so it is evaluated only every 50 ms.
   */
  async #runUntil(predicate: () => boolean, limitMs: number): Promise<boolean> {
    const { clock } = this.#ports
    let nextAt = 0
    const met = await clock.runUntil(() => {
      if (clock.monotonic() < nextAt) return false
      nextAt = clock.monotonic() + 50
      return predicate()
    }, limitMs)
    return met || predicate()
  }

  #describeViews(): string {
    return this.#nodes
      .map(({ name, isUp, membership, store }) => {
        const states = membership?.view.stores.map(each => `${each.node}.${each.boot}${each.state[0]}`)
        const id = membership?.viewId.slice(0, 6)
        return `    ${name} ${isUp ? 'up' : 'down'} ${store?.slice(0, 6)} ${membership?.isAdmitted ? 'admitted' : 'apart'} ${id} ${states?.join(' ')}`
      })
      .join('\n')
  }
}

function hostsOf(nodes: readonly MeshNode[]) {
  return nodes.map(node => node.host)
}
