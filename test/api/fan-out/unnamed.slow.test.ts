import { expect, test } from 'vitest'
import { createClient, createNode } from '../../../src/index.ts'

test("on: 'all' fails if it omits a process without a name, unless a label excludes that process", async () => {
  const common = {
    mesh: { secret: 'the secret of this test' },
    handlers: { clean: () => 'cleaned' },
    log: false,
  } as const
  await using node = await createNode({
    ...common,
    mesh: { ...common.mesh, expect: 1 },
    store: 'memory',
    listen: '127.0.0.1:0',
    nodeName: 'web-1',
    labels: ['web'],
  })
  await node.ready()
  await using _unnamed = await createClient({ ...common, join: [node.address as string] })
  const labelled = await node.schedule({ name: 'clean', on: 'all', label: 'web' })
  expect(await labelled.result()).toMatchObject({ hosts: [{ host: 'web-1', state: 'completed' }] })
  const all = await node.schedule({ name: 'clean', on: 'all' })
  await expect(all.result()).rejects.toThrow('completed on 1 host, but did not run in a process')
})
