/**
 * The request log of a mesh member, which deduplicates requests by requestId. Each entry has the dot (the ID) of its
 * change, because the response to a retry must wait until enough replicas have confirmed that change. Entries come from
 * local changes, remote changes and range copies.
 *
 * The rules for expiry and rejection are those of request-log.ts. The log from before the store joined the mesh serves
 * as a fallback. Each flushed journal segment adds one value on disk, which is deleted after its newest request has
 * expired. In a database, that value also records how far the log has aged, so that the next engine can accept the calls
 * that have waited.
 */

import { ByteReader, ByteWriter, CorruptBytes, readCount, readHex, writeHex } from '../../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import { LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import { CALLER_BYTES } from '../../../model/task/definition.ts'
import { type Actors, START_ID_BYTES } from '../../../model/task/versions.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { COPIED_REQUEST_LOG_BYTES_MAX } from '../../../protocols/replication/messages.ts'
import { REQUESTS_KEY, requestsKey } from '../keys.ts'
import { PackedRequests, type PackedSpan } from './packed-requests.ts'
import {
  CALLER_MEMORY_BYTES,
  CALLERS_MAX,
  IDLE_CALLER_RETENTION_WINDOWS,
  type KnownRequest,
  type RequestChangeId,
  RequestLog,
  type Requests,
  tooOldError,
} from './request-log.ts'
import { type RequestSpan, RequestSpans } from './request-spans.ts'

interface RememberedRequest {
  readonly caller: string
  readonly n: number
  readonly at: number
  answer: string | undefined
  dot: RequestChangeId | undefined
  /**
   * A second execution of the same request by another writer. It replaces the first execution if the first change is
   * lost.
   */
  repeated?: KnownRequest | undefined
}

interface MeshClientSession {
  readonly name: string
  /** The caller has received the responses to all requests below this number. */
  mark: number
  /** Requests up to this number have expired from the log. */
  forgotten: number
  seenAt: number
  /** The requests that only created a task, and need no stored response. */
  readonly spans: RequestSpans
  /** All other requests, in order of arrival. */
  readonly entries: Map<number, RememberedRequest>
}

/** The stored form of a request. The dot is [range, actor, n]. */
type StoredRequest = [n: number, at: number, answer: string | null, dot: [number, number, number] | null]
type StoredSpan = [from: number, to: number, at: number, range: number, actor: number, dotN: number]
type StoredCaller = [
  name: string,
  mark: number,
  forgotten: number,
  seenAt: number,
  entries: StoredRequest[],
  /** Older versions do not write this element. */
  spans?: StoredSpan[],
]

const RESPONSE_BYTES_MAX = 4096
/** The maximum number of consecutive requests in one entry of a range copy. A larger count is rejected as corrupt. */
const REQUESTS_PER_SPAN_MAX = 1_000_000
/**
 * The format version of the request log in a range copy. Format 3 groups consecutive requests into one entry, whereas
 * format 2 has one entry per request.
 */
const COPIED_REQUESTS_FORMAT = 3
/** The minimum encoded size of a request in a range copy, excluding its response. */
const COPIED_REQUEST_BYTES_MIN = CALLER_BYTES + START_ID_BYTES + 11
/** The maximum number of callers' watermarks in one page of a range copy. */
const COPIED_WATERMARKS_MAX = 10_000
const WATERMARK_BYTES_MIN = CALLER_BYTES + 1
const REQUESTS_BYTES_MAX =
  COPIED_REQUEST_LOG_BYTES_MAX - COPIED_WATERMARKS_MAX * (CALLER_BYTES + 10) - 2 * RESPONSE_BYTES_MAX

/** The approximate memory of a span or of a single request. */
const ENTRY_BYTES = 128
/** A caller keeps at least this many spans and single requests, even if the log exceeds its memory limit. */
export const CALLER_ENTRIES_MIN = 1000
/** The name of a stored caller whose `seenAt` is the time up to which the log has aged. */
const AGE_RECORD = 'aged'

