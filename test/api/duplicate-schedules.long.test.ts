/** Tests the warning for applications that schedule a recurring task without an ID at every start. */

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { DuplicateScheduleCheck } from '../../src/api/events/warnings.ts'
import { createNode, type TaskOptions } from '../../src/index.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { eventually } from '../support/loopback-nodes.ts'

const REPORT = { name: 'report', payload: { of: ['sales'] }, cron: '0 2 1 1 *' } satisfies TaskOptions

let dataDir: string
let lines: string[]

beforeEach(async () => {
  dataDir = await mkdtemp(join(tmpdir(), 'carillon-made-again-'))
  lines = []
})
afterEach(() => rm(dataDir, { recursive: true, force: true }))

/** Starts a node, schedules the tasks, and waits until the log has `told` lines in total. */
async function start(tasks: readonly TaskOptions[], told: number): Promise<void> {
  const handlers = { report: () => undefined, other: () => undefined }
  await using node = await createNode({ dataDir, handlers, log: line => lines.push(line) })
  for (const task of tasks) await node.schedule(task)
  // The duplicate check reads the same tasks, so this call gives it time to finish.
  for await (const _ of node.tasks({ name: 'report' }));
  await eventually(() => lines.length >= told, `${told} lines`)
}

test('a recurring task that every restart duplicates logs one warning per start', async () => {
  await start([REPORT], 0)
  expect(lines).toEqual([])
  await start([REPORT], 1)
  await start([REPORT], 2)
  expect(lines).toEqual([
    'Recurring task "report" is scheduled 2 times with the same schedule and payload. Give the task an id so that restarts do not duplicate it, and cancel the duplicates.',
    'Recurring task "report" is scheduled 3 times with the same schedule and payload. Give the task an id so that restarts do not duplicate it, and cancel the duplicates.',
  ])
})

test('one-off tasks, differing tasks and tasks with an ID or key log no duplicate warning', async () => {
  const tasks: TaskOptions[] = [
    { ...REPORT, id: 'yearly' },
    { ...REPORT, key: 'yearly' },
    { name: 'report', payload: REPORT.payload, after: '1d' },
    { name: 'other', every: '1d' },
  ]
  await start([...tasks, REPORT], 0)
  await start(tasks.slice(0, 3), 0)
  await start([{ ...REPORT, payload: { of: ['costs'] } }], 0)
  await start([{ ...REPORT, cron: '0 3 1 1 *' }], 0)
  await start([{ ...REPORT, tenant: 'ann' }], 0)
  expect(lines).toEqual([])
})

test('duplicates created by one process log no warning, and each handler name is checked once', async () => {
  const asked: string[] = []
  const view = (id: string): TaskView => ({ id, schedule: { kind: 'at', at: 0 }, policy: {} }) as TaskView
  const own = ['0mwzfgccv000_0005ewlky', '0mwzfgccv001_0015ewlky']
  const duplicateScheduleCheck = new DuplicateScheduleCheck({
    log: line => lines.push(line),
    task: async id => view(id),
    tasksOf: async name => {
      asked.push(name)
      const others = name === 'many' ? ['0mwzfgccv000_000others'] : []
      return { tasks: [...own, ...others].map(view), after: name === 'many' ? 'more' : null }
    },
  })
  for (const name of ['few', 'many', 'few', 'many'])
    duplicateScheduleCheck.onScheduled({ id: own[0] as string, name })
  await new Promise(setImmediate)
  expect(asked).toEqual(['few', 'many'])
  expect(lines).toEqual([
    expect.stringMatching(/^Recurring task "many" is scheduled at least 3 times with the same schedule/),
  ])
})
