/** Unit tests for the change log, acknowledgements, range deletion and former replica sets. */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import {
  type AckLevel,
  Acknowledgements,
  type AckView,
  defaultAckLevel,
} from '../../../src/protocols/replication/acknowledgements.ts'
import { singleChangeBatch } from '../../../src/protocols/replication/change-batch.ts'
import { FormerReplicaSets } from '../../../src/protocols/replication/former-replica-sets.ts'
import { ChangeLog } from '../../../src/protocols/replication/range/change-log.ts'
import {
  hasAllAcknowledged,
  mayDelete,
  QuorumRound,
  responsesNeeded,
} from '../../../src/protocols/replication/range/quorum-round.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { runs } from '../../support/tasks.ts'

const upTo = (n: number, actor = 1): VersionVector =>
  n === 0 ? VersionVector.EMPTY : VersionVector.from([{ actor, n }])

describe('the change log', () => {
  const filled = (count: number, changesMax = 1000): ChangeLog => {
    const log = new ChangeLog({ changesMax, bytesMax: 1e6 })
    for (let n = 1; n <= count; n++) log.push(singleChangeBatch({ actor: 1, n }, [], new Uint8Array(9)))
    return log
  }

  test('returns the changes that a peer lacks, in order', () => {
    expect(
      filled(9)
        .missingBatches(upTo(9), upTo(6), 1e6)
        ?.map(({ n }) => n),
    ).toEqual([7, 8, 9])
    expect(filled(9).missingBatches(upTo(9), upTo(9), 1e6)).toEqual([])
  })

  test('returns undefined if it cannot supply every missing change', () => {
    const log = filled(9)
    log.trim(upTo(5))
    expect(log.missingBatches(upTo(9), upTo(4), 1e6)).toBeUndefined()
    expect(log.missingBatches(upTo(9), upTo(5), 1e6)).toHaveLength(4)
    // Only copying records can fill a hole.
    expect(
      log.missingBatches(upTo(9), VersionVector.from([{ actor: 1, n: 9 }], [{ actor: 1, n: 7 }]), 1e6),
    ).toBeUndefined()
  })

  test.each([true, false])('retains a burst only while replicas keep confirming it (%s)', isConfirmed => {
    const log = new ChangeLog({ changesMax: 1000, bytesMax: 100, burstBytesMax: 10_000 })
    for (let n = 1; n <= 50; n++) log.push(singleChangeBatch({ actor: 1, n }, [], new Uint8Array(100)))
    for (let n = 1; n <= 5; n++) {
      if (isConfirmed) log.trim(upTo(n))
      log.tick(n * 2000)
    }
    expect(log.missingBatches(upTo(50), upTo(5), 1e6)?.length).toBe(isConfirmed ? 45 : undefined)
  })

  test('is bounded', () => {
    const log = filled(5000, 100)
    expect(log.length).toBeLessThanOrEqual(125)
    expect(log.missingBatches(upTo(5000), upTo(4950), 1e6)).toHaveLength(50)
    expect(log.missingBatches(upTo(5000), upTo(100), 1e6)).toBeUndefined()
  })

  test('gives the changes of several actors in the order in which they were applied', () => {
    const log = new ChangeLog({ changesMax: 100, bytesMax: 1e6 })
    const order = ['1 1', '2 1', '1 2', '2 2', '2 3', '1 3']
    for (const each of order) {
      const [actor, n] = each.split(' ').map(Number) as [number, number]
      log.push(singleChangeBatch({ actor, n }, [], new Uint8Array(1)))
    }
    const vector = (one: number, two: number): VersionVector =>
      VersionVector.from([
        { actor: 1, n: one },
        { actor: 2, n: two },
      ])
    const lacking = (has: VersionVector): string[] | undefined =>
      log.missingBatches(vector(3, 3), has, 1e6)?.map(({ actor, n }) => `${actor} ${n}`)
    expect(lacking(VersionVector.EMPTY)).toEqual(order)
    expect(lacking(vector(2, 1))).toEqual(['2 2', '2 3', '1 3'])
    expect(lacking(vector(3, 2))).toEqual(['2 3'])
    expect(lacking(vector(3, 3))).toEqual([])
  })

  test('copies long-lived changes out of their network frames', () => {
    const log = new ChangeLog({ changesMax: 100, bytesMax: 1e6 })
    const frame = new Uint8Array(1000).fill(7)
    const push = (n: number): void =>
      log.push({ actor: 1, n, count: 1, after: [], bytes: frame.subarray(n, n + 5) })
    const framed = (): number[] =>
      log.missingBatches(upTo(log.length), upTo(0), 1e6)?.flatMap(({ n, bytes }) => {
        expect(bytes).toEqual(new Uint8Array(5).fill(7))
        return bytes.buffer === frame.buffer ? [n] : []
      }) ?? []
    push(1)
    log.tick(0)
    push(2)
    log.tick(1000)
    expect(framed()).toEqual([1, 2])
    log.tick(2000)
    expect(framed()).toEqual([2])
    push(3)
    log.tick(4000)
    expect(framed()).toEqual([3])
    log.trim(upTo(2))
    log.tick(6000)
    expect(log.missingBatches(upTo(3), upTo(2), 1e6)?.[0]?.bytes.buffer).not.toBe(frame.buffer)
  })

  test('stops returning changes at the byte limit', () => {
    expect(filled(100).missingBatches(upTo(100), upTo(0), 55)).toHaveLength(6)
  })
})

