/** Tests the hints for option names from other schedulers. */

import { expect, test } from 'vitest'
import { isCarillonError } from '../../../../src/errors.ts'
import { idOfKey } from '../../../../src/model/task/ids/derived-ids.ts'
import { defineTask } from '../../../../src/model/task/options/validate.ts'
import { PROFILES, policyText } from '../../../../src/model/task/policy/policy.ts'

const NOW = Date.UTC(2030, 0, 31, 9)
const defaults = {
  policy: PROFILES.balanced,
  policyText: policyText(PROFILES.balanced),
  mintId: () => 'made',
  idOfKey,
  now: () => NOW,
}

function answerTo(options: object): string {
  try {
    defineTask({ name: 'mail', ...options } as never, defaults)
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return error.message
    throw error
  }
  throw new Error('it was accepted')
}

test.each<[string, object, string]>([
  ['BullMQ', { data: { to: 'a' } }, 'write payload: {"to":"a"}'],
  ['BullMQ', { delay: 5000 }, 'write after: 5000'],
  ['BullMQ', { attempts: 3 }, 'write retry: 3'],
  ['BullMQ', { attempts: 1 }, 'write retry: false'],
  ['BullMQ', { jobId: 'a' }, "write id: 'a'"],
  [
    'BullMQ',
    { repeat: { pattern: '0 9 * * *', tz: 'Europe/Paris', limit: 3 } },
    "write cron: '0 9 * * *', tz: 'Europe/Paris', max: 3",
  ],
  ['BullMQ', { repeat: { every: 10_000 } }, 'write every: 10000'],
  ['BullMQ', { backoff: { type: 'fixed', delay: 1000 } }, "write retry: { kind: 'fixed', base: 1000 }"],
  ['BullMQ', { backoff: 1000 }, "write retry: { kind: 'fixed', base: 1000 }"],
  ['BullMQ', { removeOnComplete: true }, 'remove it'],
  ['BullMQ', { deduplication: { id: 'x', ttl: 1000 } }, "write key: 'x', keyTtl: 1000"],
  ['Agenda', { repeatEvery: '3 minutes' }, "write every: '3 minutes'"],
  ['Agenda', { repeatInterval: '0 9 * * *' }, "write cron: '0 9 * * *'"],
  ['Agenda', { timezone: 'Europe/Paris' }, "write tz: 'Europe/Paris'"],
  ['Agenda', { nextRunAt: new Date(NOW) }, "write at: '2030-01-31T09:00:00.000Z'"],
  ['Agenda', { lockLifetime: 10_000 }, 'write timeout: 10000'],
  ['Agenda', { skipImmediate: true }, 'remove it'],
  ['node-cron', { noOverlap: true }, "write overlap: 'skip'"],
  ['node-cron', { maxExecutions: 3 }, 'write max: 3.'],
  ['node-cron', { recoverMissedExecutions: true }, "write misfire: 'all'"],
  ['node-cron', { maxRandomDelay: 500 }, 'write jitter: 500'],
  ['cron', { cronTime: '0 9 * * *' }, "write cron: '0 9 * * *'"],
  ['cron', { onTick: () => 1 }, 'set name to the name of a handler'],
  ['pg-boss', { startAfter: 30 }, "write after: '30s'"],
  ['pg-boss', { startAfter: '2030-02-01T00:00:00Z' }, "write at: '2030-02-01T00:00:00Z'"],
  ['pg-boss', { startAfter: '5 minutes' }, "write after: '5 minutes'"],
  ['pg-boss', { singletonSeconds: 60 }, "write a key that includes the time slot, and keyTtl: '60s'"],
  ['pg-boss', { retryLimit: 2 }, 'write retry: 3, which includes the first attempt'],
  ['pg-boss', { retryLimit: 0 }, 'write retry: false'],
  ['pg-boss', { retryDelay: 30 }, "write retry: { base: '30s' }"],
  ['pg-boss', { retryBackoff: true }, "write retry: { kind: 'exponential' }"],
  ['pg-boss', { expireInSeconds: 60 }, "write timeout: '60s'"],
  [
    'pg-boss',
    { singletonKey: 'a b' },
    "write key: 'a b' and keyTtl: 0, so that the key is free once its task has finished. Remove the option if the queue has pg-boss's standard policy",
  ],
  ['graphile-worker', { runAt: new Date(NOW) }, "write at: '2030-01-31T09:00:00.000Z'"],
  ['graphile-worker', { maxAttempts: 4 }, 'write retry: 4'],
  [
    'graphile-worker',
    { jobKey: 'a' },
    "write key: 'a' and debounce: '1ms', so that a later call replaces the waiting task",
  ],
  ['Celery', { countdown: 10 }, "write after: '10s'"],
  ['snake case', { max_attempts: 4 }, 'write retry: 4'],
])('suggests the equivalent of the %s option %j', (_, options, answer) => {
  const [field] = Object.keys(options)
  expect(answerTo(options)).toContain(`${field} is not a known option: `)
  expect(answerTo(options)).toContain(answer)
})

test.each([
  [{ attempts: 3 }, 'retry.attempts is not a known option: write max: 3.'],
  [{ delay: 1000 }, 'retry.delay is not a known option: write base: 1000.'],
  [{ retries: 3 }, 'retry.retries is not a known option: write max: 4, which includes the first attempt.'],
])('suggests the equivalent of the retry option %j', (retry, answer) => {
  expect(answerTo({ retry })).toBe(answer)
})

test('one error lists all unknown options, with misspellings first', () => {
  const message = answerTo({ data: 1, delay: 5, attempts: 2 })
  expect(message).toBe(
    'data is not a known option: write payload: 1. delay is not a known option: write after: 5. attempts is not a known option: write retry: 2.',
  )
  expect(answerTo({ data: 1, prioritty: 5 })).toMatch(
    /^prioritty is not a known option. Did you mean priority\? Valid options: .*\. data is not a known option: write payload: 1\.$/,
  )
  expect(answerTo({ [`x${'y'.repeat(1_000_000)}`]: 5 }).length).toBeLessThan(700)
})
