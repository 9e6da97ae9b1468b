/** A node that acquires its ranges one by one must not scan all ranges again for each of them. */

import { expect, test, vi } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { DueScans } from '../../../../src/engine/runs/backlog/due-scans.ts'
import { DueLoader } from '../../../../src/engine/timers/due-loader.ts'
import { RecentLoader } from '../../../../src/engine/timers/recent-loader.ts'
import { MeshFixture, RANGES } from '../fixture.ts'

const ENGINE = {
  payloadUnitBytes: 10,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 400 },
  backlogMax: 400,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 4000, rangesAtOnce: 8 },
}

test('a series of takeovers during a catch-up has at most one recent scan in flight', async () => {
  const bed = new MeshFixture(1, { engine: ENGINE, segmentChangesMax: 1, routed: true })
  await bed.found()
  const [node] = bed.nodes
  const task = { name: 'work', payload: 'x'.repeat(998) }
  await bed.done(node.api.schedule(Array.from({ length: 800 }, (_, i) => ({ ...task, id: `t${i}` }))))
  await bed.done(node.engine.stop(0), 30_000)
  node.crash()

  using acquired = vi.spyOn(DueScans.prototype, 'acquired')
  const loaders = new Set<unknown>()
  let [inFlight, inFlightMax] = [0, 0]
  using advance = vi.spyOn(RecentLoader.prototype, 'advance')
  advance.mockImplementation(function (now) {
    const scan = DueLoader.prototype.advance.call(this, now)
    if (scan === undefined) return undefined
    loaders.add(this)
    inFlightMax = Math.max(inFlightMax, ++inFlight)
    return scan.finally(() => inFlight--)
  })
  node.diskLatencyMs = 20
  await bed.restart(node)
  await bed.clock.runUntil(() => loaders.size > 0 && acquired.mock.calls.length > 0, 20_000)
  // A fixture's node gets all its ranges in one turn. A real node gets each one when its copy has arrived.
  for (let range = 0; range < RANGES; range++) {
    acquired.mock.contexts[0].acquired([range])
    await bed.advance(1)
  }
  await bed.advance(5000)
  expect(loaders.size).toBeGreaterThan(1)
  expect(inFlightMax).toBe(1)
})
