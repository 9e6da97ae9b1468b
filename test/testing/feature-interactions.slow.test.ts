/** Rules, calendars and skips together with backfills, freezes, `jitter: 'auto'` and `when`. Time begins on Thursday, 1 January 2026. */

import { describe, expect, test } from 'vitest'
import type { Run, TaskOptions } from '../../src/index.ts'
import type { TestMesh } from '../../testing/index.ts'
import { matrix } from '../support/matrix.ts'
import { meshOf } from './meshes.ts'

const handlers = { job: (): void => undefined }
const DAILY = { id: 'daily', name: 'job', cron: '0 9 * * *' }
const RULE = { id: 'daily', name: 'job', rrule: 'FREQ=DAILY;BYHOUR=9' }
const short = (instant: number | null | undefined): string =>
  new Date(instant ?? 0).toISOString().slice(5, 16)
const ran = (mesh: TestMesh): string => mesh.runs.map(({ scheduledAt }) => short(scheduledAt)).join(' ')
const nextOf = async (mesh: TestMesh, id: string): Promise<string> =>
  short((await mesh.node.task(id))?.nextAt)

describe('a backfill', () => {
  const WEEK = { since: '2025-12-23', until: '2025-12-27' }

  test.each<[Partial<TaskOptions>, string]>([
    [
      { rrule: 'FREQ=DAILY;BYHOUR=9 EXDATE:20251224 RDATE:20251225T170000', tz: 'Europe/Paris' },
      '12-23T08:00 12-25T08:00 12-25T16:00 12-26T08:00 12-27T08:00',
    ],
    [{ cron: '0 9 27W * *' }, '12-26T09:00'],
    [{ cron: '0 9 * * *', except: 'closed' }, '12-23T09:00 12-24T09:00 12-27T09:00'],
    [{ cron: '0 9 * * *', only: 'closed' }, '12-25T09:00 12-26T09:00'],
    [{ cron: '0 9 25 * *', except: 'closed', otherwise: 'next' }, '12-27T09:00'],
    [{ cron: '0 9 26 * *', except: 'closed', otherwise: 'previous' }, '12-24T09:00'],
    [{ cron: '0 9 22 * *', only: 'closed', otherwise: 'next' }, '12-25T09:00'],
    [{ every: '1d', tz: 'America/New_York', except: 'closed' }, '12-24T00:00 12-25T00:00 12-28T00:00'],
  ])('of %j runs the occurrences of that schedule', async (schedule, instants) => {
    const mesh = await meshOf({ nodes: 3, handlers })
    await mesh.node.calendars.set('closed', { dates: ['2025-12-25..2025-12-26', '2026-12-25'] })
    await mesh.node.schedule({ id: 'daily', name: 'job', ...schedule })
    for (const node of mesh.nodes) await node.backfill('daily', WEEK)
    await mesh.advance('10s')
    expect(ran(mesh)).toBe(instants)
  })

  test('uses a calendar that was just changed, and reports the excluded occurrences', async () => {
    const mesh = await meshOf({ nodes: 3, handlers })
    await mesh.node.calendars.set('closed', { dates: '2026-12-25' })
    await mesh.node.schedule({ ...DAILY, except: 'closed' })
    await mesh.nodes[1]?.calendars.set('closed', { dates: '2025-12-24..2025-12-27 Christmas' })
    expect(await mesh.node.backfill('daily', { ...WEEK, dryRun: true })).toMatchObject({
      instants: [{ at: Date.UTC(2025, 11, 23, 9) }],
      leftOut: [{ at: Date.UTC(2025, 11, 24, 9), why: 'it is in the calendar "closed" (Christmas)' }],
    })
  })

  test('excludes a skipped day across later skips and deploys until the skip is undone', async () => {
    const mesh = await meshOf({ handlers })
    const plan = async (): Promise<string[]> =>
      (await mesh.node.backfill('daily', { since: '2026-01-01', dryRun: true })).instants.map(({ at }) =>
        short(at),
      )
    await mesh.node.schedule(DAILY)
    await mesh.node.skip('daily', '2026-01-02')
    await mesh.advance('3d')
    await mesh.node.skip('daily', '2026-02-01')
    await mesh.node.schedule(DAILY)
    expect(await plan()).toEqual(['01-01T09:00', '01-03T09:00'])
    const { instants } = await mesh.node.skip('daily', '2026-01-02', { undo: true })
    expect(instants.map(short)).toEqual(['01-02T09:00'])
    expect(await plan()).toEqual(['01-01T09:00', '01-02T09:00', '01-03T09:00'])
    await mesh.advance('1d')
    expect(ran(mesh)).toBe('01-01T09:00 01-03T09:00 01-04T09:00')
  })
})

