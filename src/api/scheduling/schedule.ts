/**
 * Implements `schedule()` and `broadcast()`. It builds and validates task definitions, and sends them once the mesh is
 * ready.
 */

import type { TaskCallSequencer } from '../../engine/requests/call-order.ts'
import { CarillonError, isCarillonError, withCallerStack } from '../../errors.ts'
import { inParallel } from '../../lib/in-parallel.ts'
import { nodeText } from '../../lib/text.ts'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { isExported } from '../../model/task/options/export.ts'
import type { AnyTaskOptions, CommandOptions } from '../../model/task/options/options.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { defineTask, type TaskDefaults } from '../../model/task/options/validate.ts'
import type { MetaOptions } from '../../model/task/policy/meta.ts'
import { type Origin, queueNameOf } from '../../model/task/policy/policy-text.ts'
import { BROADCAST_ID_PREFIX } from '../../model/task/record-kind.ts'
import { checkHasResult } from '../../model/task/run-result.ts'
import { hasScheduleEnded, recurrenceOf } from '../../model/task/schedule/recurrence.ts'
import { hasPendingRuns, type StatusView, type TaskView } from '../../model/task/views.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import { type Change, isCoalesced, taskChange } from '../audit/audit-changes.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import { type EngineCalls, pendingMemoryOf, type SendOptions } from '../calls/calls.ts'
import { fifoQueueOfInput } from '../calls/fifo-gate.ts'
import type { ReadinessGate } from '../calls/readiness.ts'
import {
  checkedChangeOptions,
  checkRequestId,
  hashRequestId,
  withDeterministicIds,
} from '../calls/request-ids.ts'
import type { ScheduledBody } from '../contracts/common-calls.ts'
import { FOR_REMOTE_CALLER } from '../contracts/constants.ts'
import type { HostSelector } from '../fan-out/plan.ts'
import type { HandlerRegistry } from '../handlers/handler-registry.ts'
import { runOutcomeError } from '../handlers/run-errors.ts'
import { tracing } from '../handlers/tracing.ts'
import type { CallOptions, ChangeOptions, ScheduleOptions, Task } from '../types.ts'
import type { WorkerClock } from '../workers/worker.ts'
import { type ImportedTask, type ImportParts, importEach, importedTask } from './imports.ts'
import { FROM_OUTBOX } from './outboxes.ts'
import { type AutoJitterPlanner, hasAutoJitter } from './quiet-minutes.ts'
import type { RecurringBroadcasts } from './recurring-broadcasts.ts'
import { withoutCurrentTimes, withRecurringIdentity } from './recurring-identity.ts'
import type { ScheduleOutcome, ScheduleOutcomes } from './schedule-outcomes.ts'
import { type DependencyScheduler, hasWhen } from './when.ts'

interface SchedulingParts {
  readonly engineCalls: EngineCalls
  readonly readinessGate: ReadinessGate
  readonly clock: WorkerClock
  readonly defaults: TaskDefaults
  readonly handlers: HandlerRegistry
  readonly when: DependencyScheduler
  readonly quietMinutes: AutoJitterPlanner
  readonly order: TaskCallSequencer
  readonly broadcasts: RecurringBroadcasts
  /** Returns the meta of the caller's context. */
  readonly meta?: (() => MetaOptions | undefined) | undefined
  /** The `defer` option. It applies only to `schedule()`. */
  readonly defers: boolean
  task(id: string, options: SendOptions): Promise<TaskView | null>
  status(options: CallOptions): Promise<StatusView>
}

type Call = ScheduleOptions & SendOptions

const SCHEDULE_OPTIONS = ['signal', 'requestId', 'whenFull'] as const
/** The default `startWithin` of a broadcast task, whose target process may exit before running it. */
const BROADCAST_START_DEADLINE = '1m'
/**
 * How many times `broadcast()` queries the mesh status while a live node has not reported its handlers. Each query
 * waits half a second for an unresponsive node.
 */
const STATUS_ATTEMPTS_MAX = 10

