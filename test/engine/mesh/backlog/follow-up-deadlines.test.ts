import { expect, test } from 'vitest'
import { MeshFixture } from '../fixture.ts'

test('an owner still watches the doneBy deadline of a follow-up after its outbox record is deleted', async () => {
  const mesh = new MeshFixture(3, { routed: true })
  await mesh.found()
  const [{ api }] = mesh.nodes
  api.handle('parent', run => {
    for (let i = 0; i < 12; i++) run.schedule({ name: 'report', after: '30s', doneBy: '06:00' })
  })
  await mesh.done(api.schedule({ name: 'parent' }))
  await mesh.clock.advanceBy(5000)
  const tasks = await mesh.done(Array.fromAsync(api.tasks({ name: 'report' })))
  expect(tasks.filter(({ id }) => mesh.ownerOf(id).engine.events.deadlines.checkAt.has(id))).toHaveLength(12)
})
