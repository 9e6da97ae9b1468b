/** `carillon plan` and `apply`, against a real node. */

import { writeFileSync } from 'node:fs'
import { expect, onTestFinished, test, vi } from 'vitest'
import { carillon } from '../fake-node.ts'
import { fileOf, realNode } from './real-node.ts'

const handlers = { report: () => undefined, mail: () => undefined }
const NIGHTLY = { id: 'nightly', name: 'report', cron: '0 3 1 1 *' }
const WEEKLY = { id: 'weekly', name: 'mail', every: '7d' }

const file = (name: string, ...tasks: object[]): string => fileOf(JSON.stringify({ name, tasks }))

async function start() {
  const { node, cli } = await realNode(handlers)
  const ids = async (): Promise<string[]> =>
    (await Array.fromAsync(node.tasks())).flatMap(({ id, state }) => (state === 'cancelled' ? [] : id)).sort()
  return { node, cli, ids }
}

test('plan only reports changes, and apply adds, updates and cancels tasks', async () => {
  const { node, cli, ids } = await start()
  const first = fileOf(`
name: shop
tasks:
  - id: nightly
    name: report
    cron: 0 3 1 1 *
    tz: Europe/Paris
  - { id: weekly, name: mail, every: 7d, payload: { to: ann } }
`)
  expect(await cli('plan', first)).toMatchObject({
    code: 0,
    err: '',
    out: expect.stringMatching(
      /^\+ nightly\n.*\+ weekly\n.*shop: 2 to add, 0 to change, 0 to end, 0 unchanged/s,
    ),
  })
  expect((await cli('plan', first, '--check')).code).toBe(1)
  expect(await ids()).toEqual([])
  expect((await cli('apply', first)).out).toContain('shop: 2 added, 0 changed, 0 ended, 0 unchanged\n')
  expect((await cli('plan', first, '--check')).code).toBe(0)

  const second = file('shop', { ...WEEKLY, every: '14d', timeout: '1m' }, { ...NIGHTLY, id: 'yearly' })
  const lines = `~ weekly
    every: 7d -> 14d
    timeout: (none) -> 1m
    payload: {"to":"ann"} -> (none)
+ yearly
    name: report
    cron: 0 3 1 1 *
    tz: UTC
    tags: ["schedules:shop"]
- nightly
`
  expect((await cli('plan', second)).out).toBe(
    `${lines}shop: 1 to add, 1 to change, 1 to end, 0 unchanged. Nothing was changed\n`,
  )
  expect((await cli('apply', second)).out).toBe(`${lines}shop: 1 added, 1 changed, 1 ended, 0 unchanged\n`)
  expect(await ids()).toEqual(['weekly', 'yearly'])
  expect(await node.task('weekly')).toMatchObject({ policy: { timeoutMs: 60_000 } })
})

test('applying a file again changes nothing, even after pauses and skips', async () => {
  const { node, cli } = await start()
  await node.calendars.set('closed', { hours: 'sun' })
  const kinds = [
    { cron: '30 2 * * MON-FRI', tz: 'Europe/Paris', dst: { gap: 'skip' }, jitter: 'auto', overlap: 'skip' },
    { cron: '@daily', except: 'closed', otherwise: 'next', jitter: '5m', max: 3, first: 'now' },
    { rrule: 'FREQ=WEEKLY;BYDAY=MO;BYHOUR=9', start: '2050-01-01', end: '2051-01-01', tz: 'UTC' },
    { every: '1h', from: 'completion', retry: { max: 3, base: '5s' }, tenant: 'a', priority: 5 },
    { every: '1d', anchor: '2030-01-01T09:00Z', misfire: 'skip', keep: '7d', tags: ['x'], label: 'gpu' },
    { every: 3_600_000, guarantee: 'at-most-once', precision: 'low', startWithin: '1m', payload: null },
    { when: { all: ['task-0', 'task-1'] }, retry: false },
  ]
  const path = file('all', ...kinds.map((kind, i) => ({ id: `task-${i}`, name: 'report', ...kind })))
  expect(await cli('apply', path)).toMatchObject({ code: 0, err: '' })
  await node.pause('task-0')
  await node.skip('task-1')
  expect((await cli('apply', path)).out).toBe('all: 0 added, 0 changed, 0 ended, 7 unchanged\n')
  await cli('apply', file('all', ...kinds.map((kind, i) => ({ id: `task-${i}`, name: 'mail', ...kind }))))
  expect(await node.task('task-0')).toMatchObject({ name: 'mail', state: 'paused' })
})

