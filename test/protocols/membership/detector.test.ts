import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Detector, pingTimeOf } from '../../../src/protocols/membership/detector.ts'
import { TIMINGS } from '../../../src/protocols/membership/timings.ts'
import type { MemberRecord, StoreId } from '../../../src/protocols/membership/view.ts'
import { recordOf, storeId } from '../../support/membership.ts'

const { lan } = TIMINGS

/** A detector among `count` live members, of which number 0 is this node, with a log of its calls. */
class Bench {
  readonly records = new Map<StoreId, MemberRecord>()
  readonly pings: Array<{ readonly store: StoreId; readonly seq: number }> = []
  readonly through: Array<{
    readonly helper: StoreId
    readonly store: StoreId
    readonly seq: number
    readonly at: number
  }> = []
  readonly confirmed: StoreId[] = []
  readonly failed: StoreId[] = []
  readonly cleared: StoreId[] = []
  readonly nacks: number[] = []
  readonly relayed: number[] = []
  readonly detector: Detector
  now = 0
  /** Whether a store answers pings at once. */
  answers = (_store: StoreId): boolean => false

  constructor(count: number, restMs = 0) {
    for (let i = 0; i < count; i++) this.records.set(storeId(i), recordOf(i))
    const others = [...this.records.keys()].filter(store => store !== storeId(0))
    this.detector = new Detector(
      { random: new SeededRandom('bench') },
      { self: storeId(0), timings: lan, indirectProbesMax: 2, restMs: () => restMs },
      {
        record: store => this.records.get(store),
        liveCount: () => count,
        helpers: store => others.filter(other => other !== store),
        ping: (store, seq) => {
          this.pings.push({ store, seq })
          if (!this.answers(store)) return
          this.detector.markAlive(store, this.now)
          this.detector.onAck(seq, this.now)
        },
        pingThrough: (helper, store, seq) => this.through.push({ helper, store, seq, at: this.now }),
        nack: (_asker, seq) => this.nacks.push(seq),
        ackIndirectly: (_asker, seq) => this.relayed.push(seq),
        confirmed: record => this.confirmed.push(record.store),
        failed: record => {
          this.failed.push(record.store)
          this.change({ ...record, state: 'away' })
        },
        cleared: store => this.cleared.push(store),
      },
      0,
    )
    for (const record of this.records.values()) this.detector.changed(record)
  }

  change(record: MemberRecord): void {
    this.records.set(record.store, record)
    this.detector.changed(record)
  }

  run(ms: number): void {
    for (const end = this.now + ms; this.now < end; ) {
      this.now += lan.beatMs
      this.detector.tick(this.now, 0)
    }
  }
}

test('probes one member per interval and every member once per round', () => {
  const bench = new Bench(6)
  bench.answers = () => true
  bench.run(5000)
  expect(bench.pings.map(({ store }) => store).toSorted()).toEqual([1, 2, 3, 4, 5].map(storeId))
  expect(bench.detector.health).toBe(0)
  expect(bench.confirmed).toEqual([])
})

test('probes less often when idle, but still detects a failure', () => {
  const bench = new Bench(3, 5000)
  bench.answers = () => true
  bench.run(20_000)
  expect(bench.pings).toHaveLength(4)
  bench.answers = store => store !== storeId(2)
  bench.run(25_000)
  expect(bench.failed).toEqual([storeId(2)])
})

test('probes indirectly through three members before suspecting a silent member', () => {
  const bench = new Bench(6)
  bench.run(1000 + lan.ackMs)
  const [first] = bench.pings
  const helpers = bench.through.filter(({ store }) => store === first?.store)
  expect(helpers).toHaveLength(3)
  expect(new Set(helpers.map(({ helper }) => helper)).size).toBe(3)
  expect(helpers.every(({ seq }) => seq === first?.seq)).toBe(true)
  expect(bench.confirmed).toEqual([])
  bench.run(1000)
  expect(bench.confirmed).toContain(first?.store)
})

test('the sequence number of a ping shows when the ping was sent', () => {
  const bench = new Bench(3)
  for (const now of [5000, 5000, 90_000_000_000]) bench.detector.ping(storeId(1), now)
  const seqs = bench.pings.map(({ seq }) => seq)
  expect(new Set(seqs).size).toBe(3)
  expect(seqs.map(seq => Math.floor(pingTimeOf(seq)))).toEqual([5000, 5000, 90_000_000_000])
})