describe('acknowledging a change', () => {
  const view = (has: Record<string, number>, parts: Partial<AckView> = {}): AckView => ({
    list: ['a', 'b', 'c'],
    quorum: 2,
    former: new Set(),
    isLive: () => true,
    confirmed: store => upTo(has[store] ?? 0),
    isDurable: () => true,
    ...parts,
  })
  const dot = { actor: 1, n: 5 }
  const copies = (which: AckLevel, of: AckView): number | undefined =>
    new Acknowledgements().acknowledgedCount({ ...dot, copies: which }, of)

  test.each<[string, AckLevel, AckView, number | undefined]>([
    ['with one copy of two that are wanted', 'majority', view({ a: 5 }), undefined],
    ['with two', 'majority', view({ a: 5, c: 7 }), 2],
    ['with copies outside of the list', 'majority', view({ a: 5, d: 5, e: 5 }), undefined],
    [
      'where nobody is admitted',
      'majority',
      view({ a: 5, b: 5, c: 5 }, { quorum: Number.POSITIVE_INFINITY }),
      undefined,
    ],
    ['with any', 'any', view({ a: 5 }), 1],
    ['with all that are up', 'up', view({ a: 5, b: 5 }, { isLive: store => store !== 'c' }), 2],
    [
      'with one of two that are up',
      'up',
      view({ a: 5, b: 4 }, { isLive: store => store !== 'c' }),
      undefined,
    ],
    ['with nobody, though nobody is up', 'up', view({ a: 4 }, { isLive: () => false }), undefined],
    [
      'with one on a disk and two in memory',
      'up',
      view({ a: 5, b: 5, c: 5 }, { isDurable: s => s === 'a' }),
      3,
    ],
    ['firmly with all but one', 'all', view({ a: 5, b: 5 }), undefined],
    ['firmly with all', 'all', view({ a: 5, b: 5, c: 5 }), 3],
    [
      'firmly while a former list has it not',
      'all',
      view({ a: 5, b: 5, c: 5 }, { former: new Set(['d']) }),
      undefined,
    ],
    [
      'with two of which one is in memory',
      'majority',
      view({ a: 5, c: 7 }, { isDurable: s => s !== 'c' }),
      undefined,
    ],
    [
      'with two on disks and one in memory',
      'majority',
      view({ a: 5, b: 5, c: 7 }, { isDurable: s => s !== 'c' }),
      2,
    ],
    ['with any in memory', 'any', view({ c: 5 }, { isDurable: () => false }), 1],
    [
      'firmly with all, of which W have disks',
      'all',
      view({ a: 5, b: 5, c: 5 }, { isDurable: s => s !== 'c' }),
      2,
    ],
    [
      'firmly with all, of which one has a disk',
      'all',
      view({ a: 5, b: 5, c: 5 }, { isDurable: s => s === 'c' }),
      undefined,
    ],
    ['firmly once that has it', 'all', view({ a: 5, b: 5, c: 5, d: 5 }, { former: new Set(['d']) }), 3],
  ])('%s', (_, which, of, wanted) => {
    expect(copies(which, of)).toBe(wanted)
  })

  test('notifies each waiter once, when its own change is confirmed', () => {
    const acks = new Acknowledgements()
    const told: string[] = []
    acks.wait({ actor: 1, n: 1 }, 'majority', count => told.push(`1: ${count}`))
    acks.wait({ actor: 1, n: 3 }, 'majority', count => told.push(`3: ${count}`))
    acks.settle(view({ a: 2, b: 2 }))
    acks.settle(view({ a: 3, b: 2 }))
    expect(told).toEqual(['1: 2'])
    acks.settle(view({ a: 3, b: 3, c: 3 }))
    expect(told).toEqual(['1: 2', '3: 3'])
    expect(acks.length).toBe(0)
  })

  test('does not notify a cancelled waiter', () => {
    const acks = new Acknowledgements()
    const told: string[] = []
    const giveUps = ['a', 'b', 'c'].map(name =>
      acks.wait({ actor: 1, n: 4 }, 'majority', () => told.push(name)),
    )
    giveUps[1]?.()
    giveUps[1]?.()
    expect(acks.length).toBe(2)
    acks.settle(view({ a: 4, b: 4 }))
    expect(told).toEqual(['a', 'c'])
    giveUps[0]?.()
    expect(acks.length).toBe(0)
  })

  test('matches the per-change rule for any waiters and replica progress', () => {
    const stores = ['a', 'b', 'c', 'd']
    const vector = fc.record({ n: fc.nat(6), hole: fc.nat(6), other: fc.nat(3) }).map(({ n, hole, other }) =>
      VersionVector.from(
        [
          { actor: 1, n },
          { actor: 2, n: other },
        ].filter(dot => dot.n > 0),
        hole > 0 && hole <= n ? [{ actor: 1, n: hole }] : [],
      ),
    )
    const wait = fc.record({
      actor: fc.integer({ min: 1, max: 2 }),
      n: fc.integer({ min: 1, max: 6 }),
      copies: fc.constantFrom<AckLevel>('any', 'up', 'majority', 'all'),
      givesUp: fc.boolean(),
    })
    const has = fc.array(vector, { minLength: 4, maxLength: 4 })
    fc.assert(
      fc.property(
        fc.array(wait),
        fc.array(has, { maxLength: 4 }),
        fc.integer({ min: 1, max: 5 }),
        fc.boolean(),
        fc.constantFrom('a', 'b', 'none'),
        fc.constantFrom('a', 'b', 'none'),
        (waits, views, quorum, former, memoryOnly, down) => {
          const acks = new Acknowledgements()
          const told = new Set<number>()
          const giveUps = waits.map((each, i) =>
            acks.wait(each, each.copies, () => {
              expect(told.has(i)).toBe(false)
              told.add(i)
            }),
          )
          for (const [i, { givesUp }] of waits.entries()) if (givesUp) giveUps[i]?.()
          const open = new Set(waits.flatMap(({ givesUp }, i) => (givesUp ? [] : [i])))
          const counted = new Set<number>()
          for (const vectors of views) {
            const of = view(
              {},
              {
                quorum,
                former: new Set(former ? ['d'] : []),
                isDurable: store => store !== memoryOnly,
                isLive: store => store !== down,
                confirmed: store => vectors[stores.indexOf(store)] as VersionVector,
              },
            )
            acks.settle(of)
            for (const i of open) {
              const each = waits[i] as (typeof waits)[number]
              if (new Acknowledgements().acknowledgedCount(each, of) === undefined) continue
              counted.add(i)
              open.delete(i)
            }
            expect(told).toEqual(counted)
            expect(acks.length).toBe(open.size)
          }
        },
      ),
      runs(500),
    )
  })
})

