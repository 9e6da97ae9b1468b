/** Tests crashes, partitions, clock skew and seeded determinism in a test mesh. */

import { setTimeout as realSleep } from 'node:timers/promises'
import { describe, expect, test } from 'vitest'
import type { Run } from '../../src/api/handlers/run.ts'
import type { TestRun } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

const SECOND = 1000
const BEGAN = Date.UTC(2026, 0, 1)

test('another node takes over from a crashed node, which can then rejoin', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { tick: () => 1 } })
  await mesh.node.schedule({ id: 'often', name: 'tick', every: '10s' })
  await mesh.advance('1m')
  const owner = mesh.runs[0]?.node as number
  const before = mesh.nodes[owner]
  mesh.crash(owner)
  await expect(before?.status()).rejects.toMatchObject({ code: 'ENGINE_STOPPED' })
  await mesh.advance('1m')
  const taken = mesh.runs.filter(({ at }) => at > BEGAN + 60 * SECOND)
  expect(new Set(taken.map(({ scheduledAt }) => scheduledAt)).size).toBe(6)
  expect(taken.every(({ node }) => node !== owner)).toBe(true)
  const again = await mesh.restart(owner)
  expect(mesh.nodes[owner]).toBe(again)
  await mesh.advance('30s')
  expect((await again.status()).mesh?.stores.map(({ state }) => state)).toEqual(['live', 'live', 'live'])
  expect(mesh.runs).toHaveLength(15)
})

test.each([1, 3, 5])(
  'an available last node keeps running tasks when two of three crash together (seed %i)',
  async seed => {
    const mesh = await meshOf({ seed, nodes: 3, partitions: 'available', handlers: { tick: () => 1 } })
    await mesh.node.schedule({ id: 'd', name: 'tick', every: '1h' })
    await mesh.advance('1m')
    mesh.crash(1)
    mesh.crash(2)
    await mesh.advance('12h')
    expect(mesh.runs).toHaveLength(12)
  },
)

test('a run interrupted by a crash restarts on another node with the same ID', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { slow: () => mesh.sleep('30s') } })
  await mesh.node.schedule({ id: 'job', name: 'slow', after: '10s' })
  await mesh.advance('20s')
  const [first] = mesh.runs
  mesh.crash(first?.node as number)
  await mesh.advance('2m')
  expect(mesh.runs.map(({ attempt, outcome, id }) => [attempt, outcome, id])).toEqual([
    [1, 'lost', first?.id],
    [2, 'completed', first?.id],
  ])
  expect(mesh.runs[1]?.node).not.toBe(first?.node)
})

test('a single node keeps its tasks over a crash, unless its disk is lost', async () => {
  const mesh = await meshOf({ handlers: { mail: () => 1 } })
  await mesh.node.schedule({ id: 'later', name: 'mail', after: '1h' })
  mesh.crash(0, { powerCut: true })
  await mesh.advance('10m')
  const node = await mesh.restart(0)
  expect(await node.task('later')).toMatchObject({ state: 'scheduled' })
  mesh.crash(0)
  const fresh = await mesh.restart(0, { wipe: true })
  expect(await fresh.task('later')).toBeNull()
  await mesh.advance('2h')
  expect(mesh.runs).toEqual([])
})

test('a closed node can restart and catches up on missed occurrences', async () => {
  const mesh = await meshOf({ handlers: { mail: () => 1 } })
  await mesh.node.schedule({ id: 'hourly', name: 'mail', cron: '0 * * * *' })
  await mesh.node.close()
  await mesh.advance('1 day 30 minutes')
  await mesh.restart(0)
  await mesh.advance('1h')
  expect(mesh.runs.map(({ lateMs }) => lateMs)).toEqual([30 * 60_000, 0])
})

test('available sides of a partition both run a task, and duplicates stop after recovery', async () => {
  const mesh = await meshOf({ nodes: 3, partitions: 'available', handlers: { tick: () => 1 } })
  await mesh.node.schedule({ id: 'often', name: 'tick', every: '1m' })
  await mesh.advance('1m')
  const owner = mesh.runs[0]?.node as number
  const heal = mesh.partition([owner])
  await mesh.advance('10m')
  const during = mesh.runs.filter(({ at }) => at > BEGAN + 120 * SECOND)
  expect(new Set(during.map(({ node }) => node)).size).toBe(2)
  heal()
  await mesh.advance('2m')
  const from = mesh.runs.length
  await mesh.advance('5m')
  expect(mesh.runs.slice(from)).toHaveLength(5)
})

