/** Tests which runs wait during a freeze, what happens when it ends, and what freeze() guarantees. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const HOUR = 3_600_000
const work = (): void => undefined
const WHY = 'the database moves'

/** Schedules tasks across the ranges that run every second. */
async function busy(mesh: TestMesh): Promise<void> {
  await mesh.node.schedule(Array.from({ length: 40 }, (_, i) => ({ id: `t${i}`, name: 'work', every: '1s' })))
  await mesh.advance('3s')
}

describe.each([1, 3])('a freeze on %i nodes', nodes => {
  test('blocks existing and new tasks until it expires', async () => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    await mesh.node.schedule({ id: 'later', name: 'work', after: '10m' })
    const freeze = await mesh.node.freeze({ for: '1h', why: WHY })
    expect(freeze).toEqual({ since: mesh.now, until: mesh.now + HOUR, why: WHY })
    await mesh.nodes.at(-1)?.schedule({ id: 'meanwhile', name: 'work', guarantee: 'exactly-once' })
    await mesh.node.schedule({ id: 'yearly', name: 'work', cron: '0 0 1 6 *' })
    await mesh.node.trigger('yearly')
    await mesh.advanceTo(freeze.until - 1)
    expect(mesh.runs).toEqual([])
    for (const node of mesh.nodes) expect((await node.status()).freeze).toEqual(freeze)
    await mesh.advance('1s')
    expect(mesh.runs.map(({ task }) => task).sort()).toEqual(['later', 'meanwhile', 'yearly'])
    expect((await mesh.node.status()).freeze).toBeUndefined()
  })

  test('applies the misfire policy on thaw and appears in the history', async () => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    for (const misfire of ['once', 'all', 'skip'] as const)
      await mesh.node.schedule({ id: misfire, name: 'work', every: '10m', misfire })
    await mesh.node.schedule({ id: 'soon', name: 'work', after: '1m', startWithin: '5m' })
    await mesh.node.freeze({ for: '2h', why: WHY })
    await mesh.advance('45m')
    expect(await mesh.nodes.at(-1)?.thaw()).toEqual({ thawed: true, silent: [] })
    await mesh.advance('5s')
    expect(['once', 'all', 'skip', 'soon'].map(task => mesh.ran({ task }).length)).toEqual([1, 4, 0, 0])
    const missed = await Array.fromAsync(mesh.node.runs({ state: 'missed' }))
    expect(missed.map(({ task }) => task).sort()).toEqual(['once', 'skip', 'soon'])
    for (const { error } of missed) expect(error?.message).toContain(`the mesh was frozen (${WHY})`)
    const { reasons } = await mesh.node.explain('once')
    expect(reasons.map(({ code }) => code)).toEqual(['completed', 'frozen'])
    expect(await mesh.node.thaw()).toEqual({ thawed: false, silent: [] })
    // Time spent frozen does not count as lateness.
    for (const node of mesh.nodes) expect((await node.status()).latenessMs.max).toBeLessThan(1000)
  })

  test('resolves once active handlers have finished, including cancelled ones', async () => {
    const mesh: TestMesh = await meshOf({ nodes })
    mesh.nodes.at(-1)?.handle('long', run => mesh.sleep(run.payload))
    await mesh.advance('1s')
    await mesh.node.schedule({ id: 'a', name: 'long', payload: '10s' })
    await mesh.node.schedule({ id: 'b', name: 'long', payload: '30s' })
    await mesh.advance('1s')
    const began = mesh.runs[0]?.at as number
    await mesh.node.freeze({ for: '1h', wait: false })
    const progress = await mesh.node.frozen()
    expect(progress).toMatchObject({ isStill: false, running: 2, silent: [] })
    expect(progress.runs.map(id => id[0]).sort()).toEqual(['a', 'b'])
    await mesh.node.cancel('b')
    await mesh.node.freeze({ for: '1h' })
    expect(mesh.now - began).toBeGreaterThanOrEqual(30_000)
    expect(mesh.now - began).toBeLessThan(31_000)
  })

  test('does not wait for suspended workflows, which resume after it', async () => {
    const order = async (run: Run): Promise<unknown> => {
      await run.sleep('10m')
      return [await run.waitFor('paid'), await run.all([{ name: 'work' }])]
    }
    const parent = (run: Run): Promise<unknown> => run.all([{ name: 'work', after: '5m' }])
    const mesh = await meshOf({ nodes, handlers: { order, parent, work: () => 7 } })
    const tasks = await mesh.node.schedule([{ id: 'order', name: 'order' }, { name: 'parent' }])
    await mesh.advance('1m')
    await mesh.node.freeze({ for: '1h' })
    const before = mesh.runs.length
    await mesh.node.send('order', 'paid', 1)
    await mesh.advance('59m')
    expect(mesh.runs).toHaveLength(before)
    expect((await mesh.node.explain('order')).reasons[0]?.code).toBe('frozen')
    expect(await mesh.until(Promise.all(tasks.map(task => task.result())))).toEqual([[1, [7]], [7]])
  })

  test('delays a retry without consuming an attempt', async () => {
    const flaky = ({ attempt }: Run): void => {
      if (attempt === 1) throw new Error('no')
    }
    const mesh = await meshOf({ nodes, handlers: { flaky } })
    await mesh.node.schedule({ name: 'flaky', retry: { kind: 'fixed', base: '1m', max: 2 } })
    await mesh.advance('1s')
    await mesh.node.freeze({ for: '10m' })
    await mesh.advance('9m')
    expect(mesh.runs).toHaveLength(1)
    await mesh.advance('2m')
    expect(mesh.runs.map(({ outcome }) => outcome)).toEqual(['failed', 'completed'])
  })

  test('survives a power failure on all nodes', async () => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    await busy(mesh)
    await mesh.node.freeze({ for: '5m' })
    const before = mesh.runs.length
    for (let node = 0; node < nodes; node++) mesh.crash(node, { powerCut: true })
    for (let node = 0; node < nodes; node++) await mesh.restart(node)
    await mesh.advance('4m')
    expect(mesh.runs).toHaveLength(before)
    await mesh.advance('61s')
    expect(mesh.runs.length).toBeGreaterThan(before)
  })
})

