/**
 * Reduces a failing scenario to a smaller one that fails the same checker. It removes faults, nodes, calls and time,
 * and replaces random values with defaults. It applies delta debugging (A. Zeller and R. Hildebrandt, 2002) to each of
 * these in turn, until nothing changes.
 *
 * The result is only locally minimal: no single part can be removed, unless the run limit was reached first.
 */

import type { Scenario, ScenarioNode } from './scenario.ts'
import type { PlannedCall, PlannedSpec } from './tasks/planned-calls.ts'

export interface ShrinkPorts {
  /** Runs a scenario and returns the checkers' messages. With `keepsCalls`, it also returns the clients' calls. */
  run(
    scenario: Scenario,
    keepsCalls: boolean,
  ): Promise<{ readonly faults: readonly string[]; readonly calls?: readonly PlannedCall[] }>
  /** Prints a line of progress. */
  log(line: string): void
}

interface ShrinkOptions {
  /** The name of the checker that must keep failing. */
  readonly judge: string
  /** Maximum number of simulations to run. */
  readonly triesMax: number
}

/** Extracts the checker's name from a failure message. */
export function checkerNameOf(fault: string): string {
  return fault.split(':')[0] as string
}

export async function shrink(
  scenario: Scenario,
  ports: ShrinkPorts,
  options: ShrinkOptions,
): Promise<{ scenario: Scenario; tries: number }> {
  const shrinking = new Shrinker(scenario, ports, options)
  await shrinking.run()
  return { scenario: shrinking.best, tries: shrinking.tries }
}

/** Smallest reduction of the duration that is worth trying. */
const MIN_REDUCTION_MINUTES = 0.02
const NODES_MIN = 3

class Shrinker {
  readonly #ports: ShrinkPorts
  readonly #options: ShrinkOptions
  readonly #triedScenarios = new Set<string>()
  best: Scenario
  tries = 0

  constructor(scenario: Scenario, ports: ShrinkPorts, options: ShrinkOptions) {
    this.best = scenario
    this.#ports = ports
    this.#options = options
  }

  async run(): Promise<void> {
    for (let round = 1; ; round++) {
      const before = JSON.stringify(this.best)
      await this.#minimizeList('strikes', this.best.strikes, 0, strikes => ({ ...this.best, strikes }))
      await this.#reduceDuration()
      await this.#reduceNodes()
      await this.#simplifyValues()
      await this.#reduceCalls()
      this.#ports.log(`round ${round}: ${describeSize(this.best)} after ${this.tries} runs`)
      if (JSON.stringify(this.best) === before || this.#isOutOfTries) return
    }
  }

  get #isOutOfTries(): boolean {
    return this.tries >= this.#options.triesMax
  }

