/**
 * Rebuilds the live records at startup from the index and the journal.
 *
 * Blobs are applied in order and must be consecutive. A damaged last blob is a torn write that was never acknowledged,
 * so it is deleted. A damaged earlier blob, or an undecodable blob with a valid checksum, fails the startup with
 * STORE_CORRUPT. A repair skips that blob and gives the store a new ID.
 *
 * Missing blobs also fail the startup if every commit was synced to a local disk. If a database server or a power
 * failure may have lost them, startup continues and reports the affected period.
 *
 * replay-standalone.ts and replay-mesh.ts apply the entries. A local change may lack its record only if the task finished
 * later. Then either the index covers the change, or the end follows in the journal. Otherwise data is missing, and
 * startup fails (traces 11 and 23).
 */

import { CarillonError } from '../../../errors.ts'
import { CorruptBytes, tryDecode } from '../../../lib/bytes.ts'
import type { Lack } from '../../../model/task/monitoring/lost-changes.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import type { Store } from '../../../ports/store.ts'
import type { RecentResults } from '../history/recent-results.ts'
import { corruptBlobKey, journalKey, keysWithPrefix, META_KEY, numberFromKey } from '../keys.ts'
import type { Memtable } from '../memtable.ts'
import { actorName, type Identity, readJournalStart } from '../meta.ts'
import type { Requests } from '../requests/request-log.ts'
import { type Blob, openBlob } from './journal-blob.ts'

export interface ReplayInput<R extends Run> {
  readonly store: Store
  readonly identity: Identity
  readonly memory: Memtable<R>
  readonly requests: Requests
  readonly history: RecentResults
  readonly makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R
  /** If true, corrupt blobs are saved under another key and skipped. */
  readonly repair: boolean
  /** True if the journal has gaps that must not fail the startup. */
  readonly toleratesGaps: boolean
  readonly isInDatabase: boolean
  /** The memory that the replayed records may use (replay-records.ts). */
  readonly bytesMax: number
  readonly writeToIndex: (records: readonly TaskRecord<R>[]) => Promise<void>
  /** The time of this startup, in epoch ms. */
  readonly now: number
}

export interface ReplayResult {
  readonly firstSeq: number
  readonly nextSeq: number
  readonly bytes: number
  readonly changes: number
  /** The sequence numbers of torn, corrupt and missing blobs. */
  readonly cut: readonly number[]
  /** The period whose changes are missing from the journal, if any. */
  readonly lack: Lack | undefined
}

/** A blob with the actor that wrote it. */
export interface BlobWithActor {
  readonly blob: Blob
  readonly actor: number
}

/** Applies journal blobs during replay. */
export interface BlobReader {
  /** Decodes the next blobs, which have `bytes` in total, so that they can share index reads. */
  prefetch(written: readonly BlobWithActor[], bytes: number): Promise<void>
  /**
   * Decodes the whole blob, applies it, and returns the number of entries. Throws CorruptBytes before applying
   * anything. `hasGap` means that an earlier blob was skipped.
   */
  apply(blob: Blob, actor: number, hasGap: boolean): Promise<number>
  /** Called instead of `apply` for the lost blobs with the numbers `from` to `to`. */
  skip?(from: number, to: number): Promise<void>
  /**
   * The tasks that have a change but no record to apply it to, and were not finished or recreated later. An entry is a
   * task ID. In a mesh, it is `<range> <id>`, and only this member's own changes are tracked.
   */
  readonly missingRecords: ReadonlySet<string>
  /** The time of the latest replayed change in epoch ms, or 0 if there was none. */
  readonly changedAt: number
}

/** Whether blobs are missing in the journal. */
export async function hasGap(store: Store): Promise<boolean> {
  const meta = await store.get(META_KEY)
  if (meta === undefined) return false
  let next = readJournalStart(meta)
  const cursor = store.cursor({ ...keysWithPrefix('j'), gte: journalKey(next), values: false })
  try {
    for (;;) {
      const page = await cursor.next(1000)
      if (page.length === 0) return false
      for (const [key] of page) if (numberFromKey(key) !== next++) return true
    }
  } finally {
    await cursor.close()
  }
}

export async function replay<R extends Run>(
  input: ReplayInput<R>,
  reader: BlobReader,
): Promise<ReplayResult> {
  return new Replay(input, reader).run()
}

class Replay<R extends Run> {
  readonly #input: ReplayInput<R>
  readonly #reader: BlobReader
  readonly #skippedBlobs: number[] = []
  #bytes = 0
  #changes = 0
  #lostPeriod: Lack | undefined

  constructor(input: ReplayInput<R>, reader: BlobReader) {
    this.#input = input
    this.#reader = reader
  }