test("the default acknowledgement level is 'up' for two members and 'majority' otherwise", () => {
  expect([1, 2, 3, 5].map(defaultAckLevel)).toEqual(['majority', 'up', 'majority', 'majority'])
})

test('a member deletes a range only when all replicas have its data, with a quorum on disk', () => {
  const letsGo = (
    durables: readonly boolean[],
    parts: { durable?: boolean; isBusy?: boolean; leaves?: boolean; n?: number } = {},
  ) => {
    const round = new QuorumRound(1, 'v', 0)
    const list = ['a', 'b', 'c']
    for (const [i, durable] of durables.entries())
      round.addResponse(list[i] as string, 1, {
        viewId: 'v',
        vector: upTo(parts.n ?? 4),
        ready: true,
        active: false,
        durable,
      })
    const { durable = true, isBusy = false, leaves = false } = parts
    return mayDelete(
      round,
      { viewId: 'v', list, quorum: 2, applied: upTo(4), synced: upTo(4), isBusy, durable, leaves },
      'me',
    )
  }
  expect(letsGo([true, true, true])).toBe(true)
  expect(letsGo([true, true])).toBe(false)
  expect(letsGo([true, true, true], { n: 3 })).toBe(false)
  expect(letsGo([true, true, true], { isBusy: true })).toBe(false)
  expect(letsGo([true, false, true])).toBe(true)
  expect(letsGo([true, false, false])).toBe(false)
  // A departing member may be the last one with a disk.
  expect(letsGo([false, false, false], { leaves: true })).toBe(true)
  expect(letsGo([false, false], { leaves: true })).toBe(false)
  // An in-memory member loses no durability by relying on other in-memory members.
  expect(letsGo([false, false, false], { durable: false })).toBe(true)
})

