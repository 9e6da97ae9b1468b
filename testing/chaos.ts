/**
 * Injects a seeded series of faults, one at a time, through the test mesh's own operations.
 *
 * Application bugs hide between a side effect and the record of that effect, and a fault at a random time rarely hits
 * that moment. A fault therefore waits for the start of a handler or a step, and usually hits the process that runs it.
 */

import { below, pickOf, type SeededRandom } from '../sim/seeded-random.ts'
import { CarillonError, isCarillonError } from '../src/errors.ts'
import { invalid } from '../src/model/task/options/schema.ts'
import { parseDuration } from '../src/model/task/schedule/duration.ts'
import { checkOptionNames } from './checks.ts'
import type { Fleet } from './fleet.ts'
import type { RunLog } from './run-log.ts'
import { seedAssignment } from './seed.ts'
import { NODES_MAX } from './settings.ts'
import type { TestProcess } from './test-process.ts'
import type { ChaosFault, ChaosOptions, ChaosReport, TestMesh } from './types.ts'

const STANDALONE_FAULTS: readonly ChaosFault[] = ['crash', 'deploy', 'skew']
const MESH_FAULTS: readonly ChaosFault[] = [...STANDALONE_FAULTS, 'partition', 'link', 'scale']
const DATABASE_FAULTS: readonly ChaosFault[] = [...STANDALONE_FAULTS, 'outage', 'scale']
/** A fault waits this long for a handler or a step to start. */
const AIM_MS_MAX = 15_000
/** The time after the last fault, in which the mesh repeats the interrupted runs. */
const RECOVERY_MS = 60_000

interface ChaosParts {
  readonly mesh: TestMesh
  readonly fleet: Fleet
  readonly log: RunLog
  readonly random: SeededRandom
  readonly seed: string
}

export class Chaos {
  readonly #parts: ChaosParts
  /** The faults of all calls, because an earlier call can cause a later failure. */
  readonly #lines: string[] = []
  #isRunning = false

  constructor(parts: ChaosParts) {
    this.#parts = parts
  }

  async run(options: ChaosOptions): Promise<ChaosReport> {
    checkOptionNames('options', options, ['for', 'faults', 'check'])
    const { mesh, fleet } = this.#parts
    const possible =
      fleet.database !== undefined ? DATABASE_FAULTS : fleet.isStandalone ? STANDALONE_FAULTS : MESH_FAULTS
    const { for: duration = '5m', faults = possible, check } = options
    const endAt = mesh.now + parseDuration(duration, 'for')
    if (!Array.isArray(faults) || faults.length === 0 || faults.some(fault => !possible.includes(fault)))
      throw invalid(
        'faults',
        faults,
        `an array of the faults that this test mesh can have: ${possible.join(', ')}`,
      )
    if (check !== undefined && typeof check !== 'function') throw invalid('check', check, 'a function')
    if (this.#isRunning)
      throw new CarillonError('CONFLICT', 'Another chaos() call is in progress. Await that call first.')
    if (!fleet.nodes.some(({ isUp }) => isUp))
      throw new CarillonError(
        'CONFLICT',
        'Cannot run chaos(), because all nodes are down. Restart a node first.',
      )
    this.#isRunning = true
    try {
      await this.#injectUntil(endAt, faults)
      await mesh.advance(RECOVERY_MS)
      await check?.()
      return this.#report
    } catch (cause) {
      const message = `${(cause as Error | undefined)?.message ?? String(cause)}\n\n${this.#report.text}`
      throw isCarillonError(cause)
        ? new CarillonError(cause.code, message, { cause })
        : new Error(message, { cause })
    } finally {
      this.#isRunning = false
    }
  }

  get #report(): ChaosReport {
    const { seed } = this.#parts
    const faults = [...this.#lines]
    const text = [`Replay with ${seedAssignment(seed)}. The faults were:`, ...faults].join('\n  ')
    return { seed, faults, text }
  }

  /** Each round has every fault once, in a random order. */
  async #injectUntil(endAt: number, faults: readonly ChaosFault[]): Promise<void> {
    const { mesh, random } = this.#parts
    const round: ChaosFault[] = []
    while (mesh.now < endAt) {
      if (round.length === 0) round.push(...faults)
      const [fault] = round.splice(below(random, round.length), 1)
      const target = await this.#aim(endAt)
      if (mesh.now >= endAt) return
      await this.#faults[fault as ChaosFault](target, endAt)
      await this.#advance(1000 + below(random, 4000), endAt)
    }
  }

