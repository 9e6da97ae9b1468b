/**
 * Compares a range's records with each current replica before this member deletes its own copy
 * (docs/internals/replication.md, rule 7). Version vectors alone cannot show that a record was never copied, or that a
 * replica has lost it.
 *
 * The member sends the IDs of its active records in pages, and each replica returns a digest for each ID. The replicas
 * keep working meanwhile, and one change can modify or finish one record.
 *
 * Invariant: the number of records that a replica lacks, or holds with another digest, does not exceed the number of
 * changes by which the replica is ahead. A replica never lacks a record whose definition it has not seen.
 */

import { CHECKED_RECORDS_MAX, type RecordsQuery, type RecordsResponse } from '../messages.ts'
import type { RecordHead } from '../replica-host.ts'
import type { VersionVector } from '../version-vector.ts'
import type { QuorumRound } from './quorum-round.ts'
import { coversDefinition, recordDigest, walkPages } from './range-copy.ts'
import type { Replica } from './replica.ts'

/** The digest that stands for a missing record. */
const NO_RECORD = 0
/** A first difference can come from a copy between other members, so only a repeated difference is a mismatch. */
const FAILURES_UNTIL_MISMATCH = 2
const RETRY_MS_MAX = 60_000

/** The differences between this member's active records and those of one replica. */
interface Differences {
  /** Records that the replica lacks, although it has seen their definitions. Their tasks may have finished. */
  missing: number
  /** Records that the replica lacks, and whose definitions it has not seen. */
  neverReceived: number
  modified: number
  /** The number of changes that the replica has and this member lacks. */
  laterChanges: number
}

/** One scan of the records. It is valid only for its round and its version vector. */
interface Pass {
  readonly round: QuorumRound
  readonly vector: VersionVector
  readonly differences: ReadonlyMap<string, Differences>
  page: Page | undefined
  isConfirmed: boolean
}

interface Page {
  readonly query: RecordsQuery
  readonly heads: readonly RecordHead[]
  /** The ID after which the next page begins, or undefined for the last page. */
  readonly end: string | undefined
  /** When each replica that has not responded was last queried. */
  readonly queriedAt: Map<string, number>
}

export class ContentCheck {
  readonly #replica: Replica
  readonly #membersBeingAnswered = new Set<string>()
  #pass: Pass | undefined
  #failures = 0
  #retryAt = Number.NEGATIVE_INFINITY

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /** True while this member keeps the range because a replica has different contents. */
  get isMismatched(): boolean {
    return this.#failures >= FAILURES_UNTIL_MISMATCH || this.#isRetained()
  }

