/**
 * Stores each slot's lease in a Redis hash, using the server's clock. Slots are allocated in order, so the first
 * missing hash marks the end of the list.
 */

import { META_KEY } from '../../../../engine/store/keys.ts'
import { readStoreIds } from '../../../../engine/store/meta.ts'
import { plainBytes } from '../../../../lib/bytes.ts'
import { MESH_KEY } from '../../../../protocols/membership/persistence.ts'
import type { Mailbox } from '../../../network/database/messages.ts'
import type { SlotHolder } from '../../../system/process-identity.ts'
import {
  type DatabaseSlots,
  type HeldSlot,
  type KnownSlot,
  LEASE_MS,
  type Renewal,
  type SlotClaim,
} from '../slots.ts'
import { RedisMessages } from './messages.ts'
import {
  ACQUIRE_SLOT_SCRIPT,
  PUBLISH_ADDRESSES_SCRIPT,
  READ_SLOT,
  RELEASE_SLOT_SCRIPT,
  RENEW_LEASE_SCRIPT,
  SWAP_SCRIPT,
  UPDATE_HOLDER,
} from './scripts.ts'
import type { Server } from './server.ts'

/** Number of slots read per round trip. */
const SLOTS_PER_READ = 4

type SlotReply = [
  isHeld: 0 | 1,
  isOfMesh: 0 | 1,
  epoch: Buffer,
  holder: Buffer,
  until: Buffer,
  addresses: Buffer,
  token: Buffer,
  silentMs: number,
  store: Buffer | null,
]

export class RedisSlots implements DatabaseSlots {
  readonly #server: Server

  constructor(server: Server) {
    this.#server = server
  }

  get name(): string {
    return this.#server.name
  }

  async held(count: number): Promise<HeldSlot[]> {
    return (await this.#readSlots(count)).flatMap((reply, at) => toHeldSlot(reply, at + 1) ?? [])
  }

  async all(): Promise<KnownSlot[]> {
    return (await this.#readSlots(Number.POSITIVE_INFINITY)).map((reply, at) => {
      const [, , epoch, holder] = reply
      const meta = reply[8]
      const ids = meta === null ? { store: undefined } : readStoreIds(plainBytes(meta))
      const held = toHeldSlot(reply, at + 1)
      const isAwaited = held === undefined && (JSON.parse(String(holder)) as SlotHolder).isAskedFor === true
      return { slot: at + 1, epoch: String(epoch), ...ids, held, isAwaited }
    })
  }

  async take(
    slot: number,
    { token, holder, dead, asMesh, isReclaim }: SlotClaim,
  ): Promise<string | undefined> {
    const keys = [this.#server.key(slot, 'holder')]
    // The grace period after a failover protects the real holder, so that holder does not wait for it.
    const args = [
      LEASE_MS,
      token,
      JSON.stringify(holder),
      dead,
      asMesh ? '[]' : '',
      isReclaim ? 'reclaim' : '',
    ]
    const epoch = await this.#server.runWithPrimary<Buffer | null>(
      ACQUIRE_SLOT_SCRIPT,
      keys,
      args,
      'replicated',
    )
    return epoch === null ? undefined : String(epoch)
  }

  async renew(slot: number, token: string, withSlots: boolean): Promise<Renewal | undefined> {
    const renewed = await this.#renew(slot, token, '')
    return renewed && { mark: renewed.mark, slots: withSlots ? await this.all() : undefined }
  }