export class MeshRequestLog implements Requests {
  agesUntil = Number.POSITIVE_INFINITY
  pausedUntil = Number.NEGATIVE_INFINITY
  readonly storesAge: boolean
  /**
   * The log has every executed request that had not expired at this time, in epoch ms. It starts as a floating-point
   * zero, because a change from a small integer would make V8 recompile the code that schedules tasks.
   */
  #agedUntil = -0
  /** The `seq` of the last loaded value that has an age record. */
  #ageRecordSeq: number | undefined
  readonly #windowMs: number
  readonly #entriesMax: number
  readonly #callers = new LastLookupCachingMap<string, MeshClientSession>()
  /** A caller is either packed or in `#callers`. */
  readonly #packed = new PackedRequests()
  /** The requests recorded since the last flush. */
  #unflushedRequests: RememberedRequest[] = []
  #unstoredSpans: Array<{ readonly caller: MeshClientSession; readonly span: RequestSpan }> = []
  #dirtyCallers = new Set<MeshClientSession>()
  /** The batches of requests that are stored on disk, one per flushed journal segment, oldest first. */
  #storedBatches: Array<{ readonly seq: number; readonly newestAt: number }> = []
  /** The request log from before the store joined a mesh. */
  #standaloneLog: { readonly log: RequestLog; readonly until: number } | undefined
  #sweptAt = Number.NEGATIVE_INFINITY
  proposed: Requests['proposed']

  isLost: (dot: RequestChangeId) => boolean = () => false

  constructor(windowMs: number, bytesMax = Number.POSITIVE_INFINITY, storesAge = false) {
    this.storesAge = storesAge
    this.#entriesMax = bytesMax / ENTRY_BYTES
    this.#windowMs = windowMs
  }

  get callerBytes(): number {
    return this.#callers.size * CALLER_MEMORY_BYTES + this.#packed.bytes
  }

  raiseMark(caller: string, mark: number, now: number): void {
    const known = this.#getOrCreateSession(caller, now)
    if (mark <= known.mark) return
    known.mark = mark
    this.#dirtyCallers.add(known)
    known.spans.dropBelow(mark)
    // Discard the requests whose responses the caller has received. Entries are nearly sorted, so stop at the first
    // newer one. Any that this misses expire by age.
    for (const n of known.entries.keys()) {
      if (n >= mark) break
      known.entries.delete(n)
    }
  }