  /** Runs a candidate, and adopts it as the best scenario if it still fails. */
  async #adoptIfStillFailing(candidate: Scenario): Promise<boolean> {
    const text = JSON.stringify(candidate)
    if (this.#isOutOfTries || this.#triedScenarios.has(text) || text === JSON.stringify(this.best))
      return false
    this.#triedScenarios.add(text)
    this.tries++
    const { faults } = await this.#ports.run(candidate, false)
    if (!faults.some(fault => checkerNameOf(fault) === this.#options.judge)) return false
    this.best = candidate
    return true
  }

  /** Delta debugging over a list: removes halves, then quarters, down to single parts. */
  async #minimizeList<T>(
    name: string,
    all: readonly T[],
    least: number,
    make: (some: readonly T[]) => Scenario,
  ): Promise<void> {
    let left = all
    if (least === 0 && left.length > 0 && (await this.#adoptIfStillFailing(make([])))) left = []
    for (let size = Math.ceil(left.length / 2); size >= 1 && left.length > 0; ) {
      let isSmaller = false
      for (let at = 0; at < left.length && !this.#isOutOfTries; ) {
        const fewer = [...left.slice(0, at), ...left.slice(at + size)]
        if (fewer.length >= least && (await this.#adoptIfStillFailing(make(fewer)))) {
          left = fewer
          isSmaller = true
        } else at += size
      }
      if (this.#isOutOfTries || (size === 1 && !isSmaller)) break
      size = size === 1 ? 1 : Math.ceil(size / 2)
    }
    if (left.length < all.length) this.#ports.log(`${name}: ${left.length} of ${all.length} are left`)
  }

  async #reduceDuration(): Promise<void> {
    const { strikes, tasks } = this.best
    const lastMs = Math.max(
      0,
      ...strikes.map(({ atMs }) => atMs),
      ...(tasks?.calls ?? []).map(({ atMs }) => atMs),
    )
    // The simulation must last until the last fault or call has started.
    const leastMinutes = (lastMs + 1) / 60_000
    for (const share of [0, 0.25, 0.5, 0.75]) {
      const minutes = round(leastMinutes + (this.best.minutes - leastMinutes) * share, 1000)
      if (this.best.minutes - minutes < MIN_REDUCTION_MINUTES) continue
      if (minutes >= leastMinutes && (await this.#adoptIfStillFailing({ ...this.best, minutes }))) break
    }
    for (const [i, strike] of this.best.strikes.entries()) {
      const lastsMs = Math.ceil(strike.lastsMs / 2)
      if (lastsMs > 1000) await this.#tryFaultChange(i, { lastsMs })
    }
  }

  /** Tries to remove each node, renumbering the nodes after it. */
  async #reduceNodes(): Promise<void> {
    for (let node = this.#nodeCount() - 1; node >= 0 && this.#nodeCount() > NODES_MIN; node--) {
      const fewer = withoutNode(this.best, node)
      if (fewer !== undefined) await this.#adoptIfStillFailing(fewer)
    }
  }

  #nodeCount(): number {
    const { nodes } = this.best
    return typeof nodes === 'number' ? nodes : nodes.length
  }

  /** Tries to replace random values with defaults, and to round times. */
  async #simplifyValues(): Promise<void> {
    const { best } = this
    await this.#adoptIfStillFailing({
      ...best,
      nodes: this.#nodeCount(),
      isEarly: undefined,
    })
    if (typeof this.best.nodes !== 'number') {
      const nodes = this.best.nodes.map(({ zone: _, startAtMs: __, ...node }) => node)
      await this.#adoptIfStillFailing({ ...this.best, nodes })
    }
    await this.#adoptIfStillFailing({
      ...this.best,
      replicas: undefined,
      profile: undefined,
      chunkBytes: undefined,
      leftDead: undefined,
    })
    const strikes = this.best.strikes.map(strike => ({
      ...strike,
      atMs: Math.round(strike.atMs),
      lastsMs: Math.ceil(strike.lastsMs),
      ...(strike.amount === undefined ? {} : { amount: round(strike.amount, 100) }),
    }))
    await this.#adoptIfStillFailing({ ...this.best, strikes })
    for (const [i, { nodes, others }] of this.best.strikes.entries()) {
      if (others === undefined && nodes.length > 1)
        for (const node of nodes) {
          const fewer = (this.best.strikes[i]?.nodes ?? []).filter(each => each !== node)
          if (fewer.length > 0) await this.#tryFaultChange(i, { nodes: fewer })
        }
    }
  }

  async #tryFaultChange(i: number, changes: Partial<Scenario['strikes'][number]>): Promise<void> {
    const strikes = this.best.strikes.map((strike, at) => (at === i ? { ...strike, ...changes } : strike))
    await this.#adoptIfStillFailing({ ...this.best, strikes })
  }

  /** Simplifies the random workload, then converts it to an explicit list of calls and minimizes that list. */
  async #reduceCalls(): Promise<void> {
    const { tasks } = this.best
    if (tasks === undefined) return
    if (await this.#adoptIfStillFailing({ ...this.best, tasks: undefined })) return
    const { hasAudit, ...unaudited } = tasks
    if (hasAudit === true) await this.#adoptIfStillFailing({ ...this.best, tasks: unaudited })
    if (tasks.calls === undefined) {
      await this.#tryWorkloadChange({ repeatShare: 0 })
      await this.#tryWorkloadChange({ embeddedShare: 1 })
      await this.#tryWorkloadChange({ recurringMax: 0 })
      await this.#tryWorkloadChange({ clients: 1 })
      await this.#recordCalls()
    }
    const calls = this.best.tasks?.calls
    if (calls === undefined) return
    const make = (some: readonly PlannedCall[]): Scenario => ({
      ...this.best,
      tasks: { ...this.best.tasks, calls: some },
    })
    // Keep at least one call, because an empty workload fails for a different reason.
    await this.#minimizeList('calls', calls, 1, make)
    const left = (): readonly PlannedCall[] => this.best.tasks?.calls ?? []
    await this.#adoptIfStillFailing(make(left().map(call => ({ ...call, atMs: Math.round(call.atMs) }))))
    for (const field of ['policy', 'payload', 'conduct', 'handler', 'isGenerated'] as const)
      await this.#adoptIfStillFailing(make(left().map(call => withoutSpecField(call, field))))
    for (const [i, { tasks: all }] of left().entries()) {
      const makeOne = (some: PlannedCall['tasks']): Scenario =>
        make(left().map((call, at) => (at === i ? { ...call, tasks: some } : call)))
      if (all.length > 1) await this.#minimizeList('tasks of one call', all, 1, makeOne)
    }
  }

  async #tryWorkloadChange(changes: Scenario['tasks']): Promise<void> {
    await this.#adoptIfStillFailing({ ...this.best, tasks: { ...this.best.tasks, ...changes } })
  }

  /** Tries to replace the random workload with a recording of the calls that it made. */
  async #recordCalls(): Promise<void> {
    if (this.#isOutOfTries) return
    this.tries++
    const { calls } = await this.#ports.run(this.best, true)
    if (calls === undefined) return
    // `gapMs` stays, because it also paces the workloads whose calls are not recorded.
    const { recurringMax: _, ...rest } = this.best.tasks ?? {}
    const isSame = await this.#adoptIfStillFailing({ ...this.best, tasks: { ...rest, calls } })
    if (!isSame) this.#ports.log('the calls, written down one by one, do not fail: they stay a draw')
  }
}

