/**
 * Tests recurrence rules, calendars, skips and first runs in virtual time, which starts on Thursday, 1 January 2026.
 */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { toExportedTask } from '../../../src/model/task/options/export.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const handlers = { job: () => undefined }
const DAILY = { id: 'daily', name: 'job', cron: '0 9 * * *' }
const at = (text: string): number => Date.parse(`2026-${text}Z`)
const short = (instant: number | null | undefined): string =>
  new Date(instant ?? 0).toISOString().slice(5, 16)
const ran = (mesh: TestMesh): string => mesh.runs.map(({ scheduledAt }) => short(scheduledAt)).join(' ')
const nextOf = async (mesh: TestMesh, id = 'daily'): Promise<string> =>
  short((await mesh.node.task(id))?.nextAt)
const reasonsOf = async (mesh: TestMesh, instant: string): Promise<string> => {
  const { verdict, reasons } = await mesh.node.explain('daily', at(instant))
  return [verdict, ...reasons.map(({ code, text }) => `${code}: ${text}`)].join('\n')
}

describe.each([1, 3])('%i nodes', nodes => {
  test('an rrule honours RDATE and EXDATE, and ends after its last occurrence', async () => {
    const mesh = await meshOf({ nodes, handlers })
    const task = {
      id: 'rule',
      name: 'job',
      tz: 'Europe/Paris',
      rrule: 'DTSTART:20260105T090000 FREQ=WEEKLY;INTERVAL=2;COUNT=3 EXDATE:20260119 RDATE:20260120',
    }
    await mesh.node.schedule(task)
    expect(await mesh.node.task('rule')).toMatchObject({
      name: 'job',
      schedule: { kind: 'cron', isRrule: true, tz: 'Europe/Paris' },
    })
    expect((await mesh.node.schedule(task)).status).toBe('exists')
    await mesh.advance('33d')
    expect(ran(mesh)).toBe('01-05T08:00 01-20T08:00 02-02T08:00')
    expect(mesh.runs.every(({ lateMs }) => lateMs < 100)).toBe(true)
    expect((await mesh.node.result('rule')).state).toBe('completed')
    // Scheduling the finished task again does not revive it.
    expect((await mesh.node.schedule(task)).status).toBe('exists')
    expect(await mesh.node.task('rule')).toBeNull()
  })

  test('a holiday has no run, and the history and explain say why', async () => {
    const mesh = await meshOf({ nodes, handlers })
    await mesh.nodes.at(-1)!.calendars.set('france', { dates: ['2026-01-01 Nouvel an', '2026-01-03'] })
    await mesh.node.schedule({ ...DAILY, except: 'france', max: 3 })
    expect(await nextOf(mesh)).toBe('01-02T09:00')
    expect((await mesh.node.preview({ cron: DAILY.cron, except: 'france' }, 2)).map(short)).toEqual([
      '01-02T09:00',
      '01-04T09:00',
    ])
    expect(await reasonsOf(mesh, '01-01T09:00')).toBe(
      'will-not-run\ncalendar: The occurrence is excluded: it is in the calendar "france" (Nouvel an).',
    )
    await mesh.advance('2d')
    await mesh.node.calendars.set('france', { dates: '2026-01-03' })
    expect(await reasonsOf(mesh, '01-01T09:00')).toBe(
      'did-not-run\ncalendar: it is in the calendar "france" (Nouvel an)',
    )
    await mesh.advance('8d')
    expect(ran(mesh)).toBe('01-02T09:00 01-04T09:00 01-05T09:00')
  })

  test('a calendar change removes and restores occurrences, including the stored next one', async () => {
    const mesh = await meshOf({ nodes, handlers })
    await mesh.node.calendars.set('closed', { dates: '2026-01-01..2026-01-31' })
    await mesh.node.schedule({ ...DAILY, except: 'closed' })
    await mesh.advance('2d')
    expect(await nextOf(mesh)).toBe('02-01T09:00')
    await mesh.node.calendars.set('closed', { dates: '2026-12-25' })
    await mesh.advance('1d')
    await mesh.node.calendars.set('closed', { dates: '2026-01-04' })
    await mesh.advance('2d')
    expect(ran(mesh)).toBe('01-03T09:00 01-05T09:00')
  })

  test('a node that starts on a holiday defers its catch-up run until the holiday ends', async () => {
    const mesh = await meshOf({ nodes, handlers })
    await mesh.node.schedule({ ...DAILY, id: 'other', name: 'nobody' })
    await mesh.node.calendars.set('france', { dates: '2026-01-02' })
    await mesh.node.schedule({ ...DAILY, except: 'france' })
    for (let i = 0; i < nodes; i++) mesh.crash(i)
    await mesh.advanceTo(at('01-02T09:00'))
    await Promise.all(mesh.nodes.map((_, i) => mesh.restart(i)))
    await mesh.advance('1h')
    expect(mesh.runs).toEqual([])
    expect(await reasonsOf(mesh, '01-01T09:00')).toMatch(
      /^waiting\n[\s\S]*misfire policy applies once the calendar allows/,
    )
    await mesh.advanceTo(at('01-03T10:00'))
    expect(mesh.runs.map(run => `${short(run.scheduledAt)} at ${short(run.at)}`)).toEqual([
      '01-01T09:00 at 01-03T00:00',
      '01-03T09:00 at 01-03T09:00',
    ])
  })

  test('a skip survives a deploy and a restart, is visible and can be undone', async () => {
    const mesh = await meshOf({ nodes, handlers })
    const task = { ...DAILY, tz: 'Europe/Paris' }
    await mesh.node.schedule(task)
    expect(await mesh.node.skip('daily')).toEqual({
      id: 'daily',
      instants: [at('01-01T08:00')],
      nextAt: at('01-02T08:00'),
    })
    await mesh.node.skip('daily', '2026-01-03')
    await mesh.node.skip('daily', '2026-01-04T09:00')
    await mesh.node.skip('daily', new Date(at('01-05T08:00')))
    expect((await mesh.node.skip('daily', '2026-01-04', { undo: true })).instants).toEqual([
      at('01-04T08:00'),
    ])
    expect((await mesh.node.schedule(task)).status).toBe('exists')
    await mesh.advance('2d')
    expect((await mesh.node.task('daily'))?.schedule).toMatchObject({
      skips: [{ from: at('01-02T23:00') }, { from: at('01-05T08:00') }],
    })
    expect(await reasonsOf(mesh, '01-01T08:00')).toBe('did-not-run\nskip: it was skipped manually')
    // After the schedule changes, a skipped day still applies, and a skipped run moves to its new time.
    await mesh.node.schedule({ ...task, cron: '0 11 * * *' })
    mesh.crash(0)
    await mesh.restart(0)
    await mesh.advance('3d')
    expect(ran(mesh)).toBe('01-02T08:00 01-04T10:00')
  })

  test('first: now runs once at creation and not on later deploys', async () => {
    const mesh = await meshOf({ nodes, handlers })
    const task = { ...DAILY, first: 'now' } as const
    await Promise.all(mesh.nodes.map(node => node.schedule(task)))
    await mesh.advance('1h')
    mesh.crash(0)
    await mesh.restart(0)
    await mesh.node.schedule(task)
    await mesh.node.schedule({ ...task, payload: 2 })
    await mesh.node.schedule({ ...task, cron: '0 10 * * *' })
    await mesh.advance('12h')
    expect(ran(mesh)).toBe('01-01T00:00 01-01T10:00')
  })
})

