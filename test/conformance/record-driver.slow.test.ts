import { recordDatabase } from '../../src/adapters/stores/databases/records/database.ts'
import { MemoryDatabase } from '../support/memory-driver.ts'
import { databaseConformance } from './database.ts'
import { recordDriverConformance } from './record-driver.ts'

for (const clearsRanges of [true, false])
  recordDriverConformance(
    `a database in memory that clears ${clearsRanges ? 'ranges' : 'key by key'}`,
    async () => {
      const database = new MemoryDatabase({ valueBytes: 20_000, parts: 2000, bytes: 50_000 }, clearsRanges)
      return {
        connect: async () => database.driver(),
        server: { save: async () => database.save(), goBack: async () => database.goBack() },
      }
    },
    { runs: 30, canRollBack: true },
  )

databaseConformance('a database in memory that returns half of each page', async () => {
  const database = new MemoryDatabase({ valueBytes: 20_000, parts: 2000, bytes: 50_000 }, false)
  return recordDatabase(async () => {
    const driver = database.driver()
    return { ...driver, page: (slot, area, range, max) => driver.page(slot, area, range, Math.ceil(max / 2)) }
  })
})
