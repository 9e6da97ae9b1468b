/** Tests that idle, synchronized replicas send no digests and skip ticks. */

import { expect, test } from 'vitest'
import type { ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import { nextStaggeredTime } from '../../../src/protocols/replication/range/digests.ts'
import { TickSchedule } from '../../../src/protocols/replication/tick-schedule.ts'
import { ReplicationFixture } from './fixture.ts'

/** Counts the messages sent from now on, by type. */
function count(bed: ReplicationFixture): Map<ReplicationMessage['type'], number> {
  const counts = new Map<ReplicationMessage['type'], number>()
  bed.world.onSend = (_from, _to, { type }) => counts.set(type, (counts.get(type) ?? 0) + 1)
  return counts
}

test('replicas that are in sync exchange no digests', () => {
  const bed = new ReplicationFixture()
  bed.answered(bed.world.clients.call('create', 'task', undefined, { at: bed.inMs(60_000) }))
  bed.pass(3000)
  const counts = count(bed)
  bed.pass(4000)
  expect(counts.get('digest')).toBeUndefined()
})

test('a replica does not forward changes that are in flight from the owner', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.pass(3000)
  const senders = new Set<string>()
  bed.world.onSend = (from, _to, { type }) => void (type === 'append' && senders.add(from))
  for (let i = 0; i < 20; i++) {
    bed.world.network.clog(a, c, bed.world.agenda.now + 150)
    bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
    bed.pass(200)
  }
  expect([[...senders], bed.holders('t19').sort()]).toEqual([[a], [a, b, c].sort()])
})

test('a replica forwards changes that a busy owner cannot deliver', () => {
  const bed = new ReplicationFixture()
  const [a, , c] = [...bed.list()] as [string, string, string]
  bed.pass(3000)
  bed.world.network.clog(a, c, bed.world.agenda.now + 60_000)
  for (let i = 0; i < 12; i++) {
    bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
    bed.pass(200)
  }
  expect(bed.holders('t0')).toContain(c)
})

test.each([
  ['every message arrives', () => false, undefined],
  ["the owner's announcement is lost", ({ type }) => type === 'stable', expect.any(Number)],
])('replicas know that they are in sync after a change, if %s', (_, isLost, digests) => {
  const bed = new ReplicationFixture()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.pass(3000)
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message) => void (isLost(message) || send(from, to, message))
  const counts = count(bed)
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.pass(2500)
  expect(counts.get('digest')).toEqual(digests)
  counts.clear()
  // Two summaries would reveal a wrong belief.
  bed.pass(25_000)
  expect(counts.get('digest')).toBeUndefined()
  const replicas = [a, b, c].map(store => bed.site(store).process?.replication.replica(0))
  for (const replica of replicas) {
    for (const [store, peer] of replica?.peers ?? []) {
      expect(peer.reported?.equals(replica?.synced ?? peer.reported), store).toBe(true)
      expect(peer.active).toBe(store === a)
    }
  }
})

test("the owner's announcements do not replace a lost digest about readiness", () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.pass(3000)
  const send = bed.world.network.send.bind(bed.world.network)
  const change = (id: string): void => {
    bed.answered(bed.world.clients.call('create', id, a, { at: bed.inMs(60_000) }))
    bed.pass(600)
  }
  bed.world.network.send = (from, to, message) => void (message.type === 'digest' || send(from, to, message))
  bed.site(b).process?.replication.stepDown(true)
  change('first')
  const isReady = (): unknown => bed.site(c).process?.replication.replica(0)?.isReadyAt(b)
  expect(isReady()).toBe(true)
  bed.world.network.send = send
  for (const id of ['second', 'third', 'fourth', 'fifth']) change(id)
  expect(isReady()).toBe(false)
})