describe('otherwise', () => {
  const PAYROLL = { ...DAILY, cron: '0 9 25 * *', except: 'closed' }

  test.each([
    ['next', '01-26T09:00 02-25T09:00', '01-26T09:00'],
    ['previous', '01-23T09:00 02-25T09:00', '01-23T09:00'],
  ] as const)(
    '%s moves an occurrence off a weekend that is added to the calendar later',
    async (otherwise, wanted, moved) => {
      const mesh = await meshOf({ handlers })
      await mesh.node.calendars.set('closed', { dates: '2026-12-25' })
      await mesh.node.schedule({ ...PAYROLL, otherwise, max: 2 })
      await mesh.advance('20d')
      await mesh.node.calendars.set('closed', { hours: 'sat,sun' })
      expect(await nextOf(mesh)).toBe(moved)
      expect(await reasonsOf(mesh, '01-25T09:00')).toContain(`moves it to 2026-${moved}`)
      expect(await reasonsOf(mesh, moved)).toContain(
        'moved: The occurrence was moved here from 2026-01-25T09:00',
      )
      await mesh.advance('80d')
      expect(ran(mesh)).toBe(wanted)
      expect(mesh.runs.every(({ lateMs }) => lateMs < 100)).toBe(true)
    },
  )

  test.each([
    ['previous', '2026-01-25', '2026-12-25', '01-24T09:00'],
    ['next', '2026-12-25', '2026-01-25', '01-25T09:00'],
    ['next', '2026-01-25', '2026-01-25..2026-01-26', '01-26T09:00'],
  ] as const)(
    '%s does not repeat a run when the calendar then changes from %s to %s',
    async (otherwise, before, after, first) => {
      const mesh = await meshOf({ handlers })
      await mesh.node.calendars.set('closed', { dates: before })
      await mesh.node.schedule({ ...PAYROLL, otherwise })
      await mesh.advanceTo(at(first) + 60_000)
      await mesh.node.calendars.set('closed', { dates: after })
      await mesh.advance('40d')
      expect(ran(mesh)).toBe(`${first} 02-25T09:00`)
    },
  )

  test('catches up an occurrence that a new holiday moves into the past', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.calendars.set('closed', { dates: '2026-12-25' })
    await mesh.node.schedule({ ...PAYROLL, otherwise: 'previous' })
    await mesh.advanceTo(at('01-24T12:00'))
    await mesh.node.calendars.set('closed', { dates: '2026-01-25' })
    await mesh.advance('3d')
    expect(mesh.runs.map(run => [short(run.scheduledAt), short(run.at).slice(0, 5)])).toEqual([
      ['01-24T09:00', '01-24'],
    ])
  })

  test('ends a task after its moved last occurrence', async () => {
    const mesh = await meshOf({ handlers })
    await mesh.node.calendars.set('closed', { hours: 'sat,sun' })
    await mesh.node.schedule({ ...PAYROLL, otherwise: 'previous', end: '2026-01-31T00:00Z' })
    await mesh.advance('23d')
    expect(await mesh.node.result('daily')).toMatchObject({
      state: 'completed',
      scheduledAt: at('01-23T09:00'),
    })
    expect(await mesh.node.task('daily')).toBeNull()
  })

  test('delivers an early message to the moved run', async () => {
    const mesh = await meshOf({ handlers: { job: (run: Run) => run.waitFor('go') } })
    await mesh.node.calendars.set('closed', { dates: '2026-12-25' })
    await mesh.node.schedule({ ...PAYROLL, otherwise: 'next' })
    await mesh.node.send('daily', 'go', 7)
    await mesh.node.calendars.set('closed', { hours: 'sat,sun' })
    await mesh.advance('30d')
    expect(mesh.runs.map(({ scheduledAt, result }) => [short(scheduledAt), result])).toEqual([
      ['01-26T09:00', 7],
    ])
  })
})

