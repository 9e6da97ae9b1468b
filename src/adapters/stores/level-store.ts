/**
 * LevelStore: the Store port on LevelDB (level), the only file that imports it, and only when opened.
 *
 * Guarantees that LevelDB alone does not give, and this does (tried with classic-level 3.0.0, LevelDB 1.20, on Linux):
 * - Order. Calls run on a pool of threads, so two concurrent writes may be swapped: here one write runs at a time, and the
 *   others wait.
 * - A full disk. A write that finds no space leaves half a record in the log. If space comes back, LevelDB accepts and
 *   acknowledges further writes behind that record, synced ones too, and its recovery then silently drops them. So after a
 *   failed write every write fails until `reopen`, whose recovery removes the half record. A compaction without space makes
 *   LevelDB fail every write, with megabytes still free, until it is opened again; opening needs space for the whole log as
 *   a table. No test ever lost an acknowledged write.
 * - A synced write makes earlier ones durable only if they lie in the same log file: when a log fills up, LevelDB
 *   starts the next without syncing it. A synced write that follows unsynced ones therefore syncs older log files.
 *   (Left open: a power cut right after a change of logs may lose the end of the old one and keep unsynced writes
 *   in the new one, so unsynced writes are not always lost strictly newest first. A journal has a gap then, behind which
 *   the start goes on: engine/store/replay.ts.)
 * - A store whose file CURRENT is missing would be opened as an empty one, and its data deleted: here it is STORE_CORRUPT.
 * - LevelDB's lock is lost when any part of the process closes a descriptor of LOCK: here it is replaced by one that is not.
 *   Within one process LevelDB knows a path by its name only, so the store is to be opened through data-dir.ts.
 *
 * Neither detects damage: LevelDB, as classic-level configures it, does not verify checksums when it reads a table, and
 * silently drops damaged records of its log. A flipped bit shows as a wrong key or value, or as a missing end of the log.
 * Users of the store give each record a checksum, and a sequence number that shows gaps.
 *
 * A key has at least one byte; the empty one is used to try the disk.
 */

import { randomBytes } from 'node:crypto'
import { open, open as openFile, readdir, rm, stat, statfs } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { ClassicLevel, Iterator as LevelIterator } from 'classic-level'
import { CarillonError, invariant, isCarillonError } from '../../errors.ts'
import { plainBytes } from '../../lib/bytes.ts'
import type { CursorOptions, KeyRange, Space, Store, StoreCursor, StoreOp } from '../../ports/store.ts'
import { storeError } from '../system/atomic-files.ts'
import { type FileLock, replaceProcessLock } from './file-lock.ts'

/** Numbers in bytes. The defaults were measured with blobs of 5 and 100 KB that are soon deleted, and with millions of records of 100 bytes: benchmarks/store.ts. */
export interface LevelStoreOptions {
  /**
   * The size at which the log is written as a table. Higher: fewer tables, but two logs lie in memory (8 MiB cost 55 MB of RSS
   * under a stream of large blobs, 32 MiB 90 MB), and a start replays one. It does not save the second write of blobs that are
   * soon deleted: LevelDB writes those as well. Default: 8 MiB.
   */
  readonly writeBufferSize?: number
  /** Snappy, when tables are written. Without it more is written, and loading is slower. Default: true. */
  readonly compression?: boolean
  /** `reopen` is refused with less free space than this. Default: twice writeBufferSize. */
  readonly reopenFreeBytesMin?: number
}

/** `level` declares only what browsers have, too. */
interface LevelDatabase extends ClassicLevel<Uint8Array, Uint8Array> {
  approximateSize(start: Uint8Array, end: Uint8Array): Promise<number>
  compactRange(start: Uint8Array, end: Uint8Array): Promise<void>
}

interface PendingWrite {
  readonly work: (level: LevelDatabase) => Promise<void>
  readonly sync: boolean
  readonly resolve: () => void
  readonly reject: (error: unknown) => void
}

