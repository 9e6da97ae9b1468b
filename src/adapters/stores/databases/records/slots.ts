/**
 * Slots for databases without server-side scripts. Each slot has a JSON lease record that identifies its holder.
 *
 * Clocks are never compared. A process considers a lease expired after observing no renewal for a full lease period on
 * its own monotonic clock, while the database was responsive. A new process therefore always waits one period, even for
 * a long-dead holder. A wrong decision costs the holder its slot but loses no data, because the epoch fences its
 * writes.
 */

import { randomUUID } from 'node:crypto'
import { META_KEY } from '../../../../engine/store/keys.ts'
import { readStoreIds } from '../../../../engine/store/meta.ts'
import { utf8Of } from '../../../../lib/bytes.ts'
import { MESH_KEY } from '../../../../protocols/membership/persistence.ts'
import type { Mailbox } from '../../../network/database/messages.ts'
import type { SlotHolder } from '../../../system/process-identity.ts'
import { retryOnLostConnection } from '../database-server.ts'
import {
  type DatabaseSlots,
  type HeldSlot,
  type KnownSlot,
  LEASE_MS,
  type Renewal,
  type SlotClaim,
} from '../slots.ts'
import type { RecordName, Records, VersionedRecord } from './driver.ts'

const MESH_RECORD: RecordName = { kind: 'mesh', id: 1 }
/** A record that nodes update repeatedly while they wait for the mesh to bootstrap. */
const BOOTSTRAP_WAITERS_RECORD: RecordName = { kind: 'mesh', id: 2 }
/**
 * A query that takes this long counts as a database outage. The expiry countdown of every lease then restarts, because
 * other nodes' renewals may have been delayed too.
 */
const SLOW_QUERY_MS = 2000

interface LeaseRecord {
  readonly epoch: number
  /** The holder's token, which is absent after the slot is released. */
  readonly token?: string | undefined
  readonly holder: SlotHolder
  /** Changes with each renewal. Versions after 0.5.0 append the holder's time to the random value. */
  readonly until: string
  readonly addresses?: readonly string[] | undefined
}

/** Slot numbers by mailbox name. */
export type MailboxSlots = ReadonlyMap<string, number>

interface SlotContents {
  /** Reads a key from any slot, without holding it. */
  value(slot: number, key: Uint8Array): Promise<Uint8Array | undefined>
  messages(box: string, boxes: () => Promise<MailboxSlots>): Promise<Mailbox>
}

type MemberAndKeyIds = Pick<KnownSlot, 'store' | 'key'>

export class RecordSlots implements DatabaseSlots {
  readonly #driver: Records
  readonly #contents: SlotContents
  /** For each slot, the last observed renewal and when it was first seen (monotonic milliseconds). */
  readonly #observedRenewals = new Map<number, { readonly until: string; readonly since: number }>()
  #lastFailureAt = Number.NEGATIVE_INFINITY
  /** The lease records that this process last wrote, by slot. They save a read on each renewal. */
  readonly #lastWritten = new Map<number, VersionedRecord>()
  readonly #cachedIdsBySlot = new Map<
    number,
    { readonly epoch: number; readonly at: number; readonly ids: MemberAndKeyIds }
  >()
  #lastWaiterAnnouncement: { readonly version: string | undefined; readonly changedAt: number } | undefined

  constructor(driver: Records, contents: SlotContents) {
    this.#contents = contents
    this.#driver = driver
  }

  get name(): string {
    return this.#driver.name
  }

