/**
 * Requests that were carried out, by requestId (caller, n): a repeated request is carried out once, also after its task has ended
 * and gone.
 *
 * A request has its caller's mark, below which the caller has all answers: those requests are forgotten, and the others
 * remembered for `windowMs`. A request that may have been forgotten is refused (TOO_OLD) rather than carried out again. The
 * requests of one call have consecutive numbers, so they are kept as spans.
 */

import { CarillonError } from '../../errors.ts'
import { openJson, sealJson } from '../../lib/checksum.ts'
import { RecentMap } from '../../lib/fast-maps.ts'

/** The change that a request made. */
export interface RequestDot {
  readonly range: number
  readonly actor: number
  readonly n: number
}

/** The answer to one request; undefined for a plain "created". */
export interface KnownRequest {
  readonly answer: string | undefined
  /** In a mesh: the change that it made, if any. */
  readonly dot?: RequestDot | undefined
}

/** The remembered requests, without a mesh or in one (mesh-request-log.ts). */
export interface Requests {
  /** Set in a mesh: no reachable replica has this change, so its request may be executed again. */
  isLost?: (dot: RequestDot) => boolean
  /** The caller has all answers below `mark`. */
  raiseMark(caller: string, mark: number, now: number): void
  /**
   * The known request, or undefined if it is new. Throws TOO_OLD if it may have been forgotten: `madeAt` is the request's own
   * instant, and callers that were silent for the window are forgotten whole.
   */
  find(caller: string, n: number, madeAt: number, now: number): KnownRequest | undefined
  /** The request if it is still remembered. */
  peek(caller: string, n: number): KnownRequest | undefined
  /** Requests [from, to] were carried out, all with this answer. */
  add(caller: string, from: number, to: number, now: number, answer?: string): void
  /** A request was carried out by the change with this dot. */
  learn(caller: string, n: number, at: number, answer: string | undefined, dot: RequestDot): void
  /** Forgets requests older than the window; cheap, to be called often. */
  sweep(now: number): void
}

export function tooOld(caller: string, n: number, windowMs: number): CarillonError {
  return new CarillonError(
    'TOO_OLD',
    `Request ${n} of ${caller} is too old to tell whether it was already executed, because the node remembers requests for only ${windowMs} ms. Check the task's state before retrying. Possible causes are a blocked event loop, a clock change or a reused requestId.`,
  )
}

interface Span {
  readonly from: number
  to: number
  readonly at: number
  readonly answer: string | undefined
}

interface ClientSession {
  mark: number
  /** The greatest number so far. */
  highest: number
  /** Requests up to this number were forgotten by age: whether they were carried out is not known. */
  forgotten: number
  seenAt: number
  spans: Span[]
}

/** A caller is remembered for so many windows longer than its requests. */
export const CALLER_WINDOWS = 10
/** With more callers (each requestId of a user is one) they are remembered only as long as their requests. */
export const CALLERS_MAX = 10_000

const KNOWN_PLAIN: KnownRequest = { answer: undefined }

export class RequestLog implements Requests {
  readonly #windowMs: number
  readonly #callers = new RecentMap<string, ClientSession>()
  #sweptAt = Number.NEGATIVE_INFINITY

  constructor(windowMs: number) {
    this.#windowMs = windowMs
  }

  raiseMark(caller: string, mark: number, now: number): void {
    const known = this.#caller(caller, now)
    if (mark <= known.mark) return
    known.mark = mark
    if (known.spans.length > 0) known.spans = known.spans.filter(span => span.to >= mark)
  }

  find(caller: string, n: number, madeAt: number, now: number): KnownRequest | undefined {
    const found = this.peek(caller, n)
    if (found !== undefined) return found
    const known = this.#callers.get(caller)
    if (madeAt < now - this.#windowMs || (known !== undefined && (n < known.mark || n <= known.forgotten)))
      throw tooOld(caller, n, this.#windowMs)
    return undefined
  }

  peek(caller: string, n: number): KnownRequest | undefined {
    const known = this.#callers.get(caller)
    // A bulk with changing answers leaves many spans.
    if (known === undefined || n > known.highest) return undefined
    for (const span of known.spans) {
      if (n >= span.from && n <= span.to)
        return span.answer === undefined ? KNOWN_PLAIN : { answer: span.answer }
    }
    return undefined
  }

  add(caller: string, from: number, to: number, now: number, answer?: string): void {
    const known = this.#caller(caller, now)
    if (to > known.highest) known.highest = to
    const last = known.spans.at(-1)
    if (last !== undefined && last.to + 1 === from && last.answer === answer && last.at === now) last.to = to
    else known.spans.push({ from, to, at: now, answer })
  }

  /** Without a mesh a sync acknowledges a request: the dot is not needed. */
  learn(caller: string, n: number, at: number, answer: string | undefined): void {
    this.add(caller, n, n, at, answer)
  }

  sweep(now: number): void {
    if (now - this.#sweptAt < this.#windowMs / 4 && now >= this.#sweptAt) return
    this.#sweptAt = now
    const before = now - this.#windowMs
    const isCrowded = this.#callers.size > CALLERS_MAX
    for (const [name, caller] of this.#callers) {
      let old = 0
      while (old < caller.spans.length && (caller.spans[old] as Span).at < before) old++
      for (const span of caller.spans.splice(0, old)) caller.forgotten = Math.max(caller.forgotten, span.to)
      // If the clock was ahead meanwhile, repeated requests of a forgotten caller look new.
      if (caller.spans.length === 0 && (isCrowded || caller.seenAt < now - CALLER_WINDOWS * this.#windowMs))
        this.#callers.delete(name)
    }
  }

  /** All remembered requests, for the index. */
  encode(): Uint8Array {
    return sealJson([...this.#callers])
  }

  /** Throws STORE_CORRUPT. */
  decode(bytes: Uint8Array): void {
    const callers = openJson(bytes, "the store's list of requests", value => {
      if (!Array.isArray(value) || !value.every(isEntry)) throw new TypeError('expected a list of callers')
      return value
    })
    for (const [name, caller] of callers) this.#callers.set(name, caller)
  }

  #caller(name: string, now: number): ClientSession {
    let known = this.#callers.get(name)
    if (known === undefined) {
      known = { mark: 0, highest: -1, forgotten: -1, seenAt: now, spans: [] }
      this.#callers.set(name, known)
    }
    known.seenAt = now
    return known
  }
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
