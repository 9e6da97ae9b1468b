/**
 * Plans a skip scan of the lane index (store/indexes/lane-index.ts). The scan reads the first entries of a lane, and then seeks to
 * the next lane. It looks for further handlers and priorities first, so that many tenants of one handler cannot delay them.
 */

import {
  HANDLER_LENGTH,
  LANE_INDEX_PREFIX,
  LANE_LENGTH,
  LEVEL_LENGTH,
  laneKeyAfter,
} from '../../store/indexes/lane-index.ts'
import type { ByteString } from '../../store/sorted-lists.ts'

/** A key range that has not been visited. It contains only whole lanes. */
export interface KeySpan {
  readonly from: ByteString
  readonly to: ByteString
  /** Whether the span covers several handlers, several levels of one handler, or several tenants of one level. */
  readonly tier: 'handler' | 'level' | 'tenant'
}

const HASH_LENGTH = 4
const HASH_OFFSETS = { handler: HANDLER_LENGTH - HASH_LENGTH, tenant: LEVEL_LENGTH } as const

export class LaneDiscovery {
  readonly #concurrency: number
  /** The spans that may contain further handlers or levels. */
  readonly #levelSpans: KeySpan[] = [
    { from: LANE_INDEX_PREFIX, to: laneKeyAfter(LANE_INDEX_PREFIX), tier: 'handler' },
  ]
  readonly #tenantSpans: KeySpan[] = []
  /** The prefixes of the levels, by the prefix of their handler. */
  readonly #levels = new Map<ByteString, Set<ByteString>>()

  /** Spans are split until `concurrency` of them can be read together. */
  constructor(concurrency: number) {
    this.#concurrency = concurrency
  }

  get isFinished(): boolean {
    return this.#levelSpans.length + this.#tenantSpans.length === 0
  }

  get hasAllLevels(): boolean {
    return this.#levelSpans.length === 0
  }

  /** Returns undefined until all levels are known. */
  levelsOf(handler: ByteString): Iterable<ByteString> | undefined {
    return this.hasAllLevels ? (this.#levels.get(handler) ?? []) : undefined
  }

  /** Returns the spans to read next. They stay pending until `visited` is called. */
  nextSpans(withTenants: boolean): KeySpan[] {
    const spans = this.#levelSpans.slice(0, this.#concurrency)
    return withTenants ? spans.concat(this.#tenantSpans.slice(0, this.#concurrency - spans.length)) : spans
  }

  /** `keys` are the first keys of the span. With `hasMore`, the span continues after the lane of the last key. */
  visited(span: KeySpan, keys: readonly ByteString[], hasMore: boolean): void {
    const spans = this.#spansOf(span)
    spans.splice(spans.indexOf(span), 1)
    if (span.tier !== 'tenant') for (const key of keys) this.#addLevel(key)
    const last = keys.at(-1)
    if (!hasMore || last === undefined) return
    const after = (length: number): ByteString => laneKeyAfter(last.slice(0, length))
    const { tier, to } = span
    this.#add({ from: after(LANE_LENGTH), to: tier === 'tenant' ? to : after(LEVEL_LENGTH), tier: 'tenant' })
    if (tier !== 'tenant')
      this.#add({
        from: after(LEVEL_LENGTH),
        to: tier === 'level' ? to : after(HANDLER_LENGTH),
        tier: 'level',
      })
    if (tier === 'handler') this.#add({ from: after(HANDLER_LENGTH), to, tier })
  }

  #addLevel(key: ByteString): void {
    const handler = key.slice(0, HANDLER_LENGTH)
    this.#levels.set(
      handler,
      (this.#levels.get(handler) ?? new Set<ByteString>()).add(key.slice(0, LEVEL_LENGTH)),
    )
  }

  #spansOf({ tier }: KeySpan): KeySpan[] {
    return tier === 'tenant' ? this.#tenantSpans : this.#levelSpans
  }

  #add(span: KeySpan): void {
    if (span.from >= span.to) return
    const spans = this.#spansOf(span)
    const middle = spans.length < this.#concurrency ? middleOf(span) : undefined
    if (middle === undefined) spans.push(span)
    else spans.push({ ...span, to: middle }, { ...span, from: middle })
  }
}

/** Returns the key that halves the span's hash values, or undefined if the span cannot be split. */
function middleOf({ from, to, tier }: KeySpan): ByteString | undefined {
  if (tier === 'level') return undefined
  const offset = HASH_OFFSETS[tier]
  const hashOf = (key: ByteString): number => Buffer.from(key, 'latin1').readUInt32BE(offset)
  const hash = Buffer.alloc(HASH_LENGTH)
  hash.writeUInt32BE(Math.floor((hashOf(from) + hashOf(to)) / 2))
  const middle = from.slice(0, offset) + hash.toString('latin1')
  return middle > from ? middle : undefined
}
