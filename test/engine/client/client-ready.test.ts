/** Tests a client that connects before the mesh is ready. */

import { expect, test } from 'vitest'
import { ClientFixture } from '../../support/client-fixture.ts'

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

test.each([
  ['a shared database', { isKeptOnce: true }, 1000],
  ['a replicated mesh', {}, 3000],
])('a client limits its unanswered tasks only on a shared database: %s', async (_, flag, unanswered) => {
  const bed = new ClientFixture()
  await bed.add()
  bed.onReady = ({ engine }, call) =>
    bed.clock.setTimer(500, () => engine.answer(call, true, { ready: true, missing: null, ...flag }))
  const take = bed.onSchedule
  bed.onSchedule = (session, message) => {
    bed.carryOut(message)
    bed.clock.setTimer(5000, () => take(session, message))
  }
  await bed.open()
  const burst = bed.client.schedule(Array.from({ length: 3000 }, () => ({ name: 'x' })))
  await bed.advance(3000)
  expect(bed.carriedOut.size).toBe(unanswered)
  expect(await bed.done(burst, 20_000)).toHaveLength(3000)
})
