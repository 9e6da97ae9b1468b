import { describe, expect, test } from 'vitest'
import { offsetOf } from '../../../sim/checkers/calendar.ts'
import { FULL_PARTITIONS, GONE_AFTER_MS } from '../../../sim/mesh/fault-schedule.ts'
import { getMeshFault } from '../../../sim/mesh/faults/index.ts'
import { ANY_MIX, drawMix, MESH_MIXES, SPECIAL_MIXES, TASK_MIXES } from '../../../sim/mesh/mixes.ts'
import { type MeshPlan, planMesh } from '../../../sim/mesh/planner.ts'
import { DST_TRANSITIONS } from '../../../sim/mesh/tasks/dst-schedules.ts'

const MIXES = Object.keys(MESH_MIXES)
const SEEDS = Array.from({ length: 60 }, (_, seed) => seed)
/** Number of seeds per mix for tests that cover every mix. It is small because there are many mixes. */
const FEW = 15

const planned = new Map<string, readonly MeshPlan[]>()

/** Returns cached plans, which several tests share. */
function plans(mix: string, minutes = 5, count = SEEDS.length): readonly MeshPlan[] {
  const key = `${mix} ${minutes} ${count}`
  const drawn = planned.get(key) ?? SEEDS.slice(0, count).map(seed => planMesh({ seed, mix, minutes }))
  planned.set(key, drawn)
  return drawn
}

test('plans are deterministic and differ between seeds', () => {
  const options = { mix: 'all', minutes: 3 }
  expect(planMesh({ ...options, seed: 4 })).toEqual(planMesh({ ...options, seed: 4 }))
  expect(new Set(plans('all').map(plan => JSON.stringify(plan))).size).toBe(SEEDS.length)
})

test('the mesh size is mostly 3 to 5, and at most 20, unless specified', () => {
  const sizes = Array.from(
    { length: 300 },
    (_, seed) => planMesh({ seed, mix: 'calm', minutes: 1 }).nodes.length,
  )
  expect(sizes.filter(size => size <= 5).length).toBeGreaterThan(0.85 * sizes.length)
  expect(Math.min(...sizes)).toBe(3)
  expect(Math.max(...sizes)).toBeGreaterThan(15)
  expect(Math.max(...sizes)).toBeLessThanOrEqual(20)
  expect(planMesh({ seed: 1, mix: 'all', minutes: 1, nodes: 33 }).nodes).toHaveLength(33)
})

test('the replica count, network profile and default mix are random', () => {
  const drawn = SEEDS.map(seed => planMesh({ seed, mix: ANY_MIX, minutes: 1 }))
  expect(new Set(drawn.map(({ replicas }) => replicas))).toEqual(new Set([1, 2, 3, 5]))
  expect(new Set(drawn.map(({ profile }) => profile))).toEqual(new Set(['local', 'lan', 'wan']))
  const mixes = Array.from({ length: 1000 }, (_, seed) => drawMix(seed))
  expect(new Set(mixes)).toEqual(new Set(Object.keys(MESH_MIXES)))
  expect(mixes.filter(mix => MESH_MIXES[mix]?.hasStrict)).toHaveLength(500)
  // The plan equals the plan for the chosen mix.
  for (const [seed, plan] of drawn.entries())
    expect(plan).toEqual(planMesh({ seed, mix: plan.mix, minutes: 1 }))
})

test('a random mix is compatible with the node count', () => {
  const drawn = SEEDS.map(seed => planMesh({ seed, mix: ANY_MIX, minutes: 1, nodes: 1 }))
  expect(drawn.some(({ mix }) => mix === 'crowd' || mix === 'mass-crash')).toBe(false)
  expect(drawn.every(({ nodes }) => nodes.some(({ isFounder, expect }) => isFounder || expect === 1))).toBe(
    true,
  )
})

test('each plan uses a subset of the faults, and every fault occurs in some plan', () => {
  const drawn = plans('all').map(plan => plan.faults)
  expect(new Set(drawn.flat())).toEqual(new Set(MESH_MIXES.all?.faults))
  expect(drawn.every(faults => faults.length < 13)).toBe(true)
})

