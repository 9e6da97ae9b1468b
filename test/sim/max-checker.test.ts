/** Tests which runs the recurrence checker counts towards the `max` of a definition that replaces another one. */

import { expect, test } from 'vitest'
import { recurrenceChecker } from '../../sim/checkers/recurrence.ts'
import { type Attempt, History, type Op, UNSENT_CALL_FIELDS } from '../../sim/history.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { DEFAULT_POLICY } from '../../src/model/task/policy/policy.ts'

/**
 * A task runs every 10 s. A schedule of every 7 s with `max: 1` replaces it, in a call that lasts from second 5 to second
 * 22. Returns the checker's complaints about runs at the given seconds, which all have the new payload.
 */
function violationsOf(seconds: readonly number[], earlierMax?: number): string[] {
  const history = new History(new VirtualClock({ wallMs: 0 }))
  const [start, story] = [history.now, history.taskLog('a')]
  const call = (everyMs: number, max: number | undefined, at: number, ackAt: number, outcome: string): Op => {
    const schedule = { kind: 'every', everyMs, from: 'phase', anchor: 0, max }
    const spec = { schedule, policy: DEFAULT_POLICY, payload: outcome, madeAtWall: at }
    const times = { sendCount: 1, sentAt: start + at, ackAt: start + ackAt }
    return { ...UNSENT_CALL_FIELDS, method: 'schedule', story, spec, outcome, ...times } as Op
  }
  const replacement = call(7000, 1, 5000, 22_000, 'replaced')
  story.ops.push(call(10_000, earlierMax, 0, 1, 'created'), replacement)
  for (const second of seconds) {
    const startedAt = start + Math.max(22, second) * 1000
    story.attempts.push({
      runId: `a@${second}`,
      instant: second * 1000,
      startedAt,
      version: replacement,
    } as Attempt)
  }
  history.endedAt = start + 40_000
  const violations: string[] = []
  recurrenceChecker.check(history, text => violations.push(text))
  return violations.filter(text => text.includes('its max'))
}

test('the occurrences that the earlier schedule reached during the call do not count', () => {
  expect(violationsOf([10, 20, 28])).toEqual([])
})

test.each([
  ['the new schedule has two runs', [20, 28, 35], undefined],
  ['the new schedule has two runs before the response', [14, 21], undefined],
  ['the earlier schedule continues after the response', [28, 30], undefined],
  ['the earlier schedule had a max, whose count continues', [20, 28], 5],
])('the checker fails if %s', (_, seconds, earlierMax) => {
  expect(violationsOf(seconds, earlierMax)).toHaveLength(1)
})
