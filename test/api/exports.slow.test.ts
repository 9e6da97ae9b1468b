/** After an export and an import into an empty store, queries return the same results and tasks run the same way. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { NonRetryableError, type Run } from '../../src/index.ts'
import { toExportedTask } from '../../src/model/task/options/export.ts'
import type { TaskOptions } from '../../src/model/task/options/options.ts'
import { versionOf } from '../../src/model/task/updated-definition.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { type TestMesh as AnyMesh, createTestMesh } from '../../testing/index.ts'

const START = Date.UTC(2026, 2, 27, 12)
const DAY_MS = 86_400_000

type TestMesh = AnyMesh<typeof handlers>

const handlers = {
  mail: (run: Run) => `sent to ${run.payload}`,
  broken: () => {
    throw new Error('no such host')
  },
  order: async (run: Run) => {
    const paid = await run.step('charge', () => 17)
    await run.sleep('2 days')
    const by = await run.waitFor<string>('approved', { timeout: '3 days' }).catch(() => 'nobody')
    return `${paid} paid, approved by ${by}`
  },
  family: (run: Run) =>
    run.all([
      { name: 'mail', payload: 'a' },
      { name: 'mail', payload: 'b', after: '4 days' },
    ]),
  half: async (run: Run) => {
    await run.step('charge', () => ({ amount: 17 }))
    throw new NonRetryableError(`no such city: ${run.payload}`)
  },
}

async function exported({ node }: TestMesh): Promise<object[]> {
  const lines: object[] = []
  for await (const task of node.tasks({ whole: true }))
    lines.push(JSON.parse(JSON.stringify(toExportedTask(task))))
  return lines
}

async function imported({ node }: TestMesh, lines: readonly object[]): Promise<void> {
  const { scheduleEach } = node as unknown as {
    scheduleEach(tasks: readonly object[]): Promise<readonly object[]>
  }
  const answers = await scheduleEach.call(node, lines)
  expect(answers.filter(answer => (answer as { status?: string }).status !== 'created')).toEqual([])
}

/** Removes run history and attempt details, which are not exported. */
function plain({ lastRun: _, lastSuccess: _success, open, ...task }: TaskView): object {
  return { ...task, open: open.map(({ node: _, worker: _worker, ...run }) => run) }
}

async function answersOf({ node }: TestMesh): Promise<object> {
  const tasks: Record<string, object> = {}
  for await (const task of node.tasks()) {
    const { fifoPosition, version, ...single } = await node.task(task.id)
    expect(version).toBe(versionOf(task))
    expect([single, fifoPosition !== undefined]).toEqual([task, task.policy.inOrder === true])
    const isPast = task.nextAt === null && task.open.length === 0
    const { verdict, reasons } = isPast
      ? { verdict: 'ran', reasons: [] }
      : await node.explain(task.id, task.nextAt ?? undefined)
    tasks[task.id] = {
      ...plain(task),
      verdict,
      reasons: reasons.filter(({ code }) => code !== 'attempt-failed'),
    }
  }
  const states: Record<string, string[]> = {}
  for (const state of ['scheduled', 'waiting', 'paused', 'dead'] as const) {
    states[state] = []
    for await (const { id } of node.tasks({ state })) states[state].push(id)
  }
  return { tasks, states }
}

const when = fc.constantFrom<Partial<TaskOptions>>(
  {},
  { after: '3 days' },
  { at: START + 2.5 * DAY_MS },
  { every: '7h' },
  { every: '7h', anchor: START + 1000, max: 5 },
  { every: '5h', from: 'completion' },
  { cron: '30 2 * * *', tz: 'Europe/Paris' },
  { cron: '0 9 * * 1-5', tz: 'America/New_York', jitter: '10m', end: START + 9 * DAY_MS },
)
const more = fc.record<Partial<TaskOptions>>(
  {
    payload: fc.constantFrom('ann', 5, null, { deep: ['ü', 1.5] }),
    priority: fc.constantFrom(-5, 7),
    tags: fc.constantFrom([], ['eu', 'a b']),
    guarantee: fc.constantFrom('at-least-once', 'exactly-once'),
    retry: fc.constantFrom({ kind: 'fixed', base: '9h', max: 4 }, { base: '2h', jitter: false }),
    misfire: fc.constantFrom('all', 'skip'),
    keep: fc.constantFrom('30d', { runs: 3 }),
    tenant: fc.constantFrom('acme', 'Müller'),
  },
  { requiredKeys: [] },
)
const identity = fc.constantFrom('id', 'key', 'made', 'order', 'throttle', 'debounce')
const name = fc.constantFrom('mail', 'broken', 'order', 'family', 'half')
const act = fc.constantFrom('nothing', 'pause', 'trigger', 'send', 'cancel')
const task = fc.record({ name, when, more, identity, act })

async function scheduled(
  mesh: TestMesh,
  tasks: ReadonlyArray<typeof task extends fc.Arbitrary<infer T> ? T : never>,
) {
  const ids: string[] = []
  for (const [i, { identity: by, more, name, when }] of tasks.entries()) {
    const own = {
      id: { id: `task-${i}` },
      key: { key: `order/${i}`, keyTtl: '30 days' },
      made: {},
      order: { tenant: 'acme', inOrder: true },
      throttle: { key: `t${i}`, throttle: '5 days' },
      debounce: { id: `d${i}`, debounce: { wait: '3 days', max: '5 days' } },
    }[by]
    const isPaced = by === 'throttle' || by === 'debounce'
    const options = {
      name,
      retry: { jitter: false },
      ...more,
      ...(isPaced ? {} : when),
      ...own,
    } as TaskOptions<'mail'>
    // Some options exclude each other.
    const made = await mesh.node.schedule(options).catch(() => undefined)
    if (made !== undefined) ids.push(made.id)
  }
  return ids
}