  async raiseEpoch(slot: number, token: string): Promise<string | undefined> {
    return (await this.#renew(slot, token, 'raise'))?.epoch
  }

  async release(slot: number, token: string): Promise<void> {
    await this.#server.run(RELEASE_SLOT_SCRIPT, [this.#server.key(slot, 'holder')], [token])
  }

  async requestHandover({ slot, epoch, holder }: HeldSlot): Promise<void> {
    const updatedHolder = JSON.stringify({ ...holder, isAskedFor: true })
    await this.#server.run(UPDATE_HOLDER, [this.#server.key(slot, 'holder')], [epoch, updatedHolder])
  }

  async announce(slot: number, token: string, addresses: readonly string[]): Promise<void> {
    await this.#server.run(
      PUBLISH_ADDRESSES_SCRIPT,
      [this.#server.key(slot, 'holder')],
      [token, JSON.stringify(addresses)],
    )
  }

  async isBootstrapped(slots: 'all' | 'held'): Promise<boolean> {
    const all = await this.#readSlots(Number.POSITIVE_INFINITY)
    return all.some(([isHeld, isOfMesh]) => isOfMesh === 1 && (slots === 'all' || isHeld === 1))
  }

  async announceWaiting(): Promise<void> {
    await this.#server.command('SET', [this.#server.key('mesh', 'awaited'), 1, 'PX', LEASE_MS])
  }

  async hasWaitingNodes(): Promise<boolean> {
    return (await this.#server.command('EXISTS', [this.#server.key('mesh', 'awaited')])) === 1
  }

  async readMeshRecord(): Promise<string | undefined> {
    const access = await this.#server.command<Buffer | null>('GET', [this.#server.key('mesh', 'access')])
    return access === null ? undefined : String(access)
  }

  async swapMeshRecord(before: string | undefined, next: string): Promise<boolean> {
    const keys = [this.#server.key('mesh', 'access')]
    return (await this.#server.run(SWAP_SCRIPT, keys, [before ?? '', next], 'replicated')) === 1
  }

  /** Redis has no identity that survives a failover, so the operator must mark a copy (docs/databases/redis.md). */
  async identity(): Promise<undefined> {
    return undefined
  }

  async messages(token: string): Promise<Mailbox> {
    return new RedisMessages(this.#server, token)
  }

  async #renew(
    slot: number,
    token: string,
    how: 'raise' | '',
  ): Promise<{ epoch: string; mark: string } | undefined> {
    const keys = [this.#server.key(slot, 'holder'), this.#server.key(slot, 'values')]
    // After raising the epoch, the store acknowledges a failed write that the primary turns out to have.
    const confirmation = how === 'raise' ? 'replicated' : undefined
    const renewed = await this.#server.runWithPrimary<[Buffer, Buffer] | null>(
      RENEW_LEASE_SCRIPT,
      keys,
      [LEASE_MS, token, how],
      confirmation,
    )
    return renewed === null ? undefined : { epoch: String(renewed[0]), mark: String(renewed[1]) }
  }

  /** All slots that were ever taken, up to `count`. */
  async #readSlots(count: number): Promise<SlotReply[]> {
    const all: SlotReply[] = []
    for (;;) {
      const page = Array.from(
        { length: Math.min(SLOTS_PER_READ, count - all.length) },
        (_, at) => all.length + at + 1,
      )
      const reply = await Promise.all(
        page.map(slot =>
          this.#server.runWithPrimary<SlotReply | null>(
            READ_SLOT,
            [this.#server.key(slot, 'holder'), this.#server.key(slot, 'values')],
            [LEASE_MS, MESH_KEY, META_KEY],
          ),
        ),
      )
      const firstMissing = reply.indexOf(null)
      all.push(...(reply.slice(0, firstMissing === -1 ? undefined : firstMissing) as SlotReply[]))
      if (firstMissing !== -1 || all.length === count) return all
    }
  }
}

/** Returns undefined if the slot was released. */
function toHeldSlot(
  [isHeld, , epoch, holder, until, addresses, token, silentMs]: SlotReply,
  slot: number,
): HeldSlot | undefined {
  if (token.length === 0) return undefined
  return {
    slot,
    epoch: String(epoch),
    token: String(token),
    holder: JSON.parse(String(holder)) as SlotHolder,
    until: String(until),
    silentMs,
    renewedAt: Number(String(until)) - LEASE_MS,
    isOver: isHeld === 0,
    addresses: addresses.length === 0 ? undefined : (JSON.parse(String(addresses)) as readonly string[]),
  }
}
