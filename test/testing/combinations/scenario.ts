/**
 * Runs a combination of options through failures, a 429, a freeze, closing time, a paused task and a crash. Jobs arrive
 * just before each event, so that the event finds runs in the queue.
 */

import { isCarillonError } from '../../../src/errors.ts'
import {
  type HandlerOptions,
  NonRetryableError,
  RateLimitError,
  type Run,
  type TaskOptions,
} from '../../../src/index.ts'
import type { TestMesh } from '../../../testing/index.ts'
import {
  type Attempt,
  type Call,
  CRASH,
  DOOMED_JOB,
  epochOf,
  FREEZE,
  type History,
  type Payload,
  RETRY_AFTER,
  type Sample,
  START,
  TASK_PAUSE,
} from './history.ts'
import { RECURRING } from './schedule-samples.ts'

const ARRIVALS = [0, 41, 58, 129.5]
const JOBS_PER_ARRIVAL = 6
const RECURRING_JOBS = 3
/** A circuit breaker needs ten failures. */
const JOBS_FOR_BREAKER = 36
const END = 175
const DRAIN_END = 900

type Event = readonly [at: number, act: () => unknown]

export class Scenario implements History {
  readonly mesh: TestMesh
  readonly calls: Call[] = []
  readonly attempts: Attempt[] = []
  readonly steps: string[] = []
  readonly breakerOpenAt: number[] = []
  readonly isRecurring: boolean
  readonly #samples: ReadonlyMap<string, Sample>

  constructor(mesh: TestMesh, samples: ReadonlyMap<string, Sample>) {
    this.mesh = mesh
    this.#samples = samples
    this.isRecurring = this.has(...RECURRING, 'when')
  }

