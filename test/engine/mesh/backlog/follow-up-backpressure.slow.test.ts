import { expect, onTestFinished, test } from 'vitest'
import {
  CALLER_MEMORY_BYTES,
  IDLE_CALLER_RETENTION_WINDOWS,
} from '../../../../src/engine/store/requests/request-log.ts'
import { MeshFixture } from '../fixture.ts'

test('a chain of follow-ups waits while the request log is full, and other handlers continue', async () => {
  const bed = new MeshFixture(1, { routed: true, segmentChangesMax: 20 })
  onTestFinished(() => bed.stop())
  await bed.found()
  const [{ api, engine }] = bed.nodes
  const { options, requests } = engine.storage.store
  options.unflushedBytesMax = 200 * CALLER_MEMORY_BYTES
  const ran = []
  api.handle('chain', run => {
    ran.push(run.payload)
    if (run.payload < 299) run.schedule({ name: 'chain', payload: run.payload + 1 })
  })
  api.handle('other', () => 'done')
  await bed.call(() => api.schedule({ name: 'chain', payload: 0 }))
  await bed.advance(30_000)
  expect(ran.length).toBeGreaterThan(200)
  expect(requests.callerBytes).toBeLessThan(1.15 * options.unflushedBytesMax)
  const { id } = await bed.call(() => api.schedule({ name: 'other' }))
  expect(await bed.call(() => api.result(id))).toMatchObject({ result: 'done' })
  await bed.advance((IDLE_CALLER_RETENTION_WINDOWS + 1) * options.requestWindowMs)
  expect(ran).toEqual(Array.from({ length: 300 }, (_, i) => i))
})
