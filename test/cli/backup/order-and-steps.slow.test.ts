/** Tests that imports and restores keep the order of `inOrder` tasks, and that a restore keeps the steps of finished runs. */

import { readFileSync } from 'node:fs'
import { expect, test, vi } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { BackupLine } from '../../../src/cli/backup/backup-file.ts'
import { fifoPlaceOf, fifoTasksOf } from '../../../src/cli/backup/fifo-order.ts'
import { fileOf, realNode } from '../commands/real-node.ts'

vi.setConfig({ testTimeout: 60_000 })
const PATIENT = { timeout: 50_000 }
/** Each queue has more tasks than a batch or a page holds. */
const NUMBERS = [...Array(520).keys()]
const GUARANTEES = ['at-least-once', 'exactly-once'] as const

const entryOf = (guarantee: (typeof GUARANTEES)[number], n: number) =>
  ({ name: 'post', tenant: guarantee, guarantee, inOrder: true, key: `entry-${n}`, payload: n }) as const

async function sourceOf(numbers = NUMBERS) {
  const source = await realNode({})
  await source.node.schedule(numbers.flatMap(n => GUARANTEES.map(guarantee => entryOf(guarantee, n))))
  return source
}

async function destination() {
  const seen: Run[] = []
  const ordersOf = async (length: number): Promise<unknown[][]> => {
    await expect.poll(() => seen.length, PATIENT).toBe(length)
    return GUARANTEES.map(each => seen.filter(({ tenant }) => tenant === each).map(({ payload }) => payload))
  }
  return { ordersOf, ...(await realNode({ post: run => void seen.push(run) })) }
}

test('a restore keeps the order of each queue', async () => {
  const [here, there, file] = [await sourceOf(), await destination(), fileOf('')]
  await here.cli('backup', file)
  expect(await there.cli('restore', file, '--yes')).toMatchObject({ code: 0 })
  expect(await there.ordersOf(2 * NUMBERS.length)).toEqual([NUMBERS, NUMBERS])
})

test('an import keeps the order without a freeze, and reports the results in the order of the file', async () => {
  const [here, there] = [await sourceOf(), await destination()]
  const { out } = await here.cli('export')
  const added = JSON.stringify(entryOf('at-least-once', NUMBERS.length))
  const imported = await there.cli('schedule', '--file', fileOf(`${added}\n${out}`), '--json')
  const idsOf = (text: string): unknown[] =>
    text
      .trim()
      .split('\n')
      .map(line => JSON.parse(line).id)
  expect(idsOf(imported.out).slice(1)).toEqual(idsOf(out))
  expect(await there.ordersOf(2 * NUMBERS.length + 1)).toEqual([[...NUMBERS, NUMBERS.length], NUMBERS])
})

test('a task that has started stays ahead of an older task that was retried', async () => {
  const here = await realNode({ post: () => Promise.reject(new Error('down')) })
  const retry = { kind: 'fixed', base: '1h', max: 2 } as const
  const [older, started] = await here.node.schedule([
    { ...entryOf('at-least-once', 0), retry: false },
    { ...entryOf('at-least-once', 1), retry },
  ])
  const stateOf = async (id = ''): Promise<unknown> => (await here.node.runs(id))[0]?.state
  await expect.poll(() => stateOf(started?.id), PATIENT).toBe('retrying')
  await here.node.retry(older?.id ?? '')
  const there = await destination()
  await there.cli('schedule', '--file', fileOf((await here.cli('export')).out))
  await there.node.retry(started?.id ?? '')
  expect(await there.ordersOf(2)).toEqual([[1, 0], []])
})

test('a backup whose ordered tasks do not fit in memory is read in several passes', async () => {
  const [numbers, file] = [NUMBERS.slice(0, 10), fileOf('')]
  await (await sourceOf(numbers)).cli('backup', file)
  const all = readFileSync(file, 'utf8')
    .trim()
    .split('\n')
    .map((line): BackupLine => JSON.parse(line))
  const wanted = all.flatMap(line => ('task' in line ? { ...fifoPlaceOf(line.task)!, length: 1 } : []))
  const lines = vi.fn(async function* () {
    yield* all
  })
  const tasks = await Array.fromAsync(fifoTasksOf(lines, wanted, 3))
  expect(tasks.map(({ payload }) => payload)).toEqual(numbers.flatMap(n => [n, n]))
  expect(lines).toHaveBeenCalledTimes(7)
})

async function workflowNode() {
  const executed: string[] = []
  const handlers = {
    async flow(run: Run) {
      const {
        steps = 2,
        fails = false,
        length = 250,
      } = run.payload as { steps?: number; fails?: boolean; length?: number }
      const step = (n: number) => run.step(`step ${n}`, () => executed.push(run.id) && 'x'.repeat(length))
      const results = await Promise.all(Array.from({ length: steps }, (_, n) => step(n)))
      expect(results.join('')).toHaveLength(steps * length)
      if (fails && run.attempt === 1) throw new Error('no luck')
    },
  }
  return { executed, ...(await realNode(handlers)) }
}

test('a restore keeps the steps of finished runs, although they exceed one page', async () => {
  const [here, there, file] = [await workflowNode(), await workflowNode(), fileOf('')]
  const ids = NUMBERS.slice(0, 70).map(n => `flow-${n}`)
  await here.node.schedule(ids.map(id => ({ id, name: 'flow', payload: { steps: 95 } })))
  for (const id of ids) await here.node.result(id)
  await here.node.schedule({ id: 'yearly', name: 'flow', cron: '0 0 1 1 *', payload: {} })
  for (const _ of [1, 2]) await here.node.result(await here.node.trigger('yearly'))
  await here.cli('backup', file)
  await there.cli('restore', file)
  for (const id of [...ids, 'yearly']) {
    const runs = await here.node.runs(id)
    expect(runs[0]?.steps?.length).toBeGreaterThan(1)
    expect(await there.node.runs(id)).toEqual(runs)
  }
  const listed = await Array.fromAsync(there.node.runs({}))
  expect(listed.map(({ steps }) => steps)).toEqual(Array(ids.length + 2).fill(undefined))

  const runs = await here.node.runs('yearly')
  await here.node.cancel('yearly')
  await here.cli('restore', file)
  expect(await here.node.runs('yearly')).toEqual(runs)
})

test.each([
  [2, 250],
  [20, 60_000],
  [2, 500_000],
])(
  "a retry of a restored schedule's earlier failure repeats none of its %i steps of %i bytes",
  async (steps, length) => {
    const [here, there, file] = [await workflowNode(), await workflowNode(), fileOf('')]
    await here.node.schedule({
      id: 'yearly',
      name: 'flow',
      cron: '0 0 1 1 *',
      payload: { fails: true, steps, length },
      retry: false,
    })
    for (const _ of [1, 2, 3])
      await here.node.result(await here.node.trigger('yearly')).catch(() => undefined)
    const oldest = (await here.node.runs('yearly')).at(-1)?.id ?? ''
    await here.cli('backup', file)
    await there.cli('restore', file)
    await there.node.retry(oldest)
    expect(await there.node.result(oldest)).toMatchObject({ state: 'completed' })
    expect(there.executed).toEqual([])
  },
)