/** Returns the call with one field reset to its default. */
function withoutSpecField(call: PlannedCall, field: keyof PlannedSpec): PlannedCall {
  const tasks = call.tasks.map(task => {
    if (task.spec === undefined) return task
    const { [field]: _, ...spec } = task.spec
    return { ...task, spec }
  })
  return { ...call, tasks }
}

/** Returns the scenario without a node, or undefined if the bootstrap needs that node. */
function withoutNode(scenario: Scenario, node: number): Scenario | undefined {
  const { nodes, strikes, leftDead } = scenario
  const list: readonly ScenarioNode[] =
    typeof nodes === 'number' ? Array.from({ length: nodes }, (_, i) => ({ isFounder: i === 0 })) : nodes
  const gone = list[node]
  if (gone?.isFounder === true) return undefined
  const renumbered = (numbers: readonly number[]): number[] =>
    numbers.filter(each => each !== node).map(each => (each > node ? each - 1 : each))
  // If the node took part in the bootstrap, the others must expect one node fewer.
  const less = gone?.expect === undefined ? 0 : 1
  const left = list
    .filter((_, i) => i !== node)
    .map(each => (each.expect === undefined ? each : { ...each, expect: each.expect - less }))
  if (left.some(({ expect }) => expect !== undefined && expect < NODES_MIN)) return undefined
  const kept = strikes.flatMap(strike => {
    const shape = {
      ...strike,
      nodes: renumbered(strike.nodes),
      ...(strike.others === undefined ? {} : { others: renumbered(strike.others) }),
    }
    const isEmpty =
      (strike.nodes.length > 0 && shape.nodes.length === 0) ||
      (strike.others !== undefined && strike.others.length > 0 && shape.others?.length === 0)
    return isEmpty ? [] : [shape]
  })
  return {
    ...scenario,
    nodes: typeof nodes === 'number' ? nodes - 1 : left,
    strikes: kept,
    ...(leftDead === undefined ? {} : { leftDead: renumbered(leftDead) }),
  }
}

/** Briefly describes a scenario's size. */
export function describeSize({ nodes, strikes, minutes, tasks }: Scenario): string {
  const count = typeof nodes === 'number' ? nodes : nodes.length
  const calls =
    tasks === undefined
      ? 'no tasks'
      : tasks.calls === undefined
        ? 'drawn calls'
        : `${tasks.calls.length} calls`
  return `${count} nodes, ${strikes.length} strikes, ${calls}, ${minutes} minutes`
}

function round(value: number, grain: number): number {
  return Math.ceil(value * grain) / grain
}
