/** The application that every simulated instance runs. It makes calls, executes handlers and records what it observes. */

import type { BaseClient, BaseClientOptions } from '../../src/api/base-client.ts'
import { defineHandler } from '../../src/api/handlers/define-handler.ts'
import type { Run } from '../../src/api/handlers/run.ts'
import { checkedLimits } from '../../src/api/options/node-options.ts'
import type { Task } from '../../src/api/types.ts'
import { type CarillonError, isCarillonError } from '../../src/errors.ts'
import type { Guarantee } from '../../src/model/task/policy/policy.ts'
import { pickOf } from '../seeded-random.ts'
import { CONCURRENCY, FATAL_HANDLER, INTERVAL_MS } from './checkers.ts'
import type { InstancesPorts, Invocation, ObservedCall, ObservedSchedule, ObservedTask } from './history.ts'
import type { InstanceProcess } from './instance-process.ts'

const SHARED_LIMIT = 'shared'
const GUARANTEES: readonly Guarantee[] = ['at-least-once', 'at-least-once', 'at-most-once', 'exactly-once']
const BACKLOG_HANDLER = 'backlog'
/** With the smallest memory budget, a scheduler's queue holds only a few payloads of this size. */
const BACKLOG_PADDING = ' '.repeat(200_000)
const BACKLOG_TASKS_PER_SCHEDULER = 30

export class Application {
  readonly #ports: InstancesPorts

  constructor(ports: InstancesPorts) {
    this.#ports = ports
  }

  optionsOf(host: InstanceProcess, crash: () => void): Pick<BaseClientOptions, 'handlers' | 'limits'> {
    const work = (run: Run, limit?: string): Promise<string> => this.#execute(host, run, limit)
    return {
      limits: checkedLimits({ [SHARED_LIMIT]: { concurrency: CONCURRENCY } }),
      handlers: {
        plain: (run: Run) => work(run),
        limited: defineHandler({ limit: { concurrency: CONCURRENCY } }, (run: Run) => work(run, 'limited')),
        workflow: (run: Run) => run.step('only', () => work(run, SHARED_LIMIT), { limit: SHARED_LIMIT }),
        [BACKLOG_HANDLER]: defineHandler({ limit: { concurrency: CONCURRENCY } }, (run: Run) =>
          work(run, BACKLOG_HANDLER),
        ),
        recurring: (run: Run) => this.#executeOccurrence(host, run),
        [FATAL_HANDLER]: (run: Run) => work(run).then(crash),
      },
    }
  }

  listen({ name }: InstanceProcess, api: BaseClient): void {
    const { notified } = this.#ports.history
    api.on('run', ({ run: { task } }) => notified.set(task, [...(notified.get(task) ?? []), name]))
  }

  async watch(api: BaseClient): Promise<void> {
    const { history } = this.#ports
    for await (const event of api.watch())
      if (event.type === 'gap') history.watched.gapsAt.push(history.now)
      else if (event.type === 'run') history.watched.tasks.add(event.task)
  }

  /** Makes one random call. With `isQuick`, the call schedules a short task without a limit. */
  act(host: InstanceProcess, isQuick: boolean): void {
    const { random } = this.#ports
    const kind = isQuick ? 'plain' : pickOf(random, ['plain', 'plain', 'limited', 'workflow', 'withLimit'])
    const durationMs = pickOf(random, isQuick ? [0, 3, 30] : kind === 'plain' ? [0, 300, 6000] : [300, 2000])
    if (kind !== 'withLimit') return void this.schedule(host, kind, pickOf(random, GUARANTEES), durationMs)
    this.holdPermit(host, durationMs)
  }

