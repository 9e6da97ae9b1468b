/** Unit tests for local health, suspicion, probe order, the gossip queue, crash evidence and rollback detection. */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { CrashEvidence } from '../../../src/protocols/membership/crash-evidence.ts'
import { LocalHealth, ProbeOrder, sample } from '../../../src/protocols/membership/detector.ts'
import { GossipQueue } from '../../../src/protocols/membership/gossip-queue.ts'
import {
  checkRollback,
  type StartHistory,
  withJournalSeq,
} from '../../../src/protocols/membership/rollback-check.ts'
import { Suspicion } from '../../../src/protocols/membership/suspicion.ts'
import { TIMINGS } from '../../../src/protocols/membership/timings.ts'
import { startIdOf, storeId } from '../../support/membership.ts'

const { lan } = TIMINGS
const [A, B, C, D, E] = [1, 2, 3, 4, 5].map(storeId) as [
  ReturnType<typeof storeId>,
  ReturnType<typeof storeId>,
  ReturnType<typeof storeId>,
  ReturnType<typeof storeId>,
  ReturnType<typeof storeId>,
]

describe('local health', () => {
  test('score rises with failures and falls with acks, between 0 and its maximum', () => {
    const health = new LocalHealth(8)
    health.onAck()
    expect(health.score).toBe(0)
    health.probeFailed(0, 0)
    expect(health.score).toBe(1)
    // Every helper answered: the network of this node is good.
    health.probeFailed(3, 0)
    expect(health.score).toBe(1)
    health.probeFailed(3, 3)
    health.refuted()
    expect(health.score).toBe(5)
    health.late(0.2)
    expect(health.score).toBe(6)
    health.late(100)
    expect(health.score).toBe(8)
    for (let i = 0; i < 9; i++) health.onAck()
    expect(health.score).toBe(0)
  })
})

describe('a suspicion', () => {
  const suspicion = () => new Suspicion({ boot: 1, incarnation: 0, startedAt: 1000 })

  test('gets shorter with each distinct confirmation, and not with a repeated one', () => {
    const it = suspicion()
    it.confirm(A, 16)
    const ends = [it.endsAt(1000, 10, lan)]
    for (const voter of [B, C, D]) {
      expect(it.confirm(voter, 16)).toBe(true)
      expect(it.confirm(voter, 16)).toBe(false)
      ends.push(it.endsAt(1000, 10, lan))
    }
    expect(ends[0]).toBe(25_000)
    expect(ends[3]).toBe(5000)
    expect(ends.toSorted((a, b) => b - a)).toEqual(ends)
  })

  test('among three members shortens gradually as local probes keep failing', () => {
    const it = suspicion()
    it.confirmOwn(A, 1000)
    it.confirm(B, 16)
    expect(it.endsAt(1000, 3, lan)).toBeGreaterThan(12_000)
    expect(it.endsAt(4000, 3, lan)).toBeLessThan(it.endsAt(2000, 3, lan))
    expect(it.endsAt(9000, 3, lan)).toBe(5000)
  })

  test('ends when its last confirmation is withdrawn', () => {
    const it = suspicion()
    expect(it.confirmOwn(A, 1000)).toBe(true)
    expect(it.confirmOwn(A, 1500)).toBe(false)
    it.confirm(B, 16)
    expect(it.withdraw(A)).toBe(false)
    expect(it.isOwn).toBe(false)
    const lonely = suspicion()
    lonely.confirmOwn(A, 1000)
    expect(lonely.withdraw(A)).toBe(true)
  })

  test('is extended by the length of a local pause', () => {
    const it = suspicion()
    it.confirmOwn(A, 1000)
    const before = it.endsAt(1000, 10, lan)
    it.postpone(3000)
    expect(it.endsAt(1000, 10, lan)).toBe(before + 3000)
  })

  test('limits its number of confirmations', () => {
    const it = suspicion()
    expect([A, B, C].map(voter => it.confirm(voter, 2))).toEqual([true, true, false])
  })
})