describe("jitter: 'auto'", () => {
  const crowd = (minutes: number[], hour: number, days = '*', more = {}): TaskOptions[] =>
    minutes.map(minute => ({
      id: `c${hour}-${minute}`,
      name: 'job',
      cron: `${minute} ${hour} * * ${days}`,
      ...more,
    }))
  const allBut = (free: number): number[] => [...Array(60).keys()].filter(minute => minute !== free)

  test('gives an rrule the least busy minute, and keeps it across a skip and a deploy', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.schedule(crowd(allBut(37), 9))
    const task = { ...RULE, jitter: 'auto' } as const
    await mesh.node.schedule(task)
    expect((await mesh.node.skip('daily', '2026-01-01T09:00')).instants.map(short)).toEqual(['01-01T09:37'])
    for (const minute of allBut(37)) await mesh.node.cancel(`c9-${minute}`)
    await mesh.advance('1m')
    expect((await mesh.node.schedule(task)).status).toBe('exists')
    expect((await mesh.node.schedule({ ...task, payload: 2 })).status).toBe('replaced')
    await mesh.advance('2d')
    expect(ran(mesh)).toBe('01-02T09:37')
  })

  test('chooses again if a new start changes the time of an rrule', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.schedule([...crowd(allBut(37), 9), ...crowd(allBut(12), 15)])
    const task = { id: 'daily', name: 'job', rrule: 'FREQ=DAILY', jitter: 'auto' } as const
    await mesh.node.schedule({ ...task, start: '2026-01-01T09:00Z' })
    await mesh.node.schedule({ ...task, start: '2026-01-01T15:00Z' })
    expect(await nextOf(mesh, 'daily')).toBe('01-01T15:12')
  })

  test.each([
    [16, { only: 'office' }],
    [23, { except: 'holidays' }],
  ])(
    'keeps %i:30 with %j within its calendar hours and day, even if later minutes are free',
    async (hour, calendar) => {
      const mesh = await meshOf({ handlers })
      await mesh.node.schedule(crowd(allBut(-1), hour))
      const task = { name: 'job', cron: `30 ${hour} * * *`, jitter: 'auto' } as const
      await mesh.node.schedule({ ...task, id: 't0' })
      expect(await nextOf(mesh, 't0')).not.toContain(`T${hour}:`)
      await mesh.node.calendars.set('office', { hours: 'mon-fri 09:00-17:00' })
      await mesh.node.calendars.set('holidays', { dates: '2027-05-01' })
      for (const id of ['t0', 't1', 't2']) {
        await mesh.node.schedule({ ...task, id, ...calendar })
        expect(await nextOf(mesh, id)).toContain(`01-01T${hour}:`)
      }
    },
  )

  test('keeps follow-up tasks within their calendar hours', async () => {
    const task = { name: 'job', cron: '59 16 * * *', jitter: 'auto', only: 'office' } as const
    const parent = (run: Run): void => {
      for (let i = 0; i < 10; i++) run.schedule(task)
    }
    const mesh = await meshOf({ handlers: { ...handlers, parent } })
    await mesh.node.calendars.set('office', { hours: 'mon-fri 09:00-17:00' })
    await mesh.node.schedule({ name: 'parent' })
    await mesh.advance('1d')
    const instants = mesh.runs.slice(1).map(({ scheduledAt }) => scheduledAt)
    expect(instants.map(short)).toEqual(Array(10).fill('01-01T16:59'))
    expect(new Set(instants).size).toBeGreaterThan(5)
  })

  test('uses the load on the first allowed day, and applies the calendars of other tasks', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.calendars.set('new-year', { dates: '2026-01-01' })
    await mesh.node.calendars.set('friday', { hours: 'fri' })
    await mesh.node.schedule([...crowd(allBut(21), 9, 'fri'), ...crowd([21], 9, '*', { except: 'friday' })])
    await mesh.node.schedule({ ...DAILY, jitter: 'auto', except: 'new-year' })
    expect(await nextOf(mesh, 'daily')).toBe('01-02T09:21')
  })
})

