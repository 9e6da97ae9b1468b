/**
 * A new member is in the view before it has connected to every other member. Its ranges must keep their owners meanwhile
 * (docs/internals/replication.md, rules 4 and 6).
 */

import { expect, test } from 'vitest'
import { ReplicationFixture } from './fixture.ts'

const RANGES = Array.from({ length: 32 }, (_, range) => range)

/** Admits a member that has no connection to one of the three others until `connect` is called. All four stay live. */
function withConnectingMember() {
  const bed = new ReplicationFixture({ ranges: RANGES.length }, { unsureAfterStartMs: 5000 })
  const [founder, other] = bed.world.runningMembers()
  bed.pass(bed.world.protocol.unsureAfterStartMs)
  const pair = [bed.world.admit(founder), other]
  const [newcomer, unconnected] = pair.map(({ disk }) => disk.store)
  const missing = new Set([`${newcomer} ${unconnected}`, `${unconnected} ${newcomer}`])
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message) => {
    if (!missing.has(`${from} ${to}`)) send(from, to, message)
  }
  for (const { process, disk } of pair) process.isConnected = store => !missing.has(`${disk.store} ${store}`)
  return { bed, newcomer, unconnected, connect: () => missing.clear() }
}

/** Returns the longest time for which each range had no owner. */
function ownerlessMs(bed: ReplicationFixture, ms: number): number[] {
  const ownedAt = RANGES.map(() => 0)
  const longest = RANGES.map(() => 0)
  for (let now = 10; now <= ms; now += 10) {
    bed.pass(10)
    for (const range of RANGES) {
      expect(bed.armed(range).length).toBeLessThanOrEqual(1)
      if (bed.armed(range).length === 1) ownedAt[range] = now
      longest[range] = Math.max(longest[range], now - ownedAt[range])
    }
  }
  return longest
}

const rangesOf = (bed: ReplicationFixture, store: string) =>
  RANGES.filter(range => bed.armed(range).includes(store))

test('a new member takes over its ranges only after it has connected to all members', () => {
  const { bed, newcomer, connect } = withConnectingMember()
  const preferred = RANGES.filter(
    range => bed.site(newcomer).process?.replication.view.list(range)[0] === newcomer,
  )
  bed.pass(300)
  expect(Math.max(...ownerlessMs(bed, 1500))).toBeLessThan(300)
  expect(rangesOf(bed, newcomer)).toEqual([])
  connect()
  expect(Math.max(...ownerlessMs(bed, 3000))).toBeLessThan(300)
  expect(preferred.length).toBeGreaterThan(0)
  expect(rangesOf(bed, newcomer)).toEqual(preferred)
})

test('a replica that replaces the owner does not wait for a new member that is still connecting', () => {
  const { bed, unconnected } = withConnectingMember()
  const before = rangesOf(bed, unconnected)
  const longest = ownerlessMs(bed, 1500)
  const acquired = rangesOf(bed, unconnected).filter(range => !before.includes(range))
  expect(acquired.length).toBeGreaterThan(0)
  expect(Math.max(...acquired.map(range => longest[range]))).toBeLessThan(300)
})

test('a new member becomes ready if one connection stays broken', () => {
  const { bed, newcomer } = withConnectingMember()
  bed.pass(bed.world.protocol.unsureAfterStartMs + 2000)
  const replicas = [...(bed.site(newcomer).process?.replication.replicas() ?? [])]
  expect(replicas.some(({ ready }) => ready)).toBe(true)
})