describe('the order of probes', () => {
  test('takes each member once a round, and a newcomer within two', () => {
    const order = new ProbeOrder<number>(new SeededRandom(1))
    for (let i = 0; i < 10; i++) order.add(i)
    for (let i = 0; i < 10; i++) order.next()
    for (let round = 0; round < 5; round++) {
      const seen = Array.from({ length: 10 }, () => order.next())
      expect(seen.toSorted()).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9])
    }
    order.add(10)
    expect(Array.from({ length: 22 }, () => order.next())).toContain(10)
  })

  test('leaves out a removed member', () => {
    const order = new ProbeOrder<number>(new SeededRandom(2))
    for (let i = 0; i < 4; i++) order.add(i)
    order.remove(2)
    order.remove(7)
    expect(Array.from({ length: 12 }, () => order.next())).not.toContain(2)
  })

  test('a sample has distinct members, and any member can be chosen', () => {
    const random = new SeededRandom(3)
    const seen = new Set<number>()
    for (let i = 0; i < 200; i++) {
      const some = sample([1, 2, 3, 4, 5], 3, random)
      expect(new Set(some).size).toBe(3)
      for (const one of some) seen.add(one)
    }
    expect(seen.size).toBe(5)
    expect(sample([1], 3, random)).toEqual([1])
  })
})

describe('the gossip queue', () => {
  const bytes = (length: number, value = 0) => new Uint8Array(length).fill(value)

  test('sends the least-sent items first, up to the retransmission limit', () => {
    const queue = new GossipQueue(10)
    queue.put('a', bytes(4, 1))
    expect(queue.take(100, 9, 3).map(item => item[0])).toEqual([1])
    queue.put('b', bytes(4, 2))
    // Only one item fits, and b has not been sent yet.
    expect(queue.take(4, 9, 3).map(item => item[0])).toEqual([2])
    const sent: number[] = []
    for (let i = 0; i < 10; i++) sent.push(...queue.take(100, 9, 3).map(item => item[0]!))
    expect(sent.filter(value => value === 1)).toHaveLength(2)
    expect(sent.filter(value => value === 2)).toHaveLength(2)
    expect(queue.size).toBe(0)
  })

  test('replaces an item with the same key and resets its send count', () => {
    const queue = new GossipQueue(10)
    queue.put('a', bytes(4, 1))
    queue.take(100, 9, 3)
    queue.put('a', bytes(4, 2))
    expect(queue.size).toBe(1)
    expect(Array.from({ length: 5 }, () => queue.take(100, 9, 3).length)).toEqual([1, 1, 1, 0, 0])
  })

  test('limits its size, and the bytes and items per frame', () => {
    const queue = new GossipQueue(3)
    for (let i = 0; i < 5; i++) queue.put(String(i), bytes(10, i))
    expect(queue.size).toBe(3)
    expect(queue.take(25, 9, 5)).toHaveLength(2)
    expect(queue.take(100, 1, 5)).toHaveLength(1)
    // When it is full, the news that was sent most often is dropped first.
    queue.put('new', bytes(10, 9))
    expect(queue.size).toBe(3)
    expect(queue.take(10, 1, 5)[0]?.[0]).toBe(9)
  })
})

