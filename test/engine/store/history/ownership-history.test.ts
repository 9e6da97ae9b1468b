import { beforeEach, expect, test } from 'vitest'
import {
  LAST_OBSERVED_KEY,
  OwnershipHistory,
} from '../../../../src/engine/store/history/ownership-history.ts'
import type { StoreOp } from '../../../../src/ports/store.ts'

const MINUTE = 60_000
const DAY = 86_400_000

/** A minimal sorted key-value store. */
class Disk {
  readonly entries = new Map<string, Uint8Array>()

  write(ops: readonly StoreOp[]): void {
    for (const op of ops) if (op.type === 'put') this.entries.set(hex(op.key), op.value)
  }

  cursor({ gte, lt }: { readonly gte: Uint8Array; readonly lt: Uint8Array }) {
    const found = [...this.entries].filter(([key]) => key >= hex(gte) && key < hex(lt)).sort()
    return {
      next: async (max: number) =>
        found.splice(0, max).map(([key, value]) => [Buffer.from(key, 'hex'), value] as const),
      close: async () => undefined,
    }
  }

  async clear({ gte, lt }: { readonly gte: Uint8Array; readonly lt: Uint8Array }): Promise<void> {
    for (const key of this.entries.keys()) if (key >= hex(gte) && key < hex(lt)) this.entries.delete(key)
  }
}

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

let disk: Disk
let now: number

beforeEach(() => {
  disk = new Disk()
  now = 20_000 * DAY
})

function open(): OwnershipHistory {
  const owners = new OwnershipHistory(disk as never, () => now)
  owners.open(disk.entries.get(hex(LAST_OBSERVED_KEY)))
  return owners
}

test('past owners are known except for periods when this node was down', async () => {
  const from = now
  let owners = open()
  owners.recordOwners(4, range => (range < 2 ? 'a' : 'b'))
  now += 10 * MINUTE
  owners.recordOwners(4, range => (range === 3 ? undefined : 'b'))
  // These entries are still only in memory.
  expect(await owners.ownerAt(0, from + MINUTE)).toBe('a')
  expect(await owners.ownerAt(0, now)).toBe('b')
  expect(await owners.ownerAt(3, now)).toBeUndefined()
  expect(await owners.ownerAt(0, from - 1)).toBeUndefined()
  now += 5 * MINUTE
  disk.write(owners.takeOps())
  const seen = now

  now += 30 * MINUTE
  owners = open()
  owners.recordOwners(4, () => 'c')
  expect(await owners.ownerAt(1, from + MINUTE)).toBe('a')
  expect(await owners.ownerAt(1, seen - MINUTE)).toBe('b')
  expect(await owners.ownerAt(1, seen + MINUTE)).toBeUndefined()
  expect(await owners.ownerAt(1, now + MINUTE)).toBe('c')
})

test('ownership changes are capped per day, omitted ones are unknown, and current owners never expire', async () => {
  const owners = open()
  for (let i = 0; i < 300; i++, now += MINUTE) owners.recordOwners(1, () => `n${i}`)
  disk.write(owners.takeOps())
  expect([...disk.entries.keys()].filter(key => key !== hex(LAST_OBSERVED_KEY))).toHaveLength(200)
  expect(await owners.ownerAt(0, now - 290 * MINUTE)).toBe('n10')
  now += 2 * DAY
  owners.recordOwners(1, () => 'last')
  expect(await owners.ownerAt(0, now - 2 * DAY - 10 * MINUTE)).toBeUndefined()
  expect(await owners.ownerAt(0, now)).toBe('last')

  now += 40 * DAY
  await owners.expireBefore(now - 30 * DAY)
  disk.write(owners.takeOps())
  expect(disk.entries.size).toBeLessThan(5)
  expect(await open().ownerAt(0, now)).toBe('last')
})

test('snapshots expire on a node that restarts more than once a day', async () => {
  for (let boot = 0; boot < 100; boot++, now += DAY / 2) {
    const owners = open()
    owners.recordOwners(1, () => `n${boot}`)
    disk.write(owners.takeOps())
    await owners.expireBefore(now - 5 * DAY)
  }
  expect(disk.entries.size).toBeLessThan(15)
})