  holdPermit(host: InstanceProcess, durationMs: number): void {
    this.#call(host, 'withLimit', true, api =>
      api.withLimit(SHARED_LIMIT, async () => {
        if (!host.isClosing)
          await this.#occupy(host, this.#begin(host, SHARED_LIMIT), durationMs, host.closing.signal)
      }),
    )
  }

  schedule(host: InstanceProcess, handler: string, guarantee: Guarantee, durationMs: number): ObservedTask {
    const { history, random, trace } = this.#ports
    const number = history.tasks.length
    const after = pickOf(random, [0, 0, 0, 3000])
    const task: ObservedTask = {
      number,
      handler,
      guarantee,
      durationMs,
      dueAt: history.now + after,
      caller: host.name,
      invocations: [],
    }
    const identity = pickOf(random, [{}, { id: `t${number}` }, { key: `t${number}` }])
    const awaitsResult = random.float() < 0.3
    history.tasks.push(task)
    this.#call(host, `schedule t${number}`, false, async api => {
      const handle = (await api.schedule({
        name: handler,
        guarantee,
        payload: handler === BACKLOG_HANDLER ? number + BACKLOG_PADDING : number,
        after,
        ...identity,
      })) as Task
      trace.note(`${host.name} has scheduled t${number} (${handler}, ${guarantee})`)
      task.id = handle.id
      if (awaitsResult)
        this.#call(host, `result of t${number}`, true, () => handle.result().catch(ignoreFailedRun))
    })
    return task
  }

  /** Schedules large tasks that take about ten seconds to drain. */
  addBacklog(host: InstanceProcess, schedulers: number): void {
    for (let i = 0; i < BACKLOG_TASKS_PER_SCHEDULER * schedulers; i++)
      this.schedule(host, BACKLOG_HANDLER, pickOf(this.#ports.random, GUARANTEES), 720 / schedulers)
  }

  /** Declares the recurring tasks, as an application does at every start. */
  declareSchedules(host: InstanceProcess): void {
    const { schedules, clock } = this.#ports.history
    for (const [payload, guarantee] of [...new Set(GUARANTEES)].entries()) {
      schedules[payload] ??= {
        guarantee,
        start: Math.ceil(clock.now()) + 10_000 + payload * 1000,
        invocations: new Map(),
      }
      const start = new Date(schedules[payload].start)
      this.#call(host, `declare the ${guarantee} schedule`, false, api =>
        api.schedule({
          id: guarantee,
          name: 'recurring',
          guarantee,
          payload,
          every: INTERVAL_MS,
          start,
          misfire: 'all',
        }),
      )
    }
  }

  #call(
    host: InstanceProcess,
    what: string,
    mayWait: boolean,
    act: (api: BaseClient) => Promise<unknown>,
  ): void {
    const { history, trace } = this.#ports
    void host.process.run(async () => {
      if (!host.isUp) return
      const call: ObservedCall = { ...history.begin(), instance: host.name, what, mayWait }
      history.calls.push(call)
      await act(host.api as BaseClient).catch(({ code, message }: CarillonError) => {
        trace.note(`${host.name}: ${what} failed with ${code}`)
        if (!(mayWait && host.isClosing)) call.error = `${code}: ${message}`
      })
      call.until = history.now
    })
  }

  async #execute(
    host: InstanceProcess,
    { payload, attempt, signal }: Run,
    limit: string | undefined,
  ): Promise<string> {
    const { history, trace } = this.#ports
    const task = history.tasks[Number(payload)] as ObservedTask
    const invocation = this.#begin(host, limit, attempt)
    trace.note(`${host.name} runs t${task.number}, attempt ${attempt}, for ${task.durationMs} ms`)
    history.count('attempts')
    task.invocations.push(invocation)
    await this.#occupy(host, invocation, task.durationMs, signal)
    signal.throwIfAborted()
    return host.name
  }

  async #executeOccurrence(
    host: InstanceProcess,
    { payload, scheduledAt, attempt, signal }: Run,
  ): Promise<void> {
    const { history, trace } = this.#ports
    const { guarantee, invocations } = history.schedules[payload as number] as ObservedSchedule
    const invocation = this.#begin(host, undefined, attempt)
    trace.note(
      `${host.name} runs the ${guarantee} occurrence at ${Math.round(scheduledAt - history.clock.wallOffset)}`,
    )
    history.count('occurrences')
    invocations.set(scheduledAt, [...(invocations.get(scheduledAt) ?? []), invocation])
    await this.#occupy(host, invocation, INTERVAL_MS / 3, signal)
    signal.throwIfAborted()
  }

  #begin({ name }: InstanceProcess, limit: string | undefined, attempt?: number): Invocation {
    const { history } = this.#ports
    const invocation = { ...history.begin(), instance: name, attempt, limit, isAborted: false }
    history.invocations.push(invocation)
    return invocation
  }

  async #occupy(
    { process }: InstanceProcess,
    invocation: Invocation,
    ms: number,
    signal?: AbortSignal,
  ): Promise<void> {
    await new Promise<void>(resolve => {
      process.clock.setTimer(ms, resolve)
      signal?.addEventListener('abort', () => resolve())
    })
    invocation.until = this.#ports.history.now
    invocation.isAborted = signal?.aborted === true
  }
}

/** The checkers judge a run's state separately. */
function ignoreFailedRun(error: unknown): void {
  if (!isCarillonError(error) || !error.code.startsWith('RUN_')) throw error
}