test('lost digests are resent in both directions', () => {
  const bed = new ReplicationFixture()
  const [a, b] = [...bed.list()] as [string, string]
  bed.pass(3000)
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message) => {
    if (!['digest', 'tail', 'stable'].includes(message.type)) send(from, to, message)
  }
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.pass(2000)
  const said = (of: string, store: string): boolean | undefined => {
    const replica = bed.site(of).process?.replication.replica(0)
    return replica?.peers.get(store)?.reported?.equals(replica.synced)
  }
  // The owner knows the replica's state from its confirmations, but the replica does not know the owner's.
  expect([said(a, b), said(b, a)]).toEqual([true, false])
  bed.world.network.send = send
  bed.pass(1500)
  expect([said(a, b), said(b, a)]).toEqual([true, true])
})

// Trace 50. A member joins a replica set and announces its readiness before a peer has the new view. The view change
// then resets that readiness at the peer. The peer must query again, or the two would permanently disagree about the
// owner.
test("a peer learns a new replica's readiness again after a late view change", () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.pass(3000)
  for (const of of [a, c]) {
    const replica = bed.site(of).process?.replication.replica(0)
    // Simulate a peer whose view lacked b when b announced its readiness.
    if (replica !== undefined) replica.list = replica.list.map(store => (store === b ? 'another' : store))
    replica?.viewChanged(bed.world.agenda.now)
    expect(replica?.isReadyAt(b)).toBe(false)
    bed.pass(2500)
    expect(replica?.isReadyAt(b)).toBe(true)
  }
})

test('replicas in sync exchange one summary, and fall back to digests when summaries differ', () => {
  const bed = new ReplicationFixture({ ranges: 4 }, { digestIdleMs: 1000 })
  const [a, b] = [...bed.list()] as [string, string]
  bed.answered(bed.world.clients.call('create', 'task', undefined, { at: bed.inMs(600_000) }))
  bed.pass(3000)
  const counts = count(bed)
  bed.pass(10_000)
  expect(counts.get('digest')).toBeUndefined()
  expect(counts.get('sync-summary')).toBeGreaterThanOrEqual(6 * 9)
  expect(counts.get('sync-summary')).toBeLessThanOrEqual(6 * 11)
  // Corrupt a's record of b's state while a still considers b in sync.
  const peer = bed.site(a).process?.replication.replica(0)?.peers.get(b)
  const heard = peer?.stateNumber as number
  if (peer !== undefined) peer.stateNumber = heard ^ 1
  bed.pass(4000)
  expect(counts.get('digest')).toBeGreaterThan(0)
  expect(peer?.stateNumber).toBe(heard)
  counts.clear()
  bed.pass(4000)
  expect(counts.get('digest')).toBeUndefined()
})

test('periodic work for many ranges is spread over the period', () => {
  const slots = Array.from({ length: 1000 }, (_, range) => nextStaggeredTime(5000, 10_000, range))
  for (const at of slots) {
    expect(at).toBeGreaterThan(5000)
    expect(at).toBeLessThanOrEqual(15_000)
  }
  for (let tenth = 0; tenth < 10; tenth++) {
    const from = 5000 + tenth * 1000
    expect(slots.filter(at => at > from && at <= from + 1000).length).toBeGreaterThan(80)
  }
  expect(nextStaggeredTime(nextStaggeredTime(0, 700, 3), 700, 3) - nextStaggeredTime(0, 700, 3)).toBeCloseTo(
    700,
  )
})

test('a tick visits woken items, and other items only when they are due', () => {
  const schedule = new TickSchedule<string>()
  const looked: string[] = []
  const tick = (now: number, at: number): string[] => {
    looked.length = 0
    schedule.tick(now, each => {
      looked.push(each)
      return at
    })
    return [...looked]
  }
  schedule.wake('a')
  expect(tick(0, Number.NEGATIVE_INFINITY)).toEqual(['a'])
  expect(tick(100, 1000)).toEqual(['a'])
  expect(tick(500, 0)).toEqual([])
  schedule.wake('a')
  expect(tick(600, 90_000)).toEqual(['a'])
  // The item's earlier deadline still causes one harmless visit.
  expect(tick(1000, 90_000)).toEqual(['a'])
  expect(tick(89_000, 0)).toEqual([])
  // Simulate a one-hour suspension.
  expect(tick(3_600_000, Number.POSITIVE_INFINITY)).toEqual(['a'])
  expect(tick(7_200_000, 0)).toEqual([])
})
