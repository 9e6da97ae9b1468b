import { MemoryDatabase } from '../support/memory-driver.ts'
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
    { runs: 30 },
  )