test.each([
  [{ every: '3h' }, '01-01T09:00 01-01T12:00 01-02T09:00 01-02T12:00 01-05T09:00'],
  [{ every: '3h', from: 'completion' }, '01-01T09:00 01-01T12:00 01-02T09:00 01-02T12:00 01-05T09:00'],
  [{ every: '3h', tz: 'Asia/Tokyo', first: 'now', max: 2 }, '01-01T00:00 01-01T03:00'],
  [{ every: '1d', first: 'now', anchor: '2026-01-01T10:00Z', max: 1 }, '01-01T10:00'],
] as const)('%j runs only within the calendar hours', async (schedule, wanted) => {
  const mesh = await meshOf({ handlers })
  await mesh.node.calendars.set('office', { hours: 'mon-fri 9-13' })
  await mesh.node.schedule({ name: 'job', only: 'office', ...schedule })
  await mesh.advanceTo(at('01-05T11:00'))
  expect(ran(mesh)).toBe(wanted)
})

test('a pause skips occurrences that a calendar has moved', async () => {
  const mesh = await meshOf({ handlers })
  await mesh.node.calendars.set('closed', { hours: 'sat,sun' })
  await mesh.node.schedule({ ...DAILY, cron: '0 9 * * 6', except: 'closed', otherwise: 'next' })
  await mesh.node.pause('daily')
  await mesh.advance('6d')
  mesh.crash(0)
  await mesh.restart(0)
  await mesh.node.resume('daily')
  await mesh.advance('7d')
  expect(ran(mesh)).toBe('01-12T09:00')
})

