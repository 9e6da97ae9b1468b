/**
 * The sorted list of an overflow (backlog-overflow.ts). Each queue entry follows the hash of its tenant, so a tenant's
 * entries are adjacent and in due order. Each entry has the time since which its task has been queued as its tag.
 */

import { hashText } from '../../../model/task/ids/derived-ids.ts'
import { type ByteString, SortedList, type SortedLists } from '../../store/sorted-lists.ts'

/** The number of a tenant's entries. It is undefined until the store has been read, and exact from then on. */
interface TenantCount {
  value: number | undefined
  holders: number
  read: Promise<void> | undefined
}

export const HASH_BYTES = 12
/** A lower count is forgotten after use, because reading it again is cheap. */
const KEPT_COUNT_MIN = 256

export class OverflowList extends SortedList {
  override readonly prefixLength: number = HASH_BYTES
  readonly #lists: SortedLists
  readonly #salt: string
  readonly #counts = new Map<ByteString, TenantCount>()
  #last: { readonly tenant: string; readonly hash: ByteString } | undefined

  constructor(lists: SortedLists, salt: string, resized: (by: number) => void) {
    super(resized)
    this.#lists = lists
    this.#salt = salt
  }

  /** The hash keeps the tenant's name out of the keys, which a store does not encrypt. */
  hashOf(tenant: string): ByteString {
    if (this.#last?.tenant !== tenant) {
      const hex = hashText(`${this.#salt}\0${tenant}`)
      this.#last = { tenant, hash: Buffer.from(hex, 'hex').toString('latin1', 0, HASH_BYTES) }
    }
    return this.#last.hash
  }

  /** Includes the tenant's stored entries only while its count is held. */
  countOf(hash: ByteString): number {
    return this.#counts.get(hash)?.value ?? this.rankOf(endOfTenant(hash)) - this.rankOf(hash)
  }

  /** Returns true if `holdCount` would start no read. */
  hasCount(hash: ByteString): boolean {
    return this.storedCount === 0 || this.#counts.has(hash)
  }

  /**
   * Keeps `countOf` exact until `releaseCount`. Returns a promise if the store must be read first. `isEmpty` promises
   * that the list has no entry of the tenant.
   */
  holdCount(hash: ByteString, isEmpty = false): Promise<void> | undefined {
    const count = this.#counts.get(hash) ?? { value: undefined, holders: 0, read: undefined }
    if (this.storedCount === 0 || isEmpty) count.value = this.countOf(hash)
    this.#counts.set(hash, count)
    count.holders++
    if (count.value !== undefined) return undefined
    count.read ??= new Promise(resolve =>
      this.#lists.countRange(this, hash, endOfTenant(hash), value => {
        count.value = value
        resolve()
      }),
    )
    return count.read
  }

  releaseCount(hash: ByteString): void {
    const count = this.#counts.get(hash) as TenantCount
    count.holders--
    this.#forgetIfLow(hash, count)
  }

  override entryCounted(entry: ByteString, by: 1 | -1): void {
    if (this.#counts.size === 0) return
    const hash = entry.slice(0, HASH_BYTES)
    const count = this.#counts.get(hash)
    if (count?.value === undefined) return
    count.value += by
    this.#forgetIfLow(hash, count)
  }

  #forgetIfLow(hash: ByteString, { holders, value = 0 }: TenantCount): void {
    if (holders === 0 && value < KEPT_COUNT_MIN) this.#counts.delete(hash)
  }
}

/** Returns a bound above all entries of the tenant. No sortable time begins with these bytes. */
export function endOfTenant(hash: ByteString): ByteString {
  return `${hash}\xff\xff`
}

export const END_OF_LIST: ByteString = endOfTenant('\xff'.repeat(HASH_BYTES))