const emptyKey = new Uint8Array(0)
const noValue = new Uint8Array(0)
const firstKey = Uint8Array.of(0)
const lastKey = Uint8Array.of(255)
const MIB = 1024 * 1024
const WRITE_BUFFER_SIZE = 8 * MIB
/** One table file. Higher: fewer files, longer compactions, more memory mapped. */
const MAX_FILE_SIZE = 4 * MIB
/** Blocks kept in memory for reads. Higher: more memory, fewer reads of the disk. */
const CACHE_SIZE = 8 * MIB
/** The unit of reads from the disk. Higher: better for cursors, worse for single keys. */
const BLOCK_SIZE = 8 * 1024
/**
 * Table files kept open: a number of files, at least 74. Higher: single keys of a large store are found sooner; but LevelDB maps
 * open tables into memory, and the process seems to grow by up to this times MAX_FILE_SIZE (the kernel takes those pages back
 * when it needs them).
 */
const MAX_OPEN_FILES = 100
/** A cursor's page ends early at this size. */
const PAGE_BYTES = MIB
/** On a smaller disk LevelDB's files are smaller in proportion: a compaction needs room beside the old ones. */
const SMALL_DISK_BYTES = 1024 * MIB
/** With less free space than both of these the store is compacted, to free the space of deleted data. */
const LOW_BYTES = 256 * MIB
const LOW_SHARE = 0.65
/** A larger store takes too long to compact as a whole. */
const COMPACTED_BYTES_MAX = 512 * MIB
/** Compactions take at most this fraction of the time. */
const COMPACTION_REST = 10

export class LevelStore implements Store {
  readonly durable = true
  readonly #path: string
  readonly #options: LevelStoreOptions
  #level: LevelDatabase | undefined
  #lock: FileLock | undefined
  #writeBufferSize = WRITE_BUFFER_SIZE
  readonly #ballast: Ballast
  #largestWriteBytes = 0
  /** There were writes since the last compaction. */
  #isUntidy = true
  /** When the next compaction may start, monotonic ms. */
  #tidyAt = 0
  readonly #queue: PendingWrite[] = []
  #drained: Promise<void> | undefined
  /** True if the last write was not synced. */
  #unsynced = false
  /** The error of a write: later ones fail with it until `reopen`. */
  #failure: CarillonError | undefined

  constructor(path: string, options: LevelStoreOptions = {}) {
    this.#path = path
    this.#options = options
    this.#ballast = new Ballast(join(path, 'BALLAST'))
  }

