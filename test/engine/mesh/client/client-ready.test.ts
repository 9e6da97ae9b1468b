/** Tests a client that connects before the mesh is ready. */

import { expect, test } from 'vitest'
import { ClientFixture } from '../../../support/client-fixture.ts'

test('client calls wait for the mesh to be ready, and an aborted call reports what was missing', async () => {
  const bed = new ClientFixture()
  await bed.add()
  const waiting: Array<() => void> = []
  let isReady = false
  bed.onReady = ({ engine }, call) => {
    const answer = (): void =>
      engine.answer(call, true, { ready: isReady, missing: isReady ? null : 'two nodes', isShutOut: false })
    bed.clock.setTimer(500, answer)
    waiting.push(answer)
  }
  await bed.open()
  const task = bed.client.schedule({ name: 'x' })
  const ready = bed.client.ready()
  const giveUp = new AbortController()
  const given = expect(bed.client.cancel('a', { signal: giveUp.signal })).rejects.toMatchObject({
    code: 'ABORTED',
    message: expect.stringContaining('had no effect. The mesh was not ready: two nodes'),
  })
  await bed.advance(60_000)
  giveUp.abort()
  await given
  expect(bed.carriedOut.size).toBe(0)
  isReady = true
  expect(await bed.done(task)).toMatchObject({ status: 'created' })
  await bed.done(ready)
  const asked = waiting.length
  await bed.advance(10_000)
  expect(waiting.length, 'once it is ready nobody asks any more').toBe(asked)
})
