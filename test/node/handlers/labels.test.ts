/** Tests labels on a standalone node. */

import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../../src/index.ts'

test('all labels of a handler share its concurrency, and labels work in threads', async () => {
  let running = 0
  let most = 0
  const node = await createNode({
    ...{ store: 'memory', log: false, labels: ['a', 'b'] },
    handlers: {
      slow: async () => {
        most = Math.max(most, ++running)
        await new Promise(resolve => setTimeout(resolve, 5))
        running--
      },
    },
    concurrency: 2,
  })
  onTestFinished(() => node.close({ graceMs: 0 }))
  const tasks = await node.schedule(
    [undefined, 'a', 'b'].flatMap(label =>
      Array.from({ length: 6 }, () => ({ name: 'slow' as const, label })),
    ),
  )
  await Promise.all(tasks.map(each => each.result()))
  expect(most).toBe(2)
  const directory = await mkdtemp(join(tmpdir(), 'carillon-labels-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const file = join(directory, 'away.mjs')
  await writeFile(file, 'export default run => run.name')
  await node.handle('away', pathToFileURL(file), { run: 'thread', concurrency: 1 })
  expect(await (await node.schedule({ name: 'away', label: 'b' })).result()).toBe('away')
})

test('an invalid label is rejected', async () => {
  const twice = await createNode({
    store: 'memory',
    log: false,
    labels: ['a', 'a'],
    handlers: { one: () => 1 },
  })
  onTestFinished(() => twice.close({ graceMs: 0 }))
  await expect(twice.schedule({ name: 'one', label: 'a b' })).rejects.toMatchObject({
    code: 'INVALID',
    field: 'label',
  })
  expect(await (await twice.schedule({ name: 'one', label: 'a' })).result()).toBe(1)
  await expect(createNode({ store: 'memory', labels: ['a@b'] })).rejects.toMatchObject({ code: 'INVALID' })
})

test('the name of a node is a label that the status does not list', async () => {
  const node = await createNode({
    store: 'memory',
    log: false,
    nodeName: 'web-1',
    labels: ['eu'],
    handlers: { one: () => 1 },
  })
  onTestFinished(() => node.close({ graceMs: 0 }))
  for (const label of ['web-1', 'node:web-1', 'node:web-1/eu'])
    expect(await (await node.schedule({ name: 'one', label })).result()).toBe(1)
  expect((await node.status()).handlers).toEqual(['one', 'one@eu'])
  await expect(createNode({ store: 'memory', labels: ['node:web-2'] })).rejects.toMatchObject({
    code: 'INVALID',
  })
})
