import fc from 'fast-check'
import { expect, test } from 'vitest'
import { deadlineOf, parseDoneBy } from '../../../src/model/task/done-by.ts'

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