  /** Advances to the moment of the next fault, and returns the process that the fault should hit. */
  async #aim(endAt: number): Promise<TestProcess> {
    const { mesh, fleet, log, random } = this.#parts
    const deadline = mesh.now + Math.min(Math.ceil((endAt - mesh.now) / 2), AIM_MS_MAX)
    let startedOn: number | undefined
    // Some starts pass first, so that the later steps of a workflow are hit too.
    for (let starts = 1 + below(random, 3); starts > 0; starts--) {
      const { latestStart } = log
      // Real work must end first. Otherwise, its real duration would decide the order of events.
      const hasStarted = (): boolean => log.latestStart !== latestStart && !log.isBlocked
      if (!(await fleet.driver.until(hasStarted, deadline))) break
      startedOn = log.latestStart?.node
    }
    if (random.float() < 0.5) await this.#advance(below(random, 2000), endAt)
    // The test keeps using a client without handlers, so that client must stay up.
    const targets = fleet.processes.filter(each => each.isUp && (each.number >= 0 || fleet.isWorker(each)))
    const starter = targets.find(({ number }) => number === startedOn)
    if (starter !== undefined && random.float() < 0.7) return starter
    const working = targets.filter(({ number }) => mesh.ran({ node: number, outcome: 'running' }).length > 0)
    return pickOf(random, working.length > 0 && random.float() < 0.6 ? working : targets)
  }

  readonly #faults: Readonly<Record<ChaosFault, (target: TestProcess, endAt: number) => Promise<void>>> = {
    crash: async (target, endAt) => {
      const { fleet, random } = this.#parts
      const isPowerCut = random.float() < 0.3
      this.#note(`${target.name} ${isPowerCut ? 'loses power' : 'crashes'}`)
      fleet.crash(target, isPowerCut)
      await this.#hold(endAt)
      this.#note(`${target.name} restarts`)
      await fleet.restart(target, { registersAgain: true })
    },
    deploy: () => {
      const graceMs = pickOf(this.#parts.random, [0, 1000, 8000])
      this.#note(`a deploy restarts each node, with a grace period of ${graceMs} ms`)
      return this.#parts.mesh.deploy(undefined, { graceMs })
    },
    skew: (target, endAt) => {
      const { mesh, random } = this.#parts
      const { number, name, skewMs } = target
      const byMs = (1 + below(random, 10)) * pickOf(random, [-1000, 1000])
      mesh.skew(number, skewMs + byMs)
      const text = `the clock of ${name} jumps ${Math.abs(byMs) / 1000} s ${byMs < 0 ? 'back' : 'ahead'}`
      return this.#endLater(text, () => mesh.skew(number, skewMs), endAt)
    },
    partition: ({ number, name }, endAt) =>
      this.#endLater(`a partition isolates ${name}`, this.#parts.mesh.partition([number]), endAt),
    link: ({ number, name }, endAt) => {
      const { mesh, fleet, random } = this.#parts
      const others = fleet.processes.map(each => each.number).filter(each => each !== number)
      const [latency, percent] = [20 + below(random, 800), 5 + below(random, 26)]
      const [options, effect] = pickOf(random, [
        [{ latency }, `take ${latency} ms`],
        [{ loss: percent / 100 }, `have ${percent}% loss`],
        [{ cut: true }, 'are dropped'],
      ] as const)
      const isOutgoing = random.float() < 0.5
      const end = isOutgoing ? mesh.link([number], others, options) : mesh.link(others, [number], options)
      return this.#endLater(`packets ${isOutgoing ? 'from' : 'to'} ${name} ${effect}`, end, endAt)
    },
    outage: ({ number, name }, endAt) => {
      const { mesh, random } = this.#parts
      const [silent, isTotal] = [random.float() < 0.5, random.float() < 0.5]
      const end = mesh.outage({ silent, nodes: isTotal ? undefined : [number] })
      const text = `the database ${silent ? 'stops responding to' : 'refuses'} ${isTotal ? 'all processes' : name}`
      return this.#endLater(text, end, endAt)
    },
    // Only the new node leaves, so the nodes that the test knows remain.
    scale: async (_, endAt) => {
      const { mesh, fleet } = this.#parts
      if (fleet.nodes.filter(({ isUp }) => isUp).length >= NODES_MAX) return
      const number = fleet.nodes.length
      this.#note(`node ${number} joins`)
      await mesh.add()
      await this.#hold(endAt)
      this.#note(`node ${number} drains`)
      await mesh.drain(number)
    },
  }

  async #endLater(text: string, end: () => void, endAt: number): Promise<void> {
    this.#note(text)
    try {
      await this.#hold(endAt)
    } finally {
      end()
    }
    this.#note('the fault ends')
  }

  /** The mesh rides out a short fault, and fails over during a long one. */
  #hold(endAt: number): Promise<void> {
    const { random } = this.#parts
    return this.#advance(
      random.float() < 0.5 ? 500 + below(random, 4500) : 10_000 + below(random, 20_000),
      endAt,
    )
  }

  #advance(ms: number, endAt: number): Promise<void> {
    const { mesh } = this.#parts
    return mesh.advance(Math.max(0, Math.min(ms, endAt - mesh.now)))
  }

  #note(text: string): void {
    this.#lines.push(`${new Date(this.#parts.mesh.now).toISOString()} ${text}`)
  }
}