  #isRetained(): boolean {
    return this.#replica.parts.host.retainedRanges.has(this.#replica.range)
  }

  /** Advances the check. Returns true once every replica has confirmed the contents in this round. */
  confirm(round: QuorumRound, now: number): boolean {
    const { applied: vector, list } = this.#replica
    if (now < this.#retryAt || this.#isRetained()) return false
    let pass = this.#pass
    if (pass?.round !== round || !pass.vector.equals(vector)) {
      const differences = new Map(
        list.map(store => [store, { missing: 0, neverReceived: 0, modified: 0, laterChanges: 0 }]),
      )
      pass = { round, vector, differences, page: undefined, isConfirmed: false }
      this.#pass = pass
      this.#readPage(pass, undefined)
    }
    this.#sendQueries(pass)
    return pass.isConfirmed
  }

  /**
   * Archives a record that a copy is about to drop from a retained range, because the sender may have lost it. The record
   * cannot stay active, because its task may instead have finished or been cancelled.
   */
  archiveIfRetained(head: RecordHead): void {
    if (head.ended || !this.#isRetained()) return
    const { records, retainedRanges } = this.#replica.parts.host
    const record = records.encodeRecord(this.#replica.range, head.id)
    // The digest keeps a later task with the same ID from overwriting this one.
    if (record !== undefined) retainedRanges.archive(`${head.id}/${this.#digestOf(head)}`, record)
  }

  reset(): void {
    this.#pass = undefined
    this.#failures = 0
    this.#retryAt = Number.NEGATIVE_INFINITY
  }

  #readPage(pass: Pass, start: string | undefined): void {
    const { parts, range } = this.#replica
    let after = start
    walkPages(parts.host.records, range, start, CHECKED_RECORDS_MAX, (all, isLast) => {
      if (this.#pass !== pass) return false
      const heads = all.filter(({ ended }) => !ended)
      const end = isLast ? undefined : all.at(-1)?.id
      if (heads.length === 0) {
        after = end
        if (isLast) this.#finish(pass)
        return true
      }
      const ids = heads.map(({ id }) => id)
      const query: RecordsQuery = { type: 'records-query', range, number: parts.nextNumber(), after, ids }
      const queriedAt = new Map([...pass.differences.keys()].map(store => [store, Number.NEGATIVE_INFINITY]))
      pass.page = { query, heads, end, queriedAt }
      this.#sendQueries(pass)
      return false
    })
  }

  #sendQueries(pass: Pass): void {
    const { page } = pass
    if (page === undefined) return
    const { host, options } = this.#replica.parts
    const now = host.clock.monotonic()
    for (const [store, queriedAt] of page.queriedAt) {
      if (host.transport.answersRecordsQueries(store) && now - queriedAt >= options.resendMs) {
        page.queriedAt.set(store, now)
        host.transport.send(store, page.query)
      }
    }
  }

  onResponse(from: string, { number, vector, digests }: Omit<RecordsResponse, 'type' | 'range'>): void {
    const pass = this.#pass
    const page = pass?.page
    if (pass === undefined || page?.query.number !== number || digests.length !== page.heads.length) return
    if (!vector.contains(pass.vector) || !page.queriedAt.delete(from)) return
    const found = pass.differences.get(from) as Differences
    found.laterChanges = vector.total - vector.holes.length - (pass.vector.total - pass.vector.holes.length)
    for (const [i, head] of page.heads.entries()) {
      if (digests[i] === this.#digestOf(head)) continue
      if (digests[i] !== NO_RECORD) found.modified++
      else if (coversDefinition(vector, head)) found.missing++
      else found.neverReceived++
    }
    if (page.queriedAt.size > 0) return
    pass.page = undefined
    if (page.end === undefined) this.#finish(pass)
    else this.#readPage(pass, page.end)
  }

  #finish(pass: Pass): void {
    const { host, options } = this.#replica.parts
    // A repair merges this member's records into those of the replica. A record that still differs is newer there.
    const differing = [...pass.differences].filter(
      ([, { missing, neverReceived, modified, laterChanges }]) =>
        neverReceived > 0 || missing + (this.isMismatched ? 0 : modified) > laterChanges,
    )
    pass.isConfirmed = differing.length === 0
    if (pass.isConfirmed) return
    this.#pass = undefined
    // If both sides have incomplete copies, the replica may still receive the records from a third member.
    if (this.#replica.ready || differing.some(([store]) => pass.round.responses.get(store)?.ready))
      this.#failures++
    this.#retryAt = host.clock.monotonic() + Math.min(RETRY_MS_MAX, options.resendMs * 2 ** this.#failures)
    if (!this.isMismatched) return
    for (const [store, found] of differing) this.#repair(store, found)
    // This member has the last copy of some tasks, but cannot distinguish them from finished tasks. Checking stops, because
    // further changes would eventually hide the loss.
    if (
      [...pass.differences.values()].every(each => each.laterChanges > 0 && each.missing > each.laterChanges)
    )
      host.retainedRanges.add(this.#replica.range)
  }

  /** At equal version vectors, a comparison also restores lost records. Otherwise, a copy delivers the unknown ones. */
  #repair(store: string, { laterChanges }: Differences): void {
    const { activeCopies, parts, range } = this.#replica
    if (laterChanges === 0) activeCopies.sendHashes([store])
    else parts.host.transport.send(store, { type: 'copy-offer', range })
  }

  /** Sends the digests of the requested records, once they are synced. The sender repeats an ignored query. */
  answer(to: string, { number, after, ids }: RecordsQuery): void {
    const replica = this.#replica
    const { range, generation, activeCopies } = replica
    const { records, transport } = replica.parts.host
    // During a copy, the version vector does not describe the records.
    if (activeCopies.incoming !== undefined || this.#membersBeingAnswered.has(to)) return
    this.#membersBeingAnswered.add(to)
    const digestById = new Map(ids.map(id => [id, NO_RECORD]))
    walkPages(records, range, after, CHECKED_RECORDS_MAX, (heads, isLast) => {
      for (const head of heads) if (digestById.has(head.id)) digestById.set(head.id, this.#digestOf(head))
      if (!isLast && (heads.at(-1)?.id ?? '') < (ids.at(-1) ?? '')) return true
      const [vector, digests] = [replica.applied, [...digestById.values()]]
      records.afterSync(() => {
        this.#membersBeingAnswered.delete(to)
        if (generation === replica.generation && activeCopies.incoming === undefined)
          transport.send(to, { type: 'records-response', range, number, vector, digests })
      })
      return false
    })
  }

  #digestOf(head: RecordHead): number {
    return Math.max(NO_RECORD + 1, recordDigest(head, this.#replica.parts.host.records))
  }
}
