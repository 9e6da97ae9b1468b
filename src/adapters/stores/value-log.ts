/**
 * Keeps large, short-lived values in append-only files, so that LevelDB stores only a pointer to each value. LevelDB
 * would write a journal commit to its log, write it again to a table, and read it back to delete it.
 *
 * Invariant: every pointer that can survive a crash refers to synced bytes. Two rules maintain the invariant:
 * - A value is synced before its pointer is written. A crash in between leaves only unreferenced bytes.
 * - A file is deleted only after the removal of all its pointers is synced.
 *
 * The files have no headers or checksums, so the caller's checksum must detect changed bytes. A missing or truncated
 * file cannot result from a crash, and causes STORE_CORRUPT.
 *
 * Pointer layout, little-endian: u32 magic, u32 file number, u32 offset, u32 length.
 */

import { type FileHandle, open, readdir, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { CarillonError, InvariantError } from '../../errors.ts'
import type { KeyRange, StoreCursor } from '../../ports/store.ts'
import { storeError, syncDirectory } from '../system/atomic-files.ts'
import { syncFileData } from '../system/sync-file.ts'

export interface ValueLogOptions {
  /** The keys whose values may be stored in files. No other value in this range may look like a pointer. */
  readonly keys: KeyRange
  /** Smaller values stay in LevelDB, because a value in a file needs a second sync. */
  readonly valueBytesMin: number
  /** If true, a value in a missing or truncated file is returned shortened, so that the caller can discard it. */
  readonly repair?: boolean | undefined
  /** Called before the first pointer is written. */
  markInUse(): Promise<void>
}

/** Reads values from LevelDB without resolving pointers. */
interface PointerSource {
  getMany(keys: Uint8Array[]): Promise<Array<Uint8Array | undefined>>
}

type Entry = [key: Uint8Array, value: Uint8Array]

interface Pointer {
  readonly file: number
  readonly offset: number
  readonly length: number
}

interface LogFile {
  readonly number: number
  /** The keys that have pointed to this file. Some may have been deleted or overwritten since. */
  readonly keys: Uint8Array[]
  bytes: number
}

const MAGIC = 0x67_6f_6c_76 // 'vlog'
const POINTER_BYTES = 16
const FILE_NAME = /^(\d{1,9})\.vlog$/
/** A new file is started at this size. Smaller files release space sooner, but each costs a directory sync. */
const FILE_BYTES = 16 * 1024 * 1024
/** A cursor's page ends early at this size. */
export const PAGE_BYTES = 1024 * 1024
const SCAN_PAGE_ENTRIES = 1000

/** The methods that change or list the files must run in the store's write queue. */
export class ValueLog {
  readonly #directory: string
  readonly #options: ValueLogOptions
  readonly #files = new Map<number, LogFile>()
  /** The reads and cursors in progress. Their snapshots may contain deleted pointers, so no file is deleted meanwhile. */
  readonly #readers = new Set<object>()
  #active: { readonly file: LogFile; readonly handle: FileHandle } | undefined
  #lastFileNumber = 0
  #isMarkedInUse = false
  /** True if a reader has prevented the latest attempt to delete unused files. */
  hasPostponedDeletion = false

  constructor(directory: string, options: ValueLogOptions) {
    this.#directory = directory
    this.#options = options
  }

  get bytes(): number {
    return [...this.#files.values()].reduce((sum, { bytes }) => sum + bytes, 0)
  }

  /** Finds the existing files and their pointers. `scan` must return pointers unresolved. */
  async open(scan: (keys: KeyRange) => StoreCursor): Promise<void> {
    this.#files.clear()
    this.#readers.clear()
    for (const name of await readdir(this.#directory)) {
      const number = FILE_NAME.exec(name)?.[1]
      if (number !== undefined)
        this.#addFile(Number(number)).bytes = (await stat(join(this.#directory, name))).size
    }
    if (this.#files.size === 0) return
    const cursor = scan(this.#options.keys)
    try {
      for (
        let page = await cursor.next(SCAN_PAGE_ENTRIES);
        page.length > 0;
        page = await cursor.next(SCAN_PAGE_ENTRIES)
      ) {
        for (const [key, value] of page) this.#files.get(decodePointer(value)?.file ?? -1)?.keys.push(key)
      }
    } finally {
      await cursor.close()
    }
  }

  accepts(key: Uint8Array, value: Uint8Array): boolean {
    return value.length >= this.#options.valueBytesMin && this.covers(key)
  }

  covers(key: Uint8Array): boolean {
    const { gte, lt } = this.#options.keys
    return compareKeys(key, gte) >= 0 && compareKeys(key, lt) < 0
  }

  overlaps(range: KeyRange): boolean {
    const { gte, lt } = this.#options.keys
    return compareKeys(range.gte, lt) < 0 && compareKeys(gte, range.lt) < 0
  }

  /** Appends and syncs the value, and returns its pointer. After a failure, close the active file and open the log again. */
  async append(key: Uint8Array, value: Uint8Array): Promise<Uint8Array> {
    if (!this.covers(key))
      throw new InvariantError(
        `a value was appended to the value log under the key prefix ${key[0]}, whose pointers are never resolved`,
      )
    if (this.#active !== undefined && this.#active.file.bytes >= FILE_BYTES) await this.closeActiveFile()
    const { file, handle } = this.#active ?? (await this.#startFile())
    const offset = file.bytes
    for (let at = 0; at < value.length; )
      at += (await handle.write(value, at, value.length - at, offset + at)).bytesWritten
    await syncFileData(handle)
    this.#assertUnchanged(file, offset)
    file.bytes += value.length
    file.keys.push(new Uint8Array(key))
    return encodePointer({ file: file.number, offset, length: value.length })
  }

  /** Reads the keys from LevelDB, and replaces each pointer with its value. */
  async getMany(source: PointerSource, keys: readonly Uint8Array[]): Promise<Array<Uint8Array | undefined>> {
    const reading = source.getMany(keys as Uint8Array[])
    if (!keys.some(key => this.covers(key))) return reading
    this.#readers.add(reading)
    try {
      const values = await reading
      for (const [i, value] of values.entries())
        if (value !== undefined) values[i] = await this.#resolve(keys[i] as Uint8Array, value)
      return values
    } finally {
      this.#readers.delete(reading)
    }
  }

  /** Wraps a cursor, so that it returns values in place of pointers. */
  resolving(cursor: StoreCursor): StoreCursor {
    this.#readers.add(cursor)
    const unresolved: Entry[] = []
    return {
      next: async max => {
        const page: Entry[] = []
        for (let bytes = 0; page.length < max && bytes < PAGE_BYTES; ) {
          if (unresolved.length === 0)
            for (const entry of (await cursor.next(max)).reverse()) unresolved.push(entry)
          const entry = unresolved.pop()
          if (entry === undefined) break
          entry[1] = await this.#resolve(...entry)
          bytes += entry[1].length
          page.push(entry)
        }
        return page
      },
      close: () => {
        this.#readers.delete(cursor)
        return cursor.close()
      },
    }
  }

  async #resolve(key: Uint8Array, stored: Uint8Array): Promise<Uint8Array> {
    const pointer = decodePointer(stored)
    if (pointer === undefined || !this.covers(key)) return stored
    const path = this.#pathOf(pointer.file)
    const value = await this.#read(pointer).catch((error: unknown) => {
      throw storeError(error, `Cannot read ${path}`)
    })
    if (value.length === pointer.length) return value
    // Track a missing file too, so that its number is not reused and the log still counts as in use.
    const file = this.#files.get(pointer.file) ?? this.#addFile(pointer.file)
    file.keys.push(new Uint8Array(key))
    if (this.#options.repair === true) return value
    throw new CarillonError(
      'STORE_CORRUPT',
      `The journal file ${path} is missing or truncated. Restore the data directory from a backup, or start once with \`repair: true\` to continue without the lost data.`,
    )
  }

  /** If the file is truncated or missing, the value is shortened or empty. */
  async #read({ file, offset, length }: Pointer): Promise<Uint8Array> {
    const availableBytes = Math.max(0, (this.#files.get(file)?.bytes ?? 0) - offset)
    const value = new Uint8Array(Math.min(length, availableBytes))
    if (value.length === 0) return value
    const handle = await open(this.#pathOf(file), 'r')
    try {
      for (let at = 0; at < value.length; ) {
        // Older versions of Yarn Plug'n'Play accept only a Buffer here.
        const { bytesRead } = await handle.read(Buffer.from(value.buffer), at, value.length - at, offset + at)
        if (bytesRead === 0) return value.subarray(0, at)
        at += bytesRead
      }
      return value
    } finally {
      await handle.close()
    }
  }

  /** Yields the values in the files. A truncated value is skipped, so that its file can still be restored. */
  async *entries(source: PointerSource): AsyncGenerator<Entry> {
    for (const file of this.#files.values()) {
      for (const [key, pointer] of await pointersTo(file, source)) {
        const value = await this.#read(pointer)
        if (value.length === pointer.length) yield [key, value]
      }
    }
  }

  /** Deletes the files without pointers. `sync` must make all earlier writes to LevelDB durable. */
  async deleteUnusedFiles(source: PointerSource, sync: () => Promise<void>): Promise<void> {
    this.hasPostponedDeletion = this.#readers.size > 0
    if (this.hasPostponedDeletion) return
    const unused: Array<{ readonly file: LogFile; readonly bytes: number }> = []
    for (const file of this.#files.values()) {
      const { bytes } = file
      if ((await pointersTo(file, source)).length === 0) unused.push({ file, bytes })
    }
    if (unused.length > 0) await sync()
    for (const { file, bytes } of unused) {
      this.#assertUnchanged(file, bytes)
      if (file === this.#active?.file) await this.closeActiveFile()
      await rm(this.#pathOf(file.number), { force: true })
      this.#files.delete(file.number)
    }
  }

  /** Detects an append or a deletion outside the write queue, which would leave a pointer to the wrong bytes. */
  #assertUnchanged(file: LogFile, bytes: number): void {
    const actual = this.#files.get(file.number)?.bytes
    if (actual !== bytes)
      throw new InvariantError(
        `${this.#pathOf(file.number)} was changed by two operations concurrently (expected ${bytes} bytes, found ${actual ?? 'no file'})`,
      )
  }

  async closeActiveFile(): Promise<void> {
    const active = this.#active
    this.#active = undefined
    // Every acknowledged value is already synced, so a failure loses nothing.
    await active?.handle.close().catch(() => undefined)
  }

  async #startFile(): Promise<{ readonly file: LogFile; readonly handle: FileHandle }> {
    if (!this.#isMarkedInUse) await this.#options.markInUse()
    this.#isMarkedInUse = true
    const number = this.#lastFileNumber + 1
    const handle = await open(this.#pathOf(number), 'wx', 0o600)
    const active = { file: this.#addFile(number), handle }
    this.#active = active
    await syncDirectory(this.#directory)
    return active
  }

  #addFile(number: number): LogFile {
    const file = { number, keys: [], bytes: 0 }
    this.#files.set(number, file)
    this.#lastFileNumber = Math.max(this.#lastFileNumber, number)
    return file
  }

  #pathOf(number: number): string {
    return join(this.#directory, `${String(number).padStart(6, '0')}.vlog`)
  }
}

async function pointersTo(
  { number, keys }: LogFile,
  source: PointerSource,
): Promise<Array<[key: Uint8Array, pointer: Pointer]>> {
  const values = await source.getMany(keys)
  return keys.flatMap((key, i) => {
    const pointer = decodePointer(values[i])
    return pointer?.file === number ? [[key, pointer]] : []
  })
}

function encodePointer({ file, offset, length }: Pointer): Uint8Array {
  const view = new DataView(new ArrayBuffer(POINTER_BYTES))
  for (const [i, field] of [MAGIC, file, offset, length].entries()) view.setUint32(4 * i, field, true)
  return new Uint8Array(view.buffer)
}

function decodePointer(value: Uint8Array | undefined): Pointer | undefined {
  if (value?.length !== POINTER_BYTES) return undefined
  const view = new DataView(value.buffer, value.byteOffset, POINTER_BYTES)
  if (view.getUint32(0, true) !== MAGIC) return undefined
  return { file: view.getUint32(4, true), offset: view.getUint32(8, true), length: view.getUint32(12, true) }
}

/** Most keys differ in their first byte, which is much cheaper to compare than a call to Buffer.compare. */
function compareKeys(a: Uint8Array, b: Uint8Array): number {
  return (a[0] ?? -1) - (b[0] ?? -1) || Buffer.compare(a, b)
}
