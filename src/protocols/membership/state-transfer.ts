/**
 * Full states in several frames. Between members each frame is complete in itself: records and marks are joins, so a lost one
 * only costs time. A newcomer uses nothing before its first view is whole (Welcome).
 */

import { MARKS_MAX, type MembershipMessage, RECORDS_MAX } from './messages.ts'
import type { MemberRecord, StoreId } from './view.ts'

interface StateChunk {
  readonly records: readonly MemberRecord[]
  readonly marks: readonly StoreId[]
}

/** At least one chunk, each of at most `bytesMax` bytes without the frame's head (or with a single record). */
export function stateChunks(
  records: Iterable<MemberRecord>,
  marks: Iterable<StoreId>,
  bytesMax: number,
): StateChunk[] {
  const chunks: { records: MemberRecord[]; marks: StoreId[] }[] = [{ records: [], marks: [] }]
  let bytes = 0
  const room = (wanted: number, full: (chunk: StateChunk) => boolean) => {
    const last = chunks[chunks.length - 1] as (typeof chunks)[number]
    if (bytes + wanted <= bytesMax && !full(last)) {
      bytes += wanted
      return last
    }
    if (bytes === 0) return last
    const next = { records: [], marks: [] }
    chunks.push(next)
    bytes = wanted
    return next
  }
  for (const record of records)
    room(bytesOf(record), chunk => chunk.records.length >= RECORDS_MAX).records.push(record)
  for (const mark of marks) room(16, chunk => chunk.marks.length >= MARKS_MAX).marks.push(mark)
  return chunks
}

/** At least as many bytes as member-codec.ts writes. */
function bytesOf({ node, zone, addresses }: MemberRecord): number {
  return 64 + node.length + zone.length + addresses.reduce((sum, address) => sum + 1 + address.length, 0)
}

type WelcomePart = Pick<Extract<MembershipMessage, { type: 'welcome' }>, 'viewId' | 'stores' | 'records'>

/** Members that welcome a newcomer at the same time may each have another view. */
const VIEWS_MAX = 8

/**
 * Joins the first view of a newcomer. Each part names its view and how many stores that has. Equal ids are equal views, so parts
 * from several members complete each other. Only the latest views are kept, each of at most as many stores as a mesh may have.
 */
export class Welcome {
  readonly #storesMax: number
  /** By view id, the latest last. */
  readonly #views = new Map<string, Map<StoreId, MemberRecord>>()

  constructor(storesMax: number) {
    this.#storesMax = storesMax
  }

  /** The complete view that the part belongs to, once all of it has come. */
  take({ viewId, stores, records }: WelcomePart): readonly MemberRecord[] | undefined {
    const known = this.#views.get(viewId) ?? new Map<StoreId, MemberRecord>()
    this.#views.delete(viewId)
    if (stores > this.#storesMax || records.length > stores) return undefined
    this.#views.set(viewId, known)
    for (const record of records) known.set(record.store, record)
    if (known.size >= stores) {
      this.#views.clear()
      return [...known.values()]
    }
    const [oldest] = this.#views.keys()
    if (this.#views.size > VIEWS_MAX && oldest !== undefined) this.#views.delete(oldest)
    return undefined
  }
}