test.each([...MIXES, ...SPECIAL_MIXES])(
  'even a short plan of the mix %s has the faults of that mix',
  name => {
    for (const minutes of [0.05, 1]) {
      for (const plan of plans(name, minutes, FEW)) {
        const { faults, promisedFaults = [], strikes, extendedMinutes = minutes } = plan
        const mix = MESH_MIXES[plan.mix]
        if (mix !== undefined && !mix.usesRandomSubset) expect(faults).toEqual(mix.faults)
        else expect(promisedFaults).not.toEqual([])
        const size = plan.nodes.filter(({ isReserve }) => isReserve !== true).length
        const possible = faults.filter(fault => size >= sizeNeededBy(fault))
        const isRemoval = (fault: string): boolean => getMeshFault(fault).removesMember === true
        expect(possible.filter(fault => !isRemoval(fault) && !promisedFaults.includes(fault))).toEqual([])
        expect(promisedFaults.some(isRemoval)).toBe(possible.some(isRemoval))
        const isPartition = (fault: string): boolean => FULL_PARTITIONS.includes(fault)
        expect(promisedFaults.some(isPartition)).toBe((mix?.faults ?? faults).some(isPartition))
        const complete = strikes.filter(({ fault, atMs, lastsMs }) => {
          const leastMs = isPartition(fault) ? (plan.profile === 'wan' ? 30_000 : 10_000) : 1
          return Math.min(lastsMs, extendedMinutes * 60_000 - atMs) >= leastMs
        })
        expect(promisedFaults.filter(each => !complete.some(({ fault }) => fault === each))).toEqual([])
      }
    }
  },
)

function sizeNeededBy(fault: string): number {
  const sizes: Record<string, number> = { leave: 6, replace: 4, 'mass-crash': 4, bridge: 3, swizzle: 3 }
  return sizes[fault] ?? (getMeshFault(fault).removesMember === true ? 3 : 2)
}

describe.each(MIXES)('in plans for the mix %s', mix => {
  test('injected faults are sorted and use valid kinds, nodes and times', () => {
    let count = 0
    for (const { nodes, faults, strikes, extendedMinutes = 5 } of plans(mix, 5, FEW)) {
      count += strikes.length
      expect(strikes).toEqual(strikes.toSorted((a, b) => a.atMs - b.atMs))
      for (const strike of strikes) {
        expect(faults).toContain(strike.fault)
        expect(strike.atMs >= 0 && strike.atMs < extendedMinutes * 60_000 && strike.lastsMs > 0).toBe(true)
        const struck = [...strike.nodes, ...(strike.others ?? [])]
        expect(new Set(struck).size).toBe(struck.length)
        expect(struck.every(node => node >= 0 && node < nodes.length)).toBe(true)
      }
    }
    expect(count > 0).toBe(MESH_MIXES[mix]?.faults.length !== 0)
  })

  test('process and disk faults on a node do not overlap', () => {
    for (const { nodes, strikes } of plans(mix, 5, FEW)) {
      const troubles = strikes.filter(strike => getMeshFault(strike.fault).disablesNodes)
      for (const number of nodes.keys()) {
        const own = troubles.filter(strike => strike.nodes.includes(number))
        for (const [at, strike] of own.entries()) {
          const before = own[at - 1]
          if (before !== undefined) expect(strike.atMs).toBeGreaterThan(before.atMs + before.lastsMs)
        }
      }
    }
  })

  test('a majority of the initial members keep their disks', () => {
    for (const { nodes, strikes } of plans(mix, 20, FEW)) {
      const renewed = strikes.filter(strike => getMeshFault(strike.fault).removesMember === true)
      expect(renewed.length).toBeLessThan(nodes.length / 2)
    }
  })
})

test('a gentle mix never partitions a node from the majority', () => {
  const gentle = MIXES.filter(mix => MESH_MIXES[mix]?.isGentle === true)
  expect(gentle.length).toBeGreaterThan(2)
  let cutOff = 0
  for (const plan of gentle.flatMap(mix => plans(mix))) {
    expect(plan.isGentle).toBe(true)
    const size = plan.nodes.length
    // Connectivity changes only when a fault begins or ends.
    const instants = plan.strikes.flatMap(({ atMs, lastsMs }) => [atMs, atMs + lastsMs])
    for (const at of instants) {
      const now = plan.strikes.filter(strike => strike.atMs <= at && at <= strike.atMs + strike.lastsMs)
      const losses = now.filter(strike => strike.fault === 'loss')
      expect(losses.length).toBeLessThanOrEqual(1)
      expect(losses.every(strike => (strike.amount as number) <= 0.3)).toBe(true)
      const cuts = now.filter(strike => ['one-way', 'flip-flop', 'clog'].includes(strike.fault))
      if (size < 6 && losses.length > 0) expect(cuts).toEqual([])
      for (let node = 0; node < size; node++) {
        const lost = new Set<number>()
        for (const { nodes, others = [] } of now) {
          if (nodes.includes(node)) for (const other of others) lost.add(other)
          if (others.includes(node)) for (const other of nodes) lost.add(other)
        }
        if (lost.size > 0) cutOff++
        expect(size - lost.size).toBeGreaterThan(size / 2)
      }
    }
  }
  expect(cutOff).toBeGreaterThan(100)
})