export class Scheduling {
  readonly #parts: SchedulingParts
  /** Called for each task that `schedule()` replaces, and each recurring task that it creates. */
  onChange: ((change: Change) => void) | undefined

  constructor(parts: SchedulingParts) {
    this.#parts = parts
  }

  schedule(
    tasks: AnyTaskOptions | CommandOptions | readonly (AnyTaskOptions | CommandOptions)[],
    options?: ScheduleOptions,
  ): Promise<unknown> {
    const spans = tracing()
    if (spans === undefined) return this.#schedule(tasks, options)
    const what = Array.isArray(tasks)
      ? `${tasks.length} tasks`
      : String((tasks as AnyTaskOptions)?.name ?? 'command')
    return spans.traceSchedule(what, () => this.#schedule(tasks, options))
  }

  #schedule(
    tasks: AnyTaskOptions | CommandOptions | readonly (AnyTaskOptions | CommandOptions)[],
    options: ScheduleOptions | undefined,
  ): Promise<unknown> {
    // Reject before encoding the tasks. A burst would keep the definitions of all its calls in memory.
    const overloadError = this.#parts.engineCalls.overloadError ?? this.#parts.readinessGate.overloadError
    if (overloadError !== undefined) return Promise.reject(overloadError)
    try {
      // Users of other libraries may call schedule('mail', data). Do not validate the second argument in that case, so
      // that the error points to the real mistake in the first argument.
      const given = typeof tasks === 'object' ? checkedScheduleOptions(options) : {}
      const call = this.#parts.defers ? { ...given, mayDefer: true } : given
      if (Array.isArray(tasks)) return this.#scheduleAll(tasks as readonly AnyTaskOptions[], call)
      return this.#scheduleOne(tasks as AnyTaskOptions, call)
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async broadcast(task: AnyTaskOptions, options?: ChangeOptions): Promise<Task<never>[]> {
    const { signal, requestId } = checkedChangeOptions(options)
    if (task?.on !== undefined)
      throw invalid(
        'on',
        task.on,
        'this option to be omitted in a broadcast. Pass the task to schedule() instead',
      )
    const isRecurring = (task?.every ?? task?.cron ?? task?.rrule) !== undefined
    const named = (['id', 'key'] as const).find(field => task?.[field] !== undefined)
    if (named !== undefined && !isRecurring)
      throw invalid(
        named,
        task[named],
        'id and key to be omitted in a one-off broadcast, because each process gets its own task',
      )
    // Validate the task even if no process has the handler.
    const [input] = this.#buildDefinitions([task], {}, () => '')
    await this.#parts.readinessGate.readyForCall(signal)
    const status = await this.#statusFromAllNodes(signal)
    const targets = processLabelsOf(status, task)
    if (targets.length === 0 && status.handlers.includes(task.name))
      throw invalid(
        'name',
        task.name,
        'a handler that accepts broadcasts. Register the handler with broadcast: true',
      )
    if (isRecurring) {
      // The same call at the next startup must find this task, instead of adding another.
      const identity = { ...withoutCurrentTimes(task, input as DefinitionInput), meta: undefined }
      const id = BROADCAST_ID_PREFIX + hashText(JSON.stringify(identity)).slice(0, 16)
      const recurring: AnyTaskOptions = { ...task, ...(named === undefined && { id }), on: 'broadcast' }
      const scheduled = await this.#scheduleOne(recurring, { signal, requestId })
      if (named === undefined && !(FOR_REMOTE_CALLER in (options ?? {})))
        this.#parts.broadcasts.scheduled(id, task.name)
      return [scheduled] as Task<never>[]
    }
    const each = targets.map(label =>
      this.#scheduleOne(
        { ...task, label, startWithin: task.startWithin ?? BROADCAST_START_DEADLINE },
        { signal, requestId: requestId && `${requestId} ${label}` },
      ),
    )
    // The public signature supplies the result type.
    return (await Promise.all(each)) as Task<never>[]
  }

  /** Lists the connected hosts that a task with the `on` option selects. For a broadcast, each process counts as a host. */
  async connectedHosts(
    { on, name, label }: HostSelector,
    signal: AbortSignal,
  ): Promise<CallResponses['hosts']> {
    if (on === 'all') return this.#parts.engineCalls.call({ method: 'hosts', name, label }, signal)
    return {
      hosts: processLabelsOf(await this.#statusFromAllNodes(signal), { name, label }),
      isComplete: true,
    }
  }

  /** Returns a status that includes a report from every live node, retrying while a node is too busy to respond. */
  async #statusFromAllNodes(signal: AbortSignal | undefined): Promise<StatusView> {
    for (let asked = 1; ; asked++) {
      let status = await this.#parts.status({ signal })
      // The scheduler delays these responses, and stops waiting for its standbys after a time limit.
      while (status.isReconnecting === true) status = await this.#parts.status({ signal })
      const silent = status.mesh?.stores.find(({ state, told }) => state === 'live' && told === undefined)
      if (silent === undefined) return status
      if (asked === STATUS_ATTEMPTS_MAX)
        throw new CarillonError(
          'CONFLICT',
          `Cannot broadcast, because node ${nodeText(silent)} has not reported its handlers. Try again.`,
        )
    }
  }

  /**
   * Schedules tasks and returns one result or error per task. If any task is invalid, rejects with INVALID and sends
   * nothing.
   */
  async each(
    list: readonly AnyTaskOptions[],
    options?: ChangeOptions,
    origin?: Origin,
  ): Promise<ReadonlyArray<ScheduledBody | CarillonError>> {
    const call = checkedChangeOptions(options)
    if (list.some(isExported)) return this.#import(list, call, origin)
    const defined = this.#buildDefinitions(list, call, i => (list.length === 1 ? '' : `[${i}]`))
    return this.#sendEach(defined, call, origin)
  }

  /** Restores the exported tasks in the list, and schedules the other tasks normally. */
  async #import(
    list: readonly AnyTaskOptions[],
    call: ChangeOptions,
    origin: Origin | undefined,
  ): Promise<ReadonlyArray<ScheduledBody | CarillonError>> {
    const { defaults, readinessGate, engineCalls, when } = this.#parts
    const imported = list.flatMap((task, i) =>
      isExported(task) ? [importedTask(task, defaults, list.length === 1 ? '' : `[${i}]`)] : [],
    )
    const others = list.filter(task => !isExported(task))
    const defined = this.#buildDefinitions(others, call, i =>
      list.length === 1 ? '' : `[${list.indexOf(others[i]!)}]`,
    )
    await readinessGate.readyForCall(call.signal)
    const parts: ImportParts = {
      engineCalls,
      task: (id, signal) => this.#parts.task(id, { signal }),
      // Calls on the same task normally wait in a queue. Bypass it here, because this import may already be at its head
      // and would wait for itself.
      schedule: async input => (await this.#sendEach([input], call, origin, true))[0]!,
    }
    const restored: Array<ScheduledBody | CarillonError> = []
    const restore = async (indices: readonly number[]): Promise<void> => {
      const answers = await importEach(
        indices.map(i => imported[i] as ImportedTask),
        parts,
        call.signal,
      )
      for (const [at, i] of indices.entries()) restored[i] = answers[at] as ScheduledBody | CarillonError
    }
    const inputs = imported.map(({ input }) => input)
    await (inputs.some(hasWhen) ? when.send(inputs, restore, call, true) : restore([...inputs.keys()]))
    const answers = [restored, await this.#sendEach(defined, call, origin)]
    const [ofImported, ofOthers] = answers.map(each => each.values())
    return list.map(task => (isExported(task) ? ofImported : ofOthers)!.next().value!)
  }

  async #sendEach(
    defined: readonly DefinitionInput[],
    call: ChangeOptions,
    origin: Origin | undefined,
    skipsQueue = false,
  ): Promise<ReadonlyArray<ScheduledBody | CarillonError>> {
    if (defined.length === 0) return []
    const inputs = origin === undefined ? defined : await this.#withOrigin(defined, origin, call.signal)
    const { answers, copies } = await (skipsQueue
      ? this.#sendWithJitter(inputs, call)
      : this.#send(inputs, call))
    const ended = answers && (await this.#findFinished(inputs, answers, call.signal))
    return inputs.map(({ id, name }, i) => {
      const answer = answers?.[i] ?? 'created'
      if (ended?.has(i) === true) return { id, name, status: 'exists', copies, ended: true }
      return answer instanceof CarillonError
        ? answer
        : { id, name, status: answer as ScheduledBody['status'], copies }
    })
  }

  #send(inputs: readonly DefinitionInput[], call: Call): Promise<ScheduleOutcomes> {
    if (inputs.some(hasWhen)) return this.#sendWithDependencies(inputs, call)
    const { order } = this.#parts
    const hasJitter = inputs.some(hasAutoJitter)
    if (!hasJitter && order.isIdle) return this.#sendNow(inputs, call)
    // A task that waits for an earlier call must not be overtaken by the next task of its FIFO queue.
    const keys = [...inputs, ...inputs.flatMap(fifoKeysOf)]
    if (!hasJitter && !order.hasPendingChange(keys)) return this.#sendNow(inputs, call)
    if (FROM_OUTBOX in call) return this.#sendWithJitter(inputs, call)
    return Promise.resolve(order.change(keys, () => this.#sendWithJitter(inputs, call)))
  }

  /** Assigns automatic jitter and sends the tasks. That can be slow, so the request timestamps are refreshed. */
  async #sendWithJitter(inputs: readonly DefinitionInput[], call: Call): Promise<ScheduleOutcomes> {
    const placed = await this.#parts.quietMinutes.assignJitter(inputs, call)
    const madeAt = this.#parts.defaults.now()
    return this.#sendNow(
      placed.map(input => withTimestamp(input, madeAt)),
      call,
    )
  }

  async #sendWithDependencies(inputs: readonly DefinitionInput[], call: Call): Promise<ScheduleOutcomes> {
    const answers: ScheduleOutcome[] = []
    let copies = Number.POSITIVE_INFINITY
    const send = async (indices: readonly number[]): Promise<void> => {
      const sent = await this.#sendWithJitter(
        indices.map(i => inputs[i] as DefinitionInput),
        call,
      )
      for (const [at, i] of indices.entries()) answers[i] = sent.answers?.[at] ?? 'created'
      copies = Math.min(copies, sent.copies)
    }
    await this.#parts.when.send(inputs, send, call)
    return { answers, copies }
  }

  #sendNow(inputs: readonly DefinitionInput[], call: Call): Promise<ScheduleOutcomes> {
    if (call.whenFull !== 'wait') return this.#sendOnce(inputs, call)
    const datedNow = (list: readonly DefinitionInput[]): readonly DefinitionInput[] => {
      const madeAt = this.#parts.defaults.now()
      return list.map(input => withTimestamp(input, madeAt))
    }
    return sendUntilAccepted(
      inputs,
      list => this.#sendOnce(datedNow(list), call),
      this.#parts.clock,
      call.signal,
    )
  }

  /**
   * Sends the tasks once the mesh is ready. Tasks that had to wait get a new timestamp, because the engine rejects old
   * requests.
   */
  #sendOnce(inputs: readonly DefinitionInput[], call: Call): Promise<ScheduleOutcomes> {
    if (this.#parts.readinessGate.admits(call.mayDefer)) return this.#sendToEngine(inputs, call)
    const fresh = (): readonly DefinitionInput[] => {
      const madeAt = this.#parts.defaults.now()
      return inputs.map(input => withTimestamp(input, madeAt))
    }
    const payloadLength = inputs.reduce((sum, { payload = '' }) => sum + payload.length, 0)
    return this.#parts.readinessGate.runWhenReady(
      () => this.#sendToEngine(fresh(), call),
      inputs.length,
      call.signal,
      pendingMemoryOf(1, inputs.length, payloadLength),
    )
  }

  /** Not a closure, because the stack trace of a rejection would keep the closure and its payloads in memory. */
  #sendToEngine(
    inputs: readonly DefinitionInput[],
    { signal, requestId, mayDefer }: Call,
  ): Promise<ScheduleOutcomes> {
    const { engineCalls } = this.#parts
    if (requestId === undefined) return engineCalls.schedule(inputs, signal, mayDefer)
    const ids = inputs.map(({ id }) => id)
    return engineCalls.scheduleWithRequestId(
      hashRequestId(requestId, 'schedule', ids),
      inputs,
      signal,
      mayDefer,
    )
  }

  #buildDefinitions(
    list: readonly AnyTaskOptions[],
    { requestId }: ChangeOptions,
    at: (i: number) => string,
    meta?: MetaOptions,
  ): readonly DefinitionInput[] {
    const trace = tracing()?.current()
    this.#parts.engineCalls.beginList(list[0]?.name ?? '', list.length)
    const tasks = list.map((options, i) =>
      withRecurringIdentity(options, defineTask(options, this.#parts.defaults, at(i), meta)),
    )
    if (this.#parts.handlers.checksPayloads)
      for (const [i, task] of tasks.entries()) this.#parts.handlers.checkPayload(task, at(i))
    const inputs = trace === undefined ? tasks : tasks.map(input => ({ ...input, trace }))
    return requestId === undefined ? inputs : withDeterministicIds(requestId, inputs)
  }

  async #scheduleOne(options: AnyTaskOptions, call: Call): Promise<Task> {
    let inputs = this.#buildDefinitions([options], call, () => '', this.#parts.meta?.() ?? undefined)
    const sending = this.#send(inputs, call)
    const input = withoutLargePayload(inputs[0] as DefinitionInput)
    // Overwrite the variable, because a suspended function keeps all its variables in memory.
    if (input !== inputs[0]) inputs = [input]
    const { answers, copies } = await sending
    this.#reportChange(options, input, answers?.[0])
    const ended = answers && (await this.#findFinished(inputs, answers, call.signal))
    return this.#createTaskHandle(input, answers?.[0], copies, ended?.has(0))
  }

  /** Not async, because a suspended function would keep the payloads' JSON in memory until the response arrives. */
  #scheduleAll(list: readonly AnyTaskOptions[], call: Call): Promise<Task[]> {
    const inputs = this.#buildDefinitions(list, call, i => `[${i}]`, this.#parts.meta?.() ?? undefined)
    if (inputs.length === 0) return Promise.resolve([])
    return this.#awaitAll(this.#send(inputs, call), list, inputs.map(withoutLargePayload), call)
  }

  async #awaitAll(
    sending: Promise<ScheduleOutcomes>,
    list: readonly AnyTaskOptions[],
    inputs: readonly DefinitionInput[],
    call: Call,
  ): Promise<Task[]> {
    const { answers, copies } = await sending
    for (let i = 0; i < inputs.length; i++)
      this.#reportChange(list[i], inputs[i] as DefinitionInput, answers?.[i])
    const rejected = answers?.find(answer => answer instanceof CarillonError)
    if (rejected !== undefined) {
      // `results` is not enumerable, so that logging the error does not print the whole list.
      throw Object.defineProperty(withCallerStack(rejected), 'results', { value: answers })
    }
    const ended = answers && (await this.#findFinished(inputs, answers, call.signal))
    return inputs.map((input, i) => this.#createTaskHandle(input, answers?.[i], copies, ended?.has(i)))
  }

  /** `options` may be missing, because the caller can empty its list while the call is in flight. */
  #reportChange(
    options: AnyTaskOptions | undefined,
    input: DefinitionInput,
    answer: ScheduleOutcome = 'created',
  ): void {
    const isChange = answer === 'created' ? input.schedule.kind !== 'at' : answer === 'replaced'
    if (!isChange || (options !== undefined && isCoalesced(options))) return
    for (const change of taskChange('schedule', input.id, answer as string)) this.onChange?.(change)
  }

  /**
   * Records on recurring tasks that they were created outside application code (`origin`). Existing tasks that
   * application code defined are not marked, because the code redefines them at its next start.
   */
  async #withOrigin(
    inputs: readonly DefinitionInput[],
    origin: Origin,
    signal: AbortSignal | undefined,
  ): Promise<readonly DefinitionInput[]> {
    const definedInCode = new Set<string>()
    const known = inputs.filter(({ schedule, isGenerated }) => schedule.kind !== 'at' && !isGenerated)
    await inParallel(known, async ({ id }) => {
      // If the lookup fails, leave the origin unset. The schedule request will report any real problem.
      const task = await this.#parts.task(id, { signal }).catch(() => undefined)
      const isOwn = task === null || task?.origin !== undefined || task?.schedule.kind === 'at'
      if (!isOwn) definedInCode.add(id)
    })
    return inputs.map(input =>
      input.schedule.kind === 'at' || definedInCode.has(input.id) ? input : { ...input, origin },
    )
  }

  #findFinished(
    inputs: readonly DefinitionInput[],
    answers: readonly ScheduleOutcome[],
    signal: AbortSignal | undefined,
  ): Promise<ReadonlySet<number>> {
    return findFinishedTasks(inputs, answers, id => this.#parts.task(id, { signal }))
  }

  #createTaskHandle(
    input: DefinitionInput,
    answer: ScheduleOutcome | undefined,
    copies: number,
    ended: boolean | undefined,
  ): Task {
    if (answer instanceof CarillonError) throw withCallerStack(answer)
    // The public signature adds the status of a deferred call.
    const task = new ScheduledTask(
      input,
      (answer ?? 'created') as Task['status'],
      copies,
      this.#parts.engineCalls,
    )
    return ended === true ? Object.assign(task, { ended }) : task
  }
}

