/** Tests which runs and list entries remain after a task has ended. */

import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { channelPair } from '../../../sim/channel.ts'
import { encodeScheduleCall, encodeTaskDefinition, readFrame } from '../../../sim/frames.ts'
import { DEFAULT_BEHAVIOR } from '../../../sim/history.ts'
import { SimulatedProcess } from '../../../sim/process.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Trace } from '../../../sim/trace.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { callerIdOfRun } from '../../../src/model/task/ids/derived-ids.ts'
import { DEFAULT_POLICY } from '../../../src/model/task/policy/policy.ts'
import type { Schedule } from '../../../src/model/task/schedule/schedule.ts'
import type { RunView, TaskView } from '../../../src/model/task/views.ts'
import { BEGAN_AT, listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const SPEC = {
  name: 'quick',
  policy: DEFAULT_POLICY,
  payload: undefined,
  conduct: DEFAULT_BEHAVIOR,
  ...{ keyTtlMs: 0, ifAbsent: false, isGenerated: false },
} as const

let bed: NodeFixture

beforeEach(async () => {
  // Short segments move tasks to the index quickly.
  bed = new NodeFixture(SHORT_SEGMENTS)
  bed.handle('quick', run => run.payload)
  bed.handle('slow', () => bed.sleep(60_000))
  await bed.start()
})

afterEach(() => bed.stop())

async function runsOf(id: string): Promise<string[]> {
  const runs = await bed.done(bed.node.runs(id))
  return runs.map((run: RunView) => `${(run.scheduledAt - BEGAN_AT) / 1000} ${run.state}`)
}

function tasksIn(state: TaskView['state']): Promise<TaskView[]> {
  return bed.done(listed(bed.node.tasks({ state })))
}

async function idsIn(state: TaskView['state']): Promise<string[]> {
  return (await tasksIn(state)).map(({ id }) => id).sort()
}

/** Runs the same assertions against memory, against the index, and after a crash and a restart. */
async function everywhere(look: () => Promise<void>): Promise<void> {
  await look()
  await bed.clock.advanceBy(10_000)
  await look()
  bed.crash()
  await bed.start()
  await look()
  await bed.away(1000)
  await look()
}

describe('a recurring task', () => {
  test('keeps its runs after the last occurrence, and the last run is its result', async () => {
    await bed.done(bed.node.schedule({ id: 'a', name: 'quick', every: '1s', max: 3, payload: 7 }))
    await bed.until(5000)
    await everywhere(async () => {
      expect(await runsOf('a')).toEqual(['3 completed', '2 completed', '1 completed'])
      const end = await bed.done((bed.node as unknown as LocalNode).end('a', { wait: false }))
      expect(end).toMatchObject({ scheduledAt: BEGAN_AT + 3000, result: 7 })
    })
  })

  test('keeps its finished runs and cancels its open runs when cancelled', async () => {
    await bed.done(bed.node.schedule({ id: 'a', name: 'quick', every: '1s' }))
    await bed.until(2500)
    await bed.done(bed.node.schedule({ id: 'a', name: 'slow', every: '1s' }))
    await bed.until(4500)
    await bed.done(bed.node.cancel('a'))
    await everywhere(async () => {
      expect(await runsOf('a')).toEqual(['4 cancelled', '3 cancelled', '2 completed', '1 completed'])
      expect(await idsIn('cancelled')).toEqual(['a'])
    })
  })

  test('shows only the new runs when its ID is reused', async () => {
    await bed.done(bed.node.schedule({ id: 'a', name: 'quick', every: '1s', payload: 'first' }))
    await bed.until(2500)
    await bed.done(bed.node.cancel('a'))
    await bed.done(bed.node.schedule({ id: 'a', name: 'quick', every: '1s', max: 2, payload: 'second' }))
    await bed.until(6000)
    await everywhere(async () => {
      const runs = await bed.done(bed.node.runs('a'))
      expect(runs.map(({ result }) => result)).toEqual(['second', 'second'])
      expect(await idsIn('cancelled')).toEqual([])
      expect(await idsIn('completed')).toEqual(['a'])
    })
  })
})

test('a rejected definition leaves an ended task intact, and the next definition has its own runs', async () => {
  const hourly = { id: 'a', name: 'quick', every: '1h' } as const
  await bed.done(bed.node.schedule({ ...hourly, every: '1s' }))
  await bed.until(1500)
  await bed.done(bed.node.cancel('a'))
  // This hourly schedule has no occurrence between its start and end. The API normally rejects it first, unless its
  // time zone rules differ from the engine's.
  const [start, end] = [BEGAN_AT + 600_000, BEGAN_AT + 1_200_000]
  const never = { kind: 'every', everyMs: 3_600_000, from: 'phase', anchor: BEGAN_AT, start, end } as const
  expect(await scheduledRaw('a', never)).toEqual(['INVALID'])
  await everywhere(async () => {
    expect(await runsOf('a')).toEqual(['2 cancelled', '1 completed'])
    expect(await idsIn('cancelled')).toEqual(['a'])
  })
  await bed.done(bed.node.schedule(hourly))
  await bed.until(3_700_000)
  expect((await bed.done(bed.node.runs('a')))[0]?.id).toMatch(/^a~/)
})

/** Sends a definition to the engine without API validation, and returns the responses. */
async function scheduledRaw(id: string, schedule: Schedule): Promise<string[]> {
  const said: string[] = []
  const process = new SimulatedProcess(bed.clock, new Trace(bed.clock, {}))
  const [theirs, ours] = channelPair({ clock: bed.clock, random: new SeededRandom('raw') }, process, process)
  bed.engine.attach(theirs)
  const none = (): void => {}
  ours.start({
    frame: bytes =>
      readFrame(bytes, {
        scheduled: (_, results) =>
          void said.push(...results.map(each => (typeof each === 'string' ? each : each.code))),
        ...{ answered: none, run: none, abort: none, event: none, unknown: none },
      }),
    closed: none,
  })
  const spec = { ...SPEC, schedule, madeAtWall: bed.clock.now() }
  ours.send(encodeScheduleCall([encodeTaskDefinition(id, spec, callerIdOfRun('raw'), 1)], 1, 0))
  await bed.clock.advanceBy(100)
  ours.close()
  return said
}

test('ended tasks are listed by state with their definitions', async () => {
  const tags = ['reports']
  await bed.done(
    bed.node.schedule([
      { id: 'done', name: 'quick', payload: { n: 1 }, tags, retry: 3 },
      { id: 'recurred', name: 'quick', every: '1s', max: 2 },
      { id: 'stopped', name: 'quick', after: '1h' },
      { id: 'passed', name: 'quick', after: '2h', misfire: 'skip' },
      { id: 'waits', name: 'quick', after: '2d' },
    ]),
  )
  await bed.until(3000)
  await bed.done(bed.node.cancel('stopped'))
  await everywhere(async () => {
    expect(await idsIn('completed')).toEqual(['done', 'recurred'])
    expect(await idsIn('cancelled')).toEqual(['stopped'])
    const [done] = await bed.done(listed(bed.node.tasks({ state: 'completed', tag: 'reports' })))
    expect(done).toMatchObject({
      id: 'done',
      name: 'quick',
      state: 'completed',
      payload: { n: 1 },
      schedule: { kind: 'at' },
      policy: { tags, retry: { max: 3 } },
      nextAt: null,
      occurrences: 1,
      open: [],
    })
    expect((await tasksIn('completed'))[1]).toMatchObject({ schedule: { everyMs: 1000 }, occurrences: 2 })
    // task() still returns null for an ended task.
    expect(await bed.done(bed.node.task('done'))).toBeNull()
    expect((await bed.done(listed(bed.node.tasks()))).map(({ id }) => id).sort()).toEqual(['passed', 'waits'])
  })
  await bed.away(3 * 3_600_000)
  await bed.clock.advanceBy(2000)
  expect(await idsIn('missed')).toEqual(['passed'])
  expect(await idsIn('completed')).toEqual([])
})

test('a paginated list contains each ended task once, including tasks with retained keys', async () => {
  const ids = Array.from({ length: 700 }, (_, i) => `t${i}`)
  await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'quick' }))))
  await bed.done(bed.node.schedule(ids.slice(0, 50).map(key => ({ key, name: 'quick' }))))
  await bed.clock.advanceBy(5000)
  const tasks = await tasksIn('completed')
  expect(tasks).toHaveLength(750)
  expect(new Set(tasks.map(({ id }) => id)).size).toBe(750)
})

test('a payload that is large is not kept with an ended task', async () => {
  await bed.done(bed.node.schedule({ id: 'a', name: 'quick', payload: 'x'.repeat(10_000) }))
  await bed.clock.advanceBy(3000)
  const [task] = await tasksIn('completed')
  expect([task?.id, task?.payload]).toEqual(['a', undefined])
})
