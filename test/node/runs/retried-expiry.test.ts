import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { NodeFixture } from '../fixture.ts'

test('a dead task that is retried before a restart loses its expiry', async () => {
  const { store } = DEFAULT_OPTIONS
  const bed = new NodeFixture({ store: { ...store, journal: { ...store.journal, idleChangesMin: 1 } } })
  bed.handle('work', run => (run.attempt === 1 ? Promise.reject(new Error('down')) : bed.sleep(60_000)))
  await bed.start()
  await bed.done(bed.node.schedule({ id: 'a', name: 'work', retry: false }))
  // The idle node writes the dead task to the index, so that only the retry is replayed.
  await bed.clock.advanceBy(20_000)
  await bed.done(bed.node.retry('a'))
  await bed.away(100)
  expect(bed.engine.storage.store.inMemory('a')?.expiresAt).toBe(Number.POSITIVE_INFINITY)
  await bed.stop()
})
