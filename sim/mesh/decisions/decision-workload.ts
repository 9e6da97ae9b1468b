/**
 * Users whose calls would conflict if both sides of a partition decided. They edit recurring tasks, cancel sagas and
 * debounce keys through the shipped client. Probes measure which nodes accept calls during a fault.
 */

import { FINAL_TASK_STATES } from '../../../src/model/task/states.ts'
import type { TaskView } from '../../../src/model/task/views.ts'
import { Arrivals } from '../../arrivals.ts'
import { below, pickOf, type SeededRandom } from '../../seeded-random.ts'
import { RETRY_POLICY } from '../audit/audit-handlers.ts'
import { NEVER_DUE_SCHEDULE } from '../audit/audit-workload.ts'
import { Callers } from '../audit/callers.ts'
import type { BalancerPorts, Request } from '../audit/load-balancer.ts'
import type { StepHistory } from '../steps/step-history.ts'
import type { CheckoutPayload, CoalescedPayload } from './decision-handlers.ts'
import type {
  Checkout,
  CoalescedKey,
  DecisionHistory,
  Edit,
  EditedState,
  EditedTask,
  Probe,
  TaskCalls,
} from './decision-history.ts'
import { SKIPPABLE_TIMES, stateAfter } from './edits.ts'

interface DecisionPorts extends BalancerPorts {
  readonly history: DecisionHistory
  readonly steps: StepHistory
}

/** A node must respond to every call within this time. Its longest wait is 30 s, after a start in isolation. */
const CALL_DEADLINE_MS = 40_000
/** A child can take 75 s to notice that its parent has failed. The final reads begin at least 37 s after the faults. */
const ORPHAN_WAIT_MS = 50_000
const USER_GAP_MS = 600
const STRICT_SHARE = 0.25
const EDITS: readonly Edit[] = ['schedule', 'pause', 'resume', 'cancel', 'skip', 'unskip']
const PROBE_METHODS: readonly Probe['method'][] = ['task', 'runs', 'cancel', 'result']

export class DecisionWorkload {
  readonly #ports: DecisionPorts
  readonly #callers: Callers
  readonly #arrivals: Arrivals
  #userCount = 0

