/**
 * Stores each slot's lease in a Redis hash, using the server's clock. Slots are allocated in order, so the first
 * missing hash marks the end of the list.
 */

import { META_KEY } from '../../../../engine/store/keys.ts'
import { storeIn } from '../../../../engine/store/meta.ts'
import { plainBytes } from '../../../../lib/bytes.ts'
import { MESH_KEY } from '../../../../protocols/membership/persistence.ts'
import type { MessageBox } from '../../../network/database/messages.ts'
import type { Holder } from '../../../system/process-identity.ts'
import {
  type DatabaseSlots,
  type HeldSlot,
  isOfCopy,
  type KnownSlot,
  LEASE_MS,
  type Renewal,
  type Taker,
} from '../slots.ts'
import { RedisMessages } from './messages.ts'
import { ANNOUNCE, DESCRIBE, LOOK, RELEASE, RENEW, TAKE } from './scripts.ts'
import type { Server } from './server.ts'

/** Number of slots read per round trip. */
const PAGE = 4
const ACCESS = '{carillon:mesh}:access'
const AWAITED = '{carillon:mesh}:awaited'

type Looked = [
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
    return (await this.#look(count)).flatMap((looked, at) => heldIn(looked, at + 1) ?? [])
  }

  async all(): Promise<KnownSlot[]> {
    return (await this.#look(Number.POSITIVE_INFINITY)).map((looked, at) => {
      const [, , epoch, holder] = looked
      const meta = looked[8]
      const ids = meta === null ? { store: undefined } : storeIn(plainBytes(meta))
      const held = heldIn(looked, at + 1)
      const isAwaited = held === undefined && (JSON.parse(String(holder)) as Holder).isAskedFor === true
      return { slot: at + 1, epoch: String(epoch), ...ids, held, isAwaited }
    })
  }

  async take(slot: number, { token, holder, dead, asMesh }: Taker): Promise<string | undefined> {
    const epoch = await this.#server.run<Buffer | null>(
      TAKE,
      [holderKey(slot)],
      [LEASE_MS, token, JSON.stringify(holder), dead, asMesh ? '[]' : ''],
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
    await this.#server.run(RELEASE, [holderKey(slot)], [token])
  }

  async askFor({ slot, epoch, holder }: HeldSlot): Promise<void> {
    const asked = JSON.stringify({ ...holder, isAskedFor: true })
    await this.#server.run(DESCRIBE, [holderKey(slot)], [epoch, asked])
  }

  async announce(slot: number, token: string, addresses: readonly string[]): Promise<void> {
    await this.#server.run(ANNOUNCE, [holderKey(slot)], [token, JSON.stringify(addresses)])
  }

  async isFounded(slots: 'all' | 'held'): Promise<boolean> {
    const all = await this.#look(Number.POSITIVE_INFINITY)
    return all.some(([isHeld, isOfMesh]) => isOfMesh === 1 && (slots === 'all' || isHeld === 1))
  }

  async awaitMesh(): Promise<void> {
    await this.#server.command('SET', [AWAITED, 1, 'PX', LEASE_MS])
  }

  async isMeshAwaited(): Promise<boolean> {
    return (await this.#server.command('EXISTS', [AWAITED])) === 1
  }

  async access(): Promise<string | undefined> {
    const access = await this.#server.command<Buffer | null>('GET', [ACCESS])
    return access === null ? undefined : String(access)
  }

  /** Redis has no identity that reveals a copy, so the operator must mark one (see docs/databases/redis.md). */
  async isCopy(): Promise<boolean> {
    const kept = await this.access()
    return kept !== undefined && isOfCopy(kept)
  }

  async keepAccess(access: string): Promise<void> {
    await this.#server.command('SET', [ACCESS, access, 'NX'])
  }

  async messages(token: string): Promise<MessageBox> {
    return new RedisMessages(this.#server, token)
  }

  async #renew(
    slot: number,
    token: string,
    how: 'raise' | '',
  ): Promise<{ epoch: string; mark: string } | undefined> {
    const keys = [holderKey(slot), valuesKey(slot)]
    const renewed = await this.#server.run<[Buffer, Buffer] | null>(RENEW, keys, [LEASE_MS, token, how])
    return renewed === null ? undefined : { epoch: String(renewed[0]), mark: String(renewed[1]) }
  }

  /** All slots that were ever taken, up to `count`. */
  async #look(count: number): Promise<Looked[]> {
    const all: Looked[] = []
    for (;;) {
      const page = Array.from({ length: Math.min(PAGE, count - all.length) }, (_, at) => all.length + at + 1)
      const looked = await Promise.all(
        page.map(slot =>
          this.#server.run<Looked | null>(
            LOOK,
            [holderKey(slot), valuesKey(slot)],
            [LEASE_MS, MESH_KEY, META_KEY],
          ),
        ),
      )
      const there = looked.indexOf(null)
      all.push(...(looked.slice(0, there === -1 ? undefined : there) as Looked[]))
      if (there !== -1 || all.length === count) return all
    }
  }
}

/** Returns undefined if the slot was released. */
function heldIn(
  [isHeld, , epoch, holder, until, addresses, token, silentMs]: Looked,
  slot: number,
): HeldSlot | undefined {
  if (token.length === 0) return undefined
  return {
    slot,
    epoch: String(epoch),
    token: String(token),
    holder: JSON.parse(String(holder)) as Holder,
    until: String(until),
    silentMs,
    isOver: isHeld === 0,
    addresses: addresses.length === 0 ? undefined : (JSON.parse(String(addresses)) as readonly string[]),
  }
}

/** Returns the key of a slot's lease. The hash tag keeps all of the slot's keys on one cluster shard. */
export function holderKey(slot: number): string {
  return `{carillon:${slot}}:holder`
}

export function valuesKey(slot: number): string {
  return `{carillon:${slot}}:values`
}