test('explain reports the freeze and its reason for overdue and upcoming occurrences', async () => {
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'tick', name: 'work', every: '10m' })
  await mesh.advance('11m')
  await mesh.node.freeze({ for: '1h', why: WHY })
  await mesh.advance('10m')
  const text = `The mesh is frozen until 2026-01-01T01:11:00.000Z (${WHY}). No runs start until the freeze expires or you run \`carillon thaw\`. The misfire policy "once" then applies.`
  expect(await mesh.node.explain('tick')).toMatchObject({
    at: Date.parse('2026-01-01T00:20Z'),
    verdict: 'waiting',
    reasons: [{ code: 'frozen', text }],
  })
  const codesAt = async (at: string) => (await mesh.node.explain('tick', at)).reasons.map(({ code }) => code)
  expect(await codesAt('2026-01-01T01:00Z')).toEqual(['frozen', 'scheduled'])
  expect(await codesAt('2026-01-01T02:00Z')).toEqual(['scheduled'])
})

test('a second freeze can extend the first but not shorten it', async () => {
  const mesh = await meshOf({ nodes: 3 })
  const first = await mesh.node.freeze({ for: '1h', why: WHY })
  await mesh.advance('1m')
  expect(await mesh.nodes[1]?.freeze({ for: '5m', why: 'a look' })).toEqual(first)
  expect(await mesh.nodes[2]?.freeze({ for: '2h' })).toEqual({ ...first, until: mesh.now + 2 * HOUR })
})

test('each successful concurrent freeze gets its full duration', async () => {
  const mesh = await meshOf({ nodes: 3 })
  const asked = [HOUR, 2 * HOUR, 3 * HOUR].map((ms, i) => mesh.nodes[2 - i]?.freeze({ for: ms }))
  const ends = await Promise.allSettled(asked)
  const { until = 0 } = (await mesh.node.status()).freeze ?? {}
  expect(ends.some(({ status }) => status === 'fulfilled')).toBe(true)
  for (const [i, end] of ends.entries()) {
    if (end.status === 'rejected') expect(end.reason).toMatchObject({ code: 'CONFLICT' })
    else expect(until).toBeGreaterThan(mesh.now + (i + 0.99) * HOUR)
  }
})

test('freeze() rejects if the freeze expires before the active runs finish', async () => {
  const mesh: TestMesh = await meshOf({ handlers: { long: () => mesh.sleep('1m') } })
  await mesh.node.schedule({ name: 'long' })
  await mesh.advance('1s')
  await expect(mesh.node.freeze({ for: '10s' })).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringContaining('The mesh is not frozen'),
  })
})

test.each([
  [{}, 'for'],
  [{ for: 'soon' }, 'for'],
  [{ for: '31d' }, 'for'],
  [{ for: 0 }, 'for'],
  [{ for: '1h', why: '' }, 'why'],
  [{ for: '1h', why: 'x'.repeat(201) }, 'why'],
  [{ for: '1h', wait: 'no' }, 'wait'],
  [{ for: '1h', reason: 'x' }, 'reason'],
  [undefined, 'for'],
])('freeze() rejects %j', async (options, field) => {
  const mesh = await meshOf()
  await expect(mesh.node.freeze(options as never)).rejects.toMatchObject({ code: 'INVALID', field })
  expect((await mesh.node.frozen()).freeze).toBeNull()
})

