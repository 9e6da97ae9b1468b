/** An occurrence is identified by its nominal time, whatever its jitter. */

import { describe, expect, onTestFinished, test, vi } from 'vitest'
import type { TaskOptions } from '../../../src/index.ts'
import { exceptionsText } from '../../../src/model/task/schedule/calendars/exceptions-text.ts'
import { Jitter } from '../../../src/model/task/schedule/jitter.ts'
import { stableJitter } from '../../../src/model/task/schedule/recurrence.ts'
import type { RecurringSchedule } from '../../../src/model/task/schedule/schedule.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const OPTIONS = { startAt: '2030-02-10T08:50:00Z', handlers: { job: (): void => undefined } }
const HOURLY = { cron: '0 * * * *' }
const LATE = { cron: '50 23 * * *' }
const RANGE = { since: '2030-02-01T03:00Z', until: '2030-02-01T05:00Z' }

/** A task whose jitter delays it by this many minutes and half a second. */
function delayed(minutes: number, options: Partial<TaskOptions>): TaskOptions {
  const share = stableJitter('task', 2 ** 32) / 2 ** 32
  return { id: 'task', name: 'job', jitter: Math.ceil((minutes * 60_000 + 500) / share), ...options }
}

const short = (at: number): string => new Date(at).toISOString().slice(8, 16)
const ran = (mesh: TestMesh): string => mesh.runs.map(run => short(run.scheduledAt)).join(' ')

describe('a backfill', () => {
  test('includes its last occurrence, and repeats nothing after the jitter changes', async () => {
    const mesh = await meshOf(OPTIONS)
    for (const minutes of [5, 20]) {
      await mesh.node.schedule(delayed(minutes, HOURLY))
      await mesh.node.backfill('task', RANGE)
      await mesh.advance('1m')
      expect(ran(mesh)).toBe('01T03:05 01T04:05 01T05:05')
    }
    const { at, reasons } = await mesh.node.explain('task', RANGE.since)
    expect(short(at)).toBe('01T03:20')
    expect(reasons.map(({ code }) => code)).toContain('backfilled')
  })

  test.each(['2030-02-01', '2030-02-01T23:50Z', '2030-02-02T00:10:00Z'])(
    'of %s finds the occurrence that is delayed past midnight',
    async time => {
      const mesh = await meshOf(OPTIONS)
      await mesh.node.schedule(delayed(20, LATE))
      const { instants } = await mesh.node.backfill('task', { since: time, until: time, dryRun: true })
      expect(instants.map(({ at }) => short(at))).toEqual(['02T00:10'])
    },
  )

  test('recognises the ids of earlier releases, which include the jitter', async () => {
    const mesh = await meshOf(OPTIONS)
    await mesh.node.schedule(delayed(5, HOURLY))
    const earlier = vi.spyOn(Jitter.prototype, 'nominalOf').mockImplementation(at => at)
    onTestFinished(() => earlier.mockRestore())
    const [first] = (await mesh.node.backfill('task', { ...RANGE, until: RANGE.since })).instants
    expect(first?.id).toContain(`/${first?.at}.`)
    earlier.mockRestore()
    await mesh.advance('1m')
    const { instants } = await mesh.node.backfill('task', RANGE)
    expect(instants.map(({ state }) => state)).toEqual(['completed', 'new', 'new'])
  })
})

describe('a calendar', () => {
  test.each([
    [{ except: 'holiday' }, '11T00:10 13T00:10'],
    [{ only: 'holiday' }, '12T00:10'],
    [{ cron: '50 23 11 * *', except: 'holiday', otherwise: 'next' }, '13T00:10'],
    [{ cron: '50 23 11 * *', except: 'holiday', otherwise: 'previous' }, '11T00:10'],
    [{ except: 'maintenance' }, '12T00:10 13T00:10'],
    [{ except: ['evening', 'holiday'] }, '13T00:10'],
  ] as const)(
    'applies days to the nominal time, and hours to the start of the run: %j',
    async (options, expected) => {
      const mesh = await meshOf(OPTIONS)
      await mesh.node.calendars.set('holiday', { dates: '2030-02-11' })
      await mesh.node.calendars.set('maintenance', { dates: '2030-02-11T00:00..01:00' })
      await mesh.node.calendars.set('evening', { dates: '2030-02-10T18:00..24:00' })
      await mesh.node.schedule(delayed(20, { ...LATE, ...options }))
      await mesh.advance('3d')
      expect(ran(mesh)).toBe(expected)
    },
  )

  test("prevents first: 'now' from the first minute of a closed day", async () => {
    const mesh = await meshOf({ ...OPTIONS, startAt: '2030-02-11T00:05:00Z' })
    await mesh.node.calendars.set('holiday', { dates: '2030-02-11' })
    await mesh.node.schedule(delayed(20, { cron: '0 9 * * *', except: 'holiday', first: 'now' }))
    await mesh.advance('2d')
    expect(ran(mesh)).toBe('12T09:20')
  })
})

