/**
 * Implements the Store port on LevelDB. This is the only file that imports classic-level, and it does so on open.
 *
 * It adds these guarantees to LevelDB (tested with classic-level 3.0.0 and LevelDB 1.20 on Linux):
 * - Write order. The thread pool can reorder concurrent writes, so writes run one at a time (write-queue.ts).
 * - Safety on a full disk. A failed write leaves a partial log record. LevelDB acknowledges later writes, even synced
 *   ones, but its recovery silently drops them. After a failure, all writes therefore fail until `reopen` removes the
 *   partial record. A compaction that runs out of space also requires a reopen, which needs room to convert the whole
 *   log to a table.
 * - A synced write makes earlier writes durable. LevelDB rotates its log without syncing the old file, so this class
 *   syncs older logs. A power failure just after a rotation can still lose older unsynced writes and keep newer ones.
 *   Replay handles the resulting journal gap (engine/store/journal/replay.ts).
 * - A missing CURRENT file causes STORE_CORRUPT. LevelDB would treat the store as empty and delete its data.
 * - A reliable lock. LevelDB's lock is lost when the process closes any descriptor of LOCK, so it is replaced. Within a
 *   process, LevelDB compares only path strings, so always open the store through data-dir.ts.
 *
 * Corruption is not detected here. With classic-level's settings, LevelDB skips table checksums and silently drops
 * damaged log records. Callers must add their own checksums and sequence numbers.
 *
 * Large journal commits are stored outside LevelDB (value-log.ts).
 *
 * Keys must not be empty, because the empty key is reserved for test writes.
 */

import { open as openFile, readdir, stat, statfs } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { ClassicLevel, Iterator as LevelIterator } from 'classic-level'
import { CarillonError, invariant, isCarillonError } from '../../errors.ts'
import { CopyBuffers, plainBytes } from '../../lib/bytes.ts'
import type {
  CursorOptions,
  KeyRange,
  Space,
  Store,
  StoreCursor,
  StoreOp,
  TextPage,
} from '../../ports/store.ts'
import { storeError } from '../system/atomic-files.ts'
import { syncFileData } from '../system/sync-file.ts'
import { Ballast } from './ballast.ts'
import { type FileLock, replaceProcessLock } from './file-lock.ts'
import { SharedReads } from './shared-reads.ts'
import { SpaceReclaimer } from './space-reclaimer.ts'
import { PAGE_BYTES, ValueLog, type ValueLogOptions } from './value-log.ts'
import { WriteQueue } from './write-queue.ts'

/**
 * Sizes are in bytes. The defaults were tuned in benchmarks/store.ts, with short-lived blobs of 5 and 100 KB and with
 * millions of 100-byte records.
 */
export interface LevelStoreOptions {
  /**
   * The log size at which LevelDB writes a table. Defaults to 8 MiB. A larger buffer produces fewer tables, but two
   * buffers can be in memory and startup replays one. With large blobs, 8 MiB costs 55 MB of RSS and 32 MiB costs 90
   * MB. LevelDB writes deleted blobs to the table regardless of this size.
   */
  readonly writeBufferSize?: number
  /** The size of the block cache, and the upper limit for the default of `writeBufferSize`. Defaults to 8 MiB. */
  readonly bufferBytes?: number | undefined
  /** Whether to compress tables with Snappy, which reduces writes and speeds up loading. Defaults to true. */
  readonly compression?: boolean
  /** The free space that `reopen` requires. Defaults to about twice writeBufferSize. */
  readonly reopenFreeBytesMin?: number
  /** Without this option, all values are stored in LevelDB. */
  readonly valueLog?: ValueLogOptions
}

/** The database type, including the LevelDB-specific methods that this file uses. */
interface LevelDatabase extends ClassicLevel<Uint8Array, Uint8Array> {
  approximateSize(start: Uint8Array, end: Uint8Array): Promise<number>
  compactRange(start: Uint8Array, end: Uint8Array): Promise<void>
}

type LevelWrite = (level: LevelDatabase, sync: boolean) => Promise<void>