test('an indirect ack prevents suspicion', () => {
  const bench = new Bench(6)
  bench.run(1000 + lan.ackMs)
  const [first] = bench.through
  bench.detector.onAck(first!.seq, bench.now)
  bench.run(600)
  expect(bench.confirmed).not.toContain(first?.store)
})

test('prefers helpers that are likely to reach the suspect, then tries all', () => {
  const bench = new Bench(9)
  const [suspected, ...others] = [...bench.records.keys()].slice(1) as [StoreId, ...StoreId[]]
  bench.answers = store => store !== suspected
  const suspect = (store: StoreId, by: StoreId): boolean =>
    bench.detector.suspected(store, 1, 0, by, bench.now)
  // Two members suspect the target, and two others are suspects themselves.
  for (const other of others.slice(0, 2)) suspect(suspected, other)
  for (const other of others.slice(2, 4)) suspect(other, suspected)
  bench.run(30_000)
  const asked = bench.through.filter(({ store }) => store === suspected).map(({ helper }) => helper)
  expect(new Set(asked.slice(0, 3))).toEqual(new Set(others.slice(4)))
  expect(new Set(asked)).toEqual(new Set(others))
  expect(bench.failed).toContain(suspected)
})

test('declares no member failed before indirect probes complete, even with many suspects', () => {
  const bench = new Bench(40)
  const stores = [...bench.records.keys()].slice(1)
  // By now most members are suspects. They have had many direct probes, but no recent indirect ones.
  bench.run(25_000)
  const accusedAt = bench.now
  for (const suspected of stores)
    for (const by of stores.slice(0, 5)) bench.detector.suspected(suspected, 1, 0, by, accusedAt)
  while (bench.failed.length < 20) {
    const before = bench.failed.length
    bench.run(lan.beatMs)
    for (const store of bench.failed.slice(before)) {
      const asked = bench.through.filter(each => each.store === store && each.at >= accusedAt)
      expect(asked.length).toBeGreaterThanOrEqual(9)
      expect(bench.now - (asked[0]?.at ?? Number.NaN)).toBeGreaterThanOrEqual(lan.ackMs)
    }
  }
})

test('local health worsens when helpers are silent, but not when they send nacks', () => {
  const silent = new Bench(6)
  silent.run(2100)
  expect(silent.detector.health).toBeGreaterThan(0)
  const honest = new Bench(6)
  for (let i = 0; i < 42; i++) {
    honest.run(lan.beatMs)
    for (const { seq } of honest.through.splice(0)) honest.detector.nacked(seq)
  }
  expect(honest.confirmed.length).toBeGreaterThan(0)
  expect(honest.detector.health).toBe(0)
})

test('declares a silent member failed only after the suspicion timeout', () => {
  const bench = new Bench(6)
  const dead = storeId(3)
  bench.answers = store => store !== dead
  bench.run(6000)
  expect(bench.confirmed).toEqual([dead])
  expect(bench.failed).toEqual([])
  for (const voter of [1, 2, 4]) bench.detector.suspected(dead, 1, 0, storeId(voter), bench.now)
  bench.run(4200)
  expect(bench.failed).toEqual([dead])
  // A failed member is no longer probed.
  bench.pings.length = 0
  bench.run(12_000)
  expect(bench.pings.map(({ store }) => store)).not.toContain(dead)
})

describe('D1: a member that received a message from the suspect', () => {
  test('withdraws its confirmation, and the suspicion ends if it was the only one', () => {
    const bench = new Bench(6)
    bench.answers = store => store !== storeId(3)
    bench.run(7000)
    expect(bench.detector.isSuspect(storeId(3))).toBe(true)
    bench.detector.markAlive(storeId(3), bench.now)
    expect(bench.detector.isSuspect(storeId(3))).toBe(false)
    expect(bench.cleared).toEqual([storeId(3)])
  })

  test('does not fail it because others suspect it', () => {
    const bench = new Bench(6)
    bench.answers = store => store !== storeId(3)
    for (const voter of [1, 2, 4, 5]) bench.detector.suspected(storeId(3), 1, 0, storeId(voter), 0)
    bench.run(3000)
    bench.detector.markAlive(storeId(3), bench.now)
    bench.run(1500)
    expect(bench.failed).toEqual([])
    expect(bench.detector.isSuspect(storeId(3))).toBe(false)
  })

  test('does not suspect it for one lost answer', () => {
    const bench = new Bench(3)
    bench.run(1300)
    const [first] = bench.pings
    bench.detector.markAlive(first!.store, bench.now)
    bench.run(800)
    expect(bench.confirmed).not.toContain(first!.store)
  })
})

