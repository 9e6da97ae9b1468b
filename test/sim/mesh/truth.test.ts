/**
 * Tests the ground truth of node health, derived from the injected faults. A "misled" node has a valid reason to
 * suspect healthy peers.
 */

import { beforeEach, describe, expect, test } from 'vitest'
import type { MeshNode } from '../../../sim/mesh/node.ts'
import { GroundTruth } from '../../../sim/mesh/truth.ts'
import { SimulatedSwitch } from '../../../sim/network/switch.ts'
import { SimulatedNetwork } from '../../../sim/network.ts'
import { SimulatedProcess } from '../../../sim/process.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Trace } from '../../../sim/trace.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'

const WINDOW_MS = 30_000

type Standing = Omit<MeshNode, 'isUp' | 'isPaused' | 'isBusy'> & {
  isUp: boolean
  isPaused: boolean
  isBusy: boolean
}

let clock: VirtualClock
let theSwitch: SimulatedSwitch
let nodes: Standing[]
let truth: GroundTruth

function bed(size: number): void {
  clock = new VirtualClock()
  theSwitch = new SimulatedSwitch({ clock, random: new SeededRandom(1) })
  const never = (): never => {
    throw new Error('the truth only looks')
  }
  nodes = Array.from({ length: size }, (_, number) => ({
    number,
    name: `n${number}`,
    host: theSwitch.host(`n${number}`),
    isUp: true,
    isPaused: false,
    isBusy: false,
    isRetired: false,
    store: undefined,
    wire: 1,
    oldRule: undefined,
    start: never,
    kill: never,
    powerCut: never,
    stop: never,
    pause: never,
    suspend: never,
    lag: never,
    wipe: never,
    image: never,
    restore: never,
    stepClock: never,
    leave: never,
    retire: never,
    forget: never,
    slowDisk: never,
    fillDisk: never,
    flipBit: never,
    failSync: never,
  }))
  truth = new GroundTruth(theSwitch, nodes, WINDOW_MS, 100, 4000)
  truth.update()
}

const hosts = (...numbers: number[]) => numbers.map(number => nodes[number]!.host)
const healthy = () => nodes.filter(({ number }) => truth.healthyMs(number) !== undefined).map(n => n.number)

async function disturb(act: () => void): Promise<void> {
  act()
  truth.update()
  await clock.advanceBy(1000)
}

beforeEach(() => bed(5))

test('a node is healthy while no fault affects it', async () => {
  await clock.advanceBy(7000)
  expect(healthy()).toEqual([0, 1, 2, 3, 4])
  expect(truth.healthyMs(3)).toBe(7000)
  expect(truth.findPossibleFalseAlarmSource()).toBeUndefined()
})

test('a down or suspended node is unhealthy, and its healthy time restarts on recovery', async () => {
  await disturb(() => {
    nodes[1]!.isUp = false
    nodes[2]!.isPaused = true
  })
  expect(healthy()).toEqual([0, 3, 4])
  // Neither node has a reason to suspect its peers.
  expect(truth.findPossibleFalseAlarmSource()).toBeUndefined()
  await disturb(() => {
    nodes[1]!.isUp = true
    nodes[2]!.isPaused = false
  })
  expect([truth.healthyMs(0), truth.healthyMs(1), truth.healthyMs(2)]).toEqual([2000, 1000, 1000])
  truth.restarted(nodes[0]!)
  expect(truth.healthyMs(0)).toBe(0)
})

describe('among five nodes', () => {
  test.each([
    [500, true],
    [2000, false],
  ])('a node whose links are %i times slower is healthy: %s', async (slower, isGood) => {
    await disturb(() => theSwitch.disturb(hosts(0), hosts(1, 2, 3, 4), { slower }))
    expect(healthy().includes(0)).toBe(isGood)
  })

  test('suspended nodes count towards the total but not as reachable', async () => {
    await disturb(() => theSwitch.partition(hosts(0), hosts(1)))
    await disturb(() => {
      nodes[2]!.isPaused = true
    })
    expect(healthy()).toEqual([0, 1, 3, 4])
    await disturb(() => {
      nodes[3]!.isPaused = true
    })
    expect(healthy()).toEqual([4])
  })

  test('a node is healthy when partitioned from two peers, but not from three', async () => {
    await disturb(() => theSwitch.partition(hosts(0), hosts(1, 2)))
    expect(healthy()).toEqual([0, 1, 2, 3, 4])
    await disturb(() => theSwitch.disturb(hosts(3), hosts(0), { cut: true }))
    expect(healthy()).toEqual([1, 2, 3, 4])
    expect(truth.findPossibleFalseAlarmSource()).toBe('n0')
  })

  test('nodes that are down do not count towards the total', async () => {
    await disturb(() => theSwitch.partition(hosts(0, 1), hosts(2, 3, 4)))
    expect(healthy()).toEqual([2, 3, 4])
    await disturb(() => {
      nodes[3]!.isUp = false
      nodes[4]!.isUp = false
    })
    expect(healthy()).toEqual([0, 1])
  })

  test('a clogged link or more than a third of packets lost counts as a partition', async () => {
    const rest = hosts(1, 2, 3, 4)
    await disturb(() => theSwitch.disturb(hosts(0), rest, { loss: 0.3 }))
    expect(healthy()).toContain(0)
    await disturb(() => theSwitch.disturb(hosts(0), rest, { loss: 0.1 }))
    expect(healthy()).not.toContain(0)
    theSwitch.heal()
    await disturb(() => theSwitch.disturb(hosts(0), rest, { clog: true }))
    expect(healthy()).not.toContain(0)
  })
})

