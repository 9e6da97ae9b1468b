/** Tests which waits for a full worker the standalone timeliness checker accepts. */

import { expect, test } from 'vitest'
import { timelinessChecker } from '../../sim/checkers/timeliness.ts'
import { type Attempt, History } from '../../sim/history.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { DEFAULT_POLICY } from '../../src/model/task/policy/policy.ts'

type Busy = readonly [client: number, from: number, until: number]

/** A run is due at second 40, and starts at second 50. Each worker has one place, and is busy in the given seconds. */
function violationsOf(workers: number, busy: readonly Busy[], heldSince = 50): string[] {
  const history = new History(new VirtualClock({ wallMs: 0 }))
  const add = (name: string, [client, from, until]: Busy, held = from): void => {
    const story = history.taskLog(`${name}-${client}-${from}`)
    const [startedAt, endedAt] = [history.now + from * 1000, history.now + until * 1000]
    story.attempts.push({
      ...{ story, client, startedAt, endedAt, heldSince: history.now + held * 1000 },
      ...{ runId: story.id, instant: name === 'quick' ? 40_000 : 0 },
      version: { spec: { name, policy: DEFAULT_POLICY } },
    } as Attempt)
  }
  history.workerWindows.push(...Array.from({ length: workers }, () => 1))
  history.healedAt = history.now
  history.endedAt = history.now + 60_000
  for (const each of busy) add('slow', each)
  add('quick', [0, 50, 51], heldSince)
  const violations: string[] = []
  timelinessChecker.check(history, text => violations.push(text))
  return violations
}

test('a run may wait while its only worker is full', () => {
  expect(violationsOf(1, [[0, 39, 49]])).toEqual([])
})

test.each<[string, number, Busy, number?]>([
  ['the worker had room before it became full', 1, [0, 42, 50]],
  ['the worker had room after it was full', 1, [0, 39, 48]],
  ['another worker had room', 2, [0, 39, 50]],
  ['the worker already held the run', 1, [0, 39, 50], 45],
])('a run is late if %s', (_, workers, busy, heldSince) => {
  expect(violationsOf(workers, [busy], heldSince)).toEqual([expect.stringContaining('ms late')])
})