describe.each(matrix([DAILY, RULE]))('in a freeze, %j', task => {
  test.each([
    ['once', '01-01T00:00 01-01T09:00'],
    ['all', '01-01T00:00 01-01T09:00'],
    ['skip', '01-01T09:00'],
  ] as const)("first: 'now' waits, and then misfire: %s applies", async (misfire, instants) => {
    const mesh = await meshOf({ nodes: 3, handlers })
    await mesh.node.freeze({ for: '1h' })
    await mesh.node.schedule({ ...task, first: 'now', misfire })
    await mesh.advance('59m')
    expect(mesh.runs).toEqual([])
    const { at, verdict, reasons } = await mesh.node.explain('daily')
    expect([short(at), verdict, reasons[0]?.code]).toEqual(['01-01T00:00', 'waiting', 'frozen'])
    await mesh.node.schedule({ ...task, first: 'now', misfire })
    await mesh.advance('9h')
    expect(ran(mesh)).toBe(instants)
  })

  test('a skipped occurrence is not caught up, even if it was already due', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.schedule({ ...task, misfire: 'all' })
    await mesh.node.skip('daily', '2026-01-03')
    await mesh.advance('8h')
    await mesh.node.freeze({ for: '1d' })
    await mesh.advance('2h')
    expect((await mesh.node.skip('daily')).instants.map(short)).toEqual(['01-01T09:00'])
    for (let i = 0; i < 4; i++) {
      await mesh.node.freeze({ for: '1d' })
      await mesh.advance('20h')
    }
    expect(mesh.runs).toEqual([])
    expect(await mesh.node.explain('daily')).toMatchObject({
      at: Date.UTC(2026, 0, 2, 9),
      verdict: 'waiting',
    })
    await mesh.node.thaw()
    await mesh.advance('1m')
    expect(ran(mesh)).toBe('01-02T09:00 01-04T09:00')
  })

  test('a backfill waits for the thaw', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.schedule({ ...task, misfire: 'skip' })
    await mesh.node.freeze({ for: '1h' })
    await mesh.node.backfill('daily', { since: '2025-12-30' })
    await mesh.advance('59m')
    expect(mesh.runs).toEqual([])
    await mesh.advance('2m')
    expect(ran(mesh)).toBe('12-30T09:00 12-31T09:00')
  })
})

describe('when', () => {
  const REPORT = { id: 'report', name: 'job', when: { all: ['daily'] } }

  test.each<[Partial<TaskOptions>, string]>([
    [{ rrule: 'FREQ=DAILY' }, 'as soon as its dependencies complete'],
    [{ first: 'now' }, 'trigger(id) to run the task now'],
    [{ except: 'closed' }, 'Set the calendar on a dependency'],
    [{ only: 'closed' }, 'Set the calendar on a dependency'],
    [{ otherwise: 'next' }, 'omitted, because a task with `when`'],
    [{ jitter: 'auto' }, 'omitted, because a task with `when`'],
  ])('cannot be combined with %j', async (option, text) => {
    const mesh = await meshOf({ handlers })
    await expect(mesh.node.schedule({ ...REPORT, ...option })).rejects.toMatchObject({
      code: 'INVALID',
      field: Object.keys(option)[0],
      message: expect.stringContaining(text),
    })
  })

  test('rejects skip(), and follows the calendars and skips of its dependency', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.calendars.set('closed', { dates: '2026-01-01' })
    await mesh.node.schedule([REPORT, { ...RULE, except: 'closed' }])
    await expect(mesh.node.skip('report')).rejects.toThrow(/triggered by its dependencies\. Pause it/)
    await mesh.node.skip('daily')
    expect((await mesh.node.explain('report')).reasons.map(({ text }) => text).join()).toContain(
      '2026-01-03T09:00',
    )
    await mesh.advance('3d')
    expect(mesh.ran({ task: 'report' }).map(({ scheduledAt }) => short(scheduledAt))).toEqual(['01-03T09:00'])
  })
})

