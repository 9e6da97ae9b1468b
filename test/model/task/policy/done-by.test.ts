import fc from 'fast-check'
import { expect, test } from 'vitest'
import { defineTask } from '../../../../src/model/task/options/validate.ts'
import { deadlineOf, parseDoneBy } from '../../../../src/model/task/policy/done-by.ts'

test.each(['', '6', '6am', '24:00', '06:60', '06:00\n', '06:00 Mars/Base'])('doneBy %j is rejected', text => {
  expect(() => parseDoneBy(text, 'doneBy', {})).toThrow("like '06:00'")
})

test('any text is either rejected or gives a deadline within the next day', () => {
  const texts = fc.oneof(
    fc.string(),
    fc.stringMatching(/^[0-2]?\d:\d\d( (UTC|Europe\/Paris|Australia\/Lord_Howe|x))?$/),
  )
  fc.assert(
    fc.property(texts, fc.integer({ min: 1.8e12, max: 1.9e12 }), (doneBy, at) => {
      const deadline = deadlineOf({ policy: { doneBy }, schedule: { kind: 'at' } }, at)
      if (deadline === null) return void expect(() => parseDoneBy(doneBy, 'doneBy', {})).toThrow('doneBy')
      expect(parseDoneBy(doneBy, 'doneBy', {})).toBe(doneBy)
      expect(deadline - at).toBeGreaterThan(0)
      expect(deadline - at).toBeLessThanOrEqual(25 * 3_600_000)
    }),
  )
})

test.each([
  ['06:00', '2030-03-30T23:00+01:00', '2030-03-31T06:00+02:00'],
  ['02:30', '2030-03-31T01:00+01:00', '2030-03-31T03:30+02:00'],
  ['06:00', '2030-10-26T23:00+02:00', '2030-10-27T06:00+01:00'],
  ['02:30', '2030-10-27T02:10+02:00', '2030-10-27T02:30+02:00'],
  ['02:30', '2030-10-27T02:10:20+01:00', '2030-10-27T02:30+01:00'],
  ['02:30', '2030-10-27T02:45+02:00', '2030-10-28T02:30+01:00'],
])('across a clock change, doneBy %s for a run at %s is %s', (doneBy, at, expected) => {
  const task = { policy: { doneBy }, schedule: { kind: 'cron', tz: 'Europe/Paris' } }
  expect(deadlineOf(task, Date.parse(at))).toBe(Date.parse(expected))
})

test('doneBy is rejected for periods that are longer than a day', () => {
  const defaults = { policy: {}, policyText: '', mintId: () => 'b', idOfKey: () => '', now: () => 0 }
  const define = (per: 'day' | 'week' | 'month') => () =>
    defineTask({ name: 'report', when: { all: ['a'], per }, doneBy: '06:00' }, defaults)
  expect(define('day')).not.toThrow()
  expect(define('week')).toThrow('first day of the week')
  expect(define('month')).toThrow('first day of the month')
})