  constructor(ports: DecisionPorts) {
    this.#ports = ports
    this.#callers = new Callers(ports)
    this.#arrivals = new Arrivals({
      ...ports,
      gapMs: USER_GAP_MS,
      act: () => this.#callers.track(this.#runUser()),
    })
  }

  /** Whether a user is still calling, or a saga has neither completed nor compensated all its steps. */
  get isPending(): boolean {
    const { history, steps } = this.#ports
    const isOpen = ({ id }: Checkout): boolean => {
      const notes = steps.invocationsWithChildren(id).flatMap(entry => entry.notes)
      const ended = notes.filter(({ kind }) => kind === 'ends').map(({ key }) => key)
      const done = ended.filter(key => !key.startsWith('undo '))
      const isCompleted = done.length === ended.length && notes.some(({ kind }) => kind === 'returns')
      return !isCompleted && done.some(key => !ended.includes(`undo ${key}`))
    }
    return this.#callers.isPending || history.checkouts.some(isOpen)
  }

  start(): void {
    this.#arrivals.start()
  }

  stop(): void {
    this.#arrivals.stop()
  }

  /** Stops all calls, and reads the final states. */
  async end(): Promise<void> {
    this.#callers.isOver = true
    const { history, steps } = this.#ports
    const { balancer } = this.#callers
    const random = this.#ports.random.fork('final reads')
    const readEdited = async ({ id, finalReads }: EditedTask): Promise<void> => {
      finalReads.push(await balancer.send(random, (client, signal) => client.task(id, { signal })))
    }
    const readCheckout = async (checkout: Checkout): Promise<void> => {
      checkout.readAt = this.#ports.clock.monotonic()
      const end = await balancer.send(random, (client, signal) =>
        client.end(checkout.id, { wait: false, signal }),
      )
      checkout.end = end.value ?? undefined
      const ids = new Set(steps.invocationsWithChildren(checkout.id).map(({ taskId }) => taskId))
      for (const id of ids) {
        const child = await this.#waitForChild(id, random)
        if (child !== undefined) checkout.children.push(child)
      }
    }
    await Promise.all([...history.edited.map(readEdited), ...history.checkouts.map(readCheckout)])
  }

  /** Returns the child task once it has ended, or when the wait is over. */
  async #waitForChild(id: string, random: SeededRandom): Promise<TaskView | undefined> {
    const { clock } = this.#ports
    for (const until = clock.monotonic() + ORPHAN_WAIT_MS; ; await this.#callers.sleep(5000)) {
      const { value } = await this.#callers.balancer.send(random, (client, signal) =>
        client.task(id, { signal }),
      )
      if (value?.name !== 'courier') return undefined
      if (FINAL_TASK_STATES.includes(value.state) || clock.monotonic() >= until) return value
    }
  }

  #runUser(): Promise<void> {
    const number = this.#userCount++
    const random = this.#ports.random.fork(`user ${number}`)
    const guarantee = random.float() < STRICT_SHARE ? 'exactly-once' : 'at-least-once'
    const logOf = (kind: string): TaskCalls<never> => ({
      id: `${kind}-${number}`,
      guarantee,
      calls: [],
      progressAt: 0,
    })
    const roll = random.float()
    if (roll < 0.3)
      return this.#edit({ ...logOf('edited'), expected: [null], reads: [], finalReads: [] }, random)
    if (roll < 0.55) return this.#checkOut({ ...logOf('checkout'), end: undefined, children: [] }, random)
    if (roll < 0.63) return this.#coalesce({ ...logOf('coalesced'), starts: [] }, random)
    return this.#probe(`probe-${number}`, random)
  }

  async #edit(task: EditedTask, random: SeededRandom): Promise<void> {
    const callers = this.#callers
    this.#ports.history.edited.push(task)
    let state: EditedState | null = null
    for (let left = 3 + below(random, 6); left > 0 && !this.#arrivals.isStopped; left--) {
      const edit: Edit = state === null ? 'schedule' : pickOf(random, EDITS)
      const argument = edit === 'schedule' ? task.calls.length : pickOf(random, SKIPPABLE_TIMES)
      const next = stateAfter(state, edit, argument)
      task.expected = [state, next]
      const ack = await callers.call(task, edit, requestOf(task, edit, argument))
      if (ack === undefined || (edit === 'cancel' && ack.value === false)) return
      state = next
      task.expected = [state]
      await callers.sleep(below(random, 8000))
      if (state === null || random.float() < 0.5) continue
      task.reads.push(
        await callers.balancer.send(random, (client, signal) => client.task(task.id, { signal })),
      )
    }
  }

  async #checkOut(checkout: Checkout, random: SeededRandom): Promise<void> {
    const callers = this.#callers
    const { id, guarantee } = checkout
    this.#ports.history.checkouts.push(checkout)
    const payload: CheckoutPayload = {
      bookingsMs: Array.from({ length: 1 + below(random, 3) }, () => 100 * below(random, 30)),
      waitMs: 1 + below(random, 20_000),
      hasChild: random.float() < 0.5,
      mayFail: random.float() < 0.4,
      tailMs: random.float() < 0.4 ? below(random, 10_000) : 0,
    }
    const ack = await callers.call(checkout, 'schedule', async (client, signal) => {
      const options = { id, name: 'checkout', guarantee, payload, retry: RETRY_POLICY }
      return statusOf(client.schedule(options, { signal, requestId: id }))
    })
    if (ack === undefined || random.float() < 0.3) return
    await callers.sleep(below(random, 20_000))
    await callers.call(checkout, 'cancel', (client, signal) =>
      client.cancel(id, { signal, requestId: `cancel ${id}` }),
    )
  }

  async #coalesce(log: CoalescedKey, random: SeededRandom): Promise<void> {
    const { id, guarantee } = log
    const key = this.#ports.history.keys.push(log) - 1
    const timing = pickOf(random, [{ debounce: 2000 }, { throttle: 2000 }])
    for (let index = 0; index < 6 && !this.#arrivals.isStopped; index++) {
      const payload: CoalescedPayload = { key, index, ms: below(random, 4000) }
      const ack = await this.#callers.call(log, 'schedule', async (client, signal) => {
        const options = { name: 'coalesced', key: id, guarantee, payload, ...timing }
        return statusOf(client.schedule(options, { signal, requestId: `${id} ${index}` }))
      })
      if (ack === undefined) return
      await this.#callers.sleep(below(random, 5000))
    }
  }

  async #probe(id: string, random: SeededRandom): Promise<void> {
    const method = random.float() < 0.6 ? 'schedule' : pickOf(random, PROBE_METHODS)
    const request: Request<unknown> = async (client, signal) =>
      method === 'schedule'
        ? statusOf(client.schedule({ id, name: 'probe' }, { signal }))
        : client[method](id, { signal })
    const reply = await this.#callers.balancer.send(random, request, CALL_DEADLINE_MS)
    this.#ports.history.probes.push({ ...reply, id, method })
  }
}

function requestOf({ id, guarantee, calls }: EditedTask, edit: Edit, argument: number): Request<unknown> {
  const requestId = `${id} ${calls.length}`
  return async (client, signal) => {
    const options = { signal, requestId }
    if (edit === 'skip' || edit === 'unskip') {
      const { instants } = await client.skip(id, argument, { ...options, undo: edit === 'unskip' })
      return `${argument}, ${instants.length} changed`
    }
    if (edit !== 'schedule') return client[edit](id, options)
    const task = { id, name: 'probe', guarantee, payload: argument, ...NEVER_DUE_SCHEDULE }
    return statusOf(client.schedule(task, options))
  }
}

async function statusOf(scheduled: Promise<unknown>): Promise<string> {
  return ((await scheduled) as { readonly status: string }).status
}