test('apply never cancels tasks of other files, applications or backfills', async () => {
  const { node, cli, ids } = await start()
  await cli('apply', file('shop', { ...NIGHTLY, name: 'absent' }))
  await cli('apply', file('shop.eu', WEEKLY))
  await node.schedule({ ...WEEKLY, id: 'own' })
  const { instants } = await node.backfill('nightly', { since: '2020-01-01', until: '2020-01-01' })
  expect(await cli('apply', file('shop'))).toMatchObject({
    code: 1,
    err: expect.stringContaining('--force'),
  })
  expect(await ids()).toContain('nightly')
  expect((await cli('apply', file('shop'), '--force')).out).toMatch(/^- nightly\nshop: .* 1 ended/)
  expect(await ids()).toEqual([instants[0]!.id, 'own', 'weekly'].sort())
})

test('an id that the file does not own blocks all changes unless --adopt is passed', async () => {
  const { node, cli, ids } = await start()
  await node.schedule(NIGHTLY)
  await cli('apply', file('other', WEEKLY))
  const path = file('shop', NIGHTLY, WEEKLY, { ...WEEKLY, id: 'new' })
  for (const command of ['plan', 'apply'])
    expect(await cli(command, path)).toMatchObject({
      code: 1,
      out: expect.stringMatching(
        /! nightly: A task with this id already exists.*! weekly: A task with this id belongs to the schedule file named other/s,
      ),
    })
  expect(await ids()).toEqual(['nightly', 'weekly'])
  expect((await cli('apply', path, '--adopt')).code).toBe(0)
  expect((await cli('apply', file('other'))).out).toBe('other: 0 added, 0 changed, 0 ended, 0 unchanged\n')
  expect(await ids()).toEqual(['new', 'nightly', 'weekly'])
})

test('plan reports changes that the node would reject', async () => {
  const { cli } = await start()
  await cli('apply', file('shop', NIGHTLY))
  const tasks = [
    { ...NIGHTLY, guarantee: 'exactly-once' },
    { ...WEEKLY, except: 'closed', name: 'mial' },
  ]
  const { code, out, err } = await cli('plan', file('shop', ...tasks), '--json')
  expect([code, err]).toEqual([1, expect.stringContaining("No worker has the handler 'mial'")])
  expect(JSON.parse(out).tasks).toMatchObject([
    { id: 'nightly', action: 'change', error: expect.stringContaining('from at-least-once to exactly-once') },
    { id: 'weekly', action: 'add', error: expect.stringContaining('calendar closed does not exist') },
  ])
})

test('apply cancels no task if the node rejects another task', async () => {
  const { cli, ids } = await start()
  await cli('apply', file('shop', NIGHTLY))
  const waits = (id: string, other: string) => ({ id, name: 'mail', when: { all: [other] } })
  const { code, out } = await cli('apply', file('shop', waits('a', 'b'), waits('b', 'a')))
  expect([code, out]).toEqual([
    1,
    expect.stringMatching(/creates a dependency cycle.*! nightly: The task was not cancelled/s),
  ])
  expect(await ids()).toContain('nightly')
})

test('apply does not restart finished tasks', async () => {
  const { node, cli } = await start()
  const once = { ...WEEKLY, first: 'now', max: 1 }
  const path = file('shop', once, { ...NIGHTLY, start: '2010-01-01T00:00Z', end: '2020-01-01T00:00Z' })
  expect((await cli('apply', path)).out).toContain(
    '1 added, 0 changed, 0 ended, 0 unchanged, 1 already finished',
  )
  await expect.poll(async () => (await node.runs('weekly'))[0]?.state).toBe('completed')
  expect((await cli('apply', path)).out).toBe(
    'shop: 0 added, 0 changed, 0 ended, 0 unchanged, 2 already finished\n',
  )
  expect(await cli('plan', path, '--check')).toMatchObject({
    code: 0,
    out: expect.stringContaining('0 to add, 0 to change, 0 to end, 0 unchanged, 2 already finished'),
  })
  const raised = file('shop', { ...once, max: 2 })
  expect(await cli('plan', raised, '--check')).toMatchObject({
    code: 1,
    out: expect.stringMatching(/^\+ weekly\n/),
  })
  expect((await cli('apply', raised)).out).toContain('1 added')
})

