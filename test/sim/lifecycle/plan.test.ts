/** Tests the plans and the command-line options of the lifecycle mix. */

import { expect, test } from 'vitest'
import { readOptions } from '../../../sim/command-line.ts'
import { describeOperation, planLifecycle } from '../../../sim/lifecycle/plan.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'

const PLANS = Array.from({ length: 300 }, (_, seed) => planLifecycle(seed))

test('300 seeds include the rare operations', () => {
  const drawn = PLANS.flatMap(({ phases }) => phases.map(({ operation }) => describeOperation(operation)))
  expect(drawn).toEqual(
    expect.arrayContaining([
      'restart (times 300, crashShare 0)',
      'restart (times 300, crashShare 1)',
      'poison (isRecurring true)',
      'grow (to 7)',
      'deploy (style power-cut)',
      'replace (by loss)',
      'shrink (to 1, by close)',
      'shrink (to 1, by drain)',
    ]),
  )
})

test('300 seeds include both tiny caps and production values', () => {
  const { store, backlogMax } = DEFAULT_OPTIONS
  expect(new Set(PLANS.map(({ engine }) => engine.backlogMax))).toEqual(new Set([20, backlogMax]))
  expect(PLANS.map(({ engine }) => engine.store.ranges)).toContain(store.ranges)
})

test.each(['--mesh', '--nodes=3', '--minutes=1', '--html=run.html'])('%s is rejected', option => {
  expect(() => readOptions(['--mix', 'lifecycle', option])).toThrow('is not allowed with --mix lifecycle')
})
