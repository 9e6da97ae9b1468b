/** A task that is exported and scheduled again is the same task. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { CarillonError } from '../../../../src/errors.ts'
import { idOfKey } from '../../../../src/model/task/ids/derived-ids.ts'
import { toExportedTask } from '../../../../src/model/task/options/export.ts'
import type { TaskOptions } from '../../../../src/model/task/options/options.ts'
import { defineTask } from '../../../../src/model/task/options/validate.ts'
import { DEFAULT_POLICY, PROFILES, policyText } from '../../../../src/model/task/policy/policy.ts'
import type { TaskView } from '../../../../src/model/task/views.ts'

const NOW = Date.UTC(2026, 10, 27, 12)

function defined(options: object, profile: keyof typeof PROFILES) {
  const policy = PROFILES[profile]
  const defaults = { policy, policyText: policyText(policy), mintId: () => 'made', idOfKey, now: () => NOW }
  const {
    id,
    name,
    schedule,
    policyText: text,
    payload,
    keyTtlMs,
    ifAbsent,
  } = defineTask(options as TaskOptions, defaults)
  return {
    id,
    name,
    schedule,
    policy: { ...DEFAULT_POLICY, ...JSON.parse(text || '{}') },
    payload,
    keyTtlMs,
    ifAbsent,
  }
}

const instant = fc.integer({ min: NOW, max: NOW + 1e12 }).map(at => new Date(at).toISOString())
const limits = { start: instant, max: fc.integer({ min: 1, max: 1000 }), jitter: fc.constantFrom('5s', 700) }
const when = fc.oneof(
  fc.record({ at: fc.oneof(instant, fc.constant(9e14)) }),
  fc.record({ after: fc.constantFrom('10m', 1) }),
  fc.record(
    {
      every: fc.constantFrom('1h', 90_000, '3 weeks'),
      from: fc.constantFrom('phase', 'completion'),
      anchor: instant,
      ...limits,
    },
    { requiredKeys: ['every'] },
  ),
  fc.record(
    {
      cron: fc.constantFrom('0 9 * * 1-5', '30 2 * * *', '@hourly', '*/5 * * * * *'),
      tz: fc.constantFrom('Europe/Paris', 'UTC', 'America/New_York'),
      dst: fc.record(
        { gap: fc.constantFrom('skip', 'shift', 'auto'), overlap: fc.constantFrom('first', 'both') },
        { requiredKeys: [] },
      ),
      ...limits,
    },
    { requiredKeys: ['cron'] },
  ),
)
const policy = fc.record(
  {
    payload: fc.jsonValue(),
    guarantee: fc.constantFrom('at-least-once', 'at-most-once', 'exactly-once'),
    precision: fc.constantFrom('high', 'normal', 'low'),
    priority: fc.integer({ min: -100, max: 100 }),
    retry: fc.constantFrom(false, 7, { kind: 'fixed', base: '5s' }, { jitter: false, maxDelay: '1m' }),
    timeout: fc.constantFrom('1m', 500),
    misfire: fc.constantFrom('all', 'skip', { kind: 'all', max: 3, after: '5m' }),
    overlap: fc.constantFrom('skip', 'queue-one'),
    tags: fc.constantFrom([], ['a', 'b c']),
    keep: fc.constantFrom('90d', { runs: 0 }, { age: '2h', runs: 5 }),
  },
  { requiredKeys: [] },
)
const identity = fc.constantFrom({ id: 'a' }, { key: 'order/17' }, { key: 'b', keyTtl: '1h' })
const profile = fc.constantFrom('performance', 'balanced', 'economy')

test('an exported task reimports unchanged, for any options and node profile', () => {
  let taken = 0
  fc.assert(
    fc.property(identity, when, policy, profile, profile, (who, time, more, here, there) => {
      let before: ReturnType<typeof defined>
      try {
        before = defined({ ...who, name: 'work', ...time, ...more }, here)
      } catch (error) {
        // Some options exclude each other.
        if (error instanceof CarillonError) return
        throw error
      }
      taken++
      const payload = before.payload === undefined ? undefined : JSON.parse(before.payload)
      const keyTtlMs = before.keyTtlMs || undefined
      const view = { ...before, payload, keyTtlMs, state: 'scheduled', occurrences: 0 } as unknown as TaskView
      const line = JSON.stringify(toExportedTask(view))
      expect(defined(JSON.parse(line), there), line).toEqual(before)
    }),
    { numRuns: 2000, seed: 3 },
  )
  expect(taken).toBeGreaterThan(500)
})
