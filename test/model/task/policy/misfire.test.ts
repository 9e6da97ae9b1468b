import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { type CatchUpPlan, catchUp, MISSED_COUNT_MAX } from '../../../../src/model/task/policy/misfire.ts'
import type { MisfirePolicy, Policy } from '../../../../src/model/task/policy/policy.ts'
import { NEVER } from '../../../../src/model/task/record.ts'
import { type Recurrence, recurrenceOf } from '../../../../src/model/task/schedule/recurrence.ts'
import type { CronSchedule, EverySchedule } from '../../../../src/model/task/schedule/schedule.ts'
import { runs } from '../../../support/tasks.ts'

const HOUR = 3_600_000
const DAY = 24 * HOUR
const NOON = Date.UTC(2025, 0, 1, 12)

type Policies = Pick<Policy, 'misfire' | 'precision'>

const policy = (kind: MisfirePolicy['kind'], max = 100): Policies => ({
  misfire: { kind, max, afterMs: 60_000 },
  precision: 'normal',
})

const every = (everyMs: number, limits: Partial<EverySchedule> = {}): Recurrence =>
  recurrenceOf({ kind: 'every', everyMs, from: 'phase', anchor: 0, ...limits }, 'task')

const cron = (pattern: string, limits: Partial<CronSchedule> = {}): Recurrence =>
  recurrenceOf({ kind: 'cron', pattern, tz: 'UTC', dst: { gap: 'auto', overlap: 'auto' }, ...limits }, 'task')

/** A brute-force `catchUp` that enumerates every past occurrence. */
function byForce(
  recurrence: Recurrence,
  next: number,
  now: number,
  { misfire: { kind, max, afterMs } }: Policies,
): CatchUpPlan {
  const passed = [next]
  let at = recurrence.next(next)
  for (; at !== undefined && at <= now; at = recurrence.next(at)) passed.push(at)
  const latest = passed.slice(kind === 'all' ? -Math.max(1, max) : -1)
  const grace = at !== undefined && at - (passed.at(-1) as number) <= afterMs ? 1000 : afterMs
  const run = latest.filter(instant => kind !== 'skip' || now - instant <= grace)
  return { run, missed: passed.length - run.length, lastAt: passed.at(-1) as number, next: at ?? NEVER }
}

const POLICIES = [policy('once'), policy('all', 1), policy('all', 3), policy('all', 1000), policy('skip')]