function fifoKeysOf(input: DefinitionInput): Array<{ readonly id: string }> {
  const id = fifoQueueOfInput(input)
  return id === undefined ? [] : [{ id }]
}

/** Returns the labels of the processes that a broadcast reaches. */
function processLabelsOf(
  { processes = [] }: StatusView,
  task: Pick<AnyTaskOptions, 'name' | 'label'>,
): string[] {
  const wanted = queueNameOf(task.name, task.label)
  return processes.filter(({ handlers }) => handlers.includes(wanted)).map(({ label }) => label)
}

/** A shorter payload takes less memory than the copy of the definition that would release it. */
const RELEASED_PAYLOAD_LENGTH_MIN = 256

/** Releases the payload of a task that was sent. */
function withoutLargePayload(input: DefinitionInput): DefinitionInput {
  const isLarge = (input.payload?.length ?? 0) >= RELEASED_PAYLOAD_LENGTH_MIN
  return isLarge ? { ...input, payload: undefined } : input
}

/** Validates the call options of `schedule()`. Throws INVALID. */
function checkedScheduleOptions(options: ScheduleOptions | undefined): ScheduleOptions {
  const call = checkedCallOptions(options, SCHEDULE_OPTIONS)
  const { requestId, whenFull } = call
  if (requestId !== undefined) checkRequestId(requestId)
  if (whenFull !== undefined && whenFull !== 'refuse' && whenFull !== 'wait')
    throw invalid('whenFull', whenFull, "'refuse' or 'wait'")
  return call
}

