/** In a mesh, a task with a label runs only on workers that declare the label. */

import { expect, onTestFinished, test } from 'vitest'
import { createNode, defineHandler, type Node, type Run } from '../../../src/index.ts'
import { eventually, SECRET } from '../../support/loopback-nodes.ts'

async function nodeWith(
  labels: readonly string[] | undefined,
  ran: string[],
  joins?: string,
  act: (run: Run) => unknown = () => undefined,
): Promise<Node> {
  const node = await createNode({
    ...{ store: 'memory', log: false, labels, concurrency: 2, listen: '127.0.0.1:0', network: 'local' },
    ...{ join: joins === undefined ? [] : [joins], mesh: { secret: SECRET } },
    handlers: {
      work: defineHandler({ broadcast: true }, (run: Run) => {
        ran.push(run.name)
        return act(run)
      }),
      plain: () => undefined,
    },
  })
  onTestFinished(() => node.close({ graceMs: 0 }))
  return node as unknown as Node
}

test('a labelled task is reported as having no worker until a node with the label joins', async () => {
  const plain: string[] = []
  const special: string[] = []
  const node = await nodeWith(undefined, plain)
  await (await node.schedule({ name: 'work' })).result()
  const task = await node.schedule({ name: 'work', label: 'gpu' })
  await eventually(async () => {
    const { withoutWorker } = await node.status()
    return withoutWorker.some(({ name }) => name === 'work@gpu')
  }, 'it has no worker')
  expect((await node.task(task.id))?.policy.label).toBe('gpu')
  const other = await nodeWith(['gpu', 'eu'], special, node.address)
  await task.result()
  expect([plain, special]).toEqual([['work'], ['work']])
  // Tasks without a label run on any node.
  const more = await other.schedule(
    Array.from({ length: 20 }, (_, i) => ({ name: 'work', label: i % 2 === 0 ? 'eu' : undefined })),
  )
  await Promise.all(more.map(each => each.result()))
  expect(special.length).toBeGreaterThanOrEqual(11)
})

test('a broadcast runs once in each process that has the handler', async () => {
  const [here, there] = [[], []] as string[][]
  const node = await nodeWith(undefined, here as string[])
  const other = await nodeWith(['gpu'], there as string[], node.address)
  await eventually(async () => (await node.status()).processes?.length === 2, 'the second one has joined')
  const tasks = await node.broadcast({ name: 'work' })
  await Promise.all(tasks.map(task => task.result()))
  expect([here, there]).toEqual([['work'], ['work']])
  await Promise.all((await other.broadcast({ name: 'work', label: 'gpu' })).map(task => task.result()))
  expect([here, there]).toEqual([['work'], ['work', 'work']])
  expect(await node.broadcast({ name: 'nowhere' })).toEqual([])
  await expect(node.broadcast({ name: 'work', key: 'once' })).rejects.toMatchObject({ field: 'key' })
  await expect(node.broadcast({ name: 'plain' })).rejects.toThrow(/broadcast: true/)
  expect((await node.status()).handlers).toEqual(['plain', 'plain@gpu', 'work', 'work@gpu'])
  // Repeating the request creates no additional runs.
  const again = { requestId: 'empty-1' }
  const [first, second] = [
    await node.broadcast({ name: 'work' }, again),
    await other.broadcast({ name: 'work' }, again),
  ]
  expect(second.map(({ id }) => id).toSorted()).toEqual(first.map(({ id }) => id).toSorted())
})

test('a labelled run goes to an idle node while the local node is busy', async () => {
  const open: Array<() => void> = []
  const hold = (): Promise<void> => new Promise(resolve => open.push(resolve))
  const [here, there] = [[], []] as string[][]
  const node = await nodeWith(['gpu'], here as string[], undefined, run =>
    run.payload === 'long' ? hold() : undefined,
  )
  // Occupy both slots of this process.
  const long = await node.schedule([1, 2].map(() => ({ name: 'work', payload: 'long' })))
  await eventually(() => open.length === 2, 'both run')
  await nodeWith(['gpu'], there as string[], node.address)
  const tasks = await node.schedule(Array.from({ length: 10 }, () => ({ name: 'work', label: 'gpu' })))
  await Promise.all(tasks.map(task => task.result()))
  expect(there).toHaveLength(10)
  for (const end of open) end()
  await Promise.all(long.map(task => task.result()))
})
