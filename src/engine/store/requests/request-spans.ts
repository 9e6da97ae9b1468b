/**
 * The requests of one caller that only created a task. When requests arrive together, both their request numbers and
 * their change numbers are consecutive, so one span represents them all.
 *
 * A replica learns the requests range by range. Tasks with user-supplied IDs therefore arrive in no useful order, each
 * in its own span. The spans are kept in short chunks, so that an insertion moves only a few of them.
 */

import { upperBound } from '../../../lib/collections/upper-bound.ts'
import type { PackedSpan } from './packed-requests.ts'
import type { RequestChangeId } from './request-log.ts'

export interface RequestSpan extends PackedSpan {
  to: number
  at: number
  /** True once the span is stored or discarded. It must not grow after that. */
  isClosed: boolean
}

interface Chunk {
  /** The first request number of the chunk's first span. */
  from: number
  /** Sorted by request number, and never empty. */
  spans: RequestSpan[]
}

const CHUNK_SPANS_MAX = 32

export class RequestSpans {
  #chunks: Chunk[] = []
  /** The latest result of `#lastUpTo`. Consecutive requests are looked up several times each. */
  #found: RequestSpan | undefined
  /** The first request number of the span after `#found`. */
  #foundUntil = 0
  size = 0

  get isEmpty(): boolean {
    return this.size === 0
  }

  *[Symbol.iterator](): IterableIterator<RequestSpan> {
    for (const { spans } of this.#chunks) yield* spans
  }

  find(n: number): RequestSpan | undefined {
    const span = this.#lastUpTo(n)
    return span !== undefined && n <= span.to ? span : undefined
  }

  /** Adds a request that is in no span. Returns the span if it is a new one. */
  add(n: number, at: number, { range, actor, n: dotN }: RequestChangeId): RequestSpan | undefined {
    const last = this.#lastUpTo(n)
    const isNext =
      last !== undefined && !last.isClosed && last.to === n - 1 && last.dotN + n - last.from === dotN
    if (isNext && last.range === range && last.actor === actor) {
      last.to = n
      last.at = Math.max(last.at, at)
      return undefined
    }
    const span = { from: n, to: n, at, range, actor, dotN, isClosed: false }
    this.adopt(span)
    return span
  }

  adopt(span: RequestSpan): void {
    const index = Math.max(0, upperBound(this.#chunks, span.from, firstNumberOf) - 1)
    const chunk = this.#chunks[index]
    this.#found = undefined
    this.size++
    if (chunk === undefined) {
      this.#chunks = [chunkOf([span])]
      return
    }
    chunk.from = Math.min(chunk.from, span.from)
    chunk.spans.splice(upperBound(chunk.spans, span.from, firstNumberOf), 0, span)
    if (chunk.spans.length > CHUNK_SPANS_MAX)
      this.#chunks.splice(index + 1, 0, chunkOf(chunk.spans.splice(CHUNK_SPANS_MAX / 2)))
  }

  /** Removes the spans that match `isExpired`. Returns their highest request number, or -1. */
  drop(isExpired: (span: RequestSpan) => boolean): number {
    let highest = -1
    this.#chunks = this.#chunks.flatMap(chunk => {
      const left = chunk.spans.filter(span => {
        if (!isExpired(span)) return true
        this.#discard(span)
        highest = Math.max(highest, span.to)
        return false
      })
      if (left.length === chunk.spans.length) return chunk
      return left.length === 0 ? [] : chunkOf(left)
    })
    return highest
  }

  /** Removes the spans that lie entirely below `mark`. */
  dropBelow(mark: number): void {
    let emptied = 0
    for (const chunk of this.#chunks) {
      const { spans } = chunk
      while (spans[0] !== undefined && spans[0].to < mark) this.#discard(spans.shift() as RequestSpan)
      if (spans[0] !== undefined) {
        chunk.from = spans[0].from
        break
      }
      emptied++
    }
    if (emptied > 0) this.#chunks.splice(0, emptied)
  }

  #discard(span: RequestSpan): void {
    span.isClosed = true
    this.#found = undefined
    this.size--
  }

  /** Returns the last span that begins at `n` or before. */
  #lastUpTo(n: number): RequestSpan | undefined {
    const found = this.#found
    return found !== undefined && found.from <= n && n < this.#foundUntil ? found : this.#search(n)
  }

  #search(n: number): RequestSpan | undefined {
    const count = upperBound(this.#chunks, n, firstNumberOf)
    if (count === 0) return undefined
    const { spans } = this.#chunks[count - 1] as Chunk
    const next = upperBound(spans, n, firstNumberOf)
    this.#found = spans[next - 1]
    this.#foundUntil = (spans[next] ?? this.#chunks[count])?.from ?? Number.POSITIVE_INFINITY
    return this.#found
  }
}

function chunkOf(spans: RequestSpan[]): Chunk {
  return { from: (spans[0] as RequestSpan).from, spans }
}

function firstNumberOf({ from }: { readonly from: number }): number {
  return from
}