  has(...names: string[]): boolean {
    return names.some(name => this.#samples.has(name))
  }

  optionsOf(job: number): TaskOptions {
    return Object.assign({ name: 'work' }, ...[...this.#samples.values()].map(({ task }) => task?.(job)))
  }

  /** Registers the handler and schedules the first job. Only this part may reject the combination. */
  async begin(): Promise<void> {
    const { node, nodes } = this.mesh
    await node.calendars.set('open', { hours: ['00:00-01:00', '01:01-23:00'], tz: 'UTC' })
    await node.calendars.set('closed', { hours: '01:00-01:01', tz: 'UTC' })
    for (const index of nodes.keys()) this.#register(index)
    if (this.has('when')) await node.schedule({ id: 'source', name: 'source', every: '10s' })
    await this.#call(0, 0)
  }

  async run(): Promise<void> {
    const { mesh } = this
    for (const [at, act] of [...this.#arrivals(), ...this.#faults()].sort(([a], [b]) => a - b)) {
      if (at > this.#now) await mesh.advanceTo(epochOf(at))
      await act()
    }
    await mesh.advanceTo(epochOf(END))
    const isBusy = (): boolean => this.attempts.some(({ end }) => end > this.#now - 30)
    while (!this.isRecurring && isBusy() && this.#now < DRAIN_END) await mesh.advance('10s')
  }

  get #now(): number {
    return (this.mesh.now - START) / 1000
  }

  *#arrivals(): Iterable<Event> {
    let next = 0
    for (const at of this.isRecurring ? [0] : ARRIVALS) {
      const oneOffs = at === 0 && this.has('circuitBreaker') ? JOBS_FOR_BREAKER : JOBS_PER_ARRIVAL
      for (let left = this.isRecurring ? RECURRING_JOBS : oneOffs; left > 0; left--) {
        const job = next++
        if (job > 0) yield [at, () => this.#call(job, 0)]
        if (!this.has('id', 'key') || at > CRASH[0] - 10) continue
        // The edits find a job running, waiting for its retry, or queued after the 429.
        const delay = [10, 3.2, 1.5, 0.5][job % JOBS_PER_ARRIVAL]
        if (delay !== undefined) yield [at + delay, () => this.#call(job, 1)]
      }
    }
  }

  *#faults(): Iterable<Event> {
    const { mesh } = this
    // The call waits for the running attempts, and rejects if they outlast the freeze.
    yield [
      FREEZE[0],
      () => void mesh.node.freeze({ for: `${FREEZE[1] - FREEZE[0]}s` }).catch(() => undefined),
    ]
    yield [CRASH[0], () => this.#crash()]
    yield [CRASH[1], () => mesh.restart(0).then(() => this.#register(0))]
    if (this.has('circuitBreaker')) for (const at of [4, 30, 57]) yield [at, () => this.#observeBreaker()]
    if (!this.isRecurring || this.has('max') || (this.has('dst') && this.has('end'))) return
    const id = (): string => this.calls[RECURRING_JOBS - 1]?.id ?? ''
    yield [TASK_PAUSE[0], () => mesh.node.pause(id())]
    yield [TASK_PAUSE[1], () => mesh.node.resume(id())]
  }

  async #observeBreaker(): Promise<void> {
    const { limits = [] } = await this.mesh.node.status()
    if (limits.some(({ circuitOpen }) => circuitOpen)) this.breakerOpenAt.push(this.#now)
  }

  #crash(): void {
    for (const attempt of this.attempts) if (attempt.node === 0) this.#end(attempt, 'lost')
    this.mesh.crash(0)
  }

  async #call(job: number, edit: number): Promise<void> {
    const at = this.#now
    const { id, status } = await this.mesh.node
      .schedule({ ...this.optionsOf(job), payload: { job, edit } })
      .catch(error => {
        if (isCarillonError(error, 'QUEUE_FULL') && this.has('limit.waiting'))
          return { id: '', status: 'full' }
        throw error
      })
    this.calls.push({ job, edit, at, id, status })
  }

  #register(index: number): void {
    const node = this.mesh.nodes[index]!
    const samples = [...this.#samples.values()]
    const limit = samples.flatMap(({ limits = [] }) => limits)
    const options: HandlerOptions = Object.assign(
      limit.length > 0 ? { limit } : {},
      ...samples.map(({ handler }) => handler),
    )
    const handler = (given: Run<Payload> | Run<Payload>[]): unknown =>
      Array.isArray(given)
        ? Promise.all(given.map(run => this.#work(run, index, given).catch(error => error)))
        : this.#handle(given, index)
    node.handle('source', () => undefined)
    if (this.has('onFailure', 'onFailure:handler')) node.handle('notify', () => undefined)
    node.handle('work', handler, options)
  }

  async #handle(run: Run<Payload>, node: number): Promise<void> {
    if (!this.has('workflow')) return this.#work(run, node, [run])
    await run.step('prepare', () => this.steps.push(run.id))
    // The work is outside a step, so that its errors end the attempt.
    const isDone = this.attempts.some(each => each.run.id === run.id && each.outcome === 'done')
    if (!isDone) await this.#work(run, node, [run])
    await run.sleep('3s', { name: 'rest' })
  }

  /** The first attempt of job 0 meets the 429, and that of every third job fails. With a timeout, that of job 2 hangs. */
  async #work(run: Run<Payload>, node: number, batch: readonly unknown[]): Promise<void> {
    const { job } = run.payload
    if (job === DOOMED_JOB) throw new NonRetryableError('HTTP 400')
    const isNewJob = !this.attempts.some(each => each.job === job)
    const attempt: Attempt = {
      ...{ ...run.payload, run, node, batch, at: this.#now, due: (run.scheduledAt - START) / 1000 },
      isFirst: !this.attempts.some(each => each.run.id === run.id),
      end: Number.POSITIVE_INFINITY,
      outcome: 'running',
    }
    this.attempts.push(attempt)
    if (this.has('capture')) console.debug('working')
    const isSlow = job === 2 && isNewJob && (this.isRecurring || this.has('timeout'))
    // A breaker depends on the order of outcomes, which is undefined for attempts that end together.
    const ms = 2000 + (this.has('circuitBreaker') ? 20 * job : 0)
    await this.mesh.sleep(isSlow ? '32s' : ms, { signal: run.signal }).catch(error => {
      this.#end(attempt, 'aborted')
      throw error
    })
    const outcome = isNewJob && job === 0 ? 'limited' : isNewJob && job % 3 === 1 ? 'failed' : 'done'
    this.#end(attempt, outcome)
    if (outcome === 'limited') throw new RateLimitError({ retryAfter: `${RETRY_AFTER}s` })
    if (outcome === 'failed') throw new Error('HTTP 503')
  }

  #end(attempt: Attempt, outcome: Attempt['outcome']): void {
    if (attempt.outcome === 'running') Object.assign(attempt, { end: this.#now, outcome })
  }
}
