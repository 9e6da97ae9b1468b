import { expect, test } from 'vitest'
import { definitionOf } from '../../support/tasks.ts'

// A changed value here would change what every stored task does that was made without it. Let the options of new tasks
// have another default, and write it out where they are read.
const STORED_WITHOUT_POLICY = {
  guarantee: 'at-least-once',
  precision: 'normal',
  priority: 0,
  retry: { kind: 'exponential', baseMs: 1000, maxDelayMs: 3_600_000, max: 5, jitter: true },
  timeoutMs: 0,
  misfire: { kind: 'once', max: 100, afterMs: 60_000 },
  overlap: 'allow',
  tags: [],
}

test('a stored task that says nothing is treated as when it was made', () => {
  expect(definitionOf({ policyText: '' }).policy).toEqual(STORED_WITHOUT_POLICY)
  expect(definitionOf({ policyText: '{"priority":7}' }).policy).toEqual({
    ...STORED_WITHOUT_POLICY,
    priority: 7,
  })
})