describe('a skip', () => {
  test('overrides a run that a partitioned node opened, even after a deploy', async () => {
    const mesh = await meshOf({ nodes: 3 })
    await mesh.node.schedule(DAILY)
    await mesh.advance('8h')
    mesh.partition([2])
    await mesh.advance('1m')
    await mesh.node.skip('daily')
    await mesh.advance('1h')
    await mesh.node.schedule({ ...DAILY, payload: 2 })
    mesh.heal()
    await mesh.advance('1m')
    for (const node of mesh.nodes) node.handle('job', handlers.job)
    await mesh.advance('1d')
    expect(ran(mesh)).toBe('01-02T09:00')
  })

  test('of a day does not affect a run that is already open', async () => {
    const mesh = await meshOf()
    await mesh.node.schedule({ ...DAILY, cron: '0 9,15 * * *' })
    await mesh.advance('10h')
    expect((await mesh.node.skip('daily', '2026-01-01')).instants.map(short)).toEqual(['01-01T15:00'])
    await mesh.node.schedule({ ...DAILY, cron: '0 9,15 * * *', payload: 2 })
    mesh.node.handle('job', handlers.job)
    await mesh.advance('1d')
    expect(ran(mesh)).toBe('01-01T09:00 01-02T09:00')
  })

  test('in the past survives new definitions and an undo without a time', async () => {
    const mesh = await meshOf({ handlers })
    const days = { since: '2026-01-01', until: '2026-01-02', dryRun: true }
    const deployed = async (payload: number): Promise<string[]> => {
      await mesh.node.schedule({ ...DAILY, payload })
      return (await mesh.node.backfill('daily', days)).instants.map(({ at }) => short(at))
    }
    await mesh.node.schedule(DAILY)
    await mesh.node.skip('daily')
    await mesh.advance('3d')
    expect(await deployed(1)).toEqual(['01-02T09:00'])
    await mesh.advance('29d')
    expect(await deployed(2)).toEqual(['01-02T09:00'])
    const { instants } = await mesh.node.skip('daily')
    expect(await mesh.node.skip('daily', undefined, { undo: true })).toMatchObject({
      instants,
      nextAt: instants[0],
    })
    expect(await deployed(3)).toEqual(['01-02T09:00'])
    await mesh.node.skip('daily', '2000-01-01..2999-12-31', { undo: true })
    expect(await deployed(4)).toEqual(['01-01T09:00', '01-02T09:00'])
  })

  test('is never backfilled after more than 50 later skips, and the dates around it can be', async () => {
    const mesh = await meshOf({ handlers })
    const plan = async (until: string) => {
      const { instants, leftOut } = await mesh.node.backfill('daily', {
        since: '2026-01-01',
        until,
        dryRun: true,
      })
      return [instants.map(({ at }) => short(at)), leftOut?.[0]?.why]
    }
    await mesh.node.schedule(DAILY)
    for (let n = 0; n < 60; n++) {
      await mesh.node.skip('daily')
      await mesh.advance('2d')
    }
    await mesh.node.schedule({ ...DAILY, payload: 1 })
    const why = expect.stringContaining('may have been skipped')
    expect(await plan('2026-01-24')).toEqual([['01-22T09:00', '01-24T09:00'], why])
    for (const day of ['2026-01-02', '2026-01-04']) await mesh.node.skip('daily', day, { undo: true })
    expect(await plan('2026-01-06')).toEqual([['01-02T09:00', '01-04T09:00'], why])
  })

  test('in the past stays while the task has the maximum of upcoming skips', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.schedule(DAILY)
    await mesh.node.skip('daily')
    await mesh.advance('2d')
    for (let n = 0; n < 50; n++) await mesh.node.skip('daily')
    await expect(mesh.node.skip('daily')).rejects.toMatchObject({ code: 'TOO_MANY' })
    const { instants } = await mesh.node.backfill('daily', { since: '2026-01-01', dryRun: true })
    expect(instants.map(({ at }) => short(at))).toEqual(['01-02T09:00'])
  })
})
