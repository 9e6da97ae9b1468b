/** Checks limits against an independent count of runs during crashes, partitions and range moves. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { LimitWorld } from './world.ts'

const TENANTS = ['a', 'bb']

const strikes = fc.array(
  fc.record({
    afterMs: fc.integer({ min: 50, max: 9000 }),
    kind: fc.constantFrom('cut', 'heal', 'crash', 'restart', 'move', 'none'),
    node: fc.nat(4),
    parts: fc.array(fc.constantFrom(0, 0, 1), { minLength: 5, maxLength: 5 }),
  }),
  { maxLength: 12 },
)

test('the majority side never exceeds a concurrency limit, and all runs finish', () => {
  fc.assert(
    fc.property(
      fc.nat(1_000_000),
      fc.constantFrom(3, 5),
      fc.integer({ min: 1, max: 4 }),
      fc.constantFrom(undefined, 1, 2),
      strikes,
      (seed, nodes, concurrency, perTenant, strikes) => {
        const limit = {
          all: { concurrency },
          ...(perTenant === undefined ? {} : { tenant: { concurrency: perTenant } }),
        }
        const world = new LimitWorld({ seed: `${seed}`, nodes, limit, tenants: TENANTS, runMs: [5, 2500] })
        const check = (): void => {
          expect(world.counted(undefined)).toBeLessThanOrEqual(concurrency)
          for (const tenant of TENANTS)
            expect(world.counted(tenant)).toBeLessThanOrEqual(perTenant ?? concurrency)
          expect(world.late, 'nothing begins where most nodes are not').toBe(0)
        }
        const pass = (ms: number): void => {
          for (let left = ms; left > 0; left -= 25) {
            world.clock.advance(25)
            check()
          }
        }
        const isCut = { now: false }
        for (const { afterMs, kind, node: at, parts } of strikes) {
          for (const node of world.nodes)
            world.add(node, TENANTS[world.between(0, 1)] as string, world.between(0, 3))
          pass(afterMs)
          const node = world.nodes[at % nodes]
          if (node === undefined) continue
          // Inject one fault at a time. With a node down, a partition could leave no majority.
          const isDown = world.nodes.some(({ isUp }) => !isUp)
          if (kind === 'cut' && !isDown) {
            world.cut(parts)
            isCut.now = true
          } else if (kind === 'heal') {
            world.cut([])
            isCut.now = false
          } else if (kind === 'crash' && !isDown && !isCut.now) world.crash(node)
          else if (kind === 'restart') world.restart(node)
          else if (kind === 'move' && !isCut.now) world.move()
        }
        world.cut([])
        for (const node of world.nodes) world.restart(node)
        for (let i = 0; i < 60 && world.nodes.some(isBusy); i++) pass(5000)
        expect(world.nodes.filter(isBusy).map(({ name }) => name)).toEqual([])
        // Idle nodes must have no timers left.
        world.clock.advance(60_000)
        expect(world.clock.pending).toBe(0)
      },
    ),
    { numRuns: 40, endOnFailure: process.env.QUICK === '1' },
  )
})

/** Returns the highest number of starts in any window of `periodMs`. */
function mostWithin(periodMs: number, starts: LimitWorld['starts']): number {
  let most = 0
  for (let from = 0, to = 0; from < starts.length; from++) {
    while (to < starts.length && (starts[to]?.at as number) < (starts[from]?.at as number) + periodMs) to++
    most = Math.max(most, to - from)
  }
  return most
}

test.each([
  { max: 10, periodMs: 1000, delayMs: [0, 0], least: 0.9 },
  { max: 10, periodMs: 1000, delayMs: [0, 300], least: 0.6 },
  { max: 3, periodMs: 200, delayMs: [0, 20], least: 0.6 },
  { max: 20, periodMs: 10_000, delayMs: [0, 2000], least: 0.7 },
] as const)(
  'starts approach but never exceed $max per $periodMs ms across the mesh, despite delays',
  each => {
    const { max, periodMs, delayMs, least } = each
    for (const [seed, nodes] of [1, 3, 5].entries()) {
      const limit = { all: { rate: { max, periodMs } } }
      const world = new LimitWorld({ seed: `${seed}`, nodes, limit, tenants: [''], runMs: [1, 50], delayMs })
      world.clock.advance(4000)
      for (const node of world.nodes) world.add(node, '', 100 * max)
      const periods = Math.max(10, 10_000 / periodMs)
      for (let i = 0; i < periods; i++) {
        world.clock.advance(periodMs)
        // Move the coordinator. The new one must first query the other nodes.
        if (nodes > 1 && i === 4) world.move()
      }
      expect(mostWithin(periodMs, world.starts)).toBe(max)
      const lostMs = nodes > 1 ? 3500 : 0
      expect(world.starts.length).toBeGreaterThan((least * max * (periods * periodMs - lostMs)) / periodMs)
    }
  },
)