describe('catchUp', () => {
  test.each<[MisfirePolicy['kind'], number, CatchUpPlan]>([
    ['once', 100, { run: [NOON], missed: 3, lastAt: NOON, next: NOON + HOUR }],
    [
      'all',
      100,
      {
        run: [9, 10, 11, 12].map(hour => NOON + (hour - 12) * HOUR),
        missed: 0,
        lastAt: NOON,
        next: NOON + HOUR,
      },
    ],
    ['all', 2, { run: [NOON - HOUR, NOON], missed: 2, lastAt: NOON, next: NOON + HOUR }],
    ['skip', 100, { run: [], missed: 4, lastAt: NOON, next: NOON + HOUR }],
  ])('hourly occurrences from 9:00 are handled at 12:30 with policy %s (max %d)', (kind, max, expected) => {
    expect(catchUp(every(HOUR), NOON - 3 * HOUR, NOON + HOUR / 2, policy(kind, max))).toEqual(expected)
  })

  test('an occurrence exactly at the current time is due', () => {
    const { run, next } = catchUp(every(HOUR), NOON - HOUR, NOON, policy('once'))
    expect([run, next]).toEqual([[NOON], NOON + HOUR])
  })

  test('a single late occurrence runs unless the policy is skip', () => {
    for (const kind of ['once', 'all'] as const) {
      expect(catchUp(every(DAY), NOON, NOON + HOUR, policy(kind))).toMatchObject({ run: [NOON], missed: 0 })
    }
    expect(catchUp(every(DAY), NOON, NOON + HOUR, policy('skip'))).toMatchObject({ run: [], missed: 1 })
  })

  test('skip allows only 1 s of lateness when the interval is within the misfire threshold', () => {
    const minutes = every(60_000)
    const atLate = (ms: number): CatchUpPlan => catchUp(minutes, NOON - HOUR, NOON + ms, policy('skip'))
    expect(atLate(30_000)).toMatchObject({ run: [], missed: 61, next: NOON + 60_000 })
    expect(atLate(500)).toMatchObject({ run: [NOON], missed: 60, next: NOON + 60_000 })
  })

  test('uses the stored next occurrence even if it is off schedule', () => {
    const stored = NOON + 17
    expect(catchUp(every(DAY), stored, NOON + HOUR, policy('all'))).toMatchObject({
      run: [stored],
      lastAt: stored,
    })
  })

  test('there is no next occurrence after the schedule ends', () => {
    const ended = every(HOUR, { end: NOON })
    expect(catchUp(ended, NOON - HOUR, NOON + 9 * HOUR, policy('all'))).toEqual({
      run: [NOON - HOUR, NOON],
      missed: 0,
      lastAt: NOON,
      next: NEVER,
    })
  })

  test('matches brute force for any schedule, policy and downtime', () => {
    const schedules = [
      every(1000),
      every(59_999),
      every(HOUR, { jitterMs: 40_000 }),
      every(7 * DAY, { anchor: NOON }),
      every(250, { end: NOON + 3000 }),
      cron('*/5 9-17 * * 1-5'),
      cron('0 0 29 2 *'),
      cron('30 2 * * *', { tz: 'Europe/Berlin' }),
      cron('0 12 * * *', { end: NOON + 20 * DAY }),
    ]
    fc.assert(
      fc.property(
        fc.constantFrom(...schedules),
        fc.integer({ min: NOON - 400 * DAY, max: NOON }),
        fc.oneof(fc.nat(2000), fc.nat(400_000), fc.nat(2 * DAY)),
        fc.constantFrom(...POLICIES),
        (recurrence, from, away, kind) => {
          const next = recurrence.next(from)
          if (next === undefined) return
          const now = next + away
          const plan = catchUp(recurrence, next, now, kind)
          const expected = byForce(recurrence, next, now, kind)
          // The count of missed occurrences is capped.
          const passed = Math.min(MISSED_COUNT_MAX, expected.missed + expected.run.length)
          expect(plan).toEqual({ ...expected, missed: passed - expected.run.length })
        },
      ),
      runs(150),
    )
  })

  test('is deterministic, and catching up in two steps equals one step', () => {
    const recurrence = every(60_000, { jitterMs: 30_000 })
    const first = recurrence.next(NOON) as number
    const whole = catchUp(recurrence, first, NOON + DAY, policy('once'))
    expect(catchUp(recurrence, first, NOON + DAY, policy('once'))).toEqual(whole)
    const half = catchUp(recurrence, first, NOON + DAY / 2, policy('once'))
    const rest = catchUp(recurrence, half.next, NOON + DAY, policy('once'))
    expect([rest.lastAt, rest.next]).toEqual([whole.lastAt, whole.next])
    expect(half.missed + rest.missed + half.run.length).toBe(whole.missed)
  })

  test('does bounded work after years of downtime', () => {
    let steps = 0
    const inner = every(1000)
    const counting: Recurrence = {
      next: after => {
        steps++
        return inner.next(after)
      },
    }
    const plan = catchUp(counting, NOON - 20 * 366 * DAY, NOON, policy('all', 1000))
    expect(plan.run).toHaveLength(1000)
    expect(plan.run[0]).toBe(NOON - 999_000)
    expect(plan.missed).toBe(MISSED_COUNT_MAX - 1000)
    expect(plan).toMatchObject({ lastAt: NOON, next: NOON + 1000 })
    expect(steps).toBeLessThan(20_000)
  })

  test('finds the latest occurrences of a rare schedule after years of downtime', () => {
    const leap = cron('0 0 29 2 *')
    const plan = catchUp(leap, Date.UTC(2004, 1, 29), Date.UTC(2025, 0, 1), policy('all', 2))
    expect(plan).toEqual({
      run: [Date.UTC(2020, 1, 29), Date.UTC(2024, 1, 29)],
      missed: 4,
      lastAt: Date.UTC(2024, 1, 29),
      next: Date.UTC(2028, 1, 29),
    })
  })
})