test('plans bootstrap with one node, the expected count, or one node more', () => {
  for (const { nodes } of plans('all')) {
    const founders = nodes.filter(node => node.isFounder)
    const expecting = nodes.filter(node => node.expect !== undefined)
    if (founders.length === 1) expect(expecting).toEqual([])
    else expect(expecting.every(({ expect }) => expect === expecting.length)).toBe(true)
    expect(founders.length + expecting.length).toBeGreaterThan(0)
  }
  for (const { nodes } of plans('crowd')) {
    expect(nodes.every(({ expect }) => expect === nodes.length - 1)).toBe(true)
  }
})

describe.each(Object.keys(TASK_MIXES))('in plans for the task mix %s', mix => {
  test('there are clients, no node stays dead, and reserve nodes wait for a join event', () => {
    for (const { nodes, tasks, leftDead, faults, strikes } of plans(mix, 5, FEW)) {
      expect(tasks?.clients).toBeGreaterThan(0)
      expect(leftDead).toEqual([])
      const reserves = [...nodes.keys()].filter(number => nodes[number]?.isReserve === true)
      expect(reserves.length > 0).toBe(faults.includes('join'))
      const joined = strikes.filter(({ fault }) => fault === 'join').flatMap(strike => strike.nodes)
      expect(joined.every(number => reserves.includes(number))).toBe(true)
    }
  })

  /** An acknowledged change is on at least two replicas, and reaches all replicas a while later. */
  test('disk losses leave time for re-replication in between', () => {
    for (const { strikes } of plans(mix, 20, FEW)) {
      const losses = strikes.filter(({ fault }) => getMeshFault(fault).removesMember === true)
      for (const [at, later] of losses.entries()) {
        if (at === 0) continue
        const before = losses[at - 1] as (typeof losses)[0]
        expect(later.atMs - (before.atMs + before.lastsMs)).toBeGreaterThanOrEqual(GONE_AFTER_MS + 15_000)
        const cuts = strikes.filter(({ fault }) => ['halves', 'isolate', 'power-cut'].includes(fault))
        for (const cut of cuts)
          if (cut.atMs < later.atMs)
            expect(later.atMs - cut.atMs - cut.lastsMs).toBeGreaterThanOrEqual(40_000)
      }
    }
  })

  test('at least three nodes remain', () => {
    for (const { nodes, strikes } of plans(mix, 20, FEW)) {
      const size = nodes.filter(({ isReserve }) => isReserve !== true).length
      const left = strikes.filter(({ fault }) => fault === 'leave').length
      expect(size - left).toBeGreaterThanOrEqual(3)
    }
  })
})

test('every task fault occurs in some plan, and some plans lose several disks', () => {
  const strikes = Object.keys(TASK_MIXES).flatMap(mix => plans(mix, 20).flatMap(plan => plan.strikes))
  const faults = new Set(strikes.map(({ fault }) => fault))
  const own = ['join', 'leave', 'replace', 'restart-all', 'worker-loss', 'slow-disk', 'failed-sync']
  const later = ['bridge', 'swizzle', 'clock-skew', 'clock-drift', 'disk-full', 'torn-write', 'bit-flip']
  const last = ['rolling-restart', 'busy-machine', 'upgrade', 'lone-wipe', 'old-zones']
  for (const fault of [...own, ...later, ...last]) expect(faults).toContain(fault)
  const disks = plans('task-disks', 10).map(
    plan => plan.strikes.filter(({ fault }) => getMeshFault(fault).removesMember === true).length,
  )
  expect(Math.max(...disks)).toBeGreaterThan(1)
})