class ScheduledTask implements Task {
  readonly id: string
  readonly name: string
  readonly status: Task['status']
  readonly copies: number
  readonly #engineCalls: EngineCalls

  constructor(
    { id, name }: DefinitionInput,
    status: Task['status'],
    copies: number,
    engineCalls: EngineCalls,
  ) {
    this.id = id
    this.name = name
    this.status = status
    this.copies = copies
    this.#engineCalls = engineCalls
  }

  async result(options?: CallOptions): Promise<unknown> {
    const { signal } = checkedCallOptions(options, ['signal'])
    const { run } = await this.#engineCalls.call({ method: 'result', id: this.id }, signal)
    if (run.state === 'completed') return checkHasResult(run).result
    throw runOutcomeError(run)
  }
}

/**
 * Sets a new request timestamp. A one-off task that became due in the meantime is moved forward, so that it does not
 * count as late.
 */
function withTimestamp(input: DefinitionInput, madeAt: number): DefinitionInput {
  const { schedule } = input
  const isLate = schedule.kind === 'at' && schedule.at >= input.madeAt && schedule.at < madeAt
  return { ...input, madeAt, schedule: isLate ? { ...schedule, at: madeAt } : schedule }
}

/**
 * Returns the indices of recurring tasks that have reached their `max` or `end`. The engine reports these only as
 * `exists`, because older versions cannot decode a new status. Only tasks with `max` need a lookup.
 */
