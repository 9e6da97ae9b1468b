/** Runs a program once on a test mesh, with at most one disturbance, and checks it against the undisturbed run. */

import { isDeepStrictEqual } from 'node:util'
import { SeededRandom } from '../../../../sim/seeded-random.ts'
import { createTestMesh, type TestMesh } from '../../../../testing/index.ts'
import type { Child, Program } from './programs.ts'
import { handlersOf, OPTIONAL, type World } from './workflow.ts'

export const DISTURBANCES = ['crash', 'retry', 'deploy'] as const

export interface Disturbance {
  readonly kind: (typeof DISTURBANCES)[number]
  /** The number of the await, from 1. */
  readonly at: number
}

interface Execution {
  readonly key: string
  /** True if the disturbance may have lost the result. */
  isInterrupted: boolean
  isReceived: boolean
}

export class Trial implements World {
  startedAt = 0
  pointCount = 0
  outcome: { readonly state: string; readonly result?: unknown } = { state: 'unfinished' }
  readonly #program: Program
  readonly #disturbance: Disturbance | undefined
  readonly #problems: string[] = []
  readonly #executions = new Map<string, Execution[]>()
  readonly #labelByKey = new Map<string, string>()
  #mesh!: TestMesh
  #invocationCount = 0
  #isFaultDue = false
  #hasLostAtMostOnceChild = false
  #explanation = ''

  constructor(program: Program, disturbance?: Disturbance) {
    this.#program = program
    this.#disturbance = disturbance
  }

  async run(): Promise<this> {
    const { messages, rounds } = this.#program
    const handlers = handlersOf(this.#program, this)
    await using mesh = await createTestMesh({ handlers, handlerMs: 60_000 })
    this.#mesh = mesh as TestMesh
    this.startedAt = mesh.now
    await mesh.node.schedule({ id: 'a', name: 'workflow', payload: 1, after: 1 })
    for (const { name, at } of messages.toSorted((a, b) => a.at - b.at)) {
      await this.#advanceTo(at)
      for (let round = 1; round <= rounds; round++)
        await mesh.node.send('a', `${name} ${round}`, name).catch(error => {
          if (error.code !== 'CONFLICT' && error.code !== 'NOT_FOUND') throw error
        })
    }
    for (let at = 5000; at < 700_000 && this.outcome.state === 'unfinished'; at *= 2) {
      await this.#advanceTo(at)
      const [{ state = '', result, held, error } = {}] = await mesh.node.runs('a')
      this.#explanation = held?.text ?? error?.message ?? state
      if (held !== undefined) this.outcome = { state: 'blocked' }
      else if (state === 'completed' || state === 'failed') this.outcome = { state, result }
    }
    return this
  }

  /** Advances to `ms` after the start, and causes the crash or the deploy when its await is reached. */
  async #advanceTo(ms: number): Promise<void> {
    const mesh = this.#mesh
    while (mesh.now < this.startedAt + ms || this.#isFaultDue) {
      const within = Math.max(1, this.startedAt + ms - mesh.now)
      await mesh
        .until(() => this.#isFaultDue, { within })
        .catch(error => {
          if (!String(error.message).startsWith('until() timed out')) throw error
        })
      if (!this.#isFaultDue) return
      this.#isFaultDue = false
      if (this.#disturbance?.kind === 'deploy') await mesh.node.close()
      else {
        mesh.crash(0)
        for (const each of [...this.#executions.values()].flat()) each.isInterrupted = !each.isReceived
      }
      await mesh.restart(0)
    }
  }

  /** Returns the violations. `undisturbed` is the trial without a disturbance, which may be this one. */
  problems(undisturbed: Trial): string[] {
    const problems = [...new Set(this.#problems)]
    const { state } = this.outcome
    if (state === 'unfinished' || (state === 'blocked' && !this.#program.isAmbiguous))
      return [...problems, `the run is ${state}: ${this.#explanation}`]
    if ([state, undisturbed.outcome.state].includes('blocked') || this.#hasLostAtMostOnceChild)
      return problems
    if (state === 'failed' && !this.#explanation.includes('The child fails'))
      problems.push(`the run failed: ${this.#explanation}`)
    else if (!isDeepStrictEqual(this.outcome, undisturbed.outcome))
      problems.push(
        `the outcome is ${JSON.stringify(this.outcome)}, not ${JSON.stringify(undisturbed.outcome)}`,
      )
    for (const label of new Set([...this.#executions.keys(), ...undisturbed.#executions.keys()]))
      if (!label.startsWith(OPTIONAL) && this.hasEffect(label) !== undisturbed.hasEffect(label))
        problems.push(`the effect ${label} is ${this.hasEffect(label) ? 'unexpected' : 'missing'}`)
    return problems
  }

  // --- The world of the handlers

  point(onThrow?: () => void): void {
    if (++this.pointCount !== this.#disturbance?.at) return
    this.#isFaultDue = this.#disturbance.kind !== 'retry'
    if (this.#isFaultDue) return
    onThrow?.()
    throw new Error('A passing failure')
  }

  invoke(): (id: string) => Promise<void> {
    const invocation = ++this.#invocationCount
    return id => this.#mesh.sleep(1 + Math.floor(80 * new SeededRandom(`${invocation} ${id}`).float()))
  }

  async effect(label: string, key: string, ms: number, guarantee?: Child['guarantee']): Promise<string> {
    const execution = { key, isInterrupted: false, isReceived: false }
    const interrupt = (): void => {
      execution.isInterrupted = true
      this.#hasLostAtMostOnceChild ||= guarantee === 'at-most-once'
    }
    this.point(interrupt)
    const earlier = this.#executions.get(label) ?? []
    const last = earlier.at(-1)
    const isAtMostOnce = guarantee === 'at-most-once'
    if (last !== undefined && (isAtMostOnce || !last.isInterrupted || last.key !== key))
      this.#problems.push(
        `the ${isAtMostOnce ? 'at-most-once ' : ''}effect ${label} is repeated with ${last.key === key ? 'its' : 'another'} key`,
      )
    this.#executions.set(label, [...earlier, execution])
    if (!this.#labelByKey.has(key)) this.#labelByKey.set(key, label)
    if (ms > 0) await this.#mesh.sleep(ms)
    this.point(interrupt)
    return this.#labelByKey.get(key) as string
  }

  hasEffect(label: string): boolean {
    return this.#executions.has(label)
  }

  received(label: string, result: unknown): void {
    if (result !== label) this.#problems.push(`the call ${label} got the result ${result}`)
    for (const each of this.#executions.get(label) ?? []) each.isReceived = true
  }

  childFailed(error: Error): void {
    this.#hasLostAtMostOnceChild ||= this.#disturbance?.kind === 'crash' && /unknown/.test(error.message)
  }
}
