/**
 * Slots in a database without scripts: for each a record of JSON that says who holds it.
 *
 * No clock is compared with another one. A lease is over for a process that has seen it unrenewed for its whole length, on its own monotonic clock,
 * while the database answered. So a process that has just started waits for one lease, however long the holder has been dead. A wrong judgement costs
 * a holder its slot and no data: writes are turned away by their epoch.
 */

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { META_KEY } from '../../../../engine/store/keys.ts'
import { storeIn } from '../../../../engine/store/meta.ts'
import { utf8Of } from '../../../../lib/bytes.ts'
import { MESH_KEY } from '../../../../protocols/membership/persistence.ts'
import type { MessageBox } from '../../../network/database/messages.ts'
import type { Holder } from '../../../system/process-identity.ts'
import { unlessLost } from '../database-server.ts'
import {
  type DatabaseSlots,
  type HeldSlot,
  isOfCopy,
  type KnownSlot,
  keptAtHome,
  LEASE_MS,
  type Renewal,
  type Taker,
} from '../slots.ts'
import type { RecordName, Records, Versioned } from './driver.ts'

const ACCESS: RecordName = { kind: 'mesh', id: 1 }
/** Set again and again while a node waits for a mesh. */
const AWAITED: RecordName = { kind: 'mesh', id: 2 }
/** After an answer that took longer every holder has one lease to come back, as after an error: its renewals may have waited too. */
const SLOW_MS = 2000

interface LeaseRecord {
  readonly epoch: number
  /** Missing: it was released. */
  readonly token?: string | undefined
  readonly holder: Holder
  /** Another one with each renewal. */
  readonly until: string
  readonly addresses?: readonly string[] | undefined
}

/** The slot of each box of messages. */
export type Boxes = ReadonlyMap<string, number>

interface SlotContents {
  /** The value at a key of the store in any slot. */
  value(slot: number, key: Uint8Array): Promise<Uint8Array | undefined>
  messages(box: string, boxes: () => Promise<Boxes>): Promise<MessageBox>
}

type Ids = Pick<KnownSlot, 'store' | 'key'>

export class RecordSlots implements DatabaseSlots {
  readonly #driver: Records
  readonly #contents: SlotContents
  /** By slot: since when (monotonic ms) its lease is known to be unrenewed. */
  readonly #seen = new Map<number, { readonly until: string; readonly since: number }>()
  #troubleAt = Number.NEGATIVE_INFINITY
  /** By slot: the lease as this process has set it, which saves a renewal the read. */
  readonly #own = new Map<number, Versioned>()
  readonly #ids = new Map<number, { readonly epoch: number; readonly at: number; readonly ids: Ids }>()
  #awaited: { readonly version: string | undefined; readonly changedAt: number } | undefined

  constructor(driver: Records, contents: SlotContents) {
    this.#contents = contents
    this.#driver = driver
  }

  get name(): string {
    return this.#driver.name
  }

