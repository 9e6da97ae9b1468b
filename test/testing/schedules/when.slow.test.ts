/**
 * Tests task dependencies (`when`): which completions count across deploys and crashes, and which definitions are
 * rejected.
 */

import { describe, expect, test } from 'vitest'
import type { Run, TaskOptions } from '../../../src/index.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const work = (run: Run): void => {
  if (run.payload === 'bad') throw new Error('no data')
}
const REPORT = { id: 'report', name: 'work', when: { all: ['load', 'rates'] } }
const yearly = (id: string): TaskOptions => ({ id, name: 'work', cron: '0 0 1 6 *' })

/** Completes each given task, and returns the total number of `report` runs. */
async function complete(mesh: TestMesh, ...ids: string[]): Promise<number> {
  for (const id of ids) {
    await mesh.node.schedule({ id, name: 'work' })
    await mesh.advance('1s')
  }
  return mesh.ran({ task: 'report' }).length
}

describe.each([1, 3])('task dependencies on %i nodes', nodes => {
  test.each(['at-least-once', 'exactly-once'] as const)(
    'an %s task runs each time all its dependencies have completed, even those created later',
    async guarantee => {
      const mesh = await meshOf({ nodes, handlers: { work } })
      await complete(mesh, 'load')
      await mesh.node.schedule({ ...REPORT, guarantee })
      expect(await complete(mesh, 'rates', 'rates', 'rates')).toBe(0)
      expect(await mesh.node.task('report')).toMatchObject({
        ...{ state: 'scheduled', nextAt: null, waitsFor: ['load'] },
        schedule: { kind: 'every', when: { all: ['load', 'rates'] } },
      })
      expect(await complete(mesh, 'load')).toBe(1)
      expect(await complete(mesh, 'load', 'load')).toBe(1)
      expect(await complete(mesh, 'rates')).toBe(2)
      expect(mesh.ran({ task: 'report' }).at(-1)?.scheduledAt).toBe(
        mesh.ran({ task: 'rates' }).at(-1)?.endedAt,
      )
      expect(await Array.fromAsync(mesh.node.tasks(), ({ id }) => id)).toEqual(['report'])
    },
  )

  test.each([1, 20])('a completion counts after %i runs and a backward clock jump', async runs => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    await mesh.node.schedule([{ ...REPORT, when: { all: ['load'] } }, yearly('load')])
    const load = async (): Promise<void> => {
      await mesh.node.trigger('load')
      await mesh.advance('1s')
    }
    for (let i = 0; i < runs; i++) await load()
    for (let node = 0; node < nodes; node++) mesh.skew(node, -180_000)
    await mesh.advance('10s')
    await load()
    await mesh.advance('4m')
    expect(mesh.ran({ task: 'report' })).toHaveLength(runs + 1)
  })

  test('an immediately due dependency counts if it is in the same list or a concurrent call', async () => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    const made = await mesh.node.schedule([
      { id: 'load', name: 'work' },
      REPORT,
      { id: 'rates', name: 'work' },
    ])
    expect(made.map(({ id }) => id)).toEqual(['load', 'report', 'rates'])
    await Promise.all([
      mesh.node.schedule({ id: 'mail', name: 'work', when: { all: ['quick'] } }),
      mesh.node.schedule({ id: 'quick', name: 'work' }),
      mesh.node.schedule({ id: 'never', name: 'work', when: { all: ['quick'] } }),
      mesh.node.cancel('never'),
    ])
    await mesh.advance('1s')
    expect(mesh.runs.map(({ task }) => task).sort()).toEqual(['load', 'mail', 'quick', 'rates', 'report'])
  })

  test('completions outlive deploys that replace all tasks, and a crash of all nodes', async () => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    const deploy = (payload: number): Promise<unknown> =>
      mesh.node.schedule([yearly('load'), yearly('rates'), REPORT].map(task => ({ ...task, payload })))
    await deploy(1)
    await mesh.node.trigger('load')
    await mesh.advance('1s')
    await deploy(2)
    await mesh.advance('10m')
    for (let node = 0; node < nodes; node++) await mesh.crash(node)
    for (let node = 0; node < nodes; node++) await mesh.restart(node)
    await mesh.node.trigger('rates')
    await mesh.advance('10s')
    expect(mesh.ran({ task: 'report' }).map(({ payload }) => payload)).toEqual([2])
  })

  test('chains and diamonds run in dependency order in every cycle', async () => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    const behind = (id: string, ...all: string[]): TaskOptions => ({ id, name: 'work', when: { all } })
    await mesh.node.schedule([
      { id: 'a', name: 'work', every: '10m' },
      ...[behind('b', 'a'), behind('c', 'a'), behind('d', 'b', 'c'), behind('e', 'a', 'd')],
    ])
    await mesh.advance('31m')
    expect(mesh.runs.map(({ task }) => task).join('')).toMatch(/^(a(bc|cb)de){3}$/)
  })

  test('changed dependencies apply immediately, a recreated task starts afresh, and max ends it', async () => {
    const mesh = await meshOf({ nodes, handlers: { work } })
    await mesh.node.schedule(REPORT)
    await complete(mesh, 'rates')
    await mesh.node.schedule({ ...REPORT, when: { all: ['rates', 'stock'] } })
    expect(await complete(mesh, 'load')).toBe(0)
    expect(await complete(mesh, 'stock', 'rates')).toBe(1)
    await mesh.node.cancel('report')
    await mesh.node.schedule({ ...REPORT, max: 1 })
    expect(await complete(mesh, 'load')).toBe(1)
    expect(await complete(mesh, 'rates', 'load', 'rates')).toBe(2)
    expect(await mesh.node.schedule({ ...REPORT, max: 1 })).toMatchObject({ status: 'exists', ended: true })
  })

  test('explain reports a failed dependency, and its successful retry counts', async () => {
    let isBroken = true
    const flaky = (): void => {
      if (isBroken) throw new Error('no data')
    }
    const mesh = await meshOf({ nodes, handlers: { work, flaky } })
    await mesh.node.schedule([
      { ...REPORT, when: { all: ['load', 'rates', 'stock', 'prices'] } },
      { id: 'load', name: 'flaky', retry: false },
      { id: 'rates', name: 'work' },
      yearly('stock'),
    ])
    await mesh.advance('1s')
    expect(await mesh.node.explain('report')).toMatchObject({
      ...{ verdict: 'waiting', nextAt: null },
      reasons: [
        {
          code: 'when',
          text: 'The task waits until load, stock and prices have completed. rates has already completed.',
        },
        {
          code: 'awaited-failed',
          text: expect.stringMatching(
            /^"load" failed permanently at .*: no data\. Retry it with `carillon retry load`/,
          ),
        },
        { code: 'awaited', text: expect.stringMatching(/^"stock" is due at /) },
        { code: 'awaited-missing', text: expect.stringMatching(/^"prices" does not exist/) },
      ],
    })
    isBroken = false
    await mesh.node.retry('load')
    await mesh.node.trigger('stock')
    expect(await complete(mesh, 'prices')).toBe(1)
    expect((await mesh.node.explain(mesh.ran({ task: 'report' })[0]?.id ?? '')).verdict).toBe('ran')
  })
})

