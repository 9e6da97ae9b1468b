/**
 * Enforces the age and size limits of the run history. Runs are grouped into classes by retention time, with separate
 * classes for failures. If the history is too large, the oldest runs of the largest class are deleted, failures last.
 * Attempt notes count too, and are deleted first while they take more than half of the limit. Notes need their own
 * rule, because unfinished and unsampled runs have notes as well. The successes of a busy handler are sampled.
 * A run outside the sample is still retained for an hour if it has a result.
 */

import { tryDecode } from '../../../lib/bytes.ts'
import { LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import { hash32 } from '../../../lib/hash.ts'
import type { Policy } from '../../../model/task/policy/policy.ts'
import type { Run } from '../../../model/task/record.ts'
import { START_PREFIX_BYTES } from '../../../model/task/versions.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { taskKey } from '../keys.ts'
import { pagesOf, type StoreEntry } from '../pages.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { decodeNotes } from './attempt-notes.ts'
import {
  classOf,
  decodeHistoryRun,
  decodePosition,
  HISTORY_KEY_PREFIX_BYTES,
  type HistoryPosition,
  historyKeyOfTaskEntry,
  historyKeysOfTask,
  historyKeysOlderThan,
  historyTaskKey,
  isFailure,
  isFailureClass,
  LARGE_RESULT_CLASS,
  NOTES_KEYS,
  notesKey,
  notesKeysBefore,
  RESULT_RETENTION_MS,
  retentionMsOf,
  type UnflushedRun,
} from './history-format.ts'
import { type HistorySize, sizeOf } from './history-size.ts'
import type { LastSuccesses } from './last-successes.ts'
import type { RunHistoryOptions } from './options.ts'
import type { OwnershipHistory } from './ownership-history.ts'
import type { RunCounts } from './run-counts.ts'

const HOUR_MS = 3_600_000
const MINUTE_MS = 60_000
const SWEEP_INTERVAL_MS = 60_000
/** A history that exceeds its size limit by this factor is swept at the shorter interval. */
const OVERSIZE_FACTOR = 1.5
const OVERSIZE_SWEEP_INTERVAL_MS = 2000
const NOTES_SHARE_MAX = 1 / 2
const NOTES_PER_READ = 100
const SWEEP_PAGE_SIZE = 1000
const SAMPLING_QUOTAS_MAX = 10_000
/**
 * Successes are sampled up to a quota per handler. Once that quota is used up, each tenant can still store this
 * fraction of it.
 */
const TENANT_QUOTA_FRACTION = 1 / 20
/** A handler's tenants are hashed to this many quotas, so that their number costs no memory. */
const TENANT_QUOTAS_MAX = 1024
/** Beyond this number of classes, retention times are rounded up, because a query needs one cursor per class. */
const RETENTION_CLASSES_MAX = 24

interface SamplingQuota {
  hour: number
  hourCount: number
  minute: number
  minuteCount: number
}

interface RetentionParts {
  readonly clock: Clock
  readonly store: RetryingStore
  readonly size: HistorySize
  readonly counts: RunCounts
  readonly owners: OwnershipHistory
  readonly successes: LastSuccesses
  /** Discards the unflushed runs that fail the predicate, and returns the rest. */
  readonly filterUnflushed: (isRetained: (run: UnflushedRun) => boolean) => readonly UnflushedRun[]
  /** The operation that writes the sizes of the classes. */
  readonly metaOp: () => StoreOp
  readonly onDeleted: (key: Uint8Array) => void
}

export class Retention {
  readonly #options: RunHistoryOptions
  readonly #parts: RetentionParts
  readonly #clock: Clock
  readonly #store: RetryingStore
  /** The size of each retention class on disk, in bytes. */
  readonly classes: Map<number, number>
  readonly #quotas = new LastLookupCachingMap<string, SamplingQuota>()
  /** False if an older version wrote the store, so last successes must still be extracted from the run history. */
  hasSuccesses = true
  #sweptAt = Number.NEGATIVE_INFINITY
  #sweeping = false
  #stopped = false

  constructor(options: RunHistoryOptions, parts: RetentionParts) {
    this.#options = options
    this.#parts = parts
    this.#clock = parts.clock
    this.#store = parts.store
    this.classes = parts.size.classes
  }

  /** Returns the retention class of a finished run, or undefined if the run is only counted. */
  classOf(
    name: string,
    policy: Policy | undefined,
    run: Run,
    tenant: string | undefined,
    endsRecurrence = false,
  ): number | undefined {
    const { failedMs, othersMs } = this.#options
    const failure = isFailure(run.state)
    // These runs are retained as long as a failure before them, which would otherwise look like the task's outcome.
    const mayFollowFailure = run.retryRound > 0 || endsRecurrence
    const keep = policy?.keep
    let keepMs = keep?.ageMs ?? (failure || mayFollowFailure ? failedMs : othersMs)
    if (keep?.runs === 0 || keepMs === 0) return undefined
    const isSampled = !failure && !mayFollowFailure && keep === undefined
    const hasValue = run.body.length > 0 && run.state === 'completed'
    if (
      isSampled &&
      !this.#takeQuota(name, run.endedAt) &&
      !this.#takeTenantQuota(name, run.endedAt, tenant)
    ) {
      // An `hourMax` of 0 means that the user wants no successes stored.
      if (this.#options.hourMax === 0 || !hasValue) return undefined
      keepMs = Math.min(keepMs, RESULT_RETENTION_MS)
    }
    if (run.endedAt < this.#clock.now() - keepMs) return undefined
    const kind = classOf(keepMs, failure)
    if (this.classes.has(kind) || this.classes.size < RETENTION_CLASSES_MAX) return kind
    return classOf(2 ** Math.ceil(Math.log2(keepMs / HOUR_MS)) * HOUR_MS, failure)
  }

  /** Each tenant has a quota, so that a busy tenant cannot crowd out the others. All tenants also share a total quota. */
  #takeTenantQuota(name: string, at: number, tenant: string | undefined): boolean {
    if (tenant === undefined) return false
    const key = `${name}\0${hash32(tenant) % TENANT_QUOTAS_MAX}`
    return this.#takeQuota(key, at, TENANT_QUOTA_FRACTION) && this.#takeQuota(`${name}\0`, at)
  }

  #quotaOf(name: string): SamplingQuota {
    let quota = this.#quotas.get(name)
    if (quota === undefined) {
      if (this.#quotas.size >= SAMPLING_QUOTAS_MAX) this.#quotas.clear()
      quota = { hour: 0, hourCount: 0, minute: 0, minuteCount: 0 }
      this.#quotas.set(name, quota)
    }
    return quota
  }

  #takeQuota(name: string, at: number, share = 1): boolean {
    const hourMax = this.#options.hourMax * share
    const minuteMax = this.#options.minuteMax * share
    const quota = this.#quotaOf(name)
    const minute = Math.floor(at / MINUTE_MS)
    if (minute !== quota.minute) {
      quota.minute = minute
      quota.minuteCount = 0
      const hour = Math.floor(at / HOUR_MS)
      if (hour !== quota.hour) {
        quota.hour = hour
        quota.hourCount = 0
      }
    }
    if (quota.hourCount < hourMax) {
      quota.hourCount++
      return true
    }
    return quota.minuteCount++ < minuteMax
  }

  /** Deletes runs that exceed the age or size limit. Call this every second. `roomBytes` lowers the size limit. */
  sweep(now: number, roomBytes: number): void {
    const bytesMax = Math.min(this.#options.bytesMax, roomBytes)
    const isOversize = this.#parts.size.total > OVERSIZE_FACTOR * bytesMax
    const intervalMs = isOversize ? OVERSIZE_SWEEP_INTERVAL_MS : SWEEP_INTERVAL_MS
    if (this.#sweeping || this.#stopped || (now >= this.#sweptAt && now - this.#sweptAt < intervalMs)) return
    this.#sweeping = true
    this.#sweep(now, bytesMax)
      .then(isDone => {
        if (isDone) this.#sweptAt = now
      })
      // The next sweep retries a failed deletion.
      .catch(() => undefined)
      .finally(() => {
        this.#sweeping = false
      })
  }

  /** Migrates an older store by extracting each task's last success from the run history before it expires. */
  async #migrateLastSuccesses(): Promise<void> {
    for (const kind of [...this.classes.keys()].filter(each => !isFailureClass(each))) {
      const cursor = this.#store.cursor(historyKeysOlderThan(kind))
      try {
        for (;;) {
          const page = await cursor.next(SWEEP_PAGE_SIZE)
          if (page.length === 0 || this.#stopped) break
          const runs = page.map(
            ([key, value]) =>
              decodeHistoryRun(value, decodePosition(key, HISTORY_KEY_PREFIX_BYTES).range).ended,
          )
          const found = runs.filter(
            ({ run, task }) => run.state === 'completed' && task?.definition.recurring === true,
          )
          const tasks = await this.#store.getMany(found.map(({ range, taskId }) => taskKey(range, taskId)))
          for (const [i, { range, taskId: id, life, run }] of found.entries())
            if (tasks[i] !== undefined) this.#parts.successes.add({ range, id, life }, run)
        }
      } finally {
        await cursor.close()
      }
    }
    if (this.#stopped) return
    const { successes } = this.#parts
    await successes.load()
    const { ops, stored } = successes.takeOps()
    await this.#store.write(ops, true)
    stored()
    this.hasSuccesses = true
  }

  async #sweep(now: number, bytesMax: number): Promise<boolean> {
    if (!this.hasSuccesses) await this.#migrateLastSuccesses()
    const isRetained = ({ kind, place }: UnflushedRun): boolean =>
      decodePosition(place).endedAt >= now - retentionMsOf(kind)
    const freshKinds = new Set(this.#parts.filterUnflushed(isRetained).map(({ kind }) => kind))
    let isDone = true
    for (const kind of this.classes.keys())
      if (!(await this.#deleteExpired(kind, now - retentionMsOf(kind)))) isDone = false
    await this.#enforceSizeLimit(bytesMax)
    const { failedMs } = this.#options
    await this.#store.clear(this.#parts.counts.expireBefore(now - failedMs))
    const longest = Math.max(failedMs, ...[...this.classes.keys(), ...freshKinds].map(retentionMsOf))
    await this.#store.clear(notesKeysBefore(now - 2 * longest))
    await this.#parts.owners.expireBefore(now - longest)
    return isDone
  }

  /** Deletes one page of expired runs. Returns false if more may remain. */
  async #deleteExpired(kind: number, before: number): Promise<boolean> {
    const cursor = this.#store.cursor(historyKeysOlderThan(kind, before))
    try {
      const page = await cursor.next(SWEEP_PAGE_SIZE)
      if (page.length > 0) await this.#delete(kind, page)
      else if (this.classes.get(kind) === 0) this.classes.delete(kind)
      return page.length === 0
    } finally {
      await cursor.close()
    }
  }

  async #enforceSizeLimit(bytesMax: number): Promise<void> {
    const { size } = this.#parts
    if (size.needsMeasuring(bytesMax)) {
      await size.measure(this.#store)
      await this.#store.write(size.counted([]), false)
    }
    const excessNotes = (): number =>
      Math.min(size.total - bytesMax, size.notesBytes - bytesMax * NOTES_SHARE_MAX)
    await this.#freeNotes(excessNotes(), isOfCompletedRun)
    await this.#freeNotes(excessNotes(), () => true)
    const fullestFirst = [...this.classes].sort(
      ([a, ofA], [b, ofB]) => Number(isFailureClass(a)) - Number(isFailureClass(b)) || ofB - ofA,
    )
    // Notes that were written during this sweep must not displace runs.
    let left = size.total - bytesMax - Math.max(0, excessNotes())
    for (const [kind] of fullestFirst) if (left > 0) left = await this.#freeRuns(kind, left)
  }

  /** Deletes the oldest matching notes until `bytes` are freed. */
  async #freeNotes(bytes: number, matches: (notes: StoreEntry) => boolean): Promise<void> {
    const { size } = this.#parts
    let left = bytes
    if (left <= 0) return
    for await (const page of pagesOf(this.#store, NOTES_KEYS)) {
      const ops: StoreOp[] = []
      for (const notes of page) {
        if (left <= 0 || !matches(notes)) continue
        ops.push({ type: 'del', key: notes[0] })
        size.addNotes(-sizeOf(notes))
        left -= sizeOf(notes)
      }
      if (ops.length > 0) await this.#store.write(size.counted(ops), false)
      if (left <= 0 || this.#stopped) return
    }
  }

  /** Deletes the oldest runs of a class until `bytes` are freed. Returns the bytes that remain to be freed. */
  async #freeRuns(kind: number, bytes: number): Promise<number> {
    let left = bytes
    for await (const page of pagesOf(this.#store.store, { ...historyKeysOlderThan(kind), reverse: true })) {
      left -= await this.#delete(kind, page, left)
      if (left <= 0 || this.#stopped) return 0
    }
    return left
  }

  /** Deletes runs with their notes, and stops once `bytesMax` are freed. Returns the freed bytes. */
  async #delete(
    kind: number,
    runs: readonly StoreEntry[],
    bytesMax = Number.POSITIVE_INFINITY,
  ): Promise<number> {
    const { size, metaOp } = this.#parts
    const ops: StoreOp[] = []
    const deleted: Uint8Array[] = []
    let [runBytes, notesBytes] = [0, 0]
    for (let at = 0; at < runs.length && runBytes + notesBytes < bytesMax; at += NOTES_PER_READ) {
      const batch = runs.slice(at, at + NOTES_PER_READ).map(run => {
        const place = decodePosition(run[0], HISTORY_KEY_PREFIX_BYTES)
        return { run, place, notesAt: notesKey(place, run[1].subarray(1, 1 + START_PREFIX_BYTES)) }
      })
      const isRuns = kind !== LARGE_RESULT_CLASS
      const values = isRuns ? await this.#store.getMany(batch.map(({ notesAt }) => notesAt)) : []
      for (const [i, { run, place, notesAt }] of batch.entries()) {
        if (runBytes + notesBytes >= bytesMax) break
        for (const key of isRuns ? [run[0], historyTaskKey(place), notesAt] : [run[0]])
          ops.push({ type: 'del', key })
        if (isRuns) deleted.push(run[0])
        const notes = values[i]
        runBytes += sizeOf(run)
        if (notes !== undefined) notesBytes += sizeOf([notesAt, notes])
      }
    }
    size.addRuns(kind, -runBytes)
    size.addNotes(-notesBytes)
    await this.#store.write(size.counted([...ops, metaOp()]), false)
    for (const key of deleted) this.#parts.onDeleted(key)
    return runBytes + notesBytes
  }

  /** Enforces `keep.runs` for the tasks of these runs. */
  enforceTaskLimits(runs: readonly UnflushedRun[]): void {
    const tasks = new Map<string, { readonly place: HistoryPosition; readonly runsMax: number }>()
    for (const { place, runsMax } of runs) {
      if (runsMax === undefined) continue
      const known = decodePosition(place)
      tasks.set(known.id, { place: known, runsMax })
    }
    if (tasks.size === 0 || this.#stopped) return
    const limit = async (): Promise<void> => {
      for (const { place, runsMax } of tasks.values()) await this.#deleteExcessRuns(place, runsMax)
    }
    // If this fails, the excess runs are deleted after the task's next run.
    limit().catch(() => undefined)
  }

  async #deleteExcessRuns({ range, id }: HistoryPosition, runsMax: number): Promise<void> {
    const cursor = this.#store.cursor(historyKeysOfTask(range, id))
    try {
      for (let seen = 0; !this.#stopped; ) {
        const page = await cursor.next(SWEEP_PAGE_SIZE)
        if (page.length === 0) return
        const over = page.slice(Math.max(0, runsMax - seen))
        seen += page.length
        for (const { kind, key } of over.map(historyKeyOfTaskEntry)) {
          const [value] = await this.#store.getMany([key])
          if (value !== undefined) await this.#delete(kind, [[key, value]])
        }
      }
    } finally {
      await cursor.close()
    }
  }

  stop(): void {
    this.#stopped = true
  }
}

function isOfCompletedRun([, value]: StoreEntry): boolean {
  return tryDecode(() => decodeNotes(value))?.attempts.at(-1)?.end === 'completed'
}