test('export and import preserve query results and future runs for arbitrary tasks', async () => {
  let count = 0
  await fc.assert(
    fc.asyncProperty(
      fc.array(task, { minLength: 1, maxLength: 8 }),
      fc.integer({ min: 1, max: 100 }),
      async (tasks, hours) => {
        await using here = await createTestMesh({ handlers, startAt: START })
        const ids = await scheduled(here, tasks)
        await here.advance('1h')
        for (const [i, id] of ids.entries()) {
          const { act } = tasks[i]!
          if (act === 'pause') await here.node.pause(id).catch(() => undefined)
          if (act === 'trigger') await here.node.trigger(id).catch(() => undefined)
          if (act === 'send') await here.node.send(id, 'approved', 'ann').catch(() => undefined)
          if (act === 'cancel') await here.node.cancel(id).catch(() => undefined)
        }
        await here.advance(`${hours}h`)
        const lines = await exported(here)
        count += lines.length
        await using there = await createTestMesh({ handlers, startAt: here.now, seed: 2 })
        await imported(there, lines)
        expect(await answersOf(there)).toEqual(await answersOf(here))
        expect(await exported(there)).toEqual(lines)

        const before = here.runs.length
        await Promise.all([here, there].map(mesh => mesh.advance('6 days')))
        const ranIn = (mesh: TestMesh, from: number) =>
          mesh.runs
            .slice(from)
            .map(({ id, at, attempt, outcome, result }) => [at, id, attempt, outcome, result].join(' '))
            .sort()
        expect(ranIn(there, 0)).toEqual(ranIn(here, before))
      },
    ),
    { numRuns: 15 },
  )
  expect(count).toBeGreaterThan(15)
})

test.each([
  [1, 3],
  [3, 1],
])(
  'an export from %i to %i nodes preserves steps, child tasks, strict tasks and FIFO order',
  async (from, to) => {
    await using here = await createTestMesh({ handlers, nodes: from, startAt: START })
    for (const [id, name] of [
      ['paid', 'order'],
      ['parent', 'family'],
    ] as const)
      await here.node.schedule({ id, name, guarantee: id === 'paid' ? 'exactly-once' : undefined })
    for (const payload of ['x', 'y', 'z'])
      await here.node.schedule({ name: 'mail', tenant: 'acme', inOrder: true, payload, after: '3 days' })
    await here.advance('1h')
    await using there = await createTestMesh({ handlers, nodes: to, startAt: here.now, seed: 2 })
    await imported(there, await exported(here))
    await there.advance('6 days')
    const results = there.ran({ outcome: 'completed' }).map(({ result }) => result)
    expect(results).toEqual([
      ...['x', 'y', 'z'].map(payload => `sent to ${payload}`),
      'sent to b',
      ['sent to a', 'sent to b'],
      '17 paid, approved by nobody',
    ])
  },
)

test('an import applies edits to exported lines, and keeps the completed steps of a dead task', async () => {
  let charged = 0
  const ship = async (run: Run<{ city: string }>) => {
    await run.step('charge', () => void charged++)
    if (run.payload.city === 'Olso') throw new NonRetryableError('no such city')
    return run.payload.city
  }
  await using here = await createTestMesh({ handlers: { ...handlers, ship }, startAt: START })
  await here.node.schedule({ id: 'dead', name: 'ship', payload: { city: 'Olso' } })
  await here.node.schedule({ id: 'moved', name: 'mail', payload: 'ann', after: '1 day' })
  await here.node.schedule({ id: 'held', name: 'mail', every: '1h' })
  await here.node.pause('held')
  await here.advance('2h')
  const lines = (await exported(here as never)).map(line => {
    const { id } = line as { id: string }
    if (id === 'dead') return { ...line, payload: { city: 'Oslo' } }
    return id === 'moved' ? { ...line, at: START + 2 * DAY_MS } : { ...line, paused: false }
  })
  await using there = await createTestMesh({ handlers: { ...handlers, ship }, startAt: here.now })
  await imported(there as never, lines)
  await there.advance('2h')
  expect(there.ran('ship').map(({ result }) => result)).toEqual(['Oslo'])
  expect([charged, there.ran('mail').length]).toEqual([1, 2])
  expect((await there.node.task('moved'))?.nextAt).toBe(START + 2 * DAY_MS)
})

test('an import accepts lines from version 0.1.0, which contain no record', async () => {
  await using there = await createTestMesh({ handlers, startAt: START })
  const at = new Date(START + DAY_MS).toISOString()
  const key = 'key-0123456789012345678901234567890123456789'
  await imported(there, [
    { id: key, name: 'mail', payload: 'ann', keyTtl: 1000, at, paused: true },
    { id: `req-${'17'.repeat(20)}`, name: 'mail', payload: 'x', tenant: 'acme', inOrder: true, at },
    { id: 'left', name: 'mail', every: 3_600_000, max: 5, occurrences: 3 },
  ])
  expect(await there.node.task(key)).toMatchObject({
    state: 'paused',
    payload: 'ann',
    nextAt: START + DAY_MS,
  })
  await there.advance('2 days')
  const payloads = there.ran('mail').map(({ payload }) => payload)
  expect(payloads).toEqual([undefined, undefined, 'x'])
})
