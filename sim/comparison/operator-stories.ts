/** The stories in which an operator uses bulk operations and queue pauses. Each story selects its tasks by its own tenant. */

import type { BulkAction, BulkFilter } from '../../src/model/task/bulk.ts'
import type { TaskOptions } from '../../src/model/task/options/options.ts'
import { pickOf } from '../seeded-random.ts'
import type { Job } from './handlers.ts'
import { listOf, type Story, type StoryContext, scheduleList, taskOf, times } from './program.ts'

const MANY_REQUESTS = { hasManyRequests: true }
/** The tasks of a bulk pause become due after this time, which the operation never needs. */
const PAUSE_MARGIN_MS = 60_000
/** No operation runs during the grace period of the last node, and such periods can fill the whole program. */
const PAUSE_MARGIN_WITH_DOWNTIME_MS = 240_000

export const OPERATOR_STORIES: Readonly<Record<string, Story>> = {
  /** Some tasks fail again, and must then stay dead. */
  async 'bulk-retry'(context) {
    const tasks = queueOf(context, i => ({ failures: i % 4 === 3 ? 2 : 1 }), { retry: false })
    await scheduleList(context, tasks)
    await untilDead(context, tasks.length)
    await bulk(context, 'retry')
  },

  async 'bulk-cancel'(context) {
    const { tag: tenant } = context
    await context.call(async node => void (await node.pauseQueue('job', { tenant })))
    await scheduleList(context, queueOf(context))
    await bulk(context, 'cancel', { queueState: 'queued' })
    await context.call(async node => (await node.resumeQueue('job', { tenant })).resumed)
  },

  async 'bulk-pause'(context) {
    const at =
      Math.ceil(context.now()) + (context.hasDowntime ? PAUSE_MARGIN_WITH_DOWNTIME_MS : PAUSE_MARGIN_MS)
    await scheduleList(context, queueOf(context, undefined, { at }))
    await bulk(context, 'pause')
    await context.sleep(at + 2000 - context.now())
    await listStates(context)
    await bulk(context, 'resume')
  },

  /** The saga rolls back and leaves a dead child. Only the retry of the saga may repeat the child's work. */
  async 'bulk-saga'(context) {
    const { tag: tenant, guarantee: drawn } = context
    const guarantee = drawn === 'at-most-once' ? 'at-least-once' : drawn
    await scheduleList(context, [taskOf(context, 'saga', {}, { tenant, guarantee, retry: false })])
    await untilDead(context, 2)
    if (context.random.float() < 0.5) await bulk(context, 'retry', { name: 'job' })
    await bulk(context, 'retry')
  },

  async 'queue-pause'(context) {
    const { tag: tenant, random } = context
    await context.call(async node => void (await node.pauseQueue('job', { tenant })))
    await scheduleList(context, queueOf(context))
    await context.sleep(5000 + random.float() * 20_000)
    await listStates(context)
    await context.call(async node => (await node.resumeQueue('job', { tenant })).resumed)
  },
}

/** Returns independent tasks or a FIFO queue. The keys give the tasks IDs that are not in their order. */
function queueOf(context: StoryContext, jobAt?: (i: number) => Partial<Job>, options = {}): TaskOptions[] {
  const { tag, random } = context
  const inOrder = random.float() < 0.6
  return times(pickOf(random, [4, 12]), i => {
    const job = { tag: inOrder ? tag : `${tag} item ${i}`, value: i, ms: 50, ...jobAt?.(i) }
    return taskOf(context, 'job', job, { tenant: tag, key: `${tag}-${i}`, inOrder, ...options })
  })
}

function bulk(context: StoryContext, action: BulkAction, filter: BulkFilter = {}): Promise<unknown> {
  const selected = { tenant: context.tag, ...filter }
  // With a rate, the operation spans several operations of the deployment.
  const options = pickOf(context.random, [{}, { rate: '2/s' }])
  return context.call(async node => {
    const count = await node.bulk.count(action, selected)
    const { id } = await node.bulk.start(action, selected, options)
    const { state, total, changed, skipped, rejected } = await node.bulk.wait(id)
    return { action, count, state, total, changed, skipped, rejected }
  }, MANY_REQUESTS)
}

function untilDead(context: StoryContext, count: number): Promise<unknown> {
  return context.call(async node => {
    do await context.sleep(1000)
    while ((await listOf(node.tasks({ tenant: context.tag, state: 'dead' }))).length < count)
  }, MANY_REQUESTS)
}

function listStates(context: StoryContext): Promise<unknown> {
  return context.call(
    async node => (await listOf(node.tasks({ tenant: context.tag }))).map(({ state }) => state).sort(),
    MANY_REQUESTS,
  )
}