async function findFinishedTasks(
  inputs: readonly DefinitionInput[],
  answers: readonly ScheduleOutcome[],
  task: (id: string) => Promise<TaskView | null>,
): Promise<ReadonlySet<number>> {
  if (!answers.includes('exists')) return NO_INDICES
  const ended = new Set<number>()
  const lookups: Promise<unknown>[] = []
  for (const [i, { id, schedule, madeAt, ifAbsent }] of inputs.entries()) {
    if (answers[i] !== 'exists' || schedule.kind === 'at' || ifAbsent) continue
    if (hasScheduleEnded(recurrenceOf(schedule, id), schedule, madeAt)) ended.add(i)
    else if (schedule.max !== undefined) {
      // Ignore a failed lookup, because scheduling has already succeeded.
      const found = task(id).then(isFinished, () => false)
      lookups.push(found.then(isEnded => isEnded && ended.add(i)))
    }
  }
  await Promise.all(lookups)
  return ended
}

const NO_INDICES: ReadonlySet<number> = new Set()

/** A missing task counts as finished, because completed tasks may be deleted. */
function isFinished(task: TaskView | null): boolean {
  return task === null || !hasPendingRuns(task)
}

const QUEUE_FULL_BACKOFF = { firstMs: 50, maxMs: 1000 }
const ABORTED_WHILE_FULL =
  "The call was aborted while the handler's queue was full. Some tasks may not have been scheduled."