const HEAP_ARRAY_BYTES_MAX = 64
const offHeapBuffers = new CopyBuffers(16 * 1024)
const emptyKey = new Uint8Array(0)
const noValue = new Uint8Array(0)
const firstKey = Uint8Array.of(0)
const lastKey = Uint8Array.of(255)
/** No real key ends with these bytes. */
const UNUSED_KEY_SUFFIX = Buffer.from('\0\xff compaction bound', 'latin1')
/** Returns keys as strings. Unlike 'utf8', this encoding passes binary range bounds to LevelDB unchanged. */
const TEXT_KEY_ENCODING = {
  name: 'text-key',
  format: 'utf8',
  encode: (bound: Uint8Array | string): string => bound as string,
  decode: (key: string): string => key,
} as const
const MIB = 1024 * 1024
/** The average size of values up to which a batch is built by chained calls. */
const CHAINED_OP_BYTES_MAX = 256
const WRITE_BUFFER_SIZE = 8 * MIB
/** Size of one table file. Larger files mean fewer files, but longer compactions and more mapped memory. */
const MAX_FILE_SIZE = 4 * MIB
/** Size of the block cache, which trades memory for fewer disk reads. */
const CACHE_SIZE = 8 * MIB
/** The unit of disk reads. Larger blocks favour scans over point lookups. */
const BLOCK_SIZE = 8 * 1024
/**
 * Maximum open table files (LevelDB's minimum is 74). A higher limit speeds up lookups in a large store. Open tables
 * are memory-mapped, so RSS can grow by this number times MAX_FILE_SIZE, although the kernel can reclaim those pages.
 */
const MAX_OPEN_FILES = 100
/**
 * On disks below this size, LevelDB's files are scaled down, because compaction needs room for both old and new files.
 */
const SMALL_DISK_BYTES = 1024 * MIB
/** The store is compacted to reclaim space when free space is below both of these thresholds. */
const LOW_SPACE_BYTES = 256 * MIB
const LOW_SPACE_FRACTION = 0.65
/** Stores above this size are not compacted for space, because a full compaction would take too long. */
const COMPACTABLE_STORE_BYTES_MAX = 512 * MIB
/** The compaction of a slice needs room for the files that it rewrites. */
const SLICE_FREE_BYTES_MIN = 64 * MIB
/** After a compaction, the next one waits for this multiple of its duration. */
const COMPACTION_PAUSE_FACTOR = 10
/**
 * On a nearly full disk, that wait ends once only this share of the free space is left, because a compaction needs room
 * itself.
 */
const UNCOMPACTED_FREE_SHARE_MIN = 2 / 3
/** The space is checked after writes of this share of the free space. Fast writes could fill a small disk between periodic checks. */
const UNCHECKED_SHARE_MAX = 1 / 16

export class LevelStore implements Store {
  readonly durable = true
  readonly #path: string
  readonly #options: LevelStoreOptions
  #level: LevelDatabase | undefined
  #lock: FileLock | undefined
  #writeBufferSize = WRITE_BUFFER_SIZE
  readonly #ballast: Ballast
  readonly #valueLog: ValueLog | undefined
  readonly reclaimer = new SpaceReclaimer(
    {
      sizeOf: ({ gte, lt }) => this.#requireOpen().approximateSize(gte, lt),
      cursor: range => this.#cursorOn(this.#requireOpen(), range),
      compact: range => this.#compactSlice(range),
    },
    performance.now(),
  )
  /** The free disk space as of the latest check. */
  #freeBytes = 0
  #freeBytesAfterCompaction = 0
  #uncheckedBytes = 0
  #spaceCheck: Promise<Space> | undefined
  #largestWriteBytes = 0
  /** Whether there have been writes since the last compaction. */
  #needsCompaction = true
  /** When the next compaction may start, monotonic ms. */
  #nextCompactionAt = 0
  readonly #queue = new WriteQueue()
  readonly #reads = new SharedReads(keys => this.#read(keys))
  /** True if the last write was not synced. */
  #unsynced = false
  /** The error of a failed write. Later writes fail with it until `reopen` succeeds. */
  #failure: CarillonError | undefined

  constructor(path: string, options: LevelStoreOptions = {}) {
    this.#path = path
    this.#options = options
    this.#ballast = new Ballast(join(path, 'BALLAST'))
    this.#valueLog = options.valueLog && new ValueLog(path, options.valueLog)
  }

