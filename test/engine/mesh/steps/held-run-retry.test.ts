/** A manual retry of a held run can coincide with the periodic replay that checks the run's handler again. */

import { afterEach, expect, test } from 'vitest'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

/** Recently held runs are replayed at multiples of this interval. */
const RECHECK_GRID_MS = 2500

let bed: MeshFixture

afterEach(() => bed.stop())

test('a retry succeeds if a replay starts while the retry reads the run history', async () => {
  bed = new MeshFixture(1, { routed: true })
  let step = 'charge'
  bed.handle('order', async (run, node) => {
    await run.step(step, () => node.sleep(5))
    await run.waitFor('packed')
  })
  await bed.found()
  const ids = Array.from({ length: 60 }, (_, i) => `order-${i}`)
  await bed.call(node => node.schedule(ids.map(id => ({ id, name: 'order' }))))
  await bed.advance(1000)
  step = 'charge card'
  await bed.call(node => Promise.all(ids.map(id => node.send(id, 'packed'))))
  await bed.advance(2000)
  const runs = (await bed.call(node => Promise.all(ids.map(id => node.runs(id))))).flat()
  expect(runs.filter(run => run.held !== undefined)).toHaveLength(ids.length)

  // One of the next two grid times is a replay. The retries are spread over the 3 ms before each of them.
  const [node] = bed.nodes as [FixtureNode]
  const untilGridMs = RECHECK_GRID_MS - (bed.clock.now() % RECHECK_GRID_MS)
  const retries = runs.map(async ({ id }, i) => {
    await node.sleep(untilGridMs + (i % 2) * RECHECK_GRID_MS - i * 0.05)
    await node.api.retry(id, { ignoreStepChanges: true })
  })
  await bed.done(Promise.all(retries), 20_000)
  for (const id of ids) expect(await bed.call(each => each.result(id))).toMatchObject({ state: 'completed' })
})