  async held(count: number): Promise<HeldSlot[]> {
    return (await this.#readLeases()).flatMap(({ slot, held }) => (slot <= count ? (held ?? []) : []))
  }

  all(): Promise<KnownSlot[]> {
    return this.#listSlots(0)
  }

  async take(slot: number, { token, holder, dead, asMesh }: SlotClaim): Promise<string | undefined> {
    const taken = await this.#updateLease(slot, (lease, queriedAt) => {
      // Finding our own token means that an earlier attempt succeeded but its response was lost.
      const isFree =
        lease?.token === undefined ||
        lease.token === token ||
        String(lease.epoch) === dead ||
        this.#msSinceRenewal(slot, lease, queriedAt) >= LEASE_MS
      if (!isFree) return undefined
      return {
        epoch: (lease?.epoch ?? 0) + 1,
        token,
        holder,
        until: renewalId(),
        addresses: asMesh ? [] : undefined,
      }
    })
    return taken && String(taken.epoch)
  }

  async renew(slot: number, token: string, withSlots: boolean): Promise<Renewal | undefined> {
    const renewal = (lease: LeaseRecord | undefined): LeaseRecord | undefined =>
      lease?.token === token ? { ...lease, until: renewalId() } : undefined
    // Renewals are not synced. A slow disk would delay the next renewal and make this node look dead.
    const renewed = await this.#updateLease(slot, renewal, true)
    return renewed && { mark: undefined, slots: withSlots ? await this.#listSlots(LEASE_MS) : undefined }
  }

  async raiseEpoch(slot: number, token: string): Promise<string | undefined> {
    const raised = await this.#updateOwnLease(slot, token, ({ epoch }) => ({
      epoch: epoch + 1,
      until: renewalId(),
    }))
    return raised && String(raised.epoch)
  }

  async release(slot: number, token: string): Promise<void> {
    await this.#updateOwnLease(slot, token, () => ({ token: undefined, addresses: undefined }))
  }

  async requestHandover({ slot, epoch, holder }: HeldSlot): Promise<void> {
    await this.#updateLease(slot, lease =>
      lease?.epoch === Number(epoch) ? { ...lease, holder: { ...holder, isAskedFor: true } } : undefined,
    )
  }

  async announce(slot: number, token: string, addresses: readonly string[]): Promise<void> {
    await this.#updateOwnLease(slot, token, () => ({ addresses }))
  }

  async isBootstrapped(slots: 'all' | 'held'): Promise<boolean> {
    for (const { slot, held } of await this.#readLeases())
      if (
        (slots === 'all' || held?.isOver === false) &&
        (await this.#readSlotValue(slot, MESH_KEY)) !== undefined
      )
        return true
    return false
  }

  async announceWaiting(): Promise<void> {
    // A failed swap is fine, because it means that another waiting node has updated the record.
    await this.#query(async () =>
      this.#driver.swap(
        BOOTSTRAP_WAITERS_RECORD,
        (await this.#driver.record(BOOTSTRAP_WAITERS_RECORD))?.version,
        recordOf(''),
      ),
    )
  }

  async hasWaitingNodes(): Promise<boolean> {
    const version = (await this.#query(() => this.#driver.record(BOOTSTRAP_WAITERS_RECORD)))?.version
    this.#lastWaiterAnnouncement ??= { version, changedAt: Number.NEGATIVE_INFINITY }
    if (version !== this.#lastWaiterAnnouncement.version)
      this.#lastWaiterAnnouncement = { version, changedAt: performance.now() }
    return performance.now() - this.#lastWaiterAnnouncement.changedAt < LEASE_MS
  }

  identity(): Promise<string | undefined> {
    return this.#query(async () => this.#driver.home?.())
  }

  async readMeshRecord(): Promise<string | undefined> {
    const record = await this.#query(() => this.#driver.record(MESH_RECORD))
    return record && utf8Of(record.body)
  }

  swapMeshRecord(before: string | undefined, next: string): Promise<boolean> {
    return this.#query(async () => {
      const stored = await this.#driver.record(MESH_RECORD)
      if ((stored && utf8Of(stored.body)) !== before) return false
      return this.#driver.swap(MESH_RECORD, stored?.version, recordOf(next))
    })
  }

  async messages(token: string): Promise<Mailbox> {
    const boxes = async (): Promise<MailboxSlots> =>
      new Map(
        (await this.#readLeases()).flatMap(({ slot, held }) =>
          held === undefined ? [] : [[held.token, slot]],
        ),
      )
    return this.#contents.messages(token, boxes)
  }

  /** Lists all slots. Member IDs rarely change within an epoch, so they are cached for `maxAgeMs`. */
  async #listSlots(maxAgeMs: number): Promise<KnownSlot[]> {
    const known = (await this.#readLeases()).map(async ({ slot, lease: { epoch, holder }, held }) => {
      const at = performance.now()
      let stored = this.#cachedIdsBySlot.get(slot)
      if (stored?.epoch !== epoch || stored.ids.store === undefined || at - stored.at >= maxAgeMs) {
        const meta = await this.#readSlotValue(slot, META_KEY)
        stored = { epoch, at, ids: meta === undefined ? { store: undefined } : readStoreIds(meta) }
        this.#cachedIdsBySlot.set(slot, stored)
      }
      const isAwaited = held === undefined && holder.isAskedFor === true
      return { slot, epoch: String(epoch), ...stored.ids, held, isAwaited }
    })
    return Promise.all(known)
  }

  async #readLeases(): Promise<Array<{ slot: number; lease: LeaseRecord; held: HeldSlot | undefined }>> {
    const queriedAt = performance.now()
    const records = [...(await this.#query(() => this.#driver.leases()))].sort(([a], [b]) => a - b)
    return records.map(([slot, record]) => {
      const lease = parseLease(record)
      const { epoch, token, holder, until, addresses } = lease
      if (token === undefined) return { slot, lease, held: undefined }
      const silentMs = this.#msSinceRenewal(slot, lease, queriedAt)
      const isOver = silentMs >= LEASE_MS
      const renewedAt = Number(until.split(' ')[1]) || undefined
      return {
        slot,
        lease,
        held: { slot, epoch: String(epoch), token, holder, until, silentMs, renewedAt, isOver, addresses },
      }
    })
  }

  /** Returns how long a lease has gone unrenewed, according to a read that started at `queriedAt`. */
  #msSinceRenewal(slot: number, { until }: LeaseRecord, queriedAt: number): number {
    let seen = this.#observedRenewals.get(slot)
    if (seen?.until !== until) {
      seen = { until, since: performance.now() }
      this.#observedRenewals.set(slot, seen)
    }
    return Math.max(0, queriedAt - Math.max(seen.since, this.#lastFailureAt))
  }

  #updateOwnLease(
    slot: number,
    token: string,
    change: (lease: LeaseRecord) => Partial<LeaseRecord>,
  ): Promise<LeaseRecord | undefined> {
    return this.#updateLease(slot, lease =>
      lease?.token === token ? { ...lease, ...change(lease) } : undefined,
    )
  }

  /** Updates a lease in a compare-and-set loop. Resolves to the new record, or to undefined if `change` declines. */
  #updateLease(
    slot: number,
    change: (lease: LeaseRecord | undefined, queriedAt: number) => LeaseRecord | undefined,
    mayBeLost = false,
  ): Promise<LeaseRecord | undefined> {
    const name: RecordName = { kind: 'lease', id: slot }
    return this.#query(async () => {
      for (;;) {
        const queriedAt = performance.now()
        const own = this.#lastWritten.get(slot)
        this.#lastWritten.delete(slot)
        const record = own ?? (await this.#driver.record(name))
        const next = change(record && parseLease(record), queriedAt)
        if (next === undefined && own === undefined) return undefined
        if (next === undefined) continue
        const set = { ...recordOf(JSON.stringify(next)), mayBeLost }
        if (!(await this.#driver.swap(name, record?.version, set))) continue
        this.#lastWritten.set(slot, set)
        return next
      }
    })
  }

  #readSlotValue(slot: number, key: Uint8Array): Promise<Uint8Array | undefined> {
    return this.#query(() => this.#contents.value(slot, key))
  }

  #query<T>(query: () => Promise<T>): Promise<T> {
    return retryOnLostConnection(async () => {
      const from = performance.now()
      let isHealthy = false
      try {
        const result = await query()
        isHealthy = performance.now() - from < SLOW_QUERY_MS
        return result
      } finally {
        if (!isHealthy) this.#lastFailureAt = performance.now()
      }
    })
  }
}

function recordOf(text: string): VersionedRecord {
  return { version: randomUUID(), body: Buffer.from(text) }
}

function parseLease({ body }: VersionedRecord): LeaseRecord {
  return JSON.parse(utf8Of(body)) as LeaseRecord
}

function renewalId(): string {
  return `${randomUUID()} ${Date.now()}`
}
