import { expect, test } from 'vitest'
import { idOfKey } from '../../../../src/model/task/ids/derived-ids.ts'
import { defineTask } from '../../../../src/model/task/options/validate.ts'
import { recurrenceOf } from '../../../../src/model/task/schedule/recurrence.ts'
import { type CronSchedule, storedDstPolicy } from '../../../../src/model/task/schedule/schedule.ts'

const AUTO = { gap: 'auto', overlap: 'auto' } as const
const REAL = { gap: 'skip', overlap: 'both' } as const

test.each([
  ['*/15 2 * * *', REAL],
  ['* 1-4 * * *', REAL],
  ['0 */5 9-17 * * 1-5', REAL],
  ['*/15 * * * *', AUTO],
  ['0 * * * *', AUTO],
  ['0 2 * * *', AUTO],
  ['*/10 0 2 * * *', AUTO],
  ['@hourly', AUTO],
])('%s is stored with the DST policy %j', (cron, dst) => {
  const schedule = defineTask(
    { name: 'x', cron, tz: 'Europe/Paris' },
    { policy: {}, policyText: '', mintId: () => 'a', idOfKey, now: () => 0 },
  ).schedule as CronSchedule
  expect(schedule.dst).toEqual(dst)
})

test('an explicit DST policy is preserved, and UTC keeps the auto policy', () => {
  const pattern = '*/15 2 * * *'
  expect(storedDstPolicy(pattern, 'Europe/Paris', { gap: 'shift' })).toEqual({
    gap: 'shift',
    overlap: 'both',
  })
  expect(storedDstPolicy(pattern, 'Europe/Paris', { overlap: 'second' })).toEqual({
    gap: 'skip',
    overlap: 'second',
  })
  expect(storedDstPolicy(pattern, 'UTC')).toEqual(AUTO)
})

test('a task stored by version 0.1.0 keeps its DST behaviour', () => {
  const stored = { kind: 'cron', pattern: '*/30 2 * * *', tz: 'Europe/Paris', dst: AUTO } as const
  const night = Date.parse('2026-03-29T00:45:00Z')
  expect(new Date(recurrenceOf(stored, 'a').next(night) ?? 0).toISOString()).toBe('2026-03-29T01:00:00.000Z')
  expect(new Date(recurrenceOf({ ...stored, dst: REAL }, 'a').next(night) ?? 0).toISOString()).toBe(
    '2026-03-30T00:00:00.000Z',
  )
})