describe('D2: a local pause', () => {
  /** Returns a detector whose member 3 is suspected by several members and about to fail. */
  function suspected(): Bench {
    const bench = new Bench(6)
    bench.answers = store => store !== storeId(3)
    bench.run(7000)
    for (const voter of [1, 2, 4]) bench.detector.suspected(storeId(3), 1, 0, storeId(voter), bench.now)
    return bench
  }

  test('counts against no member', () => {
    const bench = suspected()
    // Jump two seconds several times, which would normally expire the suspicion.
    for (let i = 0; i < 4; i++) {
      bench.now += 2000
      bench.detector.tick(bench.now, 2000)
    }
    expect(bench.failed).toEqual([])
    expect(bench.detector.health).toBe(lan.healthMax)
    bench.run(6000)
    expect(bench.failed).toEqual([storeId(3)])
  })

  test('clears suspicions if it is long enough to be a suspend', () => {
    const bench = suspected()
    bench.now += 3000
    bench.detector.tick(bench.now, 3000)
    expect(bench.detector.isSuspect(storeId(3))).toBe(false)
    expect(bench.cleared).toEqual([storeId(3)])
    // The network recovers some time after the machine wakes, so no member responds at first.
    bench.answers = () => false
    bench.run(12_000)
    expect(bench.failed).toEqual([])
    // A member that stays silent is still detected.
    bench.answers = store => store !== storeId(3)
    bench.run(60_000)
    expect(bench.failed).toEqual([storeId(3)])
  })
})

test('D3: a member that only others suspect is probed before it fails, and its answer clears it', () => {
  const bench = new Bench(30)
  bench.answers = () => true
  for (const voter of [1, 2, 4, 5]) bench.detector.suspected(storeId(3), 1, 0, storeId(voter), 0)
  bench.run(8000)
  expect(bench.failed).toEqual([])
  const silent = new Bench(30)
  silent.answers = store => store !== storeId(3)
  for (const voter of [1, 2, 4, 5]) silent.detector.suspected(storeId(3), 1, 0, storeId(voter), 0)
  silent.run(8000)
  expect(silent.failed).toEqual([storeId(3)])
  expect(silent.pings.filter(({ store }) => store === storeId(3)).length).toBeGreaterThanOrEqual(3)
})

test('D4: a suspicion of another boot or incarnation has no effect, and a refutation ends one', () => {
  const bench = new Bench(6)
  expect(bench.detector.suspected(storeId(3), 2, 0, storeId(1), 0)).toBe(false)
  expect(bench.detector.suspected(storeId(3), 1, 1, storeId(1), 0)).toBe(false)
  expect(bench.detector.suspected(storeId(3), 1, 0, storeId(1), 0)).toBe(true)
  bench.change(recordOf(3, { incarnation: 1 }))
  expect(bench.detector.isSuspect(storeId(3))).toBe(false)
  expect(bench.cleared).toEqual([storeId(3)])
})

test('a helper relays acks, sends nacks and limits concurrent indirect probes', () => {
  const bench = new Bench(6)
  bench.detector.probeFor('n1', 71, storeId(3), 0)
  bench.detector.probeFor('n1', 72, storeId(4), 0)
  bench.detector.probeFor('n1', 73, storeId(5), 0)
  expect(bench.pings.map(({ store }) => store)).toEqual([storeId(3), storeId(4)])
  bench.detector.onAck(bench.pings[0]!.seq, 10)
  expect(bench.relayed).toEqual([71])
  bench.run(450)
  expect(bench.nacks).toEqual([72])
})

test('indirect probes clear a suspect that only this node cannot reach', () => {
  const bench = new Bench(6)
  const cutOff = storeId(3)
  bench.answers = store => store !== cutOff
  bench.run(8000)
  expect(bench.confirmed).toEqual([cutOff])
  for (const voter of [1, 2, 4]) bench.detector.suspected(cutOff, 1, 0, storeId(voter), bench.now)
  // Half of the indirect probes are lost, but many are sent before the suspicion expires.
  bench.through.length = 0
  let questions = 0
  for (let i = 0; i < 200 && bench.failed.length === 0 && bench.cleared.length === 0; i++) {
    bench.run(lan.beatMs)
    for (const { seq } of bench.through.splice(0))
      if (questions++ % 2 === 1) bench.detector.onAck(seq, bench.now)
  }
  expect(questions).toBeGreaterThan(3)
  expect(bench.failed).toEqual([])
  expect(bench.cleared).toEqual([cutOff])
})
