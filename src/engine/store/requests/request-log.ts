/**
 * Deduplicates requests by requestId (caller, n). A retried request executes only once, even after its task has been
 * deleted.
 *
 * Each request carries its caller's watermark (`mark`), below which the caller has received all responses. Requests
 * below the watermark are discarded, and the others are retained for `windowMs`. A request that may have been discarded
 * is rejected with TOO_OLD. The requests of one call have consecutive numbers, so they are stored as spans.
 */

import { CarillonError } from '../../../errors.ts'
import { addChecksum, parseChecksummedJson } from '../../../lib/checksum.ts'
import { LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import { isPackableName, PackedRequests, type PackedSpan } from './packed-requests.ts'

/** Identifies the change that a request made. */
export interface RequestChangeId {
  readonly range: number
  readonly actor: number
  readonly n: number
}

/** An executed request. `answer` is its response, or undefined for a plain "created". */
export interface KnownRequest {
  readonly answer: string | undefined
  /** In a mesh, the change that the request made, if any. */
  readonly dot?: RequestChangeId | undefined
  /** In a mesh, when this member executed or learned the request, in epoch ms. */
  readonly at?: number | undefined
}

/** How long the request log pauses for a waiting call, ms. The call is retried or has expired within this time. */
export const AGING_PAUSE_MS = 30_000

/** The interface of both the standalone request log and the mesh request log (mesh-request-log.ts). */
export interface Requests {
  /** The approximate memory of the remembered callers. */
  readonly callerBytes: number
  /** Returns true if no reachable replica has this change, so its request may be executed again. Only set in a mesh. */
  isLost?: (dot: RequestChangeId) => boolean
  /**
   * Looks up requests whose changes still await a consensus commit. `find` returns them, but they are not persisted or
   * sent to other replicas. Only set in a mesh.
   */
  proposed?: { request(caller: string, n: number): KnownRequest | undefined } | undefined
  /** Requests age only up to this time, in epoch ms, because a deferred call in the inbox may repeat them. */
  agesUntil: number
  /**
   * Before this time, in epoch ms, the log discards nothing, and rejects only the requests that it may have discarded
   * earlier. Only a mesh's log can pause.
   */
  pausedUntil?: number
  /** Reports that the log may lack the requests that had expired at `at`, in epoch ms. Only a mesh's log tracks that. */
  markAged?(at: number): void
  /** Records that the caller has received the responses to all requests below `mark`. */
  raiseMark(caller: string, mark: number, now: number): void
  /**
   * Returns the executed request, or undefined if it is new. Throws TOO_OLD if it may have expired from the log. The
   * request's creation time, `madeAt`, is needed because idle callers are removed entirely.
   */
  find(caller: string, n: number, madeAt: number, now: number): KnownRequest | undefined
  /** The request if it is still remembered. */
  peek(caller: string, n: number): KnownRequest | undefined
  /** Records that requests `from` to `to` (inclusive) were executed with the same response. */
  add(caller: string, from: number, to: number, now: number, answer?: string): void
  /** Records that the change `dot` executed a request. */
  learn(caller: string, n: number, at: number, answer: string | undefined, dot: RequestChangeId): void
  /** Discards expired requests. This is cheap and should be called frequently. */
  sweep(now: number): void
}

/** Keeps the remembered requests for a call that is waiting, and may be repeated. */
export function pauseAging(requests: Requests, now: number): void {
  requests.pausedUntil = Math.max(requests.pausedUntil ?? 0, now + AGING_PAUSE_MS)
}

export function tooOldError(caller: string, n: number, windowMs: number): CarillonError {
  return new CarillonError(
    'TOO_OLD',
    `Request ${n} of ${caller} is too old to tell whether it was already executed, because the node remembers requests for only ${windowMs} ms. Check the task's state before retrying. Possible causes are a blocked event loop, a clock change or a reused requestId.`,
  )
}

interface RequestSpan {
  readonly from: number
  to: number
  readonly at: number
  readonly answer: string | undefined
}

interface ClientSession {
  /** The caller has received the responses to all requests below this number. */
  mark: number
  /** The highest request number so far. */
  highest: number
  /** Requests up to this number have expired, so it is unknown whether they were executed. */
  forgotten: number
  seenAt: number
  spans: RequestSpan[]
}

/** An idle caller is retained for this many request windows. */
export const IDLE_CALLER_RETENTION_WINDOWS = 10
/** Beyond this number, callers expire together with their requests. Each user-supplied requestId counts as a caller. */
export const CALLERS_MAX = 10_000
/** The approximate memory of a caller with one request, including its encoding during a flush. */
export const CALLER_MEMORY_BYTES = 1024

/**
 * How much of the log's memory limit each kind of request may fill. New work stops first, so that running work continues.
 * Recurring schedules and commands that prevent runs stop last, so that an application can start and an operator can
 * cancel the source of a flood.
 */
export const REQUEST_LOG_SHARES = { ordinary: 1, 'follow-up': 1.1, essential: 1.2 } as const

/** The memory that a packed span needs while a flush encodes it: about 130 bytes of JSON, which are copied once. */
const ENCODED_SPAN_BYTES = 260
/** A caller with more spans is likely to return. */
const PACKED_SPANS_MAX = 4

const CREATED_RESPONSE: KnownRequest = { answer: undefined }

export class RequestLog implements Requests {
  agesUntil = Number.POSITIVE_INFINITY
  readonly #windowMs: number
  readonly #callers = new LastLookupCachingMap<string, ClientSession>()
  /** A caller is either packed or in `#callers`. */
  readonly #packed = new PackedRequests()
  /** The number of callers at which they are packed next. */
  #packsAt = CALLERS_MAX
  #sweptAt = Number.NEGATIVE_INFINITY

  constructor(windowMs: number) {
    this.#windowMs = windowMs
  }

  get callerBytes(): number {
    const packed = this.#packed
    return this.#callers.size * CALLER_MEMORY_BYTES + packed.bytes + packed.spanCount * ENCODED_SPAN_BYTES
  }

  raiseMark(caller: string, mark: number, now: number): void {
    const known = this.#getOrCreateSession(caller, now)
    if (mark <= known.mark) return
    known.mark = mark
    if (known.spans.length > 0) known.spans = known.spans.filter(span => span.to >= mark)
  }

  find(caller: string, n: number, madeAt: number, now: number): KnownRequest | undefined {
    const found = this.peek(caller, n)
    if (found !== undefined) return found
    const known = this.#callers.get(caller)
    if (madeAt < now - this.#windowMs || (known !== undefined && (n < known.mark || n <= known.forgotten)))
      throw tooOldError(caller, n, this.#windowMs)
    return undefined
  }

  peek(caller: string, n: number): KnownRequest | undefined {
    const known = this.#callers.get(caller) ?? this.#unpack(caller)
    // Skip the scan for new requests. A bulk call with varying responses can leave many spans.
    if (known === undefined || n > known.highest) return undefined
    // Search from the end, because a replayed replacement first appears as a creation and then with its response.
    const span = known.spans.findLast(({ from, to }) => n >= from && n <= to)
    return span && (span.answer === undefined ? CREATED_RESPONSE : { answer: span.answer })
  }

  add(caller: string, from: number, to: number, now: number, answer?: string): void {
    const known = this.#getOrCreateSession(caller, now)
    if (to > known.highest) known.highest = to
    const last = known.spans.at(-1)
    if (last !== undefined && last.to + 1 === from && last.answer === answer && last.at === now) last.to = to
    else known.spans.push({ from, to, at: now, answer })
  }

  /**
   * Records one executed request. A standalone store does not need the ID of its change, because it waits for no
   * replicas.
   */
  learn(caller: string, n: number, at: number, answer: string | undefined): void {
    this.add(caller, n, n, at, answer)
  }

  sweep(now: number): void {
    if (now - this.#sweptAt < this.#windowMs / 4 && now >= this.#sweptAt) return
    this.#sweptAt = now
    const before = Math.min(now, this.agesUntil) - this.#windowMs
    const hasTooManyCallers = this.#callers.size > CALLERS_MAX || !this.#packed.isEmpty
    this.#packed.dropBefore(before)
    for (const [name, caller] of this.#callers) {
      let old = 0
      while (old < caller.spans.length && (caller.spans[old] as RequestSpan).at < before) old++
      for (const span of caller.spans.splice(0, old)) caller.forgotten = Math.max(caller.forgotten, span.to)
      // Keep idle callers for longer. If the clock jumps ahead and back, the retries of a removed caller would look
      // new.
      if (
        caller.spans.length === 0 &&
        (hasTooManyCallers || caller.seenAt < now - IDLE_CALLER_RETENTION_WINDOWS * this.#windowMs)
      )
        this.#callers.delete(name)
    }
    this.#packsAt = Math.min(this.#packsAt, this.#callers.size + CALLERS_MAX)
  }

  /** All remembered requests, for the index. */
  encode(): Uint8Array {
    const lists = [[...this.#callers]].filter(list => list.length > 0).map(toJsonItems)
    for (const callers of this.#packed.tables())
      if (callers.size > 0)
        lists.push(toJsonItems([...callers].map(([name, spans]) => [name, sessionOf(spans)])))
    const items = lists.flatMap((list, i) => (i === 0 ? [list] : [Buffer.from(','), list]))
    return addChecksum(Buffer.from('['), ...items, Buffer.from(']'))
  }

  /** Loads the requests that `encode` saved. Throws STORE_CORRUPT. */
  decode(bytes: Uint8Array): void {
    const callers = parseChecksummedJson(bytes, "the store's list of requests", value => {
      if (!Array.isArray(value) || !value.every(isEntry)) throw new TypeError('expected a list of callers')
      return value
    })
    for (const [name, caller] of callers) this.#callers.set(name, caller)
  }

  #getOrCreateSession(name: string, now: number): ClientSession {
    let known = this.#callers.get(name) ?? this.#unpack(name)
    if (known === undefined) {
      if (this.#callers.size >= this.#packsAt) this.#pack(now)
      known = { mark: 0, highest: -1, forgotten: -1, seenAt: now, spans: [] }
      this.#callers.set(name, known)
    }
    known.seenAt = now
    return known
  }

  /** Packs the callers that have only created a few tasks. A standalone store needs no change IDs. */
  #pack(now: number): void {
    // A request from a clock that is far ahead would keep the other callers from expiring.
    const packable = [...this.#callers].filter(
      ([name, caller]) => isPackable(caller) && isPackableName(name) && caller.seenAt <= now + this.#windowMs,
    )
    this.#packed.add(
      packable.map(([name, { spans }]) => ({
        name,
        spans: spans.map(({ from, to, at }) => ({ from, to, at, range: 0, actor: 0, dotN: 0 })),
      })),
    )
    for (const [name] of packable) this.#callers.delete(name)
    this.#packsAt = this.#callers.size + CALLERS_MAX
  }

  #unpack(name: string): ClientSession | undefined {
    const spans = this.#packed.isEmpty ? [] : this.#packed.take(name)
    if (spans.length === 0) return undefined
    const caller = sessionOf(spans)
    this.#callers.set(name, caller)
    return caller
  }
}

function isPackable({ mark, forgotten, spans }: ClientSession): boolean {
  if (mark > 0 || forgotten >= 0 || spans.length === 0 || spans.length > PACKED_SPANS_MAX) return false
  return spans.every(({ answer }) => answer === undefined)
}

function sessionOf(packed: readonly PackedSpan[]): ClientSession {
  return {
    mark: 0,
    highest: Math.max(...packed.map(({ to }) => to)),
    forgotten: -1,
    seenAt: Math.max(...packed.map(({ at }) => at)),
    spans: packed.map(({ from, to, at }) => ({ from, to, at, answer: undefined })),
  }
}

/** Encodes a list as JSON without its brackets. */
function toJsonItems(list: ReadonlyArray<readonly [string, ClientSession]>): Uint8Array {
  return Buffer.from(JSON.stringify(list)).subarray(1, -1)
}

function isEntry(value: unknown): value is [string, ClientSession] {
  if (!Array.isArray(value) || typeof value[0] !== 'string') return false
  const caller = value[1] as Partial<ClientSession> | null | undefined
  if (typeof caller !== 'object' || caller === null || !Array.isArray(caller.spans)) return false
  const { mark, highest, forgotten, seenAt } = caller
  if (![mark, highest, forgotten, seenAt].every(n => typeof n === 'number')) return false
  return caller.spans.every(
    (span: unknown) =>
      typeof span === 'object' && span !== null && 'from' in span && 'to' in span && 'at' in span,
  )
}
