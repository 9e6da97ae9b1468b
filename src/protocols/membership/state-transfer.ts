/**
 * Splits a full membership state into frames. Existing members merge each frame independently, so a lost frame only
 * delays convergence. A new member must first assemble a complete view (`WelcomeAssembler`).
 */

import { type MembershipMessage, RECORDS_PER_FRAME_MAX, REMOVAL_MARKERS_PER_FRAME_MAX } from './messages.ts'
import type { MemberRecord, StoreId } from './view.ts'

interface StateChunk {
  readonly records: readonly MemberRecord[]
  /** The IDs of permanently removed members. */
  readonly marks: readonly StoreId[]
}

/**
 * Splits the member records and removal markers into one or more chunks. Each chunk has at most `bytesMax` bytes,
 * excluding the frame header, unless a single record exceeds that.
 */
export function stateChunks(
  records: Iterable<MemberRecord>,
  marks: Iterable<StoreId>,
  bytesMax: number,
): StateChunk[] {
  const chunks: { records: MemberRecord[]; marks: StoreId[] }[] = [{ records: [], marks: [] }]
  let bytes = 0
  const chunkWithSpace = (wanted: number, full: (chunk: StateChunk) => boolean) => {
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
    chunkWithSpace(bytesOf(record), chunk => chunk.records.length >= RECORDS_PER_FRAME_MAX).records.push(
      record,
    )
  for (const mark of marks)
    chunkWithSpace(16, chunk => chunk.marks.length >= REMOVAL_MARKERS_PER_FRAME_MAX).marks.push(mark)
  return chunks
}

/** Returns an upper bound for the record's encoded size (member-codec.ts). */
function bytesOf({ node, zone, addresses }: MemberRecord): number {
  return 64 + node.length + zone.length + addresses.reduce((sum, address) => sum + 1 + address.length, 0)
}

type WelcomePart = Pick<Extract<MembershipMessage, { type: 'welcome' }>, 'viewId' | 'stores' | 'records'>

/** Maximum partial views retained. Several members with different views may welcome a new member concurrently. */
const PARTIAL_VIEWS_MAX = 8

/**
 * Assembles a new member's first view from `welcome` frames. Each frame has a view ID and a member count. Equal IDs
 * mean equal views, so frames from different senders can be combined. The number and size of partial views are bounded.
 */
export class WelcomeAssembler {
  readonly #membersMax: number
  /** Partial views by ID, with the most recently updated last. */
  readonly #views = new Map<string, Map<StoreId, MemberRecord>>()

  constructor(storesMax: number) {
    this.#membersMax = storesMax
  }

  /** Adds a chunk. Returns the view's records once they are complete, and undefined until then. */
  addChunk({ viewId, stores, records }: WelcomePart): readonly MemberRecord[] | undefined {
    const known = this.#views.get(viewId) ?? new Map<StoreId, MemberRecord>()
    this.#views.delete(viewId)
    if (stores > this.#membersMax || records.length > stores) return undefined
    this.#views.set(viewId, known)
    for (const record of records) known.set(record.store, record)
    if (known.size >= stores) {
      this.#views.clear()
      return [...known.values()]
    }
    const [oldest] = this.#views.keys()
    if (this.#views.size > PARTIAL_VIEWS_MAX && oldest !== undefined) this.#views.delete(oldest)
    return undefined
  }
}