  async open(): Promise<void> {
    invariant(this.#level === undefined, 'the LevelDB store was opened twice')
    await this.#assertNoOrphanedFiles()
    const { freeBytes, totalBytes } = await this.#spaceOf(dirname(this.#path))
    const scale = Math.min(1, totalBytes / SMALL_DISK_BYTES)
    const { writeBufferSize, bufferBytes = CACHE_SIZE } = this.#options
    this.#writeBufferSize =
      writeBufferSize ?? Math.min(bufferBytes, Math.max(scale * WRITE_BUFFER_SIZE, MIB / 4))
    if (freeBytes < (await this.#bytesNeededToOpen())) await this.#ballast.release()
    const { ClassicLevel } = await import('classic-level').catch(explainMissingBinary)
    const level = new ClassicLevel<Uint8Array, Uint8Array>(this.#path, {
      keyEncoding: 'view',
      valueEncoding: 'view',
      writeBufferSize: this.#writeBufferSize,
      maxFileSize: Math.max(scale * MAX_FILE_SIZE, MIB),
      cacheSize: bufferBytes,
      blockSize: BLOCK_SIZE,
      maxOpenFiles: MAX_OPEN_FILES,
      compression: this.#options.compression ?? true,
    }) as LevelDatabase
    try {
      await level.open()
    } catch (error) {
      await level.close()
      throw this.#translateError(error, 'open')
    }
    this.#lock = replaceProcessLock(join(this.#path, 'LOCK'))
    if (this.#lock === undefined) {
      await level.close()
      throw new CarillonError(
        'STORE_LOCKED',
        `Another process is opening the database in ${this.#path}. Each node needs its own data directory.`,
      )
    }
    try {
      await this.#valueLog?.open(keys => this.#cursorOn(level, keys))
    } catch (error) {
      await level.close().finally(() => this.#lock?.release())
      throw this.#translateError(error, 'open')
    }
    this.#level = level
    // Recreate the ballast file, which reserves emergency disk space, before a compaction can use the space that
    // deleting it freed.
    await this.#onSpaceChecked(await this.#spaceOf(this.#path))
    // The last writes of an earlier process may be in the page cache only.
    this.#unsynced = true
  }

  write(ops: readonly StoreOp[], options: { readonly sync: boolean }): Promise<void> {
    const { sync } = options
    const valueBytes = bytesOf(ops)
    this.#largestWriteBytes = Math.max(this.#largestWriteBytes, valueBytes)
    this.#uncheckedBytes += valueBytes
    if (this.#uncheckedBytes > UNCHECKED_SHARE_MAX * this.#freeBytes) this.space().catch(() => undefined)
    const [op] = ops
    // Avoid the value log on a nearly full disk, because `close` needs room to copy it into LevelDB.
    const log = sync && ops.length === 1 && this.#freeBytes >= LOW_SPACE_BYTES ? this.#valueLog : undefined
    if (op?.type === 'put' && log?.accepts(op.key, op.value) === true)
      return this.#enqueue(sync, async level => {
        await level.put(op.key, await log.append(op.key, op.value), { sync })
        this.reclaimer.written(ops)
      })
    const level = this.#writableLevel()
    if (level instanceof CarillonError) return Promise.reject(level)
    return this.#queue.addBatch({ ops, valueBytes, sync }, (shared, isSynced) =>
      this.#execute(level, isSynced, async () => {
        await apply(level, shared, isSynced)
        this.reclaimer.written(shared)
      }),
    )
  }

  clear(range: KeyRange): Promise<void> {
    return this.#enqueue(false, async level => {
      await level.clear({ gte: range.gte, lt: range.lt })
      this.reclaimer.cleared(range)
      if (this.#valueLog?.overlaps(range) === true) await this.#deleteUnusedFiles(level)
    })
  }

  compact(): Promise<void> {
    return this.#enqueue(false, async level => {
      await this.#emptyValueLog(level)
      await level.compactRange(firstKey, lastKey)
    })
  }

  /** Moves all values from the value log into LevelDB. Must run in the write queue. */
  async #emptyValueLog(level: LevelDatabase): Promise<void> {
    for await (const [key, value] of this.#valueLog?.entries(level) ?? []) await level.put(key, value)
    await this.#deleteUnusedFiles(level)
  }

  /** Must run in the write queue. */
  async #deleteUnusedFiles(level: LevelDatabase): Promise<void> {
    await this.#valueLog?.deleteUnusedFiles(level, async () => {
      await apply(level, [], true)
      await this.#syncOlderLogs()
    })
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    if (this.#valueLog?.covers(key) === true) return (await this.getMany([key]))[0]
    try {
      return toPlainBytes(await this.#requireOpen().get(key))
    } catch (error) {
      throw this.#translateError(error, 'read')
    }
  }

  getMany(keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    return this.#reads.getMany(keys.map(offHeap))
  }

  async #read(keys: Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    try {
      const level = this.#requireOpen()
      const values = this.#valueLog?.getMany(level, keys) ?? level.getMany(keys)
      return (await values).map(toPlainBytes)
    } catch (error) {
      throw this.#translateError(error, 'read')
    }
  }

  cursor(options: CursorOptions): StoreCursor {
    const cursor = this.#cursorOn(this.#requireOpen(), options)
    return this.#valueLog?.overlaps(options) === true ? this.#valueLog.resolving(cursor) : cursor
  }

  #cursorOn(level: LevelDatabase, options: CursorOptions): StoreCursor {
    const { gte, lt, reverse = false, values = true } = options
    const iterator = level.iterator<Uint8Array, Uint8Array>({
      gte,
      lt,
      reverse,
      values,
      highWaterMarkBytes: PAGE_BYTES,
    })
    return new LevelCursor(iterator, error => this.#translateError(error, 'read'))
  }

  /** A cursor allocates two native buffers per entry, which cost much more than two strings. Does not read the value log. */
  async readText({ gte, lt }: KeyRange, max: number): Promise<TextPage> {
    const iterator = this.#requireOpen().iterator<Uint8Array | string, string>({
      gte,
      lt,
      keyEncoding: TEXT_KEY_ENCODING,
      valueEncoding: 'utf8',
      highWaterMarkBytes: PAGE_BYTES,
    })
    try {
      const entries = (await iterator.nextv(max)) as Array<[string, string]>
      return { entries, isLast: entries.length < max && (await iterator.nextv(1)).length === 0 }
    } catch (error) {
      throw this.#translateError(error, 'read')
    } finally {
      await iterator.close()
    }
  }

  async reopen(): Promise<void> {
    if (this.#failure !== undefined && this.#failure.code !== 'STORE_FULL') throw this.#failure
    await this.#queue.idle()
    // Check the space before closing, so that reads keep working while the disk is full.
    const neededBytes = await this.#bytesNeededToOpen()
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
    await this.close()
    await this.open()
    this.#failure = undefined
    // Verify with a real write, because the reported free space ignores limits such as quotas.
    await this.write([{ type: 'del', key: emptyKey }], { sync: true })
  }

  async #tryToOpenFile(): Promise<void> {
    try {
      await (await openFile(join(this.#path, 'CURRENT'), 'r')).close()
    } catch (error) {
      throw this.#translateError(error, 'open')
    }
  }

  /** Returns the space that opening may need: LevelDB converts its log to a table and starts a new log. */
  async #bytesNeededToOpen(): Promise<number> {
    if (this.#options.reopenFreeBytesMin !== undefined) return this.#options.reopenFreeBytesMin
    return Math.max(this.#writeBufferSize, ...(await this.#logSizes())) + this.#writeBufferSize
  }

  async #logSizes(): Promise<number[]> {
    const names = await readdir(this.#path).catch((): string[] => [])
    const logs = names.filter(name => name.endsWith('.log')).map(name => stat(join(this.#path, name)))
    return (await Promise.allSettled(logs)).map(log => (log.status === 'fulfilled' ? log.value.size : 0))
  }

  /** Returns the disk usage. LevelDB's estimate covers only tables, so the log files are added. */
  async bytes(): Promise<number> {
    const tables = await this.#requireOpen().approximateSize(firstKey, lastKey)
    return (await this.#logSizes()).reduce((sum, size) => sum + size, tables + (this.#valueLog?.bytes ?? 0))
  }

  /** Returns the disk space. Call this periodically, because it also reclaims the space of deleted values. */
  space(): Promise<Space> {
    this.#spaceCheck ??= this.#checkSpace().finally(() => {
      this.#spaceCheck = undefined
    })
    return this.#spaceCheck
  }

  async #checkSpace(): Promise<Space> {
    this.#uncheckedBytes = 0
    const space = await this.#spaceOf(this.#path)
    const { freeBytes, totalBytes } = space
    await this.#onSpaceChecked(space)
    const isLow = freeBytes < Math.min(LOW_SPACE_BYTES, totalBytes * LOW_SPACE_FRACTION)
    const isDue =
      performance.now() >= this.#nextCompactionAt ||
      freeBytes < Math.min(LOW_SPACE_BYTES / 2, UNCOMPACTED_FREE_SHARE_MIN * this.#freeBytesAfterCompaction)
    if (isLow && this.#needsCompaction && isDue) this.#compactAll()
    // A disk error also fails the next write, which reports it.
    if (freeBytes >= SLICE_FREE_BYTES_MIN) this.reclaimer.reclaim(performance.now()).catch(() => undefined)
    if (this.#valueLog?.hasPostponedDeletion === true)
      this.#enqueue(false, level => this.#deleteUnusedFiles(level)).catch(() => undefined)
    return space
  }

  /** Writes continue during the compaction, unless the disk could fill up meanwhile (see `#compactAll`). */
  async #compactSlice({ gte, lt }: KeyRange): Promise<void> {
    // LevelDB rewrites a file in its deepest level only if a newer file overlaps it. Two deletions create that file.
    const bounds = [gte, lt].map(
      (key): StoreOp => ({ type: 'del', key: Buffer.concat([key, UNUSED_KEY_SUFFIX]) }),
    )
    await this.#enqueue(false, level => apply(level, bounds, false))
    if (this.#freeBytes >= SMALL_DISK_BYTES) await this.#requireOpen().compactRange(gte, lt)
    else await this.#enqueue(false, level => level.compactRange(gte, lt))
  }

  async #onSpaceChecked({ freeBytes }: Space): Promise<void> {
    this.#freeBytes = freeBytes
    // Reserve enough space to convert a log that contains the largest write to a table.
    const bytes = Math.max(this.#writeBufferSize, this.#largestWriteBytes) + this.#writeBufferSize + MIB
    if (freeBytes < SMALL_DISK_BYTES && freeBytes > 2 * bytes) await this.#ballast.fill(bytes)
  }

  /**
   * Compacts the whole store, because a nearly full disk needs even small amounts of space back. The compaction runs in
   * the write queue, because LevelDB 1.20 crashes the process if a concurrent write finds the disk full.
   */
  #compactAll(): void {
    if (this.#level === undefined || this.#failure !== undefined) return
    this.#nextCompactionAt = Number.POSITIVE_INFINITY
    this.#freeBytesAfterCompaction = 0
    const compaction = this.#enqueue(false, async level => {
      const from = performance.now()
      if ((await level.approximateSize(firstKey, lastKey)) <= COMPACTABLE_STORE_BYTES_MAX)
        await level.compactRange(firstKey, lastKey)
      const now = performance.now()
      this.#needsCompaction = false
      this.#nextCompactionAt = now + COMPACTION_PAUSE_FACTOR * (now - from)
      this.#freeBytesAfterCompaction = (await this.#spaceOf(this.#path)).freeBytes
    })
    compaction.catch(() => {
      this.#nextCompactionAt = 0
    })
  }

  async #spaceOf(path: string): Promise<Space> {
    try {
      const { bavail, blocks, bsize } = await statfs(path)
      // Some file systems do not report their size.
      if (blocks === 0) return { freeBytes: Number.POSITIVE_INFINITY, totalBytes: Number.POSITIVE_INFINITY }
      return { freeBytes: bavail * bsize, totalBytes: blocks * bsize }
    } catch (error) {
      throw this.#translateError(error, 'check the free space for')
    }
  }

  async close(): Promise<void> {
    this.#reads.start()
    const [level, lock] = [this.#level, this.#lock]
    this.#level = undefined
    this.#lock = undefined
    await this.#queue.idle()
    await this.#valueLog?.closeActiveFile()
    await level?.close()
    lock?.release()
  }

  #requireOpen(): LevelDatabase {
    if (this.#level !== undefined) return this.#level
    throw this.#failure ?? this.#closedError()
  }

  #closedError(): CarillonError {
    return new CarillonError('CLOSED', `The database in ${this.#path} is not open.`)
  }

  /** Returns the database, or the error with which new writes fail. */
  #writableLevel(): LevelDatabase | CarillonError {
    return this.#failure ?? this.#level ?? this.#closedError()
  }

  #enqueue(sync: boolean, write: LevelWrite): Promise<void> {
    const level = this.#writableLevel()
    if (level instanceof CarillonError) return Promise.reject(level)
    return this.#queue.add(sync, () => this.#execute(level, sync, write))
  }

  async #execute(level: LevelDatabase, sync: boolean, write: LevelWrite): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure
    try {
      this.#needsCompaction = true
      await write(level, sync)
      if (sync && this.#unsynced) await this.#syncOlderLogs()
      this.#unsynced = !sync
    } catch (error) {
      this.#failure = this.#translateError(error, 'write to')
      throw this.#failure
    }
  }

  /** Rejects data files without a CURRENT file. LevelDB would treat the directory as new and delete them. */
  async #assertNoOrphanedFiles(): Promise<void> {
    const names = await readdir(this.#path).catch((): string[] => [])
    const dataFiles = names.filter(name => /^\d+\.(log|ldb|sst)$/.test(name))
    if (dataFiles.length === 0 || names.includes('CURRENT')) return
    const message = `The database in ${this.#path} has ${dataFiles.length} data files, but its CURRENT file is missing. Restore the data directory from a backup.`
    throw new CarillonError('STORE_CORRUPT', message)
  }

  async #syncOlderLogs(): Promise<void> {
    const logs = (await readdir(this.#path)).filter(name => /^\d+\.log$/.test(name))
    logs.sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10))
    logs.pop()
    for (const log of logs) {
      try {
        // Windows can sync a file only through a writable handle.
        const file = await openFile(join(this.#path, log), process.platform === 'win32' ? 'r+' : 'r')
        await syncFileData(file).finally(() => file.close())
      } catch (error) {
        // A missing log needs no sync, because LevelDB deletes a log only after syncing its contents to a table.
        if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
      }
    }
  }

  #translateError(error: unknown, doing: string): CarillonError {
    if (isCarillonError(error)) return error
    return storeError(error, `Cannot ${doing} the database in ${this.#path}`, this.#path)
  }
}

/** V8 keeps a small array on its heap. Native code can read it only after V8 has allocated a separate buffer for it. */
function offHeap(bytes: Uint8Array): Uint8Array {
  return bytes.length > HEAP_ARRAY_BYTES_MAX ? bytes : offHeapBuffers.copy(bytes)
}

function bytesOf(ops: readonly StoreOp[]): number {
  let sum = 0
  for (const op of ops) if (op.type === 'put') sum += op.value.length
  return sum
}

/** Applies the operations. A single operation, the journal's usual case, skips the overhead of a batch. */
function apply(level: LevelDatabase, ops: readonly StoreOp[], sync: boolean): Promise<void> {
  const first = ops[0]
  if (first === undefined) return sync ? level.del(emptyKey, { sync }) : Promise.resolve()
  if (ops.length === 1) {
    return first.type === 'put'
      ? level.put(offHeap(first.key), first.value, { sync })
      : level.del(first.key, { sync })
  }
  // A chained batch is faster, but its native copy of the data is freed only by the garbage collector.
  if (bytesOf(ops) > ops.length * CHAINED_OP_BYTES_MAX) return level.batch(ops as StoreOp[], { sync })
  const batch = level.batch()
  for (const op of ops) {
    if (op.type === 'put') batch.put(offHeap(op.key), offHeap(op.value))
    else batch.del(offHeap(op.key))
  }
  return batch.write({ sync })
}

class LevelCursor implements StoreCursor {
  readonly #iterator: LevelIterator<LevelDatabase, Uint8Array, Uint8Array>
  readonly #translateError: (error: unknown) => CarillonError

  constructor(
    iterator: LevelIterator<LevelDatabase, Uint8Array, Uint8Array>,
    translate: (error: unknown) => CarillonError,
  ) {
    this.#iterator = iterator
    this.#translateError = translate
  }

  async next(max: number): Promise<Array<[key: Uint8Array, value: Uint8Array]>> {
    try {
      const entries = await this.#iterator.nextv(max)
      return entries.map(([key, value]) => [
        toPlainBytes(key),
        value === undefined ? noValue : toPlainBytes(value),
      ])
    } catch (error) {
      throw this.#translateError(error)
    }
  }

  async close(): Promise<void> {
    await this.#iterator.close()
  }
}

/** Returns a plain Uint8Array view of a Buffer, because callers expect slice() to copy. */
function toPlainBytes<T extends Uint8Array | undefined>(bytes: T): T {
  return (bytes && plainBytes(bytes)) as T
}

/** Rethrows an error from loading LevelDB, with the remedies if the platform has no prebuilt binary. */
function explainMissingBinary(cause: NodeJS.ErrnoException): never {
  if (cause.code !== 'ERR_DLOPEN_FAILED' && !cause.message.includes('No native build')) throw cause
  throw new CarillonError(
    'UNSUPPORTED',
    `Cannot use a data directory, because LevelDB's native module does not load on ${process.platform}-${process.arch}. Compile it with \`npm rebuild classic-level --build-from-source\`, or use a database with the store option. The loader reported: ${cause.message.split('\n')[0]}`,
    { cause },
  )
}
