import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { SimulatedDisk, SimulatedStore } from '../../sim/simulated-store.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { LevelStore } from '../../src/adapters/stores/level-store.ts'
import { MemoryStore } from '../../src/adapters/stores/memory-store.ts'
import { storeConformance } from './store.ts'

storeConformance(
  'MemoryStore',
  async () => ({ store: new MemoryStore(), settle: promise => promise, dispose: async () => {} }),
  { runs: 300 },
)

const valueLog = {
  keys: { gte: Uint8Array.of(0), lt: Uint8Array.of(255) },
  valueBytesMin: 1,
  markInUse: async () => {},
}
for (const [name, options] of Object.entries({ LevelStore: {}, 'LevelStore with a value log': { valueLog } }))
  storeConformance(
    name,
    async () => {
      const path = await mkdtemp(join(tmpdir(), 'carillon-store-'))
      return {
        store: new LevelStore(path, options),
        again: () => new LevelStore(path, options),
        settle: promise => promise,
        dispose: () => rm(path, { recursive: true }),
      }
    },
    { runs: 30 },
  )

storeConformance(
  'SimulatedStore',
  async () => {
    const clock = new VirtualClock()
    const disk = new SimulatedDisk({ clock, random: new SeededRandom(1) })
    return {
      store: new SimulatedStore(disk),
      again: () => new SimulatedStore(disk),
      settle: promise => settled(clock, promise),
      dispose: async () => {},
    }
  },
  { runs: 100 },
)

/** Drives the clock until the promise is settled. */
async function settled<T>(clock: VirtualClock, promise: Promise<T>): Promise<T> {
  let done = false
  const end = (): void => {
    done = true
  }
  promise.then(end, end)
  await clock.runUntil(() => done, 60_000)
  if (!done) throw new Error('the simulated call did not come to an end')
  return promise
}