  async run(): Promise<ReplayResult> {
    const { store, identity, isInDatabase } = this.#input
    // Use large pages for a database, because each read is a round trip and is already limited in bytes.
    const pageMax = isInDatabase ? 1000 : 8
    const firstSeq = identity.meta.journalFrom
    let seq = firstSeq
    let broken: { seq: number; cause: unknown; isTorn: boolean } | undefined
    const cursor = store.cursor({ ...keysWithPrefix('j'), gte: journalKey(firstSeq) })
    try {
      for (;;) {
        const page = await cursor.next(pageMax)
        if (page.length === 0) break
        await this.#reader.prefetch(
          page.flatMap(([key, bytes]) => tryDecode(() => this.#open(numberFromKey(key), bytes)) ?? []),
          page.reduce((sum, [, { length }]) => sum + length, 0),
        )
        for (const [key, bytes] of page) {
          if (broken !== undefined)
            await this.#skipCorruptBlob(broken.seq, broken.cause, 'and later writes follow it')
          broken = undefined
          const at = numberFromKey(key)
          const since = at === seq ? undefined : await this.#handleGap(seq, at)
          try {
            await this.#apply(at, bytes)
            if (since !== undefined)
              this.#lostPeriod = { from: this.#lostPeriod?.from ?? since, until: this.#reader.changedAt }
          } catch (error) {
            if (!(error instanceof CorruptBytes)) throw error
            broken = { seq: at, cause: error, isTorn: !hasValidChecksum(bytes) }
          }
          seq = at + 1
        }
      }
    } finally {
      await cursor.close()
    }
    if (broken?.isTorn === true) {
      await this.#deleteTornBlob(broken.seq)
      // Reuse the torn blob's number, because a gap would look like a lost blob.
      seq = broken.seq
    } else if (broken !== undefined)
      await this.#skipCorruptBlob(broken.seq, broken.cause, 'although its checksum is valid')
    this.#checkMissingRecords()
    this.#input.history.runHistory?.setReplayPosition(undefined)
    await store.clear({ gte: keysWithPrefix('j').gte, lt: journalKey(firstSeq) })
    return {
      firstSeq,
      nextSeq: seq,
      bytes: this.#bytes,
      changes: this.#changes,
      cut: this.#skippedBlobs,
      lack: this.#lostPeriod,
    }
  }

  #open(seq: number, bytes: Uint8Array): BlobWithActor {
    const blob = openBlob(bytes)
    if (blob.seq !== seq) throw new CorruptBytes(`blob ${seq} has the sequence number ${blob.seq}`)
    const actor = this.#input.identity.actors.get(actorName(blob))
    if (actor === undefined) throw new CorruptBytes(`blob ${seq} was written by an unknown actor`)
    return { blob, actor }
  }

  async #apply(seq: number, bytes: Uint8Array): Promise<void> {
    const { blob, actor } = this.#open(seq, bytes)
    this.#input.history.runHistory?.setReplayPosition(seq)
    this.#changes += await this.#reader.apply(blob, actor, this.#skippedBlobs.length > 0)
    this.#bytes += bytes.length
  }

  async #skip(from: number, to = from): Promise<void> {
    for (let seq = from; seq <= to; seq++) this.#skippedBlobs.push(seq)
    await this.#reader.skip?.(from, to)
  }

  /** Deletes a torn last blob. Its changes were never acknowledged. */
  async #deleteTornBlob(seq: number): Promise<void> {
    await this.#skip(seq)
    await this.#input.store.write([{ type: 'del', key: journalKey(seq) }], { sync: true })
  }

  async #skipCorruptBlob(seq: number, cause: unknown, whyNotTorn: string): Promise<void> {
    const { store, repair, isInDatabase } = this.#input
    if (!repair) {
      const why = cause instanceof Error ? cause.message : String(cause)
      throw new CarillonError(
        'STORE_CORRUPT',
        `Write ${seq} in the write-ahead log is corrupt (${why}), ${whyNotTorn}. ${recoveryAdvice(isInDatabase)}`,
        { cause },
      )
    }
    const bytes = await store.get(journalKey(seq))
    await this.#skip(seq)
    if (bytes !== undefined) {
      await store.write([{ type: 'put', key: corruptBlobKey(seq), value: bytes }], { sync: true })
    }
  }

  /**
   * Records a gap in the journal, or throws if gaps are not allowed. Returns the time of the last change before the
   * gap.
   */
  async #handleGap(expected: number, found: number): Promise<number> {
    const { repair, toleratesGaps, isInDatabase } = this.#input
    if (!repair && !toleratesGaps) {
      throw new CarillonError(
        'STORE_CORRUPT',
        `Writes ${expected} to ${found - 1} in the write-ahead log are missing. ${recoveryAdvice(isInDatabase)}`,
      )
    }
    await this.#skip(expected, found - 1)
    return this.#reader.changedAt
  }

  #checkMissingRecords(): void {
    const { missingRecords } = this.#reader
    const { repair, toleratesGaps, isInDatabase } = this.#input
    if (missingRecords.size === 0 || repair || toleratesGaps) return
    const [id] = missingRecords
    throw new CarillonError(
      'STORE_CORRUPT',
      `The write-ahead log has changes for ${missingRecords.size} tasks that are missing from storage, such as "${id}". ${recoveryAdvice(isInDatabase)}`,
    )
  }
}

/** Whether the blob's header and checksum are valid, even if its entries cannot be decoded. */
function hasValidChecksum(bytes: Uint8Array): boolean {
  try {
    openBlob(bytes)
    return true
  } catch {
    return false
  }
}

export function recoveryAdvice(isInDatabase: boolean): string {
  const what = isInDatabase
    ? 'the schema carillon, or the keys that begin with {carillon:, from a database backup'
    : 'the data directory from a backup'
  return `Restore ${what}, or start once with \`repair: true\` to continue without the corrupt data.`
}
