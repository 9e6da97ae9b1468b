/** Measures the space that remains for Carillon's collection on the disk of the MongoDB primary. */

import type { Space } from '../../../../ports/store.ts'
import { UNLIMITED_SPACE } from '../database-store.ts'
import type { MongoHandles, Server } from './server.ts'

/**
 * This part of the disk never counts as free. MongoDB exits on a full disk, and needs space without warning: for each new
 * journal file of 100 MB, and for the checkpoint that writes the last minute's changes.
 */
const MARGIN_BYTES_MAX = 2 ** 30
const MARGIN_SHARE_MAX = 1 / 2
/** `dbStats` visits every collection. A measurement is therefore used until writes at this rate could have filled the disk. */
const FILL_BYTES_PER_MS = 100_000
const MEASUREMENT_MS_MAX = 60_000

export function spaceMeter(server: Server): () => Promise<Space> {
  let measured = UNLIMITED_SPACE
  let expiresAt = 0
  return async () => {
    if (performance.now() < expiresAt) return measured
    measured = (await server.run(measure)) ?? measured
    expiresAt = performance.now() + Math.min(MEASUREMENT_MS_MAX, measured.freeBytes / FILL_BYTES_PER_MS)
    return measured
  }
}

async function measure({ db, collection }: MongoHandles): Promise<Space | undefined> {
  try {
    const { fsTotalSize, fsUsedSize } = await db.command({ dbStats: 1 })
    if (!(fsTotalSize > 0)) return UNLIMITED_SPACE
    const marginBytes = Math.floor(Math.min(MARGIN_BYTES_MAX, MARGIN_SHARE_MAX * fsTotalSize))
    const [stats] = await collection.aggregate([{ $collStats: { storageStats: {} } }]).toArray()
    const { size = 0, storageSize = 0, freeStorageSize = 0 } = stats?.storageStats ?? {}
    // The collection's file does not shrink, but its free blocks are reused. The blocks of deleted documents become free
    // only after minutes. Fragmentation looks the same, so they count only up to half of the margin.
    const deletedBytes = Math.max(0, storageSize - freeStorageSize - size)
    const reusableBytes = freeStorageSize + Math.floor(Math.min(deletedBytes, marginBytes / 2))
    const totalBytes = fsTotalSize - marginBytes
    // A store with no free bytes stays closed after an outage, but stored tasks may use the margin.
    return { freeBytes: Math.max(1, totalBytes - fsUsedSize + reusableBytes), totalBytes }
  } catch (error) {
    // A hosted server or a custom role may deny the statistics, and an election interrupts them.
    if ((error as Error).name === 'MongoServerError') return undefined
    throw error
  }
}