test('a deploy on a partitioned node that lacks the task loses no completion', async () => {
  const mesh = await meshOf({ nodes: 2, handlers: { work } })
  mesh.partition([1])
  await mesh.advance('30s')
  await mesh.node.schedule(REPORT)
  const { createdAt } = (await mesh.node.task('report')) ?? {}
  expect(await complete(mesh, 'load')).toBe(0)
  await mesh.nodes[1]?.schedule(REPORT)
  mesh.heal()
  await mesh.advance('1m')
  // The task that the partitioned node created is the newer generation.
  expect(await mesh.node.task('report')).toMatchObject({
    createdAt: expect.toSatisfy(at => at > (createdAt as number)),
    waitsFor: ['rates'],
  })
  expect(await complete(mesh, 'rates')).toBe(1)
  expect(await complete(mesh, 'rates')).toBe(1)
  expect(await complete(mesh, 'load')).toBe(2)
})

test('completions during a pause cause one on-time run after resume', async () => {
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule(REPORT)
  await mesh.node.pause('report')
  expect(await complete(mesh, 'load', 'rates', 'load', 'rates')).toBe(0)
  await mesh.advance('1h')
  await mesh.node.resume('report')
  await mesh.advance('1s')
  expect(mesh.ran({ task: 'report' }).map(({ lateMs }) => lateMs)).toEqual([0])
})