// The crashing node has used up the period's starts. That node may or may not be the coordinator.
test.each([0, 1, 2])('starts on node %i still count against the rate after it crashes', at => {
  for (const isBackSoon of [false, true]) {
    const [max, periodMs] = [10, 10_000]
    const limit = { all: { rate: { max, periodMs } } }
    const world = new LimitWorld({ seed: `${at}`, nodes: 3, limit, tenants: [''], runMs: [1, 50] })
    world.clock.advance(6000)
    const node = world.nodes[at] as LimitWorld['nodes'][number]
    world.add(node, '', 100)
    world.clock.advance(1500)
    expect(world.starts).toHaveLength(max)
    world.crash(node)
    if (isBackSoon) {
      world.clock.advance(500)
      world.restart(node)
    }
    for (const each of world.nodes) world.add(each, '', 100)
    world.clock.advance(40_000)
    expect(mostWithin(periodMs, world.starts)).toBe(max)
    expect(world.starts.length).toBeGreaterThanOrEqual(4 * max)
  }
})

test('a long rate holds through crashes and coordinator changes at any moment', () => {
  const rate = { max: 40, periodMs: 60_000 }
  // The last seeds lose or delay a snapshot during a change of coordinator.
  for (const seed of [...Array(40).keys(), 121, 202, 374, 468, 698]) {
    const limit = { all: { rate } }
    const world = new LimitWorld({
      seed: `${seed}`,
      nodes: seed % 2 === 0 ? 3 : 5,
      limit,
      tenants: [''],
      runMs: [1, 50],
    })
    for (let round = 0; round < 12; round++) {
      world.clock.advance(world.between(4000, 9000))
      for (const node of world.nodes) world.add(node, '', world.between(0, 8))
      world.clock.advance(world.between(0, 400))
      const victim = world.nodes[world.between(0, world.nodes.length)]
      if (victim === undefined) world.move()
      else world.crash(victim)
      world.clock.advance(world.between(100, 9000))
      if (victim !== undefined) world.restart(victim)
    }
    expect(mostWithin(rate.periodMs, world.starts), `seed ${seed}`).toBeLessThanOrEqual(rate.max)
    expect(world.starts.length, `seed ${seed}`).toBeGreaterThan(rate.max)
  }
})

test('a rate per tenant holds through crashes, partitions and coordinator changes while tenants are dormant', () => {
  const rate = { max: 4, periodMs: 20_000 }
  const tenants = ['a', 'bb', 'ccc', 'dddd']
  for (let seed = 0; seed < 60; seed++) {
    const nodes = seed % 2 === 0 ? 3 : 5
    const allowancesMax = [0, 0, seed % 4 < 2 ? 0 : 100, 0, 2]
    const limit = { tenant: { rate, ...(seed % 3 === 0 && { concurrency: 2 }) } }
    const world = new LimitWorld({ seed: `${seed}`, nodes, limit, tenants, runMs: [1, 50], allowancesMax })
    for (let round = 0; round < 10; round++) {
      world.clock.advance(world.between(4000, 9000))
      for (const node of world.nodes) world.add(node, tenants[world.between(0, 3)], world.between(0, 3))
      world.clock.advance(world.between(0, 1500))
      const [victim, isCut] = [world.nodes[world.between(0, nodes)], world.between(0, 2) === 0]
      if (victim === undefined) world.move()
      else if (isCut) world.cut(world.nodes.map(node => Number(node === victim)))
      else world.crash(victim)
      world.clock.advance(world.between(100, 9000))
      if (victim !== undefined && isCut) world.cut([])
      else if (victim !== undefined) world.restart(victim)
    }
    for (let i = 0; i < 30 && world.nodes.some(isBusy); i++) world.clock.advance(rate.periodMs)
    expect(world.nodes.some(isBusy), `seed ${seed}`).toBe(false)
    for (const tenant of tenants) {
      const starts = world.starts.filter(start => start.tenant === tenant)
      expect(mostWithin(rate.periodMs, starts), `seed ${seed}`).toBeLessThanOrEqual(rate.max)
    }
    world.clock.advance(60_000)
    expect(world.clock.pending, `seed ${seed}`).toBe(0)
  }
})

test.each([
  [0, 0, 0],
  [0, 100, 0],
  [100, 0, 100],
])('all nodes get tokens if they keep %i, %i and %i allowances', (...allowancesMax) => {
  const limit = { tenant: { rate: { max: 1, periodMs: 20_000 } } }
  const world = new LimitWorld({
    seed: '1',
    nodes: 3,
    limit,
    tenants: ['a'],
    runMs: [1, 50],
    allowancesMax,
  })
  for (const node of world.nodes) world.add(node, 'a', 100)
  world.clock.advance(60 * 20_000)
  expect(world.starts.length).toBeGreaterThanOrEqual(58)
  for (const { name } of world.nodes)
    expect(world.starts.filter(({ node }) => node === name).length, name).toBeGreaterThanOrEqual(10)
})

function isBusy({ waiting, running }: LimitWorld['nodes'][number]): boolean {
  return running.size > 0 || [...waiting.values()].some(count => count > 0)
}
