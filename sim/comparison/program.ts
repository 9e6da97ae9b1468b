/**
 * Generates the program of a comparison. A program is a set of stories that begin at fixed times and share no task. No story's
 * result depends on a delay of a few seconds.
 */

import type { Node } from '../../src/api/types.ts'
import type { TaskOptions } from '../../src/model/task/options/options.ts'
import type { Guarantee } from '../../src/model/task/policy/policy.ts'
import type { Random } from '../../src/ports/random.ts'
import { pickOf } from '../seeded-random.ts'
import type { CallOptions } from './deployment.ts'
import { type Job, LONG_HANDLER } from './handlers.ts'

export interface StoryContext {
  /** Names the story's tasks and observations. */
  readonly tag: string
  readonly guarantee: Guarantee
  readonly random: Random
  /** Whether the deployment can be without any node for a few seconds. */
  readonly hasDowntime: boolean
  /** Makes a call on any node, and records the answer or the error. */
  call<T>(act: (node: Node) => Promise<T>, options?: CallOptions): Promise<T | undefined>
  sleep(ms: number): Promise<void>
  now(): number
}

export type Story = (context: StoryContext) => Promise<unknown>

export const GUARANTEES: readonly Guarantee[] = ['at-least-once', 'exactly-once', 'at-most-once']

export function taskOf(
  { tag, guarantee }: StoryContext,
  name: string,
  job: Partial<Job> = {},
  options = {},
): TaskOptions {
  return { name, guarantee, payload: { tag, ...job }, ...options }
}

function schedule(context: StoryContext, task: TaskOptions): Promise<unknown> {
  return context.call(async node => (await node.schedule(task)).status)
}

export function scheduleList(context: StoryContext, tasks: readonly TaskOptions[]): Promise<unknown> {
  const requestId = pickOf(context.random, [undefined, context.tag])
  return context.call(async node => (await node.schedule(tasks, { requestId })).map(({ status }) => status))
}

export function times<T>(count: number, make: (i: number) => T): T[] {
  return Array.from({ length: count }, (_, i) => make(i))
}

export async function listOf<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = []
  for await (const item of items) list.push(item)
  return list
}

export const STORIES: Readonly<Record<string, Story>> = {
  job(context) {
    const { random, tag, guarantee } = context
    const job = { ms: pickOf(random, [0, 200, 5000]), failures: pickOf(random, [0, 0, 1, 2]) }
    const retry = guarantee === 'at-most-once' ? {} : { retry: 1 }
    const options = { ...retry, ...pickOf(random, [{}, { id: tag }]), after: pickOf(random, [0, 3000]) }
    return schedule(context, taskOf(context, 'job', job, options))
  },

  long: context =>
    schedule(context, taskOf(context, LONG_HANDLER, { ms: pickOf(context.random, [10_000, 80_000]) })),

  async key(context) {
    for (const value of [1, 2]) {
      await schedule(context, taskOf(context, 'job', { value }, { key: context.tag, keyTtl: '1h' }))
      await context.sleep(context.random.float() * 10_000)
    }
  },

  async debounce(context) {
    for (const value of [1, 2, 3]) {
      await schedule(context, taskOf(context, 'job', { value }, { key: context.tag, debounce: '40s' }))
      await context.sleep(context.random.float() * 2000)
    }
  },

  /** With padding, the list takes several requests. */
  async order(context) {
    const padding = pickOf(context.random, ['', '', '.'.repeat(70_000)])
    const taskAt = (value: number): TaskOptions =>
      taskOf(context, 'job', { value, ms: 100, padding }, { inOrder: true, tenant: context.tag })
    await scheduleList(context, times(10, taskAt))
    await context.call(node =>
      Promise.all([10, 11, 12].map(async i => (await node.schedule(taskAt(i))).status)),
    )
  },

  list: context =>
    scheduleList(
      context,
      times(pickOf(context.random, [20, 150]), i =>
        taskOf(context, 'job', { tag: `${context.tag} item ${i}` }),
      ),
    ),

  limited(context) {
    const name = pickOf(context.random, ['serial', 'serial', 'rated'])
    return scheduleList(
      context,
      times(3, i => taskOf(context, name, { tag: `${context.tag} item ${i}`, ms: 300 })),
    )
  },

  result: context =>
    context.call(async node => (await node.schedule(taskOf(context, 'job', { ms: 200 }))).result(), {
      hasManyRequests: true,
    }),

  /** Lists and searches its own tasks, which lie in several ranges. */
  async listing(context) {
    const { tag } = context
    const ids = times(5, i => `${tag}-${i}`)
    await scheduleList(
      context,
      ids.map(id => taskOf(context, 'job', { tag: id }, { id, tenant: tag, after: '7d' })),
    )
    for (let i = 0; i < 4; i++) {
      await context.sleep(context.random.float() * 5000)
      const filter = pickOf(context.random, [{ tenant: tag }, { text: `${tag}-` }])
      await context.call(async node => (await listOf(node.tasks(filter))).map(({ id }) => id).sort(), {
        hasManyRequests: true,
      })
    }
  },

  async workflow(context) {
    const { tag: id, random } = context
    // An at-most-once task cannot have steps.
    const guarantee = context.guarantee === 'at-most-once' ? 'at-least-once' : context.guarantee
    await schedule(context, taskOf(context, 'workflow', { ms: pickOf(random, [0, 2000]) }, { id, guarantee }))
    for (const note of ['a', 'b']) {
      await context.sleep(random.float() * 8000)
      await context.call(async node => void (await node.send(id, 'note', note)))
    }
  },

  recurring(context) {
    const start = Math.ceil(context.now() / 1000) * 1000 + 30_000
    // The default policy asks to skip the occurrences of a downtime. A downtime includes the last node's grace period.
    const misfire = context.hasDowntime ? { misfire: { kind: 'all', max: 1000 } } : {}
    const options = { id: context.tag, every: '1s', start: new Date(start), max: 30, ...misfire }
    return schedule(context, taskOf(context, 'tick', { value: start }, options))
  },

  async manage(context) {
    const { tag: id, random } = context
    const calls: ReadonlyArray<(node: Node) => Promise<unknown>> = [
      async node => (await node.schedule(taskOf(context, 'job', { value: 1 }, { id, every: '7d' }))).status,
      async node => void (await node.pause(id)),
      async node => (await node.task(id))?.state,
      async node => void (await node.resume(id)),
      async node => (await node.schedule(taskOf(context, 'job', { value: 2 }, { id, every: '7d' }))).status,
      async node => (await node.task(id))?.payload,
      pickOf(random, [
        (node: Node): Promise<unknown> => node.cancel(id),
        async (node: Node): Promise<unknown> => void (await node.trigger(id)),
      ]),
    ]
    for (const call of calls) {
      await context.call(call)
      await context.sleep(random.float() * 2000)
    }
  },
}
