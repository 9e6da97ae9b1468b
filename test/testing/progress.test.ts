import { expect, test } from 'vitest'
import { meshOf } from './meshes.ts'

test.each([1, 3])('the estimated end follows the recent rate of progress (%i nodes)', async nodes => {
  const mesh = await meshOf({ nodes })
  mesh.node.handle('export', async run => {
    for (let done = 1; done <= 100; done++) {
      await mesh.sleep(done <= 20 ? '1s' : '5s')
      run.progress({ done, total: 100 })
    }
  })
  const start = mesh.now
  await mesh.node.schedule({ id: 'a', name: 'export', timeout: '1h' })
  const view = async () => (await mesh.nodes.at(-1)?.runs('a'))?.[0]
  await mesh.advance(10_500)
  expect(await view()).toMatchObject({
    fractionDone: 0.1,
    estimatedEndAt: expect.closeTo(start + 100_000, -3),
  })
  await mesh.advance('80s')
  expect((await view())?.estimatedEndAt).toBeCloseTo(start + 420_000, -3)
})

test('a retry that resumes from a checkpoint does not count earlier work towards its rate', async () => {
  const mesh = await meshOf()
  let endsAt = 0
  mesh.node.handle('export', async run => {
    if (run.attempt === 1) throw new Error('interrupted')
    endsAt = mesh.now + 100_000
    for (let percent = 91; percent <= 100; percent++) {
      await mesh.sleep('10s')
      run.progress({ percent })
    }
  })
  await mesh.node.schedule({ id: 'a', name: 'export' })
  await mesh.advance('15s')
  expect((await mesh.node.runs('a'))[0]).not.toHaveProperty('estimatedEndAt')
  await mesh.advance('10s')
  expect((await mesh.node.runs('a'))[0]?.estimatedEndAt).toBeCloseTo(endsAt, -3)
})