describe('a skip', () => {
  test('of a day drops the occurrence of that day, and is shown and undone as that day', async () => {
    const mesh = await meshOf(OPTIONS)
    await mesh.node.schedule(delayed(20, LATE))
    await mesh.node.skip('task', '2030-02-11..2030-02-12')
    await mesh.node.skip('task', '2030-02-12', { undo: true })
    const task = await mesh.node.task('task')
    expect(exceptionsText(task?.schedule as RecurringSchedule)).toBe(', skips 2030-02-11')
    await mesh.advance('3d')
    expect(ran(mesh)).toBe('11T00:10 13T00:10')
  })

  test.each(['2030-02-11', '2030-02-11T23:50'])('of %s survives a change of the jitter', async time => {
    const mesh = await meshOf(OPTIONS)
    await mesh.node.schedule(delayed(5, LATE))
    await mesh.node.skip('task', time)
    await mesh.node.schedule(delayed(20, LATE))
    await mesh.advance('3d')
    expect(ran(mesh)).toBe('11T00:10 13T00:10')
  })

  test.each([
    ['0 12 * * *', '10T12:20 12T12:20'],
    ['0 12,18 * * *', '10T12:20 10T18:20 11T12:20 11T18:20 12T12:20 12T18:20'],
  ])('follows its occurrence to %s only if that is the one run of its day', async (cron, expected) => {
    const mesh = await meshOf(OPTIONS)
    await mesh.node.schedule(delayed(20, LATE))
    await mesh.node.skip('task', '2030-02-11T23:50')
    for (const _deploy of [1, 2]) await mesh.node.schedule(delayed(20, { cron }))
    await mesh.advance('3d')
    expect(ran(mesh)).toBe(expected)
  })

  test('of an occurrence that was moved to opening time survives a change of the jitter', async () => {
    const mesh = await meshOf(OPTIONS)
    await mesh.node.calendars.set('office', { hours: '10:00-17:00' })
    const moved = { ...LATE, only: 'office', otherwise: 'next' } as const
    await mesh.node.schedule(delayed(5, moved))
    await mesh.node.skip('task', '2030-02-11T10:00')
    await mesh.node.schedule(delayed(20, moved))
    await mesh.advance('3d')
    expect(ran(mesh)).toBe('10T10:00 12T10:00')
  })
})

describe.each([HOURLY, { rrule: 'FREQ=HOURLY' }, { every: '1h' }])('a new jitter for %j', schedule => {
  test('does not repeat the occurrence that has just run', async () => {
    const mesh = await meshOf({ ...OPTIONS, nodes: 3 })
    await mesh.node.schedule(delayed(5, schedule))
    await mesh.advance('20m')
    for (const minutes of [30, 15, 40]) await mesh.node.schedule(delayed(minutes, schedule))
    await mesh.node.pause('task')
    await mesh.node.resume('task')
    await mesh.node.trigger('task')
    await mesh.advance('2h')
    expect(ran(mesh)).toBe('10T09:05 10T09:10 10T10:40')
  })

  test('does not drop the occurrence that is waiting for its delay', async () => {
    const mesh = await meshOf(OPTIONS)
    await mesh.node.schedule(delayed(30, schedule))
    await mesh.advance('20m')
    await mesh.node.schedule(delayed(5, schedule))
    await mesh.advance('1h')
    expect(ran(mesh)).toBe('10T09:05 10T10:05')
  })
})
