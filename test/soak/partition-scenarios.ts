/** The network and node faults of the partition soak test. Each plan is derived from a seed before the test runs. */

import type { SeededRandom } from '../../sim/seeded-random.ts'
import type { Loss } from '../support/namespaces.ts'

export interface Scenario {
  readonly machines: number
  /** The first `founders` machines bootstrap the mesh. */
  readonly founders: number
  readonly network: 'local' | 'lan'
  /** The steps run in order. The network is restored after the last one. */
  readonly steps: readonly Step[]
}

export interface Step {
  /** Duration of the fault. With `isNoticed`, it counts from when both sides have detected the partition. */
  readonly forMs: number
  readonly isNoticed: boolean
  readonly losses: readonly Loss[]
  /** The machines to suspend. */
  readonly stopped: readonly number[]
  /** The machines to restart sequentially. The mesh settles after each restart. */
  readonly restarted: readonly number[]
  /** Number of new nodes that join concurrently. */
  readonly joining: number
}

const MACHINES = 5
const CUT_MS = 20_000

type Plan = (random: SeededRandom) => Scenario

export const SCENARIOS: Readonly<Record<string, Plan>> = {
  /** Without faults, no task may run twice. */
  calm: () => scenario([step(10_000)]),
  isolated: random => scenario([noticed(CUT_MS, between([pick(random, MACHINES)], MACHINES))]),
  halves: random => scenario([noticed(CUT_MS, between(half(random), MACHINES))]),
  /** One node's outbound traffic is dropped. */
  'one-way-out': random => scenario([step(CUT_MS, from(pick(random, MACHINES)))]),
  /** One node's inbound traffic is dropped. */
  'one-way-in': random => scenario([step(CUT_MS, from(pick(random, MACHINES)).map(turned))]),
  /** Traffic between two nodes is dropped in one direction. */
  'one-way-pair': random => scenario([step(CUT_MS, from(pick(random, MACHINES)).slice(0, 1))]),
  loss: () => scenario([step(30_000, everywhere(MACHINES, 30))]),
  /** The same partition starts and ends repeatedly at short intervals. */
  'flip-flop': random => {
    const cut = between(half(random), MACHINES)
    const steps: Step[] = []
    for (let ms = 0; ms < CUT_MS; ms += steps.at(-1)?.forMs ?? 0)
      steps.push(step(500 + Math.floor(random.float() * 2500), steps.length % 2 === 0 ? cut : []))
    return scenario(steps)
  },
  /**
   * Each partition splits the nodes differently and lasts long enough for failover. The pauses are too short for the
   * mesh to settle.
   */
  'flip-flop-slow': random =>
    scenario(
      [0, 1, 2].flatMap(() => [step(CUT_MS, between(half(random), MACHINES)), step(4000)]).slice(0, -1),
    ),
  stopped: random => scenario([{ ...step(30_000), stopped: [pick(random, MACHINES)] }]),
  /** Rolling restarts, as in a deploy. */
  rolling: () => ({
    machines: 3,
    founders: 3,
    network: 'lan',
    steps: [{ ...step(0), restarted: [0, 1, 2, 0, 1, 2] }],
  }),
  joins: () => ({ machines: 13, founders: 3, network: 'lan', steps: [{ ...step(0), joining: 10 }] }),
  /** A scenario that is short enough for `npm run test:all`. */
  short: random => ({
    machines: 3,
    founders: 3,
    network: 'local',
    steps: [noticed(4000, between([pick(random, 3)], 3))],
  }),
}

/** The scenarios of a full soak test. */
export const LONG = Object.keys(SCENARIOS).filter(name => name !== 'short')

function scenario(steps: readonly Step[]): Scenario {
  return { machines: MACHINES, founders: MACHINES, network: 'lan', steps }
}

function step(forMs: number, losses: readonly Loss[] = []): Step {
  return { forMs, isNoticed: false, losses, stopped: [], restarted: [], joining: 0 }
}

function noticed(forMs: number, losses: readonly Loss[]): Step {
  return { ...step(forMs, losses), isNoticed: true }
}

function pick(random: SeededRandom, count: number): number {
  return Math.floor(random.float() * count)
}

function half(random: SeededRandom): number[] {
  const first = pick(random, MACHINES)
  return [first, (first + 1 + pick(random, MACHINES - 1)) % MACHINES]
}

function everywhere(machines: number, percent: number): Loss[] {
  const all = Array.from({ length: machines }, (_, i) => i)
  return all.flatMap(from => all.filter(to => to !== from).map(to => ({ from, to, percent })))
}

function between(some: readonly number[], machines: number): Loss[] {
  return everywhere(machines, 100).filter(({ from, to }) => some.includes(from) !== some.includes(to))
}

function from(machine: number): Loss[] {
  return everywhere(MACHINES, 100).filter(loss => loss.from === machine)
}

function turned({ from, to, percent }: Loss): Loss {
  return { from: to, to: from, percent }
}
