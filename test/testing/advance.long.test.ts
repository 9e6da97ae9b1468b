/** The result of a test depends neither on how its time is divided into `advance()` calls, nor on the skipping of idle time. */

import { expect, test, vi } from 'vitest'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import type { Handlers } from '../../src/api/types.ts'
import type { TestMesh } from '../../testing/index.ts'
import { SimulatedNode } from '../../testing/simulated-node.ts'
import { meshOf } from './meshes.ts'

vi.setConfig({ restoreMocks: true })

const HOUR = 3_600_000
const GUARANTEES = ['exactly-once', 'at-most-once', 'at-least-once'] as const
const handlers: Handlers = {
  job: () => undefined,
  chain: run => void run.schedule({ name: 'job', after: '3s', guarantee: 'exactly-once' }),
  parent: run => run.all([{ name: 'job', after: '2s' }]),
  flaky: run => (run.attempt < 3 ? Promise.reject(new Error('failed on purpose')) : undefined),
  sleeper: run => run.sleep('5h'),
}

/** Tasks become due before, during and after a partition or a crash. `stepMs` limits the length of each `advance()`. */
async function scenario(seed: number, idleMs: number, stepMs: () => number) {
  const random = new SeededRandom(seed)
  const below = (limit: number): number => Math.floor(random.float() * limit)
  const mesh = await meshOf({ nodes: 3, seed, handlers })
  const advance = async (ms: number): Promise<void> => {
    for (const end = mesh.now + ms; mesh.now < end; ) await mesh.advance(Math.min(stepMs(), end - mesh.now))
  }
  await mesh.node.schedule(
    Array.from({ length: 18 }, (_, i) => ({
      id: `task-${i}`,
      name: i % 3 === 1 ? 'job' : (['job', 'chain', 'parent', 'flaky'][below(4)] as string),
      guarantee: GUARANTEES[i % 3],
      after: Math.max(0, idleMs - 1000) + below(8000),
    })),
  )
  await advance(idleMs)
  const [victim, isCrash] = [below(3), seed % 3 === 0]
  if (isCrash) mesh.crash(victim)
  else mesh.partition([victim])
  await advance(4000 + below(16_000))
  if (isCrash) await mesh.restart(victim)
  else mesh.heal()
  await advance(60_000)
  const { runs } = mesh
  expect(runs.length).toBeGreaterThan(18)
  await mesh.close()
  return runs
}

const whole = (): number => Number.POSITIVE_INFINITY

test.each([1, 2, 3])('one long advance gives the same runs as many short ones (seed %i)', async seed => {
  const steps = new SeededRandom(`steps ${seed}`)
  const short = await scenario(seed, 100_000, () => Math.ceil(2000 * steps.float() ** 3))
  expect(await scenario(seed, 100_000, whole)).toEqual(short)
})

test.each([5, 6])(
  'recovery from a fault gives the same runs as without any skipping (seed %i)',
  async seed => {
    const skipping = await scenario(seed, 0, whole)
    const nextDueAt = vi.spyOn(SimulatedNode.prototype, 'nextDueAt', 'get')
    // The first step comes after the mesh has started, so both meshes skip alike until then.
    const withoutSkips = (): number => {
      nextDueAt.mockReturnValue(0)
      return whole()
    }
    expect(skipping).toEqual(await scenario(seed, 0, withoutSkips))
  },
)

test.each([1, 2, 3])(
  'strict tasks that waited in a partition start soon after it heals (seed %i)',
  async seed => {
    const mesh = await meshOf({ nodes: 3, seed, handlers })
    const task = { name: 'job', guarantee: 'exactly-once', after: '2s' } as const
    await mesh.node.schedule(Array.from({ length: 12 }, () => task))
    mesh.partition([0], [1], [2])
    await mesh.advance(seed * 10_000)
    expect(mesh.runs).toEqual([])
    mesh.heal()
    const healedAt = mesh.now
    await mesh.advance('1h')
    expect(startsOf(mesh, healedAt).filter(ms => ms < 30_000)).toHaveLength(12)
  },
)

test('history that expires during a skip is gone for the next call', async () => {
  const mesh = await meshOf({ handlers })
  const task = await mesh.node.schedule({ name: 'job' })
  await mesh.advance('60 days')
  await expect(mesh.node.runs(task.id)).rejects.toMatchObject({ code: 'NOT_FOUND' })
})

const startsOf = (mesh: TestMesh, since: number): number[] => mesh.runs.map(({ at }) => at - since)

test.each([1, 3])('a rate limit recovers during skipped time on %i nodes', async nodes => {
  const mesh = await meshOf({ nodes })
  const since = mesh.now
  mesh.node.handle('mail', () => undefined, { limit: { rate: '1/10m' } })
  await mesh.node.schedule({ id: 'hourly', name: 'mail', cron: '0 * * * *' })
  await mesh.advance(3 * HOUR + 5000)
  expect(startsOf(mesh, since).map(ms => Math.floor(ms / 5000) * 5000)).toEqual([HOUR, 2 * HOUR, 3 * HOUR])
})

test('a batch and a sleep outside of a handler wait for their own time', async () => {
  const mesh = await meshOf({})
  const since = mesh.now
  mesh.node.handle('mail', () => undefined, { batch: { max: 10, wait: '50s' } })
  await mesh.node.schedule({ name: 'mail' })
  const woke = mesh.sleep('5h').then(() => mesh.now - since)
  await mesh.advance('1d')
  expect(startsOf(mesh, since)).toEqual([50_000])
  expect(await mesh.until(woke)).toBe(5 * HOUR)
})

test('an inOrder task that has left memory wakes on time', async () => {
  const mesh = await meshOf({ handlers })
  const since = mesh.now
  await mesh.node.schedule({ name: 'sleeper', tenant: 'a', inOrder: true })
  await mesh.node.schedule(Array.from({ length: 2000 }, () => ({ name: 'job', after: '800 days' })))
  // A running handler prevents skipping, so the idle journal is flushed.
  mesh.node.handle('busy', () => mesh.sleep('5m'))
  await mesh.node.schedule({ name: 'busy' })
  await mesh.advance('10m')
  expect((await mesh.node.status()).tasks.inMemory).toBe(0)
  await mesh.advance('1d')
  expect(mesh.ran('sleeper').at(-1)).toMatchObject({
    outcome: 'completed',
    endedAt: expect.closeTo(since + 5 * HOUR, -1),
  })
})

test('idle weeks after a partition are skipped', async () => {
  const mesh = await meshOf({ nodes: 3, handlers })
  await mesh.node.schedule({ id: 'nightly', name: 'job', cron: '0 3 * * *', guarantee: 'exactly-once' })
  mesh.partition([0])()
  const jump = vi.spyOn(VirtualClock.prototype, 'jump')
  await mesh.advance('3 weeks')
  expect(mesh.runs).toHaveLength(21)
  const simulatedMs = 21 * 24 * HOUR - jump.mock.calls.reduce((sum, [ms]) => sum + ms, 0)
  expect(simulatedMs).toBeLessThan(300_000)
})
