/** Tests that tasks are unchanged after an export from one node and an import into another. */

import { afterAll, beforeAll, expect, test } from 'vitest'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import { runProgram } from '../../../src/cli/program.ts'
import { ApiFixture } from '../../http/api-fixture.ts'
import { FakeNode, worldOf } from '../fake-node.ts'

let here: ApiFixture
let there: ApiFixture

beforeAll(async () => {
  here = await ApiFixture.open()
  there = await ApiFixture.open({ profile: 'economy' })
})
afterAll(async () => {
  await here.close()
  await there.close()
})

async function carillon(bed: ApiFixture, argv: readonly string[], stdin = '') {
  const env = { CARILLON_URL: bed.url, CARILLON_TOKEN: bed.token }
  const { world, ran } = worldOf({ env, stdin, nodes: SYSTEM_NODES, now: Date.now })
  return { code: await runProgram(argv, world), ...ran }
}

const linesOf = (text: string) =>
  text
    .trim()
    .split('\n')
    .map(line => JSON.parse(line) as Record<string, unknown>)
    .sort((a, b) => (String(a.id) < String(b.id) ? -1 : 1))

const KINDS = [
  { id: 'at', name: 'double', at: '2040-01-01T00:00:00Z', payload: { deep: [1, 'ü', null] } },
  { id: 'after', name: 'double', after: '3 weeks', tags: ['eu', 'a b'] },
  {
    id: 'every',
    name: 'double',
    every: '1h',
    start: '2030-01-01T00:00:00Z',
    end: '2050-01-01T00:00:00Z',
    jitter: '10s',
  },
  { id: 'phase', name: 'double', every: '24h', anchor: 3_600_000, overlap: 'skip' },
  { id: 'completion', name: 'double', every: '2h', from: 'completion' },
  {
    id: 'cron',
    name: 'double',
    cron: '30 2 * * *',
    tz: 'Europe/Paris',
    dst: { gap: 'skip' },
    misfire: 'all',
  },
  { id: 'limited', name: 'double', every: '1h', max: 10, priority: 5, timeout: '5m' },
  { id: 'strict', name: 'double', after: '1h', guarantee: 'exactly-once', retry: { kind: 'fixed', max: 3 } },
  { id: 'once', name: 'double', after: '1h', guarantee: 'at-most-once', precision: 'high' },
  { id: 'command', command: 'uname -s', cron: '@daily' },
  { id: 'held', name: 'double', every: '100ms' },
  { id: 'held-once', name: 'double', after: '1h', payload: 1 },
  { name: 'double', key: 'order/17', after: '1h' },
  { name: 'double', after: '1h' },
]

test('tasks of all kinds round-trip through another node', async () => {
  const { tasks } = (await here.request('POST', '/v1/tasks', KINDS)).body as { tasks: { status: string }[] }
  expect(tasks.map(({ status }) => status)).toEqual(KINDS.map(() => 'created'))
  await here.node.pause('held')
  await here.node.pause('held-once')
  await here.request('POST', '/v1/tasks', { id: 'dead', name: 'fail', retry: false })
  await here.request('GET', '/v1/tasks/dead/result?wait=10s')
  // This completed task is retained for its deduplication key. Running it again would charge the order twice.
  const paid = await here.node.schedule({ name: 'double', key: 'paid', payload: 1 })
  await paid.result()

  const first = await carillon(here, ['export'])
  expect([first.code, first.err]).toEqual([0, ''])
  const lines = linesOf(first.out)
  expect(lines).toHaveLength(KINDS.length)
  expect(lines.find(({ id }) => id === 'held')).toMatchObject({ paused: true })

  const taken = await carillon(there, ['schedule', '--file', '-', '--force'], first.out)
  expect(taken.err).toBe('')
  expect(taken.out).toBe(`${KINDS.length} tasks: ${KINDS.length} scheduled, 0 replaced, 0 unchanged\n`)
  expect((await there.node.task('held'))?.occurrences).toBe((await here.node.task('held'))?.occurrences)
  expect(linesOf((await carillon(there, ['export'])).out)).toEqual(lines)

  const back = await carillon(here, ['schedule', '--file', '-', '--force'], first.out)
  expect(back.out).toBe(`${KINDS.length} tasks: 0 scheduled, 0 replaced, ${KINDS.length} unchanged\n`)

  expect(linesOf((await carillon(here, ['export', '--tag', 'eu'])).out)).toMatchObject([{ id: 'after' }])
  expect(linesOf((await carillon(here, ['export', '--state', 'dead'])).out)).toMatchObject([{ id: 'dead' }])
  const ended = linesOf((await carillon(here, ['export', '--state', 'completed'])).out)
  expect(ended.map(({ id }) => id)).toContain(paid.id)
})

test('the occurrence count of a task with max survives export and import', async () => {
  await here.node.schedule({ id: 'count', name: 'double', every: '100ms', max: 1000 })
  while (((await here.node.task('count'))?.occurrences ?? 0) < 3)
    await new Promise(resolve => setTimeout(resolve, 20))
  await here.node.pause('count')
  const { occurrences = 0 } = (await here.node.task('count')) ?? {}
  const { out } = await carillon(here, ['export', '--name', 'double'])
  const line = out.split('\n').find(each => each.includes('"count"')) ?? ''
  for (const bed of [there, here, there]) await carillon(bed, ['schedule', '--file', '-'], line)
  expect(await here.node.task('count')).toMatchObject({ occurrences, schedule: { max: 1000 } })
  expect(await there.node.task('count')).toMatchObject({
    state: 'paused',
    occurrences,
    schedule: { max: 1000 },
  })
})

test('an export of 100,000 tasks streams with backpressure', async () => {
  const node = new FakeNode()
  await node.schedule([{ id: 'one', name: 'report', every: '1h' }])
  const [task] = node.tasksById.values()
  let given = 0
  node.tasks = async function* () {
    for (; given < 100_000; given++) yield { ...task!, id: `t${given}` }
  }
  const { world } = worldOf({ node })
  let written = 0
  let ahead = 0
  const stdout = {
    // The reader is slow: it takes a line at each drain.
    write: () => {
      ahead = Math.max(ahead, given - written)
      written++
      return written % 100 !== 0
    },
    once: (_: 'drain', listener: () => void) => void setImmediate(listener),
  }
  expect(await runProgram(['export'], { ...world, stdout })).toBe(0)
  expect([written, ahead]).toEqual([100_000, 0])
})
