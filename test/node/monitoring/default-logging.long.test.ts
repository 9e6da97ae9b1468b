/** A node logs problems itself when no event listener is registered. */

import { afterEach, expect, test } from 'vitest'
import { createNode, type Node } from '../../../src/index.ts'
import { eventually, SECRET } from '../../support/loopback-nodes.ts'

const nodes: Node[] = []
const lines: string[] = []
const log = (line: string): void => void lines.push(line)

afterEach(async () => {
  lines.length = 0
  await Promise.all(nodes.splice(0).map(node => node.close({ graceMs: 0 })))
})

const fails = (): never => {
  throw new TypeError('no luck')
}

test('permanent failures and a missing handler are logged once', async () => {
  const node = await createNode({ store: 'memory', log, handlers: { fails } })
  nodes.push(node as unknown as Node)
  const tasks = await node.schedule([1, 2, 3].map(() => ({ name: 'fails', retry: false }) as const))
  await Promise.all(tasks.map(task => expect(task.result()).rejects.toMatchObject({ code: 'RUN_FAILED' })))
  await node.schedule({ name: 'never-made' })
  await eventually(async () => lines.length === 2, 'two lines')
  expect(lines).toEqual([
    expect.stringMatching(/^Run \S+ of "fails" failed permanently after 1 attempt: TypeError: no luck$/),
    'No process has registered handler "never-made", and 1 run is waiting for it. Register the handler, or check the task\'s name.',
  ])
})

test('a failure is not logged if a listener receives it', async () => {
  const node = await createNode({ store: 'memory', log, handlers: { fails } })
  nodes.push(node as unknown as Node)
  const heard = new Promise(resolve => node.on('failing', resolve))
  await node.schedule({ name: 'fails', retry: false })
  expect(await heard).toMatchObject({ type: 'failing', count: 1, run: { name: 'fails', state: 'failed' } })
  expect(lines).toEqual([])
})

test.each([
  ['performance', 'exactly-once'],
  ['economy', 'at-most-once'],
] as const)('in a mesh, the %s profile defaults to %s without a warning', async (profile, guarantee) => {
  const node = await createNode({
    store: 'memory',
    log,
    profile,
    listen: '127.0.0.1:0',
    mesh: { secret: SECRET },
    network: 'local',
  })
  nodes.push(node)
  await node.schedule({ id: 'later', name: 'work', after: '1h' })
  expect((await node.task('later'))?.policy.guarantee).toBe(guarantee)
  expect(lines).toEqual([])
})

test('the log option rejects true', async () => {
  await expect(createNode({ store: 'memory', log: true as never })).rejects.toMatchObject({
    code: 'INVALID',
    field: 'log',
  })
})
