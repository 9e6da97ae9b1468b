/** A quick sample of the combinations of options. combinations.long.test.ts runs all pairs. */

import { beforeAll, expect, test, vi } from 'vitest'
import { HANDLER_OPTION_NAMES } from '../../src/api/handlers/define-handler.ts'
import { LIMIT_OPTION_NAMES } from '../../src/model/task/controls/limits.ts'
import { TASK_SCHEMA } from '../../src/model/task/options/options.ts'
import { brokenPromises, drawCombinations, NAMES, optionOf } from './combinations/combinations.ts'

// The `capture` sample writes to the console.
beforeAll(() => {
  const spy = vi.spyOn(console, 'debug').mockReturnValue()
  return () => spy.mockRestore()
})

test('every task, handler and limit option has a check', () => {
  const options = [
    ...Object.keys(TASK_SCHEMA.properties).filter(name => name !== 'name'),
    ...HANDLER_OPTION_NAMES.filter(name => name !== 'limit'),
    ...LIMIT_OPTION_NAMES.map(name => `limit.${name}`),
  ]
  expect(options.filter(option => !NAMES.map(optionOf).includes(option))).toEqual([])
})

test.each([
  ['limit.rate:burst', 'limit.rate:quota'],
  ['key', 'debounce'],
  ['debounce', 'workflow'],
  ['circuitBreaker', 'workflow'],
  ['only', 'limit.cost:function'],
  ['startWithin', 'limit.cost:function'],
  ['priority', 'limit.cost:function'],
  ['cron', 'misfire:skip'],
  ['from', 'start'],
  ...drawCombinations(2, 7),
])('%s with %s keeps all promises', async (...names) => {
  expect(await brokenPromises([names])).toEqual([])
})
