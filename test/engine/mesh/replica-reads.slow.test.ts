/** A replica reads the records of its deferred changes within its memory quota. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { IndexReader } from '../../../src/engine/store/index-reader.ts'
import { sleep } from '../../../src/lib/try-again.ts'
import { MeshFixture } from './fixture.ts'

const QUOTA_BYTES = 500_000
const LARGE_BYTES = 250_000

test('a replica keeps its budget when a drain changes from small to large payloads', async () => {
  const dispatcher = { ...DEFAULT_OPTIONS.dispatcher, queueMax: 4 }
  const dueLoader = { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 100 }
  const bed = new MeshFixture(2, {
    routed: true,
    segmentChangesMax: 20,
    segmentMemoryMax: QUOTA_BYTES,
    engine: { backlogMax: 16, dispatcher, dueLoader },
  })
  onTestFinished(() => bed.stop())
  await bed.found()
  const schedule = (prefix: string, length: number, payload: string) =>
    bed.call(api =>
      api.schedule(Array.from({ length }, (_, i) => ({ id: prefix + i, name: prefix, payload }))),
    )
  await schedule('small-', 1000, '')
  await schedule('large-', 100, 'x'.repeat(LARGE_BYTES))
  await bed.advance(30_000)

  const reading = new Map<unknown, number>()
  let [readingMax, runs] = [0, 0]
  const { loadIn } = IndexReader.prototype
  const spy = vi.spyOn(IndexReader.prototype, 'loadIn').mockImplementation(function (range, ids) {
    const count = ids.filter(id => id.startsWith('large-') && this.needsIndexRead(range, id)).length
    reading.set(this, (reading.get(this) ?? 0) + count)
    readingMax = Math.max(readingMax, reading.get(this))
    const loading = loadIn.call(this, range, ids)
    void loading?.then(() => reading.set(this, reading.get(this) - count))
    return loading
  })
  onTestFinished(() => spy.mockRestore())
  for (const name of ['small-', 'large-']) {
    for (const { api } of bed.nodes)
      api.handle(name, () => sleep(bed.clock, 1).then(() => void runs++), { concurrency: 1 })
    await bed.advance(30_000)
  }
  expect(runs).toBe(1100)
  expect(readingMax).toBeGreaterThan(1)
  // The quota is a twelfth of the budget.
  expect(readingMax * LARGE_BYTES).toBeLessThanOrEqual(7 * QUOTA_BYTES)
})
