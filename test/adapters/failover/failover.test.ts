/** Tests which slots are taken over, and by which node. See test/node/databases/failover.long.test.ts for real processes. */

import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest'
import { Failover, isSlotAbandoned, takeoverRankOf } from '../../../src/adapters/failover/failover.ts'
import type { HeldSlot, KnownSlot } from '../../../src/adapters/stores/databases/slots.ts'
import { type SlotHolder, thisProcess } from '../../../src/adapters/system/process-identity.ts'
import type { MemberView } from '../../../src/protocols/membership/view.ts'
import { isLinux } from '../../support/platform.ts'

const ELSEWHERE: SlotHolder = { ...thisProcess(), machine: 'another machine' }

function held(changes: Partial<HeldSlot> = {}): HeldSlot {
  const known = { slot: 1, epoch: '1', token: 'a', until: '', addresses: ['10.0.0.1:7400'] }
  return { ...known, silentMs: 500, isOver: false, holder: ELSEWHERE, ...changes }
}

const STEADY = { isSteady: true, isAway: true, wasSeenLive: true }
const LIVE = { ...STEADY, isAway: false }

test.runIf(isLinux)('a slot is abandoned if it was released or its local process has exited', () => {
  const unsure = { isSteady: false, isAway: false, wasSeenLive: false }
  expect(isSlotAbandoned(undefined, unsure)).toBe(true)
  expect(isSlotAbandoned(held(), STEADY)).toBe(false)
  expect(isSlotAbandoned(held({ holder: thisProcess() }), STEADY)).toBe(false)
  expect(isSlotAbandoned(held({ holder: { ...thisProcess(), pid: 2 ** 30 } }), unsure)).toBe(true)
  expect(
    isSlotAbandoned(held({ holder: { ...thisProcess(), start: 'of another' }, silentMs: 2000 }), unsure),
  ).toBe(true)
})

test("a remote slot is abandoned if its lease renewals stop while this node's renewals succeed", () => {
  expect(isSlotAbandoned(held({ silentMs: 2000 }), STEADY)).toBe(true)
  expect(isSlotAbandoned(held({ isOver: true, silentMs: 6000 }), STEADY)).toBe(true)
  // The database was unreachable until just now, so no node could renew its lease.
  expect(isSlotAbandoned(held({ isOver: true, silentMs: 6000 }), { ...STEADY, isSteady: false })).toBe(false)
})

test('a node that is reachable by TCP keeps its slot while it cannot reach the database', () => {
  expect(isSlotAbandoned(held({ isOver: true, silentMs: 60_000 }), LIVE)).toBe(false)
})

test('a node that communicates through the database keeps its slot until its lease expires', () => {
  const addresses = ['database:1']
  expect(isSlotAbandoned(held({ addresses, silentMs: 4000 }), STEADY)).toBe(false)
  expect(isSlotAbandoned(held({ addresses, silentMs: 6000, isOver: true }), LIVE)).toBe(true)
})

test('a starting node without an address keeps its slot until its lease expires', () => {
  expect(isSlotAbandoned(held({ addresses: [], silentMs: 2000 }), STEADY)).toBe(false)
  expect(isSlotAbandoned(held({ addresses: [], silentMs: 6000, isOver: true }), STEADY)).toBe(true)
})

test('takeover candidates are ranked by fewest slots, then by lowest slot number', () => {
  const by = (machine: string): SlotHolder => ({ ...ELSEWHERE, machine })
  const slots = (...holders: Array<SlotHolder | undefined>): KnownSlot[] =>
    holders.map((holder, i) => ({
      ...{ slot: i + 1, epoch: '1', store: `${i}` },
      held: holder && held({ slot: i + 1, holder }),
    }))
  const ranks = (known: readonly KnownSlot[]): number[] =>
    ['a', 'b', 'c'].map(each => takeoverRankOf(by(each), known))
  expect(ranks(slots(by('a'), by('b'), by('c'), undefined))).toEqual([0, 1, 2])
  expect(ranks(slots(by('a'), by('b'), by('c'), by('a')))).toEqual([2, 0, 1])
  expect(ranks(slots(by('a'), by('a'), by('c'), by('b')))).toEqual([2, 1, 0])
  // Process a has released its own slot, so it will take no other.
  expect(ranks(slots(undefined, { ...by('a'), isStandIn: true }, by('b'), by('c'))).slice(1)).toEqual([0, 1])
})

