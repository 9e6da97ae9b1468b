import { expect, test } from 'vitest'
import type { TaskView } from '../../../src/model/task/views.ts'
import { carillon, FakeNode, NOW, run } from '../fake-node.ts'

/** Tests how `carillon runs` lists running and finished runs. */

const NODE = '12D3KooWabcdefghQk3vXz8T'

async function nodeWithRuns(): Promise<FakeNode> {
  const node = new FakeNode()
  await node.schedule(['slow', 'quick'].map(id => ({ id, name: 'report' })))
  const open = { name: 'report', state: 'running', endedAt: null, node: NODE, worker: 'web-1:812:x' } as const
  for (const [id, ago, attempt] of [
    ['quick', 1900, 1],
    ['slow', 3_600_000, 2],
  ] as const) {
    const task = node.tasksById.get(id) as TaskView
    const runs = [run({ ...open, id: `${id}@1`, task: id, attempt, startedAt: NOW - ago })]
    node.tasksById.set(id, { ...task, nextAt: null, state: 'running', open: runs })
  }
  return node
}

test('running runs are listed oldest first with start time, node, worker and attempt', async () => {
  const node = await nodeWithRuns()
  const { code, out } = await carillon(['runs', '--state', 'running'], { node })
  expect([code, ...out.split('\n')]).toEqual([
    0,
    'SINCE                 FOR  HANDLER  TASK   TRY  NODE      WORKER       PROGRESS',
    '2026-11-27 11:00:00    1h  report   slow     2  Qk3vXz8T  web-1:812:x',
    '2026-11-27 11:59:58  1.9s  report   quick    1  Qk3vXz8T  web-1:812:x',
    '',
  ])
  expect((await carillon(['runs', 'slow', '--state', 'running'], { node })).out).not.toContain('quick')
  expect((await carillon(['runs', '--state', 'running', '--node', 'other'], { node })).out).toBe(
    'No runs are in flight.\n',
  )
  const json = await carillon(['runs', '--state', 'running', '--json', '-n', '1'], { node })
  expect(JSON.parse(json.out)).toMatchObject([{ task: 'slow', startedAt: NOW - 3_600_000, node: NODE }])
  const { code: refused, err } = await carillon(['runs', '--state', 'running', '--since', '1h'], { node })
  expect([refused, err]).toEqual([
    2,
    expect.stringContaining(
      '--since applies only to finished runs and cannot be combined with --state running',
    ),
  ])
})

test("a task's runs can be filtered by state", async () => {
  const node = new FakeNode()
  await node.schedule(['a', 'b'].map(id => ({ id, name: 'report', every: '1h' })))
  const error = { name: 'Error', message: 'no luck' }
  const failed = (task: string, at: number) =>
    run({ id: `${task}@${at}`, task, state: 'failed', error, endedAt: NOW + at })
  node.runsById.set('a', [run({ id: 'a@3', task: 'a' }), failed('a', 2), failed('a', 1)])
  node.runsById.set('b', [failed('b', 1)])
  const { out } = await carillon(['runs', 'a', '--state', 'failed', '--json'], { node })
  expect(JSON.parse(out).map(({ id }: { id: string }) => id)).toEqual(['a@2', 'a@1'])
  const unknown = await carillon(['runs', 'c', '--state', 'failed'], { node })
  expect([unknown.code, unknown.err]).toEqual([1, expect.stringContaining('no task "c"')])
  expect((await carillon(['runs', 'a', '--name', 'x'], { node })).err).toContain(
    '--name applies to all tasks and cannot be combined with an ID',
  )
})

test('running shell tasks show their command', async () => {
  const node = new FakeNode()
  await node.schedule([{ id: 'c', command: '/usr/bin/backup' }])
  const open = [run({ id: 'c@1', task: 'c', name: 'command', state: 'running', endedAt: null })]
  node.tasksById.set('c', { ...(node.tasksById.get('c') as TaskView), state: 'running', open })
  const { out } = await carillon(['runs', '--state', 'running'], { node })
  expect(out).toMatch(/ TASK +COMMAND .*\n.* c +\/usr\/bin\/backup /)
})

test('finished shell runs show their command, with one lookup per task and at most 50', async () => {
  const node = new FakeNode()
  const { task } = node
  const asked: string[] = []
  node.task = id => {
    asked.push(id)
    return id === 'c2' ? Promise.reject(new Error('its node is away')) : task.call(node, id)
  }
  const id = (i: number): string => `crontab:crontab:c0db00000000000${i}`
  await node.schedule([0, 1].map(i => ({ id: id(i), command: `/usr/bin/backup ${i}`, every: '1h' })))
  const command = (task: string, at: number) => run({ id: `${task}@${at}`, task, name: 'command' })
  node.runsById.set('a', [command(id(0), 1), command(id(1), 1), command(id(0), 2)])
  expect((await carillon(['runs'], { node })).out).toMatch(
    /^ENDED .* COMMAND .*\n.* \/usr\/bin\/backup 0 .*\n.* \/usr\/bin\/backup 1 .*\n.* \/usr\/bin\/backup 0 /,
  )
  expect(asked).toEqual([id(0), id(1)])
  expect((await carillon(['runs'], { node, columns: 80 })).out).toMatch(
    / TASK +COMMAND .*\n.* \/usr\/bin\/backup 0 /,
  )
  node.runsById.set('b', [run({}), command('gone', 1), command('c2', 1)])
  expect((await carillon(['runs'], { node, columns: 80 })).out).toMatch(
    / HANDLER +TASK +COMMAND .*\n.* \/usr\/bi/,
  )
  node.runsById.clear()
  asked.length = 0
  node.runsById.set(
    'c',
    Array.from({ length: 90 }, (_, i) => command(`many${i}`, 1)),
  )
  expect((await carillon(['runs'], { node })).out).not.toContain('COMMAND')
  expect(asked).toHaveLength(50)
})