type Send = (inputs: readonly DefinitionInput[]) => Promise<ScheduleOutcomes>

/**
 * Implements `whenFull: 'wait'` by resending tasks that were rejected with QUEUE_FULL. This cannot create duplicates,
 * because a rejected task was not stored. Rejects with ABORTED if the signal aborts.
 */
async function sendUntilAccepted(
  inputs: readonly DefinitionInput[],
  send: Send,
  clock: Pick<Clock, 'setTimer'>,
  signal: AbortSignal | undefined,
): Promise<ScheduleOutcomes> {
  const first = await send(inputs)
  let left = queueFullIndices(first)
  if (left.length === 0) return first
  const answers: ScheduleOutcome[] = inputs.map((_, i) => first.answers?.[i] ?? 'created')
  let { copies } = first
  for (let pauses = 0; left.length > 0; ) {
    await sleep(clock, backoffMs(QUEUE_FULL_BACKOFF, pauses++), signal)
    if (signal?.aborted === true)
      throw new CarillonError('ABORTED', ABORTED_WHILE_FULL, { cause: signal.reason })
    const again = await send(left.map(i => inputs[i] as DefinitionInput))
    for (const [at, i] of left.entries()) answers[i] = again.answers?.[at] ?? 'created'
    copies = Math.min(copies, again.copies)
    const rejected = queueFullIndices(again)
    // Reset the backoff, because the queue accepted some tasks.
    if (rejected.length < left.length) pauses = 0
    left = rejected.map(at => left[at] as number)
  }
  return { answers, copies }
}

function queueFullIndices({ answers = [] }: ScheduleOutcomes): number[] {
  return [...answers.entries()].flatMap(([i, answer]) => (isCarillonError(answer, 'QUEUE_FULL') ? i : []))
}