describe('a node in slot 1 with a peer in slot 2', () => {
  let slots: KnownSlot[]
  let taken: number[]
  let stopped: number[]
  let lines: string[]
  let state: 'live' | 'away'
  let connectedSince: number
  let polls = 0
  let failover: Failover
  const known = (slot: number, epoch: number, more: Partial<KnownSlot> = {}): KnownSlot => ({
    ...{ slot, epoch: String(epoch), store: `store ${slot}` },
    held: held({ slot, epoch: String(epoch), holder: slot === 1 ? thisProcess() : ELSEWHERE }),
    ...more,
  })

  beforeEach(async () => {
    vi.useFakeTimers({
      toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'performance'],
    })
    ;[slots, taken, stopped, lines, state] = [[known(1, 5), known(2, 5)], [], [], [], 'live']
    connectedSince = 0
    const stores = () =>
      [1, 2].map(slot => ({
        store: `store ${slot}`,
        node: `node-${slot}`,
        state: slot === 1 ? 'live' : state,
      }))
    failover = new Failover({
      shared: {
        ...{ slot: 1, isSteady: true },
        slots: async () => {
          polls++
          return slots
        },
        get connectedSince() {
          return connectedSince
        },
        watchSlots: watcher => {
          const timer = setInterval(() => watcher(slots, performance.now()), 500)
          return () => clearInterval(timer)
        },
      },
      view: () => ({ isKeptOnce: true, stores: stores() }) as unknown as MemberView,
      log: line => lines.push(line),
      start: async ({ known: { slot } }) => {
        taken.push(slot)
        return { ended: new Promise(() => undefined), stop: async () => stopped.push(slot) }
      },
    })
    await vi.advanceTimersByTimeAsync(2010)
  })

  afterEach(async () => {
    await failover.stop()
    vi.useRealTimers()
  })

  async function shown(changed: KnownSlot, forMs: number): Promise<void> {
    slots = slots.with(changed.slot - 1, changed)
    await vi.advanceTimersByTimeAsync(forMs)
  }

  test('silently takes over a released slot and returns it on request', async () => {
    state = 'away'
    failover.viewChanged()
    await vi.advanceTimersByTimeAsync(50)
    await shown(known(2, 5, { held: undefined }), 30)
    expect([taken, stopped, lines]).toEqual([[2], [], []])
    await shown(known(2, 6, { held: held({ holder: { ...thisProcess(), isAskedFor: true } }) }), 500)
    expect(stopped).toEqual([2])
  })

  test('takes over from a crashed peer and logs the crash', async () => {
    await shown(known(2, 5, { held: held({ addresses: ['database:2'], isOver: true }) }), 500)
    expect([taken, lines]).toEqual([[2], [expect.stringContaining('stopped without a graceful shutdown')]])
  })

  test('waits longer for a holder that was never reachable than for one that became unreachable', async () => {
    state = 'away'
    await shown(known(2, 6, { held: held({ token: 'next', silentMs: 3000 }) }), 1000)
    expect(taken).toEqual([])
    state = 'live'
    await vi.advanceTimersByTimeAsync(500)
    state = 'away'
    await vi.advanceTimersByTimeAsync(500)
    expect(taken).toEqual([2])
  })

  /** Returns the peer's slot. The next listing follows 490 ms after the first call in a test. */
  const renewed = (until: string, silentMs: number, isDisconnected: boolean, address = 'database:2') =>
    known(2, 5, { held: held({ addresses: [address], until, silentMs }), isDisconnected })

  test('takes over from a disconnected peer after the grace period', async () => {
    await shown(renewed('1', 700, true), 980)
    expect(taken).toEqual([])
    await vi.advanceTimersByTimeAsync(20)
    expect(taken).toEqual([2])
  })

  test('notices a disconnected peer sooner if a call to it is overdue', async () => {
    await shown(renewed('1', 0, false), 500)
    failover.callForwarded('node-2', { inFlight: true })
    await shown(renewed('1', 700, true), 590)
    expect(taken).toEqual([])
    await vi.advanceTimersByTimeAsync(30)
    expect(taken).toEqual([2])
  })

  test('restarts the grace period whenever a disconnected peer renews', async () => {
    for (let renewal = 0; renewal < 10; renewal++) await shown(renewed(`${renewal}`, 700, true), 450)
    expect(taken).toEqual([])
  })

  test('waits until the renewal of a disconnected peer is overdue', async () => {
    await shown(renewed('1', 600, true), 2000)
    expect(taken).toEqual([])
  })

  test('ignores a disconnected peer that has not renewed since this node reconnected', async () => {
    await shown(renewed('1', 0, false), 500)
    connectedSince = performance.now()
    await shown(renewed('1', 700, true), 4000)
    expect(taken).toEqual([])
    await shown(renewed('2', 700, true), 1000)
    expect(taken).toEqual([2])
  })

  test('leaves a disconnected peer its slot while the peer is reachable by TCP', async () => {
    await shown(renewed('1', 700, true, '10.0.0.1:7400'), 2000)
    expect(taken).toEqual([])
    state = 'away'
    await vi.advanceTimersByTimeAsync(500)
    expect(taken).toEqual([2])
  })

  test('polls the slot of an unreachable peer only until the slot has a new holder', async () => {
    state = 'away'
    failover.viewChanged()
    const first = polls
    await vi.advanceTimersByTimeAsync(100)
    expect(polls - first).toBeGreaterThan(2)
    await shown(known(2, 6, { held: held({ token: 'of the successor' }) }), 40)
    const second = polls
    await vi.advanceTimersByTimeAsync(500)
    expect(polls).toBe(second)
  })

  test('leaves a requested slot to the requester until a timeout', async () => {
    await shown(known(2, 5, { held: undefined, isAwaited: true }), 1400)
    expect(taken).toEqual([])
    await vi.advanceTimersByTimeAsync(200)
    expect(taken).toEqual([2])
  })

  test('delays takeover after a database rollback and never takes over its own slot', async () => {
    await shown(known(1, 4, { held: undefined }), 0)
    await shown(known(2, 4, { held: undefined }), 9000)
    expect(taken).toEqual([])
    await vi.advanceTimersByTimeAsync(60_000)
    expect(taken).toEqual([2])
  })
})
