import { setImmediate } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../../src/index.ts'
import { meshOf } from '../../testing/meshes.ts'

test('labelled and unlabelled runs share the limit of their handler', async () => {
  let running = 0
  let most = 0
  const node = await createNode({
    ...{ store: 'memory', log: false, labels: ['gpu'], limits: { work: { concurrency: 2 } } },
    handlers: {
      work: async () => {
        most = Math.max(most, ++running)
        for (let i = 0; i < 20; i++) await setImmediate()
        running--
      },
    },
  })
  onTestFinished(() => node.close({ graceMs: 0 }))
  const tasks = await node.schedule(
    Array.from({ length: 40 }, (_, i) => ({ name: 'work', label: i % 2 === 0 ? 'gpu' : undefined })),
  )
  await Promise.all(tasks.map(task => task.result()))
  expect(most).toBe(2)
  expect((await node.status()).limits).toMatchObject([{ name: 'work', concurrency: 2 }])
})

test('a run does not count as late if it was rate limited or scheduled in the past', async () => {
  const mesh = await meshOf({ handlers: { quick: () => undefined } })
  const { node } = mesh
  node.handle('work', () => undefined, { limit: { rate: '1/3s' } })
  const tasks = await node.schedule([
    ...Array.from({ length: 2 }, () => ({ name: 'work' })),
    { name: 'quick', id: 'past', at: '2020-01-01T00:00:00Z' },
  ])
  await mesh.until(Promise.all(tasks.map(task => task.result())))
  expect((await node.status()).latenessMs.max).toBeLessThan(2500)
  const { reasons } = await node.explain('past')
  expect(reasons.map(({ code }) => code)).toEqual(['completed'])
})
