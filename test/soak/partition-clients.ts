/**
 * The clients of the partition soak test. Each node has one client, which tries the other nodes if its own rejects a
 * call. The checker requires acknowledged tasks to run. Unacknowledged tasks may or may not run.
 */

import { SeededRandom } from '../../sim/seeded-random.ts'
import { type Acknowledged, AT_MOST_ONCE } from './partition-checker.ts'
import type { Answer, Machines, Planned } from './partition-machines.ts'

const PAUSE_MS = 70
/** Maximum concurrent calls per client, so that one slow call does not stop the load. */
const CALLS_MAX = 40
const DUE_MS_MAX = 4000
/** Fraction of tasks that are due after the test and must remain scheduled. */
const LATER_SHARE = 0.1
/** Fraction of tasks that recur. */
const RECURRING_SHARE = 0.1
const LATER_MS = 3_600_000
const EVERY_MS = 800
const TIMES = 4
const GUARANTEES = ['at-least-once', 'exactly-once', 'at-least-once', 'at-most-once'] as const
/** Error codes after which the client tries the next node. */
const AGAIN = ['NOT_OWNER', 'NOT_DURABLE', 'CLOSED', 'ENGINE_STOPPED']

export class Clients {
  readonly acknowledged: Acknowledged[] = []
  /** Counts of the calls that no node acknowledged, by last error code. */
  readonly failed = new Map<string, number>()
  readonly #machines: Machines
  readonly #random: SeededRandom
  readonly #name: string
  readonly #underWay = new Set<Promise<void>>()
  #made = 0
  #isOver = false

  constructor(machines: Machines, { seed, name }: { readonly seed: string; readonly name: string }) {
    this.#machines = machines
    this.#random = new SeededRandom(seed)
    this.#name = name
  }

  start(): void {
    for (const machine of this.#machines.all) void this.#load(machine)
  }

  /** Stops making calls and waits for those in flight. */
  async end(): Promise<void> {
    this.#isOver = true
    await Promise.all(this.#underWay)
  }

  async #load(machine: number): Promise<void> {
    let calls = 0
    while (!this.#isOver) {
      if (calls < CALLS_MAX) {
        calls++
        const call = this.#schedule(machine, ...this.#next(machine)).finally(() => {
          calls--
          this.#underWay.delete(call)
        })
        this.#underWay.add(call)
      }
      await new Promise(resolve => setTimeout(resolve, PAUSE_MS * (0.5 + this.#random.float())))
    }
  }

  #next(machine: number): [Planned, readonly number[]] {
    const id = `${this.#name}-${machine}-${this.#made++}`
    const kind = this.#random.float()
    const now = Date.now()
    if (kind < LATER_SHARE) return [{ id, at: now + LATER_MS }, []]
    if (kind < LATER_SHARE + RECURRING_SHARE) {
      const instants = Array.from({ length: TIMES }, (_, i) => now + (i + 1) * EVERY_MS)
      return [{ id, every: EVERY_MS, start: now + EVERY_MS, end: instants.at(-1), misfire: 'all' }, instants]
    }
    const at = now + Math.floor(this.#random.float() * DUE_MS_MAX)
    // An at-most-once run is not required to start. It only must not start twice.
    const guarantee = GUARANTEES[this.#made % GUARANTEES.length]
    if (guarantee === 'at-most-once') return [{ id: `${id}${AT_MOST_ONCE}`, at, guarantee }, []]
    return [{ id, at, guarantee }, [at]]
  }

  /** `instants` lists the occurrences that must run. */
  async #schedule(machine: number, task: Planned, instants: readonly number[]): Promise<void> {
    let answer: Answer | undefined
    const { all } = this.#machines
    for (const turn of all.keys()) {
      const calledAt = Date.now()
      answer = await this.#machines.ask(all[(machine + turn) % all.length] as number, task)
      if (answer !== undefined && answer.code === undefined) {
        if (task.guarantee === 'at-most-once') return
        const armedFor = instants.length === 0 ? Number(task.at) : undefined
        this.acknowledged.push({ id: task.id, calledAt, at: Date.now(), instants, armedFor })
        return
      }
      if (answer?.code !== undefined && !AGAIN.includes(answer.code)) break
      // Every node rejects a schedule that has already ended.
      if (task.end !== undefined && Date.now() >= Number(task.end)) break
    }
    const why = answer?.code ?? 'no answer'
    this.failed.set(why, (this.failed.get(why) ?? 0) + 1)
  }
}