test('a task returns to its plain schedule when its skips and calendar are removed', async () => {
  const mesh = await meshOf({ handlers })
  await mesh.node.calendars.set('closed', { dates: '2026-12-25' })
  await mesh.node.schedule({ ...DAILY, except: 'closed', otherwise: 'next' })
  await mesh.node.skip('daily')
  await mesh.node.schedule(DAILY)
  await mesh.advance('1h')
  expect((await mesh.node.skip('daily', undefined, { undo: true })).nextAt).toBe(at('01-01T09:00'))
  await mesh.advance('2d')
  expect(ran(mesh)).toBe('01-01T09:00 01-02T09:00')
})

test('a skip does not count towards max, accounts for jitter and leaves an active run alone', async () => {
  const mesh = await meshOf({ handlers: { job: () => mesh.sleep('2h') } })
  await mesh.node.schedule({ ...DAILY, jitter: '10m', max: 2 })
  await mesh.advance('10h')
  await mesh.node.skip('daily', '2026-01-02T09:00')
  expect((await mesh.node.task('daily'))?.occurrences).toBe(1)
  await mesh.advance('5d')
  expect(mesh.runs.map(run => `${short(run.scheduledAt).slice(0, 8)} ${run.outcome}`)).toEqual([
    '01-01T09 completed',
    '01-03T09 completed',
  ])
})

test('a skip adds one interval with from: completion, and skipping the last occurrence ends a task', async () => {
  const mesh = await meshOf({ handlers })
  await mesh.node.schedule({ id: 'poll', name: 'job', every: '1h', from: 'completion', max: 1 })
  await mesh.node.schedule({ ...DAILY, end: '2026-01-01T12:00Z' })
  await mesh.node.skip('poll')
  expect((await mesh.node.skip('daily')).nextAt).toBeNull()
  await mesh.advance('1d')
  expect(ran(mesh)).toBe('01-01T02:00')
  expect((await mesh.node.result('daily')).state).toBe('skipped')
})

test('repeating a skip with the same requestId skips one occurrence', async () => {
  const mesh = await meshOf({ nodes: 3, handlers })
  await mesh.node.schedule(DAILY)
  for (const node of mesh.nodes) await node.skip('daily', undefined, { requestId: 'once' })
  expect(await nextOf(mesh)).toBe('01-02T09:00')
})

test('invalid calendar and skip arguments are rejected with a hint', async () => {
  const mesh = await meshOf({ handlers })
  const { node } = mesh
  await node.calendars.set('weekend', { hours: 'sat,sun' })
  await node.schedule([DAILY, { id: 'once', name: 'job', after: '1d' }])
  const refusals: Array<[() => Promise<unknown>, string, RegExp]> = [
    [() => node.schedule({ ...DAILY, except: 'wekend' }), 'INVALID', /Did you mean "weekend"/],
    [
      () => node.schedule({ ...DAILY, only: 'office' }),
      'INVALID',
      /only is "office".*Existing calendars: weekend/,
    ],
    [
      () => node.schedule({ ...DAILY, cron: '0 9 * * 0', except: 'weekend' }),
      'INVALID',
      /otherwise: 'next' to move them/,
    ],
    [
      () => node.schedule({ ...DAILY, otherwise: 'next' }),
      'INVALID',
      /only with a calendar in `except` or `only`/,
    ],
    [
      () => node.schedule({ name: 'job', after: '1h', except: 'weekend', otherwise: 'skip' }),
      'INVALID',
      /a one-off task waits/,
    ],
    [() => node.schedule({ name: 'job', rrule: '' }), 'INVALID', /rrule is ""/],
    [
      () => node.schedule({ name: 'job', rrule: 'FREQ=YEARLY;BYMONTH=2;BYMONTHDAY=30' }),
      'INVALID',
      /no date matches all parts/,
    ],
    [() => node.schedule({ name: 'job', rrule: 'FREQ=DAILY;UNTIL=20200101' }), 'INVALID', /are in the past/],
    [() => node.schedule({ name: 'job', rrule: 'FREQ=DAILY', tz: 'Paris' }), 'INVALID', /Europe\/Paris/],
    [() => node.calendars.set('x', { hours: 'sat', tz: 'Paris' }), 'INVALID', /Europe\/Paris/],
    [() => node.calendars.set('a b', { hours: 'sat' }), 'INVALID', /a calendar name/],
    [() => node.skip('daily', '2026-01-02T10:00'), 'INVALID', /the next occurrence is 2026-01-03T09:00/],
    [() => node.skip('daily', '2025-12-24'), 'INVALID', /that time is in the past/],
    [() => node.skip('daily', '2026-02-30'), 'INVALID', /no such day/],
    [() => node.skip('once'), 'CONFLICT', /Cancel or reschedule it/],
    [() => node.skip('nobody'), 'NOT_FOUND', /the task does not exist/],
  ]
  for (const [call, code, message] of refusals)
    await expect(call()).rejects.toMatchObject({ code, message: expect.stringMatching(message) })
  for (let n = 0; n < 50; n++) await node.skip('daily')
  await expect(node.skip('daily')).rejects.toMatchObject({ code: 'TOO_MANY' })
})

