import { expect, test } from '@jest/globals'
import { createNode } from 'carillon'

const { useFeatures } = require('./features.cjs')

test('features that load on demand work in the sandbox', () => useFeatures({ store: 'memory' }))

test('values cross the boundary of the sandbox in both directions', async () => {
  const node = await createNode({ store: 'memory', handlers: { echo: run => run.payload } })
  try {
    // structuredClone() creates its result outside the sandbox.
    const options = { name: 'echo', at: new Date(), payload: { ids: [1] }, meta: { user: 'ada' } } as const
    const task = await node.schedule(structuredClone(options))
    expect(await task.result()).toStrictEqual({ ids: [1] })
    expect(await node.runs(task.id)).toStrictEqual([expect.any(Object)])
    for (const payload of structuredClone([new Uint8Array(1), new Map([[1, 2]]), new Error('lost')]))
      await expect(node.schedule({ name: 'echo', payload })).rejects.toMatchObject({ code: 'INVALID' })
  } finally {
    await node.close()
  }
})