describe('where every link loses 30 %', () => {
  /** n0 sends to these nodes for a minute, a frame each `gapMs`. */
  async function send(to: readonly number[], gapMs: number): Promise<void> {
    const ignore = (): void => {}
    const events = {
      connected: ignore,
      disconnected: ignore,
      dialFailed: ignore,
      frame: ignore,
      drained: ignore,
    }
    const networks = nodes.map(
      ({ host, name }) =>
        new SimulatedNetwork(host, new SimulatedProcess(clock, new Trace(clock, {})), { self: name }),
    )
    for (const network of networks) void network.start(events)
    await clock.advanceBy(100)
    for (const { address } of hosts(...to)) networks[0]!.connect(address)
    await clock.advanceBy(100)
    await disturb(() => theSwitch.disturb(theSwitch.hosts, theSwitch.hosts, { loss: 0.3 }))
    for (let ms = 0; ms < 60_000; ms += gapMs) {
      for (const number of to) networks[0]!.send(`n${number}`, 'replication', new Uint8Array(100))
      await clock.advanceBy(gapMs)
    }
  }

  test('a node is misled while frames queue up to a majority, and for one window afterwards', async () => {
    await send([1, 2, 3], 50)
    expect(truth.findPossibleFalseAlarmSource()).toBe('n0')
    await disturb(() => theSwitch.heal())
    await clock.advanceBy(WINDOW_MS / 2)
    expect(truth.findPossibleFalseAlarmSource()).toBe('n0')
    await clock.advanceBy(WINDOW_MS / 2)
    expect(truth.findPossibleFalseAlarmSource()).toBeUndefined()
  })

  test.each([
    ['they pile up on the links to a minority', [1, 2], 50],
    ['the links keep up', [1, 2, 3, 4], 2000],
  ])('no node is misled while %s', async (_how, to, gapMs) => {
    await send(to, gapMs)
    expect(truth.findPossibleFalseAlarmSource()).toBeUndefined()
  })
})

test('a partitioned node stays misled until it has been healthy for a window, even across a restart', async () => {
  await disturb(() => theSwitch.partition(hosts(0), hosts(1, 2, 3, 4)))
  await disturb(() => theSwitch.heal())
  await clock.advanceBy(WINDOW_MS - 2000)
  expect(truth.findPossibleFalseAlarmSource()).toBe('n0')
  await disturb(() => truth.restarted(nodes[0]!))
  await clock.advanceBy(WINDOW_MS - 2000)
  expect(truth.findPossibleFalseAlarmSource()).toBe('n0')
  await clock.advanceBy(1000)
  expect(truth.findPossibleFalseAlarmSource()).toBeUndefined()
})

test('a node that is down misleads nobody once its last frames have arrived, and is misled itself after its restart', async () => {
  await disturb(() => theSwitch.partition(hosts(0), hosts(1, 2, 3, 4)))
  await disturb(() => {
    theSwitch.heal()
    nodes[0]!.isUp = false
  })
  expect(truth.findPossibleFalseAlarmSource()).toBe('n0')
  await clock.advanceBy(WINDOW_MS)
  expect(truth.findPossibleFalseAlarmSource()).toBeUndefined()
  await disturb(() => {
    nodes[0]!.isUp = true
  })
  expect(truth.findPossibleFalseAlarmSource()).toBe('n0')
})

test('a node on a busy machine is unhealthy and misled', async () => {
  bed(3)
  await disturb(() => Object.assign(nodes[1] as Standing, { isBusy: true }))
  expect(healthy()).toEqual([0, 2])
  expect(truth.findPossibleFalseAlarmSource()).toBe('n1')
  await disturb(() => Object.assign(nodes[1] as Standing, { isBusy: false }))
  expect(healthy()).toEqual([0, 1, 2])
  await clock.advanceBy(WINDOW_MS)
  expect(truth.findPossibleFalseAlarmSource()).toBeUndefined()
})

test.each([
  [3, 0.17, ['n0', 'n1']],
  [3, 0, []],
  [4, 0.17, []],
])('a broken link among %d nodes with loss %d leaves %j poorly connected', (size, loss, expected) => {
  bed(size)
  const { hosts } = theSwitch
  theSwitch.disturb(hosts.slice(0, 1), hosts.slice(1, 2), { loss: 0.95 })
  theSwitch.disturb(hosts, hosts, { loss })
  truth.update()
  expect(nodes.flatMap(({ number }) => truth.nameIfPoorlyConnected(number) ?? [])).toEqual(expected)
})