describe('a freeze in a mesh with faults', () => {
  test('names a partitioned node as unconfirmed, and freezes it after recovery', async () => {
    const mesh = await meshOf({ nodes: 3, partitions: 'available', handlers: { work } })
    await busy(mesh)
    mesh.partition([2])
    await expect(mesh.node.freeze({ for: '1h' })).rejects.toMatchObject({
      code: 'UNCONFIRMED',
      message: expect.stringMatching(/^The freeze was not confirmed by node \S*2\./),
    })
    const from = mesh.now
    await mesh.advance('10s')
    expect(new Set(mesh.runs.filter(({ at }) => at > from).map(({ node }) => node))).toEqual(new Set([2]))
    mesh.heal()
    await mesh.advance('20s')
    expect(await mesh.node.frozen()).toMatchObject({ isStill: true, silent: [] })
  })

  test('holds on a node that restarts in a partition, until it learns of the thaw', async () => {
    const mesh = await meshOf({ nodes: 3, handlers: { work } })
    await busy(mesh)
    await mesh.node.freeze({ for: '1h' })
    const before = mesh.runs.length
    mesh.partition([2])
    mesh.crash(2, { powerCut: true })
    await mesh.restart(2)
    await mesh.advance('2m')
    expect(mesh.runs).toHaveLength(before)
    expect(await mesh.node.thaw()).toMatchObject({ thawed: true, silent: [expect.stringMatching(/2$/)] })
    await mesh.advance('10s')
    expect(mesh.runs.slice(before).filter(({ node }) => node === 2)).toEqual([])
    mesh.heal()
    await mesh.advance('1m')
    expect(mesh.runs.slice(before).some(({ node }) => node === 2)).toBe(true)
    expect((await mesh.nodes[2]?.status())?.freeze).toBeUndefined()
  })

  test('reaches a restarting node before it starts any run, and freeze() waits for that node', async () => {
    const mesh = await meshOf({ nodes: 3, handlers: { work } })
    await busy(mesh)
    mesh.crash(2)
    await mesh.node.freeze({ for: '1h', wait: false })
    await mesh.advance('5s')
    const before = mesh.runs.length
    const frozen = mesh.node.freeze({ for: '1h' })
    await mesh.restart(2)
    await frozen
    await mesh.advance('1m')
    expect(mesh.runs).toHaveLength(before)
  })

  test('applies to a node that joins with an empty disk', async () => {
    const mesh = await meshOf({ nodes: 3, handlers: { work } })
    await busy(mesh)
    await mesh.node.freeze({ for: '1h' })
    const before = mesh.runs.length
    mesh.crash(1)
    await mesh.restart(1, { wipe: true })
    await mesh.nodes[1]?.schedule(Array.from({ length: 30 }, () => ({ name: 'work' })))
    await mesh.advance('2m')
    expect(mesh.runs).toHaveLength(before)
    expect(await mesh.nodes[1]?.frozen()).toMatchObject({ isStill: true })
  })

  test.each(['a', 'b', 'c', 'd'])('does not delay a joining node if none is active (seed %s)', async seed => {
    const mesh = await meshOf({ nodes: 3, seed, handlers: { work } })
    await busy(mesh)
    mesh.crash(1)
    await mesh.restart(1, { wipe: true })
    await mesh.advance('10s')
    const before = mesh.runs.length
    await mesh.advance('5s')
    expect(new Set(mesh.runs.slice(before).map(({ task }) => task)).size).toBe(40)
  })

  test('is ended by thaw() even if only a partitioned node has it', async () => {
    const mesh = await meshOf({ nodes: 3 })
    mesh.partition([2])
    await mesh.nodes[2]?.freeze({ for: '1h', wait: false })
    await mesh.advance('10s')
    expect((await mesh.node.thaw()).thawed).toBe(false)
    mesh.heal()
    await mesh.advance('1m')
    for (const node of mesh.nodes) expect((await node.status()).freeze).toBeUndefined()
  })

  test('is not confirmed by a node whose clock shows it as expired', async () => {
    const mesh = await meshOf({ nodes: 3 })
    mesh.skew(2, '10m')
    await expect(mesh.node.freeze({ for: '5m' })).rejects.toMatchObject({ code: 'UNCONFIRMED' })
    expect((await mesh.node.status()).freeze?.except).toEqual([expect.stringMatching(/2$/)])
  })
})