describe('evidence of a crash', () => {
  const evidence = () => new CrashEvidence(A, 5000)

  test('is a reset followed by a refused redial within the time window', () => {
    const it = evidence()
    expect(it.recordRefusedDial(B, 1, 0)).toBe(false)
    it.recordReset(B, 1, 100)
    expect(it.awaitsRedial(B, 200)).toBe(true)
    expect(it.recordRefusedDial(B, 1, 300)).toBe(true)
    expect(it.recordRefusedDial(B, 1, 400)).toBe(false)
    expect(it.witnesses(B, 1, 400)).toBe(1)
    it.vote(B, 1, C, 500)
    expect(it.witnesses(B, 1, 500)).toBe(2)
    expect(it.witnesses(B, 2, 500)).toBe(0)
    expect(it.witnesses(B, 1, 5400)).toBe(1)
    const late = evidence()
    late.recordReset(B, 1, 0)
    expect(late.recordRefusedDial(B, 1, 5001)).toBe(false)
  })

  test("is also a refused dial plus another member's report, in either order", () => {
    const it = evidence()
    expect(it.vote(B, 1, C, 0)).toBe(false)
    expect(it.recordRefusedDial(B, 1, 100)).toBe(true)
    const other = evidence()
    expect(other.recordRefusedDial(B, 1, 0)).toBe(false)
    expect(other.vote(B, 1, C, 100)).toBe(true)
    expect(other.witnesses(B, 1, 100)).toBe(2)
  })

  test('is cleared by a message from the member, and ignores earlier boots', () => {
    const it = evidence()
    it.recordReset(B, 1, 0)
    it.markAlive(B)
    expect(it.recordRefusedDial(B, 1, 100)).toBe(false)
    it.recordReset(B, 2, 200)
    expect(it.vote(B, 1, C, 200)).toBe(false)
    expect(it.witnesses(B, 2, 200)).toBe(0)
    expect(it.recordRefusedDial(B, 1, 300)).toBe(false)
  })

  test('is pruned once it is stale', () => {
    const it = evidence()
    it.recordReset(D, 1, 0)
    it.vote(E, 1, C, 4000)
    it.prune(6000)
    expect(it.awaitsRedial(D, 100)).toBe(false)
    expect(it.witnesses(E, 1, 6000)).toBe(1)
  })
})

describe('rollback detection', () => {
  const memory: StartHistory = { boot: 5, startId: startIdOf(5), journalSeq: 100 }
  const claim = (boot: number, start: number, startSeq: number, journalSeq = startSeq) => ({
    boot,
    startId: startIdOf(start),
    startSeq,
    journalSeq,
    starts: [{ boot: 5, startId: startIdOf(5) }],
  })

  test.each([
    ['the same start', claim(5, 5, 50, 120), true],
    ['a later boot that has all of the journal', claim(6, 6, 100), true],
    ['a lower boot', claim(4, 4, 100), false],
    ['the same boot with another start', claim(5, 9, 100), false],
    ['a later boot that began behind the journal', claim(6, 6, 99, 200), false],
    [
      'a later boot whose past is another',
      { ...claim(7, 7, 200), starts: [{ boot: 5, startId: startIdOf(8) }] },
      false,
    ],
    ['a later boot that no longer tells of ours', { ...claim(50, 7, 200), starts: [] }, true],
  ])('%s', (_, start, ok) => {
    expect(checkRollback(memory, start).ok).toBe(ok)
  })

  test('the remembered boot and journal sequence never decrease', () => {
    const anyClaim = fc.record({ boot: fc.integer({ min: 1, max: 4 }), startSeq: fc.nat(5), more: fc.nat(3) })
    fc.assert(
      fc.property(fc.array(anyClaim, { maxLength: 8 }), claims => {
        let kept: StartHistory | undefined
        for (const { boot, startSeq, more } of claims) {
          const verdict = checkRollback(kept, { ...claim(boot, boot, startSeq, startSeq + more), starts: [] })
          if (!verdict.ok) continue
          if (kept !== undefined) {
            expect(verdict.memory.boot).toBeGreaterThanOrEqual(kept.boot)
            expect(verdict.memory.journalSeq).toBeGreaterThanOrEqual(kept.journalSeq)
          }
          kept = verdict.memory
        }
      }),
    )
  })

  test('the journal sequence only advances, and only for the known boot', () => {
    expect(withJournalSeq(memory, 5, 150).journalSeq).toBe(150)
    expect(withJournalSeq(memory, 5, 50)).toBe(memory)
    expect(withJournalSeq(memory, 4, 150)).toBe(memory)
  })
})