test('dependent runs do not pile up without a handler, and trigger() consumes no completion', async () => {
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ ...REPORT, name: 'later' })
  for (let i = 0; i < 5; i++) await complete(mesh, 'load', 'rates')
  mesh.node.handle('later', work)
  await mesh.advance('1s')
  expect(await complete(mesh, 'load')).toBe(2)
  await mesh.node.trigger('report')
  expect(await complete(mesh, 'rates')).toBe(4)
})

test('a backfilled dependency does not count, and a waiting dependent task rejects send() and backfill()', async () => {
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule([{ ...REPORT, when: { all: ['load'] } }, yearly('load')])
  await mesh.node.backfill('load', { since: '400d' })
  await mesh.advance('1s')
  expect(mesh.runs.map(({ task }) => task)).toEqual(['load'])
  await expect(mesh.node.send('report', 'go')).rejects.toThrow(/waiting for its dependencies/)
  await expect(mesh.node.backfill('report', { since: '1d' })).rejects.toThrow(/has no schedule/)
})

test('a dependency cycle is rejected within a list or across calls, and the list creates no task', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { work } })
  const behind = (id: string, other: string): TaskOptions => ({ id, name: 'work', when: { all: [other] } })
  await expect(mesh.node.schedule([yearly('x'), behind('a', 'b'), behind('b', 'a')])).rejects.toMatchObject({
    ...{ code: 'INVALID', field: '[1].when' },
  })
  expect(await Array.fromAsync(mesh.node.tasks())).toEqual([])
  await mesh.node.schedule([behind('a', 'b'), behind('b', 'c')])
  await expect(mesh.nodes[1]?.schedule(behind('c', 'a'))).rejects.toThrow(
    'when creates a dependency cycle: "c" waits for "a", which waits for "b", which waits for "c". Remove one of these dependencies.',
  )
  await mesh.node.schedule([behind('c', 'a'), yearly('b')])
})

test('explain reports a dependency cycle that two nodes created concurrently', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { work } })
  await Promise.all([
    mesh.nodes[0]?.schedule({ id: 'a', name: 'work', when: { all: ['b'] } }),
    mesh.nodes[1]?.schedule({ id: 'b', name: 'work', when: { all: ['a'] } }),
  ])
  expect((await mesh.node.explain('a')).reasons.map(({ code }) => code)).toEqual([
    'when',
    'circle',
    'awaited',
  ])
})

test.each([
  [{ when: ['load'] }, 'when', /\{ all: \["load"\] \}/],
  [{ when: new Date(0) }, 'when', /use `at`/],
  [{ when: { some: ['load'] } }, 'when.some', /only `all`, `any` and `per`/],
  [{ when: { all: ['load'], any: ['rates'] } }, 'when.any', /not both/],
  [{ when: { all: ['load'], per: 'year' } }, 'when.per', /'week' or 'month'/],
  [{ when: { all: ['load'], per: 'day' }, tz: 'Mars' }, 'tz', /Mars/],
  [{ when: { all: [] } }, 'when.all', /1 to 32/],
  [{ when: { all: ['load', 'load'] } }, 'when.all[1]', /each id to appear only once/],
  [{ when: { all: [{ id: 'load' }] } }, 'when.all[0]', /Pass task\.id/],
  [{ when: { all: ['report'] } }, 'when', /dependency cycle/],
  [{ cron: '@daily' }, 'cron', /omitted, because a task with `when`/],
  [{ max: 0 }, 'max', /from 1/],
])('%j is refused', async (options, field, message) => {
  const mesh = await meshOf({ handlers: { work } })
  await expect(mesh.node.schedule({ ...REPORT, ...options } as TaskOptions)).rejects.toMatchObject({
    ...{ code: 'INVALID', field },
    message: expect.stringMatching(message),
  })
})
