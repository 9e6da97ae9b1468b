/**
 * Workflow handlers that execute a script and record what they observe. `order` is the parent, and `part` runs its
 * child tasks.
 */

import type { Run } from '../../../src/api/handlers/run.ts'
import type { Handlers } from '../../../src/api/types.ts'
import type { Guarantee } from '../../../src/model/task/policy/policy.ts'
import { type Action, type ChildSpec, RACE_PREFIX, type Script } from './script.ts'
import type { StepHistory, WorkflowInvocation } from './step-history.ts'

export const STEP_HANDLERS: readonly string[] = ['order', 'part', 'trip', 'batch', 'item']

export interface HandlerPorts {
  readonly node: number
  readonly history: StepHistory
  /** Sleeps on the clock of the worker's process. */
  readonly sleep: (ms: number) => Promise<void>
}

/** The messages that a run has received in all its rounds. */
export interface ReceivedMessages {
  readonly messages: ReadonlyArray<readonly [name: string, value: number]>
}

type OrderPayload = Script & { readonly got?: ReceivedMessages }

const LARGE_RESULT_EVERY = 40
const LARGE_RESULT_LENGTH = 270_000
const STEP_RETRY_POLICY = { kind: 'fixed', base: 300, max: 4 } as const

export function stepHandlers(ports: HandlerPorts): Handlers {
  const { history, node } = ports
  const enter = (run: Run, round: number): WorkflowInvocation =>
    history.recordStart({
      runId: run.idempotencyKey,
      taskId: run.taskId,
      round,
      attempt: run.attempt,
      node,
      isStrict: run.fence !== undefined,
    })
  return {
    order: (run: Run<OrderPayload>) => new ScriptRunner(run, enter(run, run.payload.round), ports).execute(),
    part: async (run: Run<ChildSpec>) => {
      const entry = enter(run, 1)
      const { ms, sleepMs, fails } = run.payload
      if (sleepMs > 0) await run.sleep(sleepMs)
      const value = await runRecordedStep(run, entry, ports, 'work', ms)
      history.note(entry, fails ? 'throws' : 'returns', '', String(value))
      if (fails) throw Object.assign(new Error(`part ${value}`), { retryable: false })
      return value
    },
  }
}

export async function runRecordedStep(
  run: Run,
  entry: WorkflowInvocation,
  { history, sleep }: HandlerPorts,
  key: string,
  ms: number,
  options: { readonly fails?: number; readonly undo?: boolean; readonly always?: boolean } = {},
): Promise<number> {
  const { fails = 0, undo = false, always = false } = options
  const executeStep = async (name: string, attempt: number): Promise<number> => {
    history.note(entry, 'begins', name)
    await sleep(ms)
    if (attempt <= fails) throw new Error(`try ${attempt} of ${name}`)
    const made = history.value()
    history.note(entry, 'ends', name, String(made))
    return made
  }
  // Occasionally return a result so large that it is stored in chunks.
  const filler = ms % LARGE_RESULT_EVERY === 1 ? 'x'.repeat(LARGE_RESULT_LENGTH) : ''
  const stored = await run.step(key, async ({ attempt }) => `${await executeStep(key, attempt)}${filler}`, {
    ...(fails > 0 ? { retry: STEP_RETRY_POLICY } : {}),
    always,
    ...(undo ? { undo: (_, { attempt }) => executeStep(`undo ${key}`, attempt + fails) } : {}),
  })
  const value = stored.endsWith(filler) ? Number.parseInt(stored, 10) : Number.NaN
  history.note(entry, 'given', key, String(value))
  return value
}

/** Executes the script for one invocation of the `order` handler. */
class ScriptRunner {
  readonly #run: Run<OrderPayload>
  readonly #invocation: WorkflowInvocation
  readonly #ports: HandlerPorts
  readonly #messages: Array<readonly [string, number]>

  constructor(run: Run<OrderPayload>, entry: WorkflowInvocation, ports: HandlerPorts) {
    this.#run = run
    this.#invocation = entry
    this.#ports = ports
    this.#messages = [...(run.payload.got?.messages ?? [])]
  }

  async execute(): Promise<ReceivedMessages> {
    const { history } = this.#ports
    for (const [at, action] of this.#run.payload.actions.entries())
      await this.#performAction(String(at), action)
    history.note(this.#invocation, 'returns', '')
    return { messages: this.#messages }
  }

  async #performAction(key: string, action: Action): Promise<void> {
    const run = this.#run
    const { history } = this.#ports
    switch (action.do) {
      case 'step':
        return void (await this.#step(key, action.ms, action))
      case 'beside':
        await Promise.all(action.ms.map((ms, i) => this.#step(`${key}.${i}`, ms)))
        return
      case 'sleep':
        return run.sleep(action.ms)
      case 'wait':
        return this.#recordReceivedMessage(key, action.name, await run.waitFor<number>(action.name))
      case 'hurry': {
        const value = await run.waitFor<number>(action.name, { timeout: action.ms }).catch(ignoreTimeout)
        this.#recordReceivedMessage(key, action.name, value)
        return void (await this.#step(`${key} then`, 50))
      }
      case 'race': {
        const late = run.sleep(action.ms).then(() => undefined)
        const name = `${RACE_PREFIX}${key}`
        this.#recordReceivedMessage(key, name, await Promise.race([run.waitFor<number>(name), late]))
        return void (await this.#step(`${key} then`, 50))
      }
      case 'all': {
        const tasks = action.parts.map(payload => ({
          name: 'part',
          payload,
          retry: CHILD_RETRY,
          guarantee: childGuarantee(run),
        }))
        const ends = await run.all<number>(tasks, { until: 'settled' })
        const text = ends.map(end =>
          end.status === 'fulfilled' ? String(end.value) : failureOf(end.reason as Error),
        )
        return history.note(this.#invocation, 'given', key, text.join(', '))
      }
      case 'throw':
        if (run.attempt > action.upTo) return
        history.note(this.#invocation, 'throws', key)
        throw new Error(`attempt ${run.attempt} throws`)
      case 'restart': {
        const { payload } = run
        if (payload.round >= payload.rounds) return
        history.note(this.#invocation, 'restarts', key)
        return run.restart({ ...payload, round: payload.round + 1, got: { messages: this.#messages } })
      }
      case 'fail':
        history.note(this.#invocation, 'throws', key)
        throw Object.assign(new Error('it was to fail'), { retryable: false })
    }
  }

  #step(
    key: string,
    ms: number,
    options?: { readonly fails: number; readonly undo: boolean },
  ): Promise<number> {
    return runRecordedStep(this.#run, this.#invocation, this.#ports, key, ms, options)
  }

  #recordReceivedMessage(key: string, name: string, value: number | undefined): void {
    this.#ports.history.note(this.#invocation, 'given', key, String(value))
    if (value !== undefined) this.#messages.push([name, value])
  }
}

export const CHILD_RETRY = { kind: 'fixed', base: 300, max: 50 } as const

/**
 * Returns the guarantee for a run's child tasks: exactly-once if the parent is strict, which its fencing token shows.
 */
export function childGuarantee({ fence }: Pick<Run, 'fence'>): Guarantee {
  return fence === undefined ? 'at-least-once' : 'exactly-once'
}

/** Converts a wait's timeout to undefined, and rethrows other errors. */
function ignoreTimeout(error: unknown): undefined {
  if ((error as { code?: string }).code !== 'TIMEOUT') throw error
  return undefined
}

/** The value recorded for a child task that failed as poison. */
export const POISON_RESULT = 'set aside'

function failureOf({ name, message }: Error): string {
  return name === 'SetAside' ? POISON_RESULT : message
}