  async held(count: number): Promise<HeldSlot[]> {
    return (await this.#look()).flatMap(({ slot, held }) => (slot <= count ? (held ?? []) : []))
  }

  all(): Promise<KnownSlot[]> {
    return this.#all(0)
  }

  async take(slot: number, { token, holder, dead, asMesh }: Taker): Promise<string | undefined> {
    const taken = await this.#change(slot, (lease, askedAt) => {
      // Its own token: the answer was lost.
      const isFree =
        lease?.token === undefined ||
        lease.token === token ||
        String(lease.epoch) === dead ||
        this.#silentMs(slot, lease, askedAt) >= LEASE_MS
      if (!isFree) return undefined
      return {
        epoch: (lease?.epoch ?? 0) + 1,
        token,
        holder,
        until: randomUUID(),
        addresses: asMesh ? [] : undefined,
      }
    })
    return taken && String(taken.epoch)
  }

  async renew(slot: number, token: string, withSlots: boolean): Promise<Renewal | undefined> {
    const renewal = (lease: LeaseRecord | undefined): LeaseRecord | undefined =>
      lease?.token === token ? { ...lease, until: randomUUID() } : undefined
    // It is not synced: slow disks would hold up the next one, while others read at once that none has come.
    const renewed = await this.#change(slot, renewal, true)
    return renewed && { mark: undefined, slots: withSlots ? await this.#all(LEASE_MS) : undefined }
  }

  async raiseEpoch(slot: number, token: string): Promise<string | undefined> {
    const raised = await this.#changeOwn(slot, token, ({ epoch }) => ({
      epoch: epoch + 1,
      until: randomUUID(),
    }))
    return raised && String(raised.epoch)
  }

  async release(slot: number, token: string): Promise<void> {
    await this.#changeOwn(slot, token, () => ({ token: undefined, addresses: undefined }))
  }

  async askFor({ slot, epoch, holder }: HeldSlot): Promise<void> {
    await this.#change(slot, lease =>
      lease?.epoch === Number(epoch) ? { ...lease, holder: { ...holder, isAskedFor: true } } : undefined,
    )
  }

  async announce(slot: number, token: string, addresses: readonly string[]): Promise<void> {
    await this.#changeOwn(slot, token, () => ({ addresses }))
  }

  async isFounded(slots: 'all' | 'held'): Promise<boolean> {
    for (const { slot, held } of await this.#look())
      if ((slots === 'all' || held?.isOver === false) && (await this.#stored(slot, MESH_KEY)) !== undefined)
        return true
    return false
  }

  async awaitMesh(): Promise<void> {
    // If another node was faster, that one has said it.
    await this.#ask(async () =>
      this.#driver.swap(AWAITED, (await this.#driver.record(AWAITED))?.version, recordOf('')),
    )
  }

  async isMeshAwaited(): Promise<boolean> {
    const version = (await this.#ask(() => this.#driver.record(AWAITED)))?.version
    this.#awaited ??= { version, changedAt: Number.NEGATIVE_INFINITY }
    if (version !== this.#awaited.version) this.#awaited = { version, changedAt: performance.now() }
    return performance.now() - this.#awaited.changedAt < LEASE_MS
  }

  async access(): Promise<string | undefined> {
    const record = await this.#ask(() => this.#driver.record(ACCESS))
    if (record === undefined) return undefined
    const kept = utf8Of(record.body)
    const home = await this.#home()
    const here = home === undefined ? undefined : keptAtHome(kept, home)
    if (here === undefined) return kept
    if (isOfCopy(here)) {
      // Until then the nodes of the original seem to hold their slots.
      await this.#look()
      await sleep(LEASE_MS)
    }
    await this.#ask(() => this.#driver.swap(ACCESS, record.version, recordOf(here)))
    return this.access()
  }

  async isCopy(): Promise<boolean> {
    const kept = await this.access()
    if (kept !== undefined) return isOfCopy(kept)
    // Its nodes were given a secret: only the home is kept.
    await this.keepAccess(JSON.stringify({ home: await this.#home() }))
    return false
  }

  keepAccess(access: string): Promise<void> {
    return this.#ask(async () => {
      for (;;) {
        const kept = await this.#driver.record(ACCESS)
        if (kept !== undefined && 'secrets' in JSON.parse(utf8Of(kept.body))) return
        if (await this.#driver.swap(ACCESS, kept?.version, recordOf(access))) return
      }
    })
  }

  async messages(token: string): Promise<MessageBox> {
    const boxes = async (): Promise<Boxes> =>
      new Map(
        (await this.#look()).flatMap(({ slot, held }) => (held === undefined ? [] : [[held.token, slot]])),
      )
    return this.#contents.messages(token, boxes)
  }

  /** `agedMs`: how old the id of a store may be. It seldom changes while one holder has the slot. */
  async #all(agedMs: number): Promise<KnownSlot[]> {
    const known = (await this.#look()).map(async ({ slot, lease: { epoch, holder }, held }) => {
      const at = performance.now()
      let kept = this.#ids.get(slot)
      if (kept?.epoch !== epoch || kept.ids.store === undefined || at - kept.at >= agedMs) {
        const meta = await this.#stored(slot, META_KEY)
        kept = { epoch, at, ids: meta === undefined ? { store: undefined } : storeIn(meta) }
        this.#ids.set(slot, kept)
      }
      const isAwaited = held === undefined && holder.isAskedFor === true
      return { slot, epoch: String(epoch), ...kept.ids, held, isAwaited }
    })
    return Promise.all(known)
  }

  async #look(): Promise<Array<{ slot: number; lease: LeaseRecord; held: HeldSlot | undefined }>> {
    const askedAt = performance.now()
    const records = [...(await this.#ask(() => this.#driver.leases()))].sort(([a], [b]) => a - b)
    return records.map(([slot, record]) => {
      const lease = leaseIn(record)
      const { epoch, token, holder, until, addresses } = lease
      if (token === undefined) return { slot, lease, held: undefined }
      const silentMs = this.#silentMs(slot, lease, askedAt)
      const isOver = silentMs >= LEASE_MS
      return {
        slot,
        lease,
        held: { slot, epoch: String(epoch), token, holder, until, silentMs, isOver, addresses },
      }
    })
  }

  /** Of a lease that was just read, and asked for at `askedAt`. */
  #silentMs(slot: number, { until }: LeaseRecord, askedAt: number): number {
    let seen = this.#seen.get(slot)
    if (seen?.until !== until) {
      seen = { until, since: performance.now() }
      this.#seen.set(slot, seen)
    }
    return Math.max(0, askedAt - Math.max(seen.since, this.#troubleAt))
  }

  #changeOwn(
    slot: number,
    token: string,
    change: (lease: LeaseRecord) => Partial<LeaseRecord>,
  ): Promise<LeaseRecord | undefined> {
    return this.#change(slot, lease => (lease?.token === token ? { ...lease, ...change(lease) } : undefined))
  }

  /** Resolves to what was set; to undefined if `change` leaves what is there. */
  #change(
    slot: number,
    change: (lease: LeaseRecord | undefined, askedAt: number) => LeaseRecord | undefined,
    mayBeLost = false,
  ): Promise<LeaseRecord | undefined> {
    const name: RecordName = { kind: 'lease', id: slot }
    return this.#ask(async () => {
      for (;;) {
        const askedAt = performance.now()
        const own = this.#own.get(slot)
        this.#own.delete(slot)
        const record = own ?? (await this.#driver.record(name))
        const next = change(record && leaseIn(record), askedAt)
        if (next === undefined && own === undefined) return undefined
        if (next === undefined) continue
        const set = { ...recordOf(JSON.stringify(next)), mayBeLost }
        if (!(await this.#driver.swap(name, record?.version, set))) continue
        this.#own.set(slot, set)
        return next
      }
    })
  }

  #stored(slot: number, key: Uint8Array): Promise<Uint8Array | undefined> {
    return this.#ask(() => this.#contents.value(slot, key))
  }

  #home(): Promise<string | undefined> {
    return this.#ask(async () => this.#driver.home?.())
  }

  #ask<T>(ask: () => Promise<T>): Promise<T> {
    return unlessLost(async () => {
      const from = performance.now()
      let isWell = false
      try {
        const answer = await ask()
        isWell = performance.now() - from < SLOW_MS
        return answer
      } finally {
        if (!isWell) this.#troubleAt = performance.now()
      }
    })
  }
}

function recordOf(text: string): Versioned {
  return { version: randomUUID(), body: Buffer.from(text) }
}

function leaseIn({ body }: Versioned): LeaseRecord {
  return JSON.parse(utf8Of(body)) as LeaseRecord
}