test('the longest rule fits into a definition with all calendars and skips', async () => {
  const { node } = await meshOf({ handlers })
  const [only, ...except] = [...'abcdef'].map(letter => letter.repeat(64))
  for (const name of [only!, ...except])
    await node.calendars.set(name, { hours: name === only ? 'daily' : 'sun' })
  const rrule = `FREQ=DAILY${' RDATE:20200101'.repeat(265)}`
  await node.schedule({
    id: 'long',
    name: 'j'.repeat(200),
    rrule,
    except,
    only,
    otherwise: 'previous',
    jitter: '1m',
  })
  for (let n = 0; n < 50; n++) await node.skip('long')
  expect((await node.task('long'))?.name).toHaveLength(200)
})

test('a calendar in use cannot be removed, and a task with a missing calendar waits', async () => {
  const follow = (run: Run): void => void run.schedule({ ...DAILY, id: undefined, except: 'later' })
  const mesh = await meshOf({ handlers: { ...handlers, follow } })
  await mesh.node.calendars.set('closed', { hours: 'sun' })
  await mesh.node.schedule({ ...DAILY, name: 'nobody', except: 'closed' })
  await expect(mesh.node.calendars.remove('closed')).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringContaining('daily'),
  })
  await mesh.node.cancel('daily')
  expect([await mesh.node.calendars.remove('closed'), await mesh.node.calendars.remove('closed')]).toEqual([
    true,
    false,
  ])
  // A follow-up task has no caller that could receive a rejection.
  await mesh.node.schedule({ name: 'follow' })
  await mesh.advance('9h10m')
  const [task] = await Array.fromAsync(mesh.node.tasks({ name: 'job' }))
  expect([mesh.ran('job'), task?.nextAt]).toEqual([[], null])
  expect((await mesh.node.explain(task!.id)).reasons.map(({ code }) => code)).toContain('no-calendar')
  await mesh.node.calendars.set('later', { hours: 'sun' })
  await mesh.advance('1m')
  expect(mesh.ran('job').map(({ scheduledAt }) => short(scheduledAt))).toEqual(['01-01T09:00'])
})

test('an export preserves the rule, calendars and skips, and does not repeat first: now', async () => {
  const [from, to] = [await meshOf({ handlers }), await meshOf({ handlers })]
  await from.node.calendars.set('closed', { hours: 'sat,sun' })
  await from.node.schedule({
    id: 'daily',
    name: 'job',
    rrule: 'FREQ=DAILY;BYHOUR=9',
    except: 'closed',
    first: 'now',
  })
  await from.advance('1s')
  await from.node.skip('daily', '2026-01-02')
  const lines = (await Array.fromAsync(from.node.tasks({ whole: true }))).map(toExportedTask)
  const { scheduleEach } = to.node as unknown as { scheduleEach(lines: object[]): Promise<unknown[]> }
  expect(await scheduleEach(lines)).toMatchObject([{ code: 'INVALID', field: 'except' }])
  for (const { name, dates, hours } of await from.node.calendars.list())
    await to.node.calendars.set(name, { dates, hours })
  expect(await scheduleEach(lines)).toMatchObject([{ status: 'created' }])
  await to.advance('5d')
  expect(ran(to)).toBe('01-01T09:00 01-05T09:00')
})