test('busy-machine faults delay one or all machines by one to eight seconds', () => {
  const busy = plans('task-busy', 10).flatMap(({ nodes, strikes }) => {
    const size = nodes.filter(({ isReserve }) => isReserve !== true).length
    return strikes.filter(({ fault }) => fault === 'busy-machine').map(strike => ({ ...strike, size }))
  })
  const shares = busy.map(({ nodes, size }) => nodes.length / size)
  expect(shares.filter(share => share === 1).length).toBeGreaterThan(busy.length / 3)
  expect(shares.filter(share => share < 1).length).toBeGreaterThan(busy.length / 4)
  expect(busy.every(({ nodes, size }) => nodes.length === 1 || nodes.length === size)).toBe(true)
  const late = busy.map(({ amount = 0 }) => amount)
  expect(Math.min(...late)).toBeGreaterThanOrEqual(1000)
  expect(Math.max(...late)).toBeLessThanOrEqual(8000)
  expect(Math.max(...late)).toBeGreaterThan(6000)
})

test('plans include concurrent joins, chunked welcome messages and rolling restarts', () => {
  const moves = plans('task-moves', 10)
  const joins = moves.flatMap(({ strikes }) => strikes.filter(({ fault }) => fault === 'join'))
  expect(joins.filter(({ nodes }) => nodes.length > 2).length).toBeGreaterThan(10)
  const pages = moves.filter(({ chunkBytes }) => chunkBytes !== undefined).length
  expect(pages).toBeGreaterThan(SEEDS.length / 4)
  expect(pages).toBeLessThan(SEEDS.length)
  const rolling = moves.flatMap(({ strikes }) => strikes.filter(({ fault }) => fault === 'rolling-restart'))
  expect(new Set(rolling.map(({ amount = 0 }) => amount > 0.7)).size).toBe(2)
})

test('multi-hour plans have fewer faults per minute and never stop two of the nodes', () => {
  const [short, long] = [20, 360].map(minutes =>
    SEEDS.slice(0, 20).map(seed => planMesh({ seed, mix: 'task-crash', minutes, nodes: 4 })),
  )
  const strikes = (all: MeshPlan[] = []) => all.flatMap(plan => plan.strikes)
  const perMinute = [strikes(short).length / 20, strikes(long).length / 360] as const
  expect(perMinute[1]).toBeLessThan(perMinute[0] / 5)
  const struck = strikes(long).filter(({ fault }) => getMeshFault(fault).disablesNodes)
  expect(new Set(struck.flatMap(({ nodes }) => nodes))).toEqual(new Set([2, 3]))
})

test('daylight saving plans start shortly before a real transition', () => {
  const nights = new Set(plans('task-night').map(({ tasks }) => tasks?.night))
  expect([...nights].every(night => night !== undefined && DST_TRANSITIONS.includes(night))).toBe(true)
  expect(nights.size).toBe(DST_TRANSITIONS.length)
  for (const { at, tz } of DST_TRANSITIONS) {
    const shift = offsetOf(tz, at) - offsetOf(tz, at - 1)
    expect([60, 30]).toContain(Math.abs(shift) / 60_000)
  }
  for (const { tasks, wallMs = 0 } of plans('task-night')) {
    const before = (tasks?.night?.at ?? 0) - wallMs
    expect(before).toBeGreaterThanOrEqual(20_000)
    expect(before).toBeLessThanOrEqual(20_000 + 5 * 60_000)
  }
  expect(plans('task-calm').every(({ wallMs, tasks }) => wallMs === undefined && !tasks?.night)).toBe(true)
})

test('clock skew ranges from milliseconds to ten minutes, and a bridge partition leaves one node connected to both sides', () => {
  const strikes = plans('task-clocks', 20).flatMap(plan => plan.strikes)
  const wrong = strikes
    .filter(({ fault }) => fault === 'clock-skew')
    .map(({ amount = 0 }) => Math.abs(amount))
  expect(Math.min(...wrong)).toBeLessThan(20)
  expect(Math.max(...wrong)).toBeGreaterThan(300_000)
  expect(Math.max(...wrong)).toBeLessThanOrEqual(600_000)
  for (const { nodes, strikes: all } of plans('task-links', 20))
    for (const { fault, nodes: one, others = [] } of all)
      if (fault === 'bridge') expect(one.length + others.length).toBe(nodes.length - 1)
})