describe('replica sets', () => {
  test('the required responses overlap every write quorum', () => {
    for (let size = 1; size <= 7; size++) {
      for (let quorum = 1; quorum <= size; quorum++)
        expect(
          responsesNeeded({ members: Array.from({ length: size }, (_, i) => `${i}`), quorum }) + quorum,
        ).toBe(size + 1)
    }
  })

  test('the later update of a former set wins, and retirement wins a tie', () => {
    const open = FormerReplicaSets.NONE.add(['a', 'b'], 2, 1000)
    const over = open.retire(() => true)
    expect(open.join(over).open).toEqual([])
    expect(over.join(open).open).toEqual([])
    const again = over.add(['b', 'a'], 2, 500)
    expect(again.open).toHaveLength(1)
    expect(again.join(over).open).toHaveLength(1)
    expect(over.join(again).open).toHaveLength(1)
  })

  test('former sets converge in any merge order', () => {
    const step = fc.record({ of: fc.nat(2), at: fc.nat(5), retire: fc.boolean() })
    const lists = fc.array(step, { maxLength: 6 }).map(steps =>
      steps.reduce((all, { of, at, retire }) => {
        const next = all.add([`s${of}`, 'x'], 2, at)
        return retire ? next.retire(list => list.members[0] === `s${of}`) : next
      }, FormerReplicaSets.NONE),
    )
    fc.assert(
      fc.property(lists, lists, lists, (a, b, c) => {
        const one = a.join(b).join(c).all
        expect(c.join(a.join(b)).all).toEqual(one)
        expect(b.join(c).join(a).join(a).all).toEqual(one)
      }),
      runs(500),
    )
  })

  test('a response counts only in its own round, and only once its changes are applied', () => {
    const round = new QuorumRound(7, 'v', 0)
    const list = [{ members: ['me', 'b', 'c'], quorum: 2 }]
    const answer = { viewId: 'v', vector: upTo(4), ready: true, active: false, durable: true }
    expect(round.addResponse('b', 6, answer)).toBe(false)
    expect(hasAllAcknowledged(round, list, 'me', upTo(4), () => false)).toBe(false)
    round.addResponse('b', 7, answer)
    expect(hasAllAcknowledged(round, list, 'me', upTo(3), () => false)).toBe(false)
    expect(hasAllAcknowledged(round, list, 'me', upTo(4), () => false)).toBe(true)
  })

  test('a quorum round does not wait for removed or long-gone members', () => {
    const round = new QuorumRound(7, 'v', 0)
    const list = [{ members: ['a', 'b', 'c'], quorum: 2 }]
    const gone = new Set(['a'])
    const isGone = (store: string): boolean => gone.has(store)
    round.addResponse('b', 7, { viewId: 'v', vector: upTo(4), ready: true, active: false, durable: true })
    expect(hasAllAcknowledged(round, list, 'me', upTo(4), isGone)).toBe(false)
    gone.add('c')
    expect(hasAllAcknowledged(round, list, 'me', upTo(4), isGone)).toBe(true)
    expect(hasAllAcknowledged(round, list, 'me', upTo(3), isGone)).toBe(false)
  })
})