test.each([
  `export const name = 'shop'\nexport const tasks: object[] = [${JSON.stringify(WEEKLY)}]`,
  `export default { name: 'shop', tasks: [${JSON.stringify(WEEKLY)}] }`,
])('apply accepts a module: %s', async text => {
  const { cli, ids } = await start()
  const path = `${fileOf('')}.mts`
  writeFileSync(path, text)
  expect((await cli('apply', path)).code).toBe(0)
  expect(await ids()).toEqual(['weekly'])
})

test('plan reports ids in when that are unknown or about to be cancelled', async () => {
  const { node, cli } = await start()
  await cli('apply', file('shop', NIGHTLY))
  await node.schedule({ ...WEEKLY, id: 'own' })
  const last = { id: 'last', name: 'mail', when: { all: ['own', 'weekly', 'wekly', 'nightly'] } }
  const { err } = await cli('plan', file('shop', WEEKLY, last))
  expect(err).toMatch(/^.*'wekly', which is neither.*\n.*'nightly', which will be cancelled.*\n$/)
})

test('a long file with x- defaults is compared, applied and ended in a few requests', async () => {
  const { node, cli, ids } = await start()
  await node.schedule({ ...WEEKLY, id: 't7' })
  const tasks = Array.from({ length: 200 }, (_, i) => `  - { <<: *usual, id: t${i} }\n`).join('')
  const path = fileOf(`name: shop\nx-usual: &usual { name: mail, every: 7d }\ntasks:\n${tasks}---\n`)
  const requests = vi.spyOn(globalThis, 'fetch')
  onTestFinished(() => requests.mockRestore())
  expect((await cli('plan', path)).out).toContain('! t7: A task with this id already exists')
  expect((await cli('apply', path, '--adopt')).out).toContain('199 added, 1 changed')
  expect((await cli('apply', file('shop'), '--force')).out).toContain('200 ended')
  expect(await ids()).toEqual([])
  expect(requests.mock.calls.length).toBeLessThan(40)
})

test('tasks can share options through a YAML anchor', async () => {
  const { cli, ids } = await start()
  const others = Array.from({ length: 120 }, (_, i) => `  - { <<: *first, id: t${i} }\n`).join('')
  await cli('apply', fileOf(`name: shop\ntasks:\n  - &first { id: a, name: mail, every: 7d }\n${others}`))
  expect(await ids()).toHaveLength(121)
})

test.each([
  ['', 'an object with name and tasks'],
  ['tasks: []', 'identifies the tasks that belong to this file'],
  ['name: shop\ntasks:', 'a list of tasks'],
  ['name: shop\ntask: []', 'only name and tasks'],
  ['name: a\ntasks: []\n---\nname: b', 'has 2 documents'],
  ['name: shop\ntasks:\n- id: a\n  cron: */5 * * * *', /:4: .*needs quotes/],
  ['name: shop\ntasks:\n- id: a\n  cron: @daily', /:4: .*needs quotes/],
  ['name: shop\ntasks:\n- id: a\n  id: b', ':4: Map keys must be unique'],
  ['name: shop\ntasks: [{ payload: 12345678901234567890 }]', ':2: The number 12345678901234567890'],
  ['name: shop\ntasks: [{ id: a, name: mail, evry: 1h }]', /tasks\[0\].*every/],
  ['name: shop\ntasks: [{ name: mail, every: 1h }]', 'tasks[0].id'],
  ['name: shop\ntasks: [{ id: a, name: mail, after: 1h }]', 'would run again on every apply'],
  ['name: shop\ntasks: [&a { id: a, name: mail, every: 1h }, *a]', 'unique in the file'],
  ['name: shop\ntasks: [{ id: a, name: mail, every: 1h, tags: ["schedules:b"] }]', 'do not begin with'],
  ['name: shop\ntasks: [{ payload: { version: 1.10 } }]', ':2: 1.10 would be read as the number 1.1'],
  ['name: shop\ntasks: [null]', 'tasks[0]'],
])('an invalid file is rejected: %j', async (text, why) => {
  const { code, err } = await carillon(['apply', fileOf(text), '--force'])
  expect(err).toMatch(why)
  expect(code).toBe(2)
})

test('apply updates a task whose meta has changed', async () => {
  const { node, cli } = await start()
  await cli('apply', file('shop', { ...WEEKLY, meta: { team: 'a' } }))
  const changed = file('shop', { ...WEEKLY, meta: { team: 'b' } })
  expect((await cli('apply', changed)).out).toContain('1 changed')
  expect((await node.task('weekly'))?.meta).toEqual({ team: 'b' })
  expect((await cli('apply', changed)).out).toContain('1 unchanged')
})
