/** Scheduling a task at every application start must not revive it after it has reached `max` or `end`. */

import { afterEach, describe, expect, test } from 'vitest'
import type { TaskOptions } from '../../../src/api/types.ts'
import { BEGAN_AT, listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const MINUTE = 60_000
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR

let bed = new NodeFixture()

afterEach(async () => {
  if (bed.isUp) await bed.stop()
})

async function started(): Promise<NodeFixture> {
  bed = new NodeFixture(SHORT_SEGMENTS)
  await bed.start()
  bed.handle('work')
  return bed
}

type Task = Omit<TaskOptions, 'id' | 'name'>
const schedule = async (task: Task): Promise<string> =>
  (await bed.done(bed.node.schedule({ id: 'a', name: 'work', ...task } as TaskOptions))).status
const instants = (): number[] => bed.entered.map(each => each.scheduledAt)

describe('max', () => {
  test.each<[string, (start: number) => Task]>([
    ['the same definition', () => ({ every: '1h', max: 3 })],
    ['another payload each time', start => ({ every: '1h', max: 3, payload: start })],
    ['another interval each time', start => ({ every: HOUR + start * MINUTE, max: 3 })],
    ['a time of day', () => ({ cron: '0 * * * *', max: 3, misfire: 'all' })],
    ['an interval from the end of a run', () => ({ every: '1h', from: 'completion', max: 3 })],
  ])('counts runs across restarts: %s', async (_, task) => {
    await started()
    for (let start = 0; start < 8; start++) {
      await schedule(task(start))
      await bed.clock.advanceBy(50 * MINUTE)
      if (start % 2 === 0) bed.crash()
      else await bed.stop()
      await bed.clock.advanceBy(MINUTE)
      await bed.start()
    }
    expect(bed.entered).toHaveLength(3)
    // Only schedule() still sees the exhausted task.
    expect(await bed.done(bed.node.task('a'))).toBe(null)
    expect(await bed.done(listed(bed.node.tasks()))).toEqual([])
    expect(await bed.done(bed.node.cancel('a'))).toBe(false)
    await expect(bed.done(bed.node.trigger('a'))).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })

  test('adds runs when raised and stops an active task when lowered', async () => {
    await started()
    await schedule({ every: '1h', max: 2 })
    await bed.until(5 * HOUR + 1)
    const again = await bed.done(bed.node.schedule({ id: 'a', name: 'work', every: '1h', max: 2 }))
    expect(again).toMatchObject({ status: 'exists', ended: true })
    expect(await schedule({ every: '1h', max: 4 })).toBe('created')
    await bed.until(6 * HOUR + 1)
    expect(await schedule({ every: '1h', max: 3 })).toBe('replaced')
    for (let start = 0; start < 3; start++) {
      await bed.away(2 * HOUR)
      expect(await schedule({ every: '1h', max: 3 })).toBe('exists')
    }
    expect(instants()).toEqual([HOUR, 2 * HOUR, 6 * HOUR])
  })

  test('rejects a pending result() when a lower value ends the task', async () => {
    await started()
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'work', every: '1h', max: 9 }))
    await bed.until(2 * HOUR + 1)
    const result = task.result().catch(error => error.code)
    await schedule({ every: '1h', max: 2 })
    expect(await bed.done(result)).toBe('RUN_CANCELLED')
  })

  test('keeps a task exhausted after its failed last run expires from the dead list', async () => {
    await started()
    bed.handle('work', () => {
      throw new Error('never')
    })
    await schedule({ every: '1h', max: 1, retry: false })
    await bed.until(2 * HOUR)
    await bed.away(31 * DAY)
    expect(await schedule({ every: '1h', max: 1, retry: false })).toBe('exists')
    await bed.clock.advanceBy(HOUR)
    expect(bed.entered).toHaveLength(1)
  })

  test('is remembered for a year after the last schedule() call', async () => {
    await started()
    const once = { every: '1h', max: 1 } as const
    await schedule(once)
    await bed.until(HOUR + 1)
    for (let start = 0; start < 3; start++) {
      await bed.away(300 * DAY)
      expect(await schedule(once)).toBe('exists')
    }
    await bed.away(367 * DAY)
    expect(await schedule(once)).toBe('created')
    await bed.clock.advanceBy(HOUR)
    expect(bed.entered).toHaveLength(2)
  })

  test('leaves no task behind if the ID was generated', async () => {
    await started()
    const { id } = await bed.done(bed.node.schedule({ name: 'work', every: '1h', max: 1 }))
    await bed.until(HOUR + MINUTE)
    expect(await bed.done(bed.node.task(id))).toBe(null)
  })
})

describe('end', () => {
  const campaign = { every: '10m', end: new Date(BEGAN_AT + 25 * MINUTE) } as const

  test('in the past does not fail a task list at later starts', async () => {
    await started()
    const statuses: unknown[][] = []
    for (let start = 0; start < 5; start++) {
      const list = [
        { id: 'a', name: 'work', ...campaign, payload: start },
        { id: 'hourly', name: 'work', every: '1h', payload: start },
      ]
      const tasks = await bed.done(bed.node.schedule(list as TaskOptions[]))
      statuses.push(tasks.map(({ status, ended }) => ended ?? status))
      await bed.clock.advanceBy(MINUTE)
      await bed.away(14 * MINUTE)
    }
    expect(statuses).toEqual([
      ['created', 'created'],
      ['replaced', 'replaced'],
      [true, 'replaced'],
      [true, 'replaced'],
      [true, 'replaced'],
    ])
    expect(bed.entered.filter(({ task }) => task === 'a')).toHaveLength(2)
  })

  test('revives a task when extended, and ends an active task when moved into the past', async () => {
    await started()
    await schedule(campaign)
    await bed.until(45 * MINUTE)
    expect(await schedule({ ...campaign, end: new Date(BEGAN_AT + 90 * MINUTE) })).toBe('created')
    await bed.until(55 * MINUTE)
    expect(await schedule(campaign)).toBe('replaced')
    await bed.until(2 * HOUR)
    expect(instants().map(at => at / MINUTE)).toEqual([10, 20, 50])
  })

  test('is rejected if the schedule has no occurrence, or if it has passed and the task has no ID', async () => {
    await started()
    const never = { cron: '0 9 * * *', start: new Date(BEGAN_AT), end: new Date(BEGAN_AT + HOUR) }
    await expect(schedule(never)).rejects.toMatchObject({ code: 'INVALID' })
    await bed.until(HOUR)
    const past = bed.node.schedule({ name: 'work', ...campaign })
    await expect(bed.done(past)).rejects.toMatchObject({ code: 'INVALID' })
  })
})
