/** Compares the load forecast for the next day with a count of individual occurrences. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { nextOccurrences } from '../../../../dashboard/overview/timeline-rows.ts'
import { DEFAULT_POLICY } from '../../../../src/model/task/policy/policy.ts'
import {
  contributesToSpike,
  FORECAST_MINUTES,
  Forecast,
  suggestedJitterMs,
} from '../../../../src/model/task/schedule/forecast.ts'
import { recurrenceOf } from '../../../../src/model/task/schedule/recurrence.ts'
import type { Schedule } from '../../../../src/model/task/schedule/schedule.ts'
import type { TaskView } from '../../../../src/model/task/views.ts'

const MINUTE = 60_000
const NOW = Date.UTC(2026, 9, 24, 12, 0, 30)
const DST = { gap: 'auto', overlap: 'auto' } as const

function taskOf(id: string, schedule: Schedule, more: Partial<TaskView> = {}): TaskView {
  const nextAt = schedule.kind === 'at' ? schedule.at : (recurrenceOf(schedule, id).next(NOW) ?? null)
  const task = { id, name: 'work', state: 'scheduled', schedule, policy: DEFAULT_POLICY, payload: undefined }
  return { ...task, createdAt: NOW, nextAt, lastAt: null, occurrences: 0, open: [], ...more } as TaskView
}

const cron = (pattern: string, more: object = {}): Schedule => ({
  kind: 'cron',
  pattern,
  tz: 'Europe/Paris',
  dst: DST,
  ...more,
})

const every = fc.record({
  kind: fc.constant('every' as const),
  everyMs: fc.constantFrom(700, 5000, 60_000, 61_000, 3_600_000),
  from: fc.constant('phase' as const),
  anchor: fc.integer({ min: 0, max: 100_000 }),
})
const limits = fc.record(
  { jitterMs: fc.constantFrom(500, 300_000), end: fc.constant(NOW + 2 * 3_600_000) },
  { requiredKeys: [] },
)
const pattern = fc
  .constantFrom('0 * * * *', '30 2 * * *', '*/7 1-5 * * *', '*/20 * * * * *')
  .map(text => cron(text))

test('the forecast for each minute equals its number of occurrences', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(fc.oneof(every, pattern), limits), { maxLength: 8 }), list => {
      const tasks = list.map(([schedule, more], i) => taskOf(`t${i}`, { ...schedule, ...more }))
      const forecast = new Forecast(NOW)
      for (const task of tasks) forecast.add(task)
      const wanted = new Float64Array(FORECAST_MINUTES)
      const end = forecast.from + FORECAST_MINUTES * MINUTE
      for (const at of tasks.flatMap(task => nextOccurrences(task, end - 1, 200_000))) {
        const minute = Math.floor((at - forecast.from) / MINUTE)
        wanted[minute] = (wanted[minute] ?? 0) + 1
      }
      expect([...forecast.counts]).toEqual([...wanted])
    }),
    { numRuns: 40, seed: 5 },
  )
})

test('the forecast excludes paused tasks and occurrences beyond max or the horizon', () => {
  const forecast = new Forecast(NOW)
  forecast.add(taskOf('a', cron('0 * * * *'), { state: 'paused' }))
  forecast.add(taskOf('b', cron('0 * * * *', { max: 5 }), { occurrences: 3 }))
  forecast.add(taskOf('c', { kind: 'at', at: NOW + 25 * 3_600_000 }))
  expect(forecast.total).toBe(2)
})

test('a minute far above the usual load is a herd, and similar herds are grouped', () => {
  const forecast = new Forecast(NOW)
  for (let i = 0; i < 60; i++) forecast.add(taskOf(`poll.${i}`, cron('0 * * * *'), { name: 'poll' }))
  for (let i = 0; i < 500; i++) forecast.add(taskOf(`digest.${i}`, cron('0 7 * * *'), { name: 'digest' }))
  const [seven, hours] = forecast.herds()
  expect(seven).toMatchObject({ name: 'digest', count: 560, own: 500, at: [Date.UTC(2026, 9, 25, 6)] })
  expect(hours?.at).toHaveLength(22)
  expect(suggestedJitterMs(seven!, forecast.median)).toBe(60 * MINUTE)
  expect(suggestedJitterMs(hours!, forecast.median)).toBe(10 * MINUTE)
})

test('a herd contains the recurring tasks without jitter that start in its minute', () => {
  const minute = Date.UTC(2026, 9, 25, 6)
  expect(contributesToSpike(taskOf('a', cron('0 7 * * *')), minute)).toBe(true)
  expect(contributesToSpike(taskOf('a', cron('1 7 * * *')), minute)).toBe(false)
  expect(contributesToSpike(taskOf('a', cron('0 7 * * *', { jitterMs: 5 })), minute)).toBe(false)
  expect(contributesToSpike(taskOf('a', { kind: 'at', at: minute }), minute)).toBe(false)
})