test('clock skew shifts runs and emits clock-jump, but skipped idle time does not', async () => {
  const mesh = await meshOf({ handlers: { mail: () => 1 } })
  const steps: number[] = []
  mesh.node.on('clock-jump', ({ byMs }) => steps.push(byMs))
  await mesh.node.schedule({ id: 'daily', name: 'mail', cron: '0 12 * * *' })
  await mesh.advance('1 day')
  mesh.skew(0, '10m')
  await mesh.advance('1 day')
  mesh.skew(0, '-10m')
  await mesh.advance('1 day')
  expect(mesh.runs.map(({ lateMs }) => lateMs)).toEqual([0, -600_000, 600_000])
  expect(steps).toEqual([600_000, -1_200_000])
})

describe('the same seed', () => {
  /**
   * A scenario with many sources of nondeterminism: three nodes, real-time handlers, a crash, a partition and jittered
   * retries.
   */
  async function story(seed: number): Promise<readonly TestRun[]> {
    let calls = 0
    const mesh = await meshOf({
      nodes: 3,
      seed,
      handlers: {
        quick: () => 1,
        real: async (run: Run<number>) => {
          await realSleep(Math.random() * 4)
          return run.payload
        },
        flaky: () => {
          if (++calls % 3 !== 0) throw new TypeError('flaky')
        },
      },
    })
    await mesh.node.schedule([
      { id: 'a', name: 'quick', every: '7s' },
      { id: 'b', name: 'real', payload: 5, every: '5s' },
      { id: 'c', name: 'flaky', every: '20s' },
      { name: 'real', payload: 6, after: '3s' },
      { name: 'real', payload: 7, after: '3s' },
      { name: 'real', payload: 8, after: '3s' },
    ])
    await mesh.advance('1m')
    mesh.crash(1)
    await mesh.advance('30s')
    await mesh.restart(1)
    const heal = mesh.partition([2])
    await mesh.advance('30s')
    heal()
    await mesh.advance('1m')
    const { runs } = mesh
    await mesh.close()
    return runs.map(({ error, ...run }) => ({
      ...run,
      error: error === undefined ? undefined : String(error),
    }))
  }

  test('gives the same runs in the same order, and another seed gives others', async () => {
    const [one, two, other] = [await story(5), await story(5), await story(6)]
    expect(one.length).toBeGreaterThan(60)
    expect(two).toEqual(one)
    expect(other).not.toEqual(one)
  })
})

test('a misspelled test mesh option is rejected with a suggestion', async () => {
  const mesh = await meshOf({ nodes: 2, handlers: { tick: () => 1 } })
  const wrong = (value: object): never => value as never
  expect(() => mesh.crash(0, wrong({ powercut: true }))).toThrow(
    'powercut is not a known option. Did you mean powerCut?',
  )
  await expect(mesh.restart(0, wrong({ wiped: true }))).rejects.toThrow('Did you mean wipe?')
  expect(() => mesh.ran(wrong({ handlr: 'tick' }))).toThrow('Did you mean handler?')
  expect(() => mesh.partition(wrong([0]), 1 as never)).toThrow('Expected groups of nodes')
  await expect(mesh.until(5 as never)).rejects.toThrow('what is 5. Expected a promise')
  await expect(mesh.until(() => false, { within: '1s' })).rejects.toThrow("{ within: '3 weeks' }")
})

test('a broadcast waits for a node that is unreachable for a second', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: {} })
  for (const node of mesh.nodes) await node.handle('empty', () => 1, { broadcast: true })
  await mesh.advance('5s')
  mesh.partition([0, 1], [2])
  const made = mesh.node.broadcast({ name: 'empty' })
  await mesh.advance('1s')
  mesh.heal()
  await mesh.advance('10s')
  expect(await made).toHaveLength(3)
  expect(mesh.runs.map(({ node }) => node).sort()).toEqual([0, 1, 2])
})
