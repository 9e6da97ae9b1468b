import { expect, test } from 'vitest'
import { HttpClient } from '../../../src/http/client.ts'
import { listed } from '../../node/fixture.ts'
import { realNode } from './real-node.ts'

async function nodeWithTasks() {
  const { node, cli } = await realNode({ report: () => Promise.reject(new Error('no luck')) })
  await node.schedule([
    { id: 'dead', name: 'report', retry: false },
    { id: 'ill', name: 'report', every: '1d', retry: false },
    ...Array.from({ length: 30 }, (_, payload) => ({ name: 'mail', payload, after: '1d' })),
  ])
  await node.result('dead')
  await node.result(await node.trigger('ill'))
  return { node, cli, out: async (...argv: string[]) => (await cli(...argv)).out }
}

test('--all selects unfinished tasks that match the filters', async () => {
  const { node, out } = await nodeWithTasks()
  expect(await out('cancel', '--all', '--where', 'payload=7', '--dry-run')).toBe('would cancel 1 task\n')
  expect(await out('cancel', '--all', '--dry-run')).toBe(
    'would cancel 31 tasks\nThis deletes 1 recurring schedule.\n',
  )
  expect(await out('cancel', '--all', '--dry-run', '--json')).toBe('{"count":31,"recurring":1}\n')
  expect(await out('pause', '--all', '--name', 'mail')).toBe('paused 30 tasks\n')
  expect(JSON.parse(await out('ls', '--queue-state', 'paused', '--json'))).toHaveLength(30)
  expect(await out('resume', '--all', '--state', 'paused', '--json')).toBe('{"resumed":30,"refused":0}\n')
  expect(await out('cancel', '--all', '--name', 'none')).toBe(
    'No matching tasks, so nothing was cancelled.\n',
  )
  expect(await out('cancel', '--all')).toBe('cancelled 31 tasks\n')
  expect(await listed(node.tasks())).toMatchObject([{ id: 'dead' }])
})

test('retry reruns a failure group, and reports rejected tasks', async () => {
  const { node, cli, out } = await nodeWithTasks()
  const [{ id }] = JSON.parse(await out('failures', '--json')).failures
  expect(await out('retry', '--failure', id)).toBe('retrying 2 tasks\n')
  await expect.poll(() => node.bulk.count('retry', {})).toBe(2)
  expect(await cli('retry', '--all', '--payload', '1', '--json')).toMatchObject({
    out: '{"retried":1,"refused":1}\n',
    err: expect.stringMatching(/^carillon: Task ill was not retried: .* of a recurring task/),
    code: 1,
  })
  await node.result('dead')
  // For an irreversible command, "failed" matches only dead tasks.
  expect(await out('cancel', '--all', '--state', 'failed')).toBe('cancelled 1 task\n')
  expect(await node.task('dead')).toBeNull()
  await node.result((await node.schedule({ name: 'report', guarantee: 'at-most-once', retry: false })).id)
  expect(await out('retry', '--all')).toBe('retrying 1 task, 1 rejected\n')
})

test('an operation can be listed and stopped, with roles and audit entries', async () => {
  const { node, cli, out } = await nodeWithTasks()
  const clientOf = (token = '') => new HttpClient({ url: node.http?.url ?? '', token, timeoutMs: 60_000 })
  const { bulk } = clientOf((await clientOf(node.http?.token).keys.add({ name: 'ci', role: 'worker' })).key)
  await expect(bulk.start('pause', {})).rejects.toMatchObject({ code: 'FORBIDDEN' })
  await bulk.wait((await bulk.start('cancel', { where: { payload: 7 } })).id)
  expect((await node.audit({ by: 'ci', call: 'cancel' })).entries).toHaveLength(1)
  expect((await node.audit({ call: 'startBulk' })).entries).toMatchObject([
    { by: 'ci', detail: 'cancel {} with a search' },
  ])
  const { id } = JSON.parse(await out('pause', '--all', '--rate', '1/h', '--detach', '--json'))
  await expect.poll(() => out('bulk', 'ls'), { timeout: 20_000 }).toMatch(/running +paused 1 of 30/)
  await expect(bulk.stop(id)).rejects.toMatchObject({ code: 'FORBIDDEN' })
  expect(await out('bulk', 'stop', id)).toBe(`${id} has stopped: paused 1 of 30\n`)
  expect(await cli('bulk', 'wait', id)).toMatchObject({ out: 'paused 1 task\n', code: 1 })
  expect((await node.audit({ call: 'stopBulk' })).entries).toMatchObject([{ by: 'token', id }])
})

test('the flags of 0.4.0 print the same JSON', async () => {
  const { node, out } = await nodeWithTasks()
  const json = async (...argv: string[]) => JSON.parse(await out(...argv, '--json'))
  await node.pause('ill')
  expect(await json('resume', '--all')).toEqual({ resumed: 1, refused: 0 })
  await node.pause('ill')
  expect(await json('pause', '--all')).toEqual({ paused: 31, refused: 0 })
  expect(await json('pause', '--all', '--state', 'dead')).toEqual({ paused: 0, refused: 1 })
  expect(await json('cancel', '--all', '--name', 'mail')).toEqual({ cancelled: 30, refused: 0 })
  const [{ id }] = (await json('failures')).failures
  expect(await json('retry', '--failure', id, '--payload', '1')).toEqual({ retried: 1, refused: 1 })
})