  async open(): Promise<void> {
    invariant(this.#level === undefined, 'a level store is opened once')
    await this.#assertNoRemains()
    const { freeBytes, totalBytes } = await this.#spaceOf(dirname(this.#path))
    const scale = Math.min(1, totalBytes / SMALL_DISK_BYTES)
    this.#writeBufferSize = this.#options.writeBufferSize ?? Math.max(scale * WRITE_BUFFER_SIZE, MIB / 4)
    if (freeBytes < (await this.#openingBytes())) await this.#ballast.release()
    const { ClassicLevel } = await import('classic-level')
    const level = new ClassicLevel<Uint8Array, Uint8Array>(this.#path, {
      keyEncoding: 'view',
      valueEncoding: 'view',
      writeBufferSize: this.#writeBufferSize,
      maxFileSize: Math.max(scale * MAX_FILE_SIZE, MIB),
      cacheSize: CACHE_SIZE,
      blockSize: BLOCK_SIZE,
      maxOpenFiles: MAX_OPEN_FILES,
      compression: this.#options.compression ?? true,
    }) as LevelDatabase
    try {
      await level.open()
    } catch (error) {
      await level.close()
      throw this.#translate(error, 'open')
    }
    this.#lock = replaceProcessLock(join(this.#path, 'LOCK'))
    if (this.#lock === undefined) {
      await level.close()
      throw new CarillonError(
        'STORE_LOCKED',
        `Another process is opening the database in ${this.#path}. Each node needs its own data directory.`,
      )
    }
    this.#level = level
    // Before a compaction takes the space that was just released.
    await this.#fillBallast(await this.#spaceOf(this.#path))
    // The last writes of an earlier process may be in the page cache only.
    this.#unsynced = true
  }

  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void> {
    const { sync } = options
    this.#largestWriteBytes = Math.max(this.#largestWriteBytes, bytesOf(ops))
    return this.#enqueue(sync, level => apply(level, ops, sync))
  }

  clear(range: KeyRange): Promise<void> {
    return this.#enqueue(false, level => level.clear({ gte: range.gte, lt: range.lt }))
  }

  compact(): Promise<void> {
    return this.#enqueue(false, level => level.compactRange(firstKey, lastKey))
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    try {
      return plain(await this.#opened().get(key))
    } catch (error) {
      throw this.#translate(error, 'read')
    }
  }

  async getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    try {
      return (await this.#opened().getMany(keys as Uint8Array[])).map(plain)
    } catch (error) {
      throw this.#translate(error, 'read')
    }
  }

  cursor(options: CursorOptions): StoreCursor {
    const { gte, lt, reverse = false, values = true } = options
    const iterator = this.#opened().iterator<Uint8Array, Uint8Array>({
      gte,
      lt,
      reverse,
      values,
      highWaterMarkBytes: PAGE_BYTES,
    })
    return new LevelCursor(iterator, error => this.#translate(error, 'read'))
  }

  async reopen(): Promise<void> {
    if (this.#failure !== undefined && this.#failure.code !== 'STORE_FULL') throw this.#failure
    await this.#drained
    // Before closing, so that reads go on while there is no space.
    const neededBytes = await this.#openingBytes()
    let { freeBytes } = await this.#spaceOf(this.#path)
    if (freeBytes < neededBytes) {
      await this.#ballast.release()
      freeBytes = (await this.#spaceOf(this.#path)).freeBytes
    }
    if (freeBytes < neededBytes) {
      const message = `The disk of ${this.#path} has ${freeBytes} bytes free, but the node needs ${neededBytes}. Free some disk space.`
      throw new CarillonError('STORE_FULL', message)
    }
    await this.#tryToOpenFile()
    await this.#closeLevel()
    await this.open()
    this.#failure = undefined
    // Proves that there is space: quotas, for one, don't show in the free space.
    await this.write([{ type: 'del', key: emptyKey }], { sync: true })
  }

  async #tryToOpenFile(): Promise<void> {
    try {
      await (await openFile(join(this.#path, 'CURRENT'), 'r')).close()
    } catch (error) {
      throw this.#translate(error, 'open')
    }
  }

  /** The space that LevelDB may need to open: its log becomes a table, and the next log begins. */
  async #openingBytes(): Promise<number> {
    if (this.#options.reopenFreeBytesMin !== undefined) return this.#options.reopenFreeBytesMin
    return Math.max(this.#writeBufferSize, ...(await this.#logSizes())) + this.#writeBufferSize
  }

  async #logSizes(): Promise<number[]> {
    const names = await readdir(this.#path).catch((): string[] => [])
    const logs = names.filter(name => name.endsWith('.log')).map(name => stat(join(this.#path, name)))
    return (await Promise.allSettled(logs)).map(log => (log.status === 'fulfilled' ? log.value.size : 0))
  }

  /** LevelDB knows the size of its tables; its logs are not in it. */
  async bytes(): Promise<number> {
    const tables = await this.#opened().approximateSize(firstKey, lastKey)
    return (await this.#logSizes()).reduce((sum, size) => sum + size, tables)
  }

  /** To be called now and then: with little space left it also starts a compaction. */
  async space(): Promise<Space> {
    const space = await this.#spaceOf(this.#path)
    const { freeBytes, totalBytes } = space
    await this.#fillBallast(space)
    const isLow = freeBytes < Math.min(LOW_BYTES, totalBytes * LOW_SHARE)
    if (isLow && this.#isUntidy && performance.now() >= this.#tidyAt) this.#tidy()
    return space
  }

  async #fillBallast({ freeBytes }: Space): Promise<void> {
    // The log with the largest write has to become a table.
    const bytes = Math.max(this.#writeBufferSize, this.#largestWriteBytes) + this.#writeBufferSize + MIB
    if (freeBytes < SMALL_DISK_BYTES && freeBytes > 2 * bytes) await this.#ballast.fill(bytes)
  }

  /**
   * Compacts the store. Deleted data takes space until LevelDB compacts its files, which may be never if little more is
   * written. No write may run meanwhile: if one found the disk full then, LevelDB 1.20 would end the process.
   */
  #tidy(): void {
    if (this.#level === undefined || this.#failure !== undefined) return
    this.#tidyAt = Number.POSITIVE_INFINITY
    const compaction = this.#enqueue(false, async level => {
      const from = performance.now()
      if ((await level.approximateSize(firstKey, lastKey)) <= COMPACTED_BYTES_MAX)
        await level.compactRange(firstKey, lastKey)
      const now = performance.now()
      this.#isUntidy = false
      this.#tidyAt = now + COMPACTION_REST * (now - from)
    })
    compaction.catch(() => {
      this.#tidyAt = 0
    })
  }

  async #spaceOf(path: string): Promise<Space> {
    try {
      const { bavail, blocks, bsize } = await statfs(path)
      // Some file systems report nothing.
      if (blocks === 0) return { freeBytes: Number.POSITIVE_INFINITY, totalBytes: Number.POSITIVE_INFINITY }
      return { freeBytes: bavail * bsize, totalBytes: blocks * bsize }
    } catch (error) {
      throw this.#translate(error, 'check the free space for')
    }
  }

  close(): Promise<void> {
    return this.#closeLevel()
  }

  async #closeLevel(): Promise<void> {
    const [level, lock] = [this.#level, this.#lock]
    this.#level = undefined
    this.#lock = undefined
    await this.#drained
    await level?.close()
    lock?.release()
  }

  #opened(): LevelDatabase {
    if (this.#level !== undefined) return this.#level
    throw this.#failure ?? new CarillonError('CLOSED', `The database in ${this.#path} is not open.`)
  }

  #enqueue(sync: boolean, work: PendingWrite['work']): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure)
    return new Promise((resolve, reject) => {
      this.#opened()
      this.#queue.push({ work, sync, resolve, reject })
      this.#drained ??= this.#drain()
    })
  }

  /** Carries out the waiting writes one after the other. Never rejects. */
  async #drain(): Promise<void> {
    const level = this.#opened()
    for (let write = this.#queue.shift(); write !== undefined; write = this.#queue.shift()) {
      if (this.#failure !== undefined) {
        write.reject(this.#failure)
        continue
      }
      try {
        this.#isUntidy = true
        await write.work(level)
        if (write.sync && this.#unsynced) await this.#syncOlderLogs()
        this.#unsynced = !write.sync
        write.resolve()
      } catch (error) {
        this.#failure = this.#translate(error, 'write to')
        write.reject(this.#failure)
      }
    }
    this.#drained = undefined
  }

  /** LevelDB takes a directory without CURRENT for a new one, and deletes its files. */
  async #assertNoRemains(): Promise<void> {
    const names = await readdir(this.#path).catch((): string[] => [])
    const remains = names.filter(name => /^\d+\.(log|ldb|sst)$/.test(name))
    if (remains.length === 0 || names.includes('CURRENT')) return
    const message = `The database in ${this.#path} has ${remains.length} data files, but its CURRENT file is missing. Restore the data directory from a backup.`
    throw new CarillonError('STORE_CORRUPT', message)
  }

  async #syncOlderLogs(): Promise<void> {
    const logs = (await readdir(this.#path)).filter(name => /^\d+\.log$/.test(name))
    logs.sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10))
    logs.pop()
    for (const log of logs) {
      try {
        const file = await openFile(join(this.#path, log), 'r')
        await file.datasync().finally(() => file.close())
      } catch (error) {
        // A deleted log has become a synced table.
        if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
      }
    }
  }

  #translate(error: unknown, doing: string): CarillonError {
    if (isCarillonError(error)) return error
    return storeError(error, `Cannot ${doing} the database in ${this.#path}`)
  }
}

function bytesOf(ops: readonly StoreOp[]): number {
  let sum = 0
  for (const op of ops) if (op.type === 'put') sum += op.value.length
  return sum
}

/** A single put or del goes without a batch: the journal's most frequent case. */
function apply(level: LevelDatabase, ops: readonly StoreOp[], sync: boolean): Promise<void> {
  const first = ops[0]
  if (first === undefined) return sync ? level.del(emptyKey, { sync }) : Promise.resolve()
  if (ops.length === 1) {
    return first.type === 'put' ? level.put(first.key, first.value, { sync }) : level.del(first.key, { sync })
  }
  const batch = level.batch()
  for (const op of ops) {
    if (op.type === 'put') batch.put(op.key, op.value)
    else batch.del(op.key)
  }
  return batch.write({ sync })
}

class LevelCursor implements StoreCursor {
  readonly #iterator: LevelIterator<LevelDatabase, Uint8Array, Uint8Array>
  readonly #translate: (error: unknown) => CarillonError

  constructor(
    iterator: LevelIterator<LevelDatabase, Uint8Array, Uint8Array>,
    translate: (error: unknown) => CarillonError,
  ) {
    this.#iterator = iterator
    this.#translate = translate
  }

  async next(max: number): Promise<Array<[key: Uint8Array, value: Uint8Array]>> {
    try {
      const entries = await this.#iterator.nextv(max)
      return entries.map(([key, value]) => [plain(key), value === undefined ? noValue : plain(value)])
    } catch (error) {
      throw this.#translate(error)
    }
  }

  async close(): Promise<void> {
    await this.#iterator.close()
  }
}

/** LevelDB's Buffer as a plain Uint8Array over the same bytes: a Buffer's slice() doesn't copy. */
function plain<T extends Uint8Array | undefined>(bytes: T): T {
  return (bytes && plainBytes(bytes)) as T
}

const CHUNK_BYTES = 1024 * 1024

/**
 * A file that reserves space, and is deleted when the disk is full. LevelDB needs some space to open, and only then
 * deletes what an interrupted compaction has left.
 */
class Ballast {
  readonly #path: string
  /** The file's size, as far as known. */
  #bytes = 0
  #filling: Promise<void> | undefined

  constructor(path: string) {
    this.#path = path
  }

  /** Makes the file, or enlarges it. Without room for it nothing happens. */
  fill(bytes: number): Promise<void> {
    if (this.#bytes >= bytes) return Promise.resolve()
    this.#filling ??= this.#fill(bytes).finally(() => {
      this.#filling = undefined
    })
    return this.#filling
  }

  async release(): Promise<void> {
    await this.#filling
    await rm(this.#path, { force: true })
    this.#bytes = 0
  }

  async #fill(bytes: number): Promise<void> {
    try {
      const there = await stat(this.#path).catch(() => undefined)
      if ((there?.size ?? 0) < bytes) await this.#write(bytes)
      this.#bytes = bytes
    } catch {
      await rm(this.#path, { force: true }).catch(() => undefined)
      this.#bytes = 0
    }
  }

  async #write(bytes: number): Promise<void> {
    const file = await open(this.#path, 'w', 0o600)
    try {
      // On a file system that compresses, zeros would reserve nothing.
      const chunk = randomBytes(CHUNK_BYTES)
      for (let at = 0; at < bytes; at += CHUNK_BYTES) await file.write(chunk)
    } finally {
      await file.close()
    }
  }
}