  find(caller: string, n: number, madeAt: number, now: number): KnownRequest | undefined {
    const entry = this.proposed?.request(caller, n) ?? this.#findSurvivingExecution(caller, n)
    if (entry !== undefined) return entry
    const known = this.#callers.get(caller)
    const isForgotten = known !== undefined && (n < known.mark || n <= known.forgotten)
    const agedUntil = now < this.pausedUntil ? Math.min(now, this.#agedUntil) : now
    if (isForgotten || madeAt < agedUntil - this.#windowMs) throw tooOldError(caller, n, this.#windowMs)
    if (this.#standaloneLog !== undefined) this.#standaloneLog.log.find(caller, n, madeAt, now)
    return undefined
  }

  /**
   * Returns the recorded execution of a request. If its change was lost, falls back to a second execution by another
   * writer, if any.
   */
  #findSurvivingExecution(caller: string, n: number): KnownRequest | undefined {
    const first = this.peek(caller, n)
    if (first?.dot === undefined || !this.isLost(first.dot)) return first
    const known = this.#callers.get(caller)
    const entry = entryOf(known, n)
    if (known === undefined || entry?.repeated === undefined) return undefined
    entry.answer = entry.repeated.answer ?? entry.answer
    entry.dot = entry.repeated.dot
    entry.repeated = undefined
    this.#unflushedRequests.push(entry)
    this.#dirtyCallers.add(known)
    return entry
  }

  peek(caller: string, n: number): KnownRequest | undefined {
    const known = this.#callers.get(caller) ?? this.#unpack(caller)
    return entryOf(known, n) ?? findInSpans(known, n) ?? this.#standaloneLog?.log.peek(caller, n)
  }

  add(caller: string, from: number, to: number, now: number, answer?: string): void {
    const known = this.#getOrCreateSession(caller, now)
    for (let n = from; n <= to; n++) {
      const span = answer === undefined ? known.spans.find(n) : undefined
      if (span === undefined) this.learn(caller, n, now, answer, undefined)
      else n = span.to
    }
  }

  /** Records a request. If the request is already known, its first change stays authoritative. */
  learn(
    caller: string,
    n: number,
    at: number,
    answer: string | undefined,
    dot: RequestChangeId | undefined,
  ): void {
    const known = this.#getOrCreateSession(caller, at)
    let before = entryOf(known, n)
    if (before === undefined) {
      const span = known.spans.find(n)
      if (
        answer === undefined &&
        (span === undefined ? dot !== undefined : !isRepeatedExecution(span, dot))
      ) {
        if (span === undefined) this.#addToSpan(known, n, at, dot as RequestChangeId)
        return
      }
      if (span !== undefined) {
        before = { caller, n, at: span.at, answer: undefined, dot: dotOf(span, n) }
        known.entries.set(n, before)
      }
    }
    if (before?.dot !== undefined && isRepeatedExecution(before.dot, dot)) before.repeated = { answer, dot }
    if (before !== undefined && (before.answer !== undefined || answer === undefined)) {
      if (before.dot !== undefined || dot === undefined) return
    }
    if (before !== undefined) {
      before.answer ??= answer
      before.dot ??= dot
      this.#unflushedRequests.push(before)
    } else {
      const entry = { caller, n, at, answer, dot }
      known.entries.set(n, entry)
      this.#unflushedRequests.push(entry)
    }
    this.#dirtyCallers.add(known)
  }

  #addToSpan(caller: MeshClientSession, n: number, at: number, dot: RequestChangeId): void {
    const span = caller.spans.add(n, at, dot)
    if (span === undefined) return
    this.#unstoredSpans.push({ caller, span })
    this.#dirtyCallers.add(caller)
  }

  /**
   * Discards the oldest requests of the busiest callers. Only an owner learns which responses have arrived, so a replica
   * would keep a whole window of a bulk import. Raising the watermark makes a retry of a discarded request fail with
   * TOO_OLD, also after a restart or a range copy.
   */
  #enforceMemoryLimit(): void {
    const sizeOf = ({ spans, entries }: MeshClientSession): number => spans.size + entries.size
    const busy = [...this.#callers.values()].filter(caller => sizeOf(caller) > CALLER_ENTRIES_MIN)
    if (busy.reduce((sum, caller) => sum + sizeOf(caller), 0) <= this.#entriesMax) return
    // Leave room, so that not every flush has to sort the requests.
    const keptCount = Math.max(CALLER_ENTRIES_MIN, Math.floor((0.75 * this.#entriesMax) / busy.length))
    for (const caller of busy.filter(each => sizeOf(each) > keptCount)) {
      const { spans, entries } = caller
      const numbers = Float64Array.from([...entries.keys(), ...Array.from(spans, ({ from }) => from)]).sort()
      const oldestKept = numbers.at(-keptCount) as number
      caller.mark = Math.max(caller.mark, oldestKept)
      spans.dropBelow(oldestKept)
      for (const n of entries.keys()) if (n < oldestKept) entries.delete(n)
      this.#dirtyCallers.add(caller)
    }
  }

  sweep(now: number): void {
    if (now - this.#sweptAt < this.#windowMs / 4 && now >= this.#sweptAt) return
    this.#sweptAt = now
    // The clock may have jumped back.
    this.#agedUntil = Math.min(this.#agedUntil, now)
    this.#dropExpired(this.#agingTime(now))
  }

  markAged(at: number): void {
    this.#agedUntil = Math.max(this.#agedUntil, at)
  }

  #agingTime(now: number): number {
    return Math.min(now, this.agesUntil, now < this.pausedUntil ? this.#agedUntil : now)
  }

  #dropExpired(now: number): void {
    this.markAged(now)
    const before = now - this.#windowMs
    const hasTooManyCallers = this.#callers.size > CALLERS_MAX || !this.#packed.isEmpty
    this.#packed.dropBefore(before)
    for (const [name, caller] of this.#callers) {
      for (const [n, { at }] of caller.entries) {
        if (at >= before) break
        caller.entries.delete(n)
        if (n > caller.forgotten) caller.forgotten = n
      }
      caller.forgotten = Math.max(
        caller.forgotten,
        caller.spans.drop(({ at }) => at < before),
      )
      if (
        caller.entries.size === 0 &&
        caller.spans.isEmpty &&
        (hasTooManyCallers || caller.seenAt < now - IDLE_CALLER_RETENTION_WINDOWS * this.#windowMs)
      )
        this.#callers.delete(name)
    }
  }

  /** Packs the callers that have only created a few tasks, if there are too many callers. All requests must be stored. */
  #packCallers(now: number): void {
    if (this.#callers.size <= CALLERS_MAX) return
    // A request from a clock that is far ahead would keep the other callers from expiring.
    const packable = [...this.#callers.values()].filter(
      caller => hasOnlyFewSpans(caller) && caller.seenAt <= now + this.#windowMs,
    )
    this.#packed.add(packable)
    for (const { name } of packable) this.#callers.delete(name)
  }

  #unpack(name: string): MeshClientSession | undefined {
    if (this.#packed.isEmpty) return undefined
    const spans = this.#packed.take(name)
    if (spans.length === 0) return undefined
    const caller = this.#createSession(name, Math.max(...spans.map(({ at }) => at)))
    for (const span of spans) caller.spans.adopt({ ...span, isClosed: true })
    return caller
  }

  // --- persistence

  /** Loads one stored value at startup. A `seq` of 0 denotes the log of a standalone store. Throws STORE_CORRUPT. */
  loadStoredBatch(seq: number, bytes: Uint8Array, now: number): void {
    if (seq === 0) {
      const log = new RequestLog(this.#windowMs)
      log.decode(bytes)
      this.#standaloneLog = { log, until: now + this.#windowMs }
      return
    }
    const callers = parseChecksummedJson(bytes, "the store's list of requests", value => {
      if (!Array.isArray(value) || !value.every(isStoredCaller))
        throw new TypeError('expected a list of callers')
      return value
    })
    let newestAt = 0
    let agedUntil = now
    for (const [name, mark, forgotten, seenAt, entries, spans = []] of callers) {
      if (name === AGE_RECORD) {
        agedUntil = Math.min(now, seenAt)
        this.markAged(agedUntil)
        this.#ageRecordSeq = seq
        continue
      }
      const caller = this.#getOrCreateSession(name, seenAt)
      caller.mark = Math.max(caller.mark, mark)
      caller.forgotten = Math.max(caller.forgotten, forgotten)
      newestAt = Math.max(newestAt, seenAt)
      for (const [n, at, answer, dot] of entries) {
        newestAt = Math.max(newestAt, at)
        const [range, actor, dotN] = dot ?? NO_DOT
        const entry = { caller: name, n, at, answer: answer ?? undefined }
        caller.entries.set(n, { ...entry, dot: dot === null ? undefined : { range, actor, n: dotN } })
      }
      for (const [from, to, at, range, actor, dotN] of spans) {
        newestAt = Math.max(newestAt, at)
        if (caller.spans.find(from) === undefined)
          caller.spans.adopt({ from, to, at, range, actor, dotN, isClosed: true })
      }
    }
    this.#storedBatches.push({ seq, newestAt })
    // The stored values cover many request windows, and need not fit in memory together.
    if (newestAt < agedUntil - this.#windowMs && this.#callers.size > CALLERS_MAX)
      this.#dropExpired(agedUntil)
    this.#enforceMemoryLimit()
    // Everything read is on disk already.
    this.#unflushedRequests = []
    this.#unstoredSpans = []
    this.#dirtyCallers.clear()
    this.#packCallers(now)
  }

  /**
   * Call this after the last stored value, unless the store has never been flushed. `seq` is the last flushed blob. A flush
   * without an age record may have discarded any expired request.
   */
  endLoad(seq: number, now: number): void {
    if (this.#ageRecordSeq !== seq) this.markAged(now)
  }

  /**
   * Returns the operations that store new requests and delete expired values, for the flush of the segment that ends at
   * blob `seq`.
   */
  takeOps(seq: number, now: number): StoreOp[] {
    this.#enforceMemoryLimit()
    const ops: StoreOp[] = []
    const byCaller = new Map<
      MeshClientSession,
      { readonly entries: StoredRequest[]; readonly spans: StoredSpan[] }
    >()
    for (const caller of this.#dirtyCallers) byCaller.set(caller, { entries: [], spans: [] })
    for (const entry of this.#unflushedRequests) {
      const caller = this.#callers.get(entry.caller)
      if (caller?.entries.get(entry.n) !== entry) continue
      const { range, actor, n } = entry.dot ?? { range: 0, actor: 0, n: 0 }
      const dot: StoredRequest[3] = entry.dot === undefined ? null : [range, actor, n]
      byCaller.get(caller)?.entries.push([entry.n, entry.at, entry.answer ?? null, dot])
    }
    for (const { caller, span } of this.#unstoredSpans) {
      if (span.isClosed) continue
      span.isClosed = true
      const { from, to, at, range, actor, dotN } = span
      byCaller.get(caller)?.spans.push([from, to, at, range, actor, dotN])
    }
    this.#unflushedRequests = []
    this.#unstoredSpans = []
    this.#dirtyCallers.clear()
    const stored = [...byCaller].map(
      ([{ name, mark, forgotten, seenAt }, { entries, spans }]): StoredCaller =>
        // biome-ignore format: one value
        [name, mark, forgotten, seenAt, entries, spans],
    )
    // Callers are retained longer than their requests. If a caller has been active since, a newer value records which
    // of its requests expired.
    const before = this.#agingTime(now) - IDLE_CALLER_RETENTION_WINDOWS * this.#windowMs
    this.markAged(before + this.#windowMs)
    if (this.storesAge) stored.push([AGE_RECORD, 0, -1, this.#agedUntil, []])
    if (stored.length > 0) {
      ops.push({ type: 'put', key: requestsKey(seq), value: toChecksummedJson(stored) })
      this.#storedBatches.push({ seq, newestAt: now })
    }
    for (const { seq: old, newestAt } of this.#storedBatches)
      if (newestAt < before) ops.push({ type: 'del', key: requestsKey(old) })
    this.#storedBatches = this.#storedBatches.filter(({ newestAt }) => newestAt >= before)
    if (this.#standaloneLog !== undefined && this.#standaloneLog.until < now) {
      this.#standaloneLog = undefined
      ops.push({ type: 'del', key: REQUESTS_KEY })
    }
    this.#packCallers(now)
    return ops
  }

  // --- range copies

  /** Encodes a range's requests for a range copy, in at least one page. The last page has the newest requests. */
  encodeExtras(range: number, actors: Actors): Uint8Array[] {
    const requests: CopiedRequest[] = []
    for (const { name, entries, spans } of this.#callers.values()) {
      for (const { n, at, answer, dot } of entries.values())
        if (dot?.range === range) requests.push({ caller: name, n, count: 1, at, answer, dot })
      for (const span of spans) if (span.range === range) requests.push(copyOfSpan(name, span))
    }
    for (const [name, span] of this.#packed.inRange(range)) requests.push(copyOfSpan(name, span))
    requests.sort((a, b) => b.at - a.at)
    // Requests whose responses were received are not listed. The caller's watermark is enough to reject late
    // duplicates.
    const marked = [...this.#callers.values()].filter(({ mark }) => mark > 0)
    marked.sort((a, b) => b.seenAt - a.seenAt)
    const pages: Uint8Array[] = []
    do pages.unshift(takePage(requests, marked, actors))
    while (requests.length + marked.length > 0)
    return pages
  }

  #getOrCreateSession(name: string, now: number): MeshClientSession {
    const known = this.#callers.get(name) ?? this.#unpack(name) ?? this.#createSession(name, now)
    if (now > known.seenAt) known.seenAt = now
    return known
  }

  #createSession(name: string, seenAt: number): MeshClientSession {
    const caller = { name, mark: 0, forgotten: -1, seenAt, spans: new RequestSpans(), entries: new Map() }
    this.#callers.set(name, caller)
    return caller
  }
}

/** Encodes one page of a range copy, and removes its contents from the start of both lists. */
function takePage(requests: CopiedRequest[], marked: MeshClientSession[], actors: Actors): Uint8Array {
  const out = new ByteWriter()
  let count = 0
  for (const { caller, n, count: length, at, answer, dot } of requests) {
    if (out.position > REQUESTS_BYTES_MAX) break
    writeHex(out, caller, CALLER_BYTES)
    out.varuint(n)
    out.varuint(length)
    out.f64(at)
    actors.write(out, dot.actor)
    out.varuint(dot.n)
    out.u8(answer === undefined ? 0 : 1)
    if (answer !== undefined) out.utf8(answer)
    count++
  }
  requests.splice(0, count)
  const head = new ByteWriter()
  head.u8(COPIED_REQUESTS_FORMAT)
  const marks = marked.splice(0, COPIED_WATERMARKS_MAX)
  head.varuint(marks.length)
  for (const { name, mark } of marks) {
    writeHex(head, name, CALLER_BYTES)
    head.varuint(mark)
  }
  head.varuint(count)
  head.bytes(out.view())
  return head.take()
}

function hasOnlyFewSpans({ mark, forgotten, entries, spans }: MeshClientSession): boolean {
  return mark === 0 && forgotten < 0 && entries.size === 0 && spans.size <= CALLER_ENTRIES_MIN
}

function copyOfSpan(caller: string, span: PackedSpan): CopiedRequest {
  const { from: n, to, at } = span
  return { caller, n, count: to - n + 1, at, answer: undefined, dot: dotOf(span, n) }
}

const NO_DOT: [number, number, number] = [0, 0, 0]

function isRepeatedExecution(
  first: Pick<RequestChangeId, 'range' | 'actor'>,
  dot: RequestChangeId | undefined,
): boolean {
  return dot !== undefined && dot.actor !== first.actor && dot.range === first.range
}

/** Looks up an individually stored request. Most callers have none, so the size is checked first. */
function entryOf(caller: MeshClientSession | undefined, n: number): RememberedRequest | undefined {
  return caller === undefined || caller.entries.size === 0 ? undefined : caller.entries.get(n)
}

function findInSpans(caller: MeshClientSession | undefined, n: number): KnownRequest | undefined {
  const span = caller?.spans.find(n)
  return span && { answer: undefined, dot: dotOf(span, n) }
}

function dotOf({ from, range, actor, dotN }: PackedSpan, n: number): RequestChangeId {
  return { range, actor, n: dotN + n - from }
}

function isStoredCaller(value: unknown): value is StoredCaller {
  if (!Array.isArray(value) || value.length < 5 || value.length > 6) return false
  const [name, mark, forgotten, seenAt, entries, spans = []] = value as unknown[]
  if (!Array.isArray(spans) || !spans.every(isStoredSpan)) return false
  if (typeof name !== 'string' || !areNumbers([mark, forgotten, seenAt]) || !Array.isArray(entries))
    return false
  return entries.every((entry: unknown) => {
    if (!Array.isArray(entry) || entry.length !== 4) return false
    const [n, at, answer, dot] = entry as unknown[]
    if (!areNumbers([n, at]) || (answer !== null && typeof answer !== 'string')) return false
    return dot === null || (Array.isArray(dot) && dot.length === 3 && areNumbers(dot))
  })
}

function isStoredSpan(value: unknown): boolean {
  return Array.isArray(value) && value.length === 6 && areNumbers(value)
}

function areNumbers(values: readonly unknown[]): boolean {
  return values.every(value => typeof value === 'number')
}

/**
 * `count` consecutive requests in a range copy, starting at `n`. Their changes are consecutive too, starting at `dot`.
 */
interface CopiedRequest {
  readonly caller: string
  readonly n: number
  readonly count: number
  readonly at: number
  readonly answer: string | undefined
  readonly dot: RequestChangeId
}

/** The part of the request log that is sent with a range copy. */
export interface CopiedRequests {
  readonly requests: readonly CopiedRequest[]
  /** Each caller's watermark. The caller has received responses to all requests below it. */
  readonly marks: ReadonlyMap<string, number>
}

/** Decodes the request log entries that arrive with a range copy. Throws CorruptBytes. */
export function decodeCopiedRequests(range: number, bytes: Uint8Array, actors: Actors): CopiedRequests {
  if (bytes.length > COPIED_REQUEST_LOG_BYTES_MAX)
    throw new CorruptBytes(
      `a copied request log has ${bytes.length} bytes (the limit is ${COPIED_REQUEST_LOG_BYTES_MAX})`,
    )
  const reader = new ByteReader(bytes)
  const format = reader.u8()
  if (format !== COPIED_REQUESTS_FORMAT && format !== COPIED_REQUESTS_FORMAT - 1)
    throw new CorruptBytes(`unsupported request log format ${format} (expected ${COPIED_REQUESTS_FORMAT})`)
  const marks = new Map<string, number>()
  for (let left = readCount(reader, COPIED_REQUEST_LOG_BYTES_MAX, WATERMARK_BYTES_MIN); left > 0; left--)
    marks.set(readHex(reader, CALLER_BYTES), reader.varuint())
  const count = readCount(reader, COPIED_REQUEST_LOG_BYTES_MAX, COPIED_REQUEST_BYTES_MIN)
  const requests: CopiedRequest[] = []
  for (let i = 0; i < count; i++) {
    const caller = readHex(reader, CALLER_BYTES)
    const n = reader.varuint()
    const length = format < COPIED_REQUESTS_FORMAT ? 1 : reader.varuint()
    if (length === 0 || length > REQUESTS_PER_SPAN_MAX)
      throw new CorruptBytes(
        `a request log entry covers ${length} requests (expected 1 to ${REQUESTS_PER_SPAN_MAX})`,
      )
    const at = reader.f64()
    if (!Number.isFinite(at)) throw new CorruptBytes(`a request log entry has the invalid timestamp ${at}`)
    const dot = { range, actor: actors.learning.read(reader), n: reader.varuint() }
    if (dot.n === 0)
      throw new CorruptBytes('a request log entry refers to change 0 (change numbers start at 1)')
    const hasResponse = reader.u8()
    if (hasResponse > 1) throw new CorruptBytes(`a request log entry has the unknown flags ${hasResponse}`)
    const answer = hasResponse === 0 ? undefined : reader.utf8(RESPONSE_BYTES_MAX)
    requests.push({ caller, n, count: length, at, dot, answer })
  }
  if (reader.remaining > 0)
    throw new CorruptBytes(`${reader.remaining} unexpected bytes follow the request log`)
  return { requests, marks }
}

/** Adds the requests from a range copy to the request log. `now` is when the copy arrived, or any later time. */
export function recordCopiedRequests(
  requests: Requests,
  { requests: known, marks }: CopiedRequests,
  now: number,
): void {
  // The copy lacks the requests that have expired from the sender's log.
  requests.markAged?.(now)
  for (const { caller, n, count, at, answer, dot } of known)
    for (let i = 0; i < count; i++)
      requests.learn(caller, n + i, Math.min(at, now), answer, { ...dot, n: dot.n + i })
  for (const [caller, mark] of marks) requests.raiseMark(caller, mark, now)
}
