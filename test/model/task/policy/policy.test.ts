import { expect, test } from 'vitest'
import { definitionOf } from '../../../support/tasks.ts'

// Changing these defaults would change every stored task that omits them. To give new tasks a different default, store
// it explicitly when their options are parsed.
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

test('the defaults for stored tasks never change', () => {
  expect(definitionOf({ policyText: '' }).policy).toEqual(STORED_WITHOUT_POLICY)
  expect(definitionOf({ policyText: '{"priority":7}' }).policy).toEqual({
    ...STORED_WITHOUT_POLICY,
    priority: 7,
  })
})
