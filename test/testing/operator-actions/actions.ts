/** What an operator can do after an incident. Each action checks that its dry run predicts it. */

import { expect } from 'vitest'

const codeOf = error => {
  if (error.code === undefined) throw error
  return error.code
}

async function listed({ node }, filter = {}) {
  const tasks = await Array.fromAsync(node.tasks(filter))
  // A child's ID extends the ID of its parent.
  return tasks.sort((a, b) => a.id.split('/').length - b.id.split('/').length)
}

async function retryEach({ mesh, service }, tasks, options = {}) {
  for (const { id } of tasks) {
    const plan = await mesh.node.retry(id, { ...options, dryRun: true }).catch(codeOf)
    const before = service.executedSteps.get(plan.run)?.length ?? 0
    const run = await mesh.node.retry(id, options).catch(error => ({ code: codeOf(error) }))
    expect(run.code, `the dry run of ${id}`).toBe(typeof plan === 'string' ? plan : undefined)
    await mesh.advance('2s')
    if (run !== plan.run) continue
    const executed = service.executedSteps.get(run)?.slice(before) ?? []
    expect(
      executed.filter(name => plan.kept.includes(name)),
      `the kept steps of ${id}`,
    ).toEqual([])
    const repeated = plan.again.filter(name => name !== 'all')
    if (!service.isSlow)
      expect(executed, `the repeated steps of ${id}`).toEqual(expect.arrayContaining(repeated))
  }
}

export async function bulk({ mesh }, action, filter, options = {}) {
  const count = await mesh.node.bulk.count(action, filter)
  const { id } = await mesh.node.bulk.start(action, filter, options)
  const operation = await mesh.until(mesh.node.bulk.wait(id))
  expect(operation, `the bulk ${action}`).toMatchObject({ state: 'completed' })
  if (options.rate !== undefined) return operation
  expect(operation.total, `the count of the bulk ${action}`).toBe(count)
  // Discarding a dead parent discards its dead children too.
  if (action !== 'cancel' || filter.state !== 'dead') expect(operation.skipped, `the bulk ${action}`).toBe(0)
  return operation
}

const MERGE = { merge: { note: 'corrected' } }

/** `ends` marks the actions after which tasks may stay undone. `reorders` marks those that choose their own order. */
export const ACTIONS = {
  'retry each, parents first': { reorders: true, act: async at => retryEach(at, await listed(at.mesh)) },
  'retry each, children first': {
    reorders: true,
    act: async at => retryEach(at, (await listed(at.mesh)).reverse()),
  },
  'correct each, parents first': {
    reorders: true,
    act: async at => retryEach(at, await listed(at.mesh), MERGE),
  },
  'correct each, children first': {
    reorders: true,
    act: async at => retryEach(at, (await listed(at.mesh)).reverse(), MERGE),
  },
  'retry each from its children': {
    act: async at => retryEach(at, await listed(at.mesh, { name: 'order' }), { from: 'all' }),
  },
  'retry all': { act: at => bulk(at, 'retry', {}) },
  'retry all slowly': { act: at => bulk(at, 'retry', { state: 'dead' }, { rate: '2/s' }) },
  'correct all': { act: at => bulk(at, 'retry', { state: 'dead' }, MERGE) },
  'retry the children': { act: at => bulk(at, 'retry', { name: 'charge' }) },
  'retry the parents': { act: at => bulk(at, 'retry', { name: 'order' }) },
  'end all backoffs': { act: at => bulk(at, 'retry', { queueState: 'retrying' }) },
  'pause and resume all': {
    async act(at) {
      await at.mesh.node.pauseQueue('post')
      await bulk(at, 'pause', {})
      await at.mesh.node.resumeQueue('post')
      await at.mesh.advance('2h')
      await bulk(at, 'resume', {}, { rate: '2/s' })
    },
  },
  'retry all in paused queues': {
    async act(at) {
      const names = ['order', 'charge', 'post']
      for (const name of names) await at.mesh.node.pauseQueue(name)
      await bulk(at, 'retry', {})
      await at.mesh.advance('10m')
      for (const name of names) await at.mesh.node.resumeQueue(name)
    },
  },
  'cancel each parent': {
    ends: true,
    async act({ mesh }) {
      const orders = (await listed(mesh, { name: 'order' })).filter(({ id }) => !id.includes('/'))
      for (const { id } of orders) await mesh.node.cancel(id)
    },
  },
  'cancel all': { ends: true, act: at => bulk(at, 'cancel', {}) },
  'cancel all slowly': { ends: true, act: at => bulk(at, 'cancel', {}, { rate: '2/s' }) },
  'cancel the parents': { ends: true, act: at => bulk(at, 'cancel', { name: 'order' }) },
  'cancel the children': { ends: true, act: at => bulk(at, 'cancel', { name: 'charge' }) },
  'discard the dead letters': { ends: true, act: at => bulk(at, 'cancel', { state: 'dead' }) },
}
