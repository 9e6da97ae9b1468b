/** Tests which late starts the fault of a standby excuses. */

import { expect, test } from 'vitest'
import { checkTask } from '../../../sim/instances/checkers.ts'
import { InstancesHistory } from '../../../sim/instances/history.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import type { RunView } from '../../../src/model/task/views.ts'

test.each([
  ['its own call', { caller: 'standby' }, false],
  ['its own start', { instance: 'standby' }, false],
  ['a lost attempt', { attempt: 2 }, false],
  ['an unrelated run', {}, true],
])("a standby's fault excuses a late run only if the standby can have had it: %s", (_, given, isLate) => {
  const { caller, instance, attempt } = { caller: 'client', instance: 'healthy', attempt: 1, ...given }
  const history = new InstancesHistory(new VirtualClock())
  history.injectedFaults.push({ from: 0, until: 20_000, victims: ['standby'], part: 'standby' })
  const invocations = [{ from: 15_000, until: 15_001, instance, attempt, limit: undefined, isAborted: false }]
  const task = { number: 0, id: 't0', handler: 'plain', durationMs: 1, dueAt: 1000, caller, invocations }
  const run = { state: 'completed', result: instance } as RunView
  checkTask(history, { ...task, guarantee: 'at-least-once' }, [run])
  expect(history.violations.some(({ checker }) => checker === 'progress')).toBe(isLate)
})

test.each([
  ['injectedFaults', 'standby', false],
  ['injectedFaults', 'healthy', true],
  ['shutdowns', 'standby', false],
  ['shutdowns', 'healthy', true],
])(
  "a standby's entry in %s excuses only its own missing events: a run on %s",
  (list, instance, isReported) => {
    const history = new InstancesHistory(new VirtualClock())
    history[list].push({ from: 0, until: 20_000, victims: ['standby'], part: 'standby' })
    history.watched.tasks.add('t0')
    const invocations = [
      { from: 1000, until: 1001, instance, attempt: 1, limit: undefined, isAborted: false },
    ]
    const task = { number: 0, id: 't0', handler: 'plain', durationMs: 1, dueAt: 1000, invocations }
    checkTask(history, { ...task, guarantee: 'at-least-once' }, [{ state: 'completed', result: instance }])
    expect(history.violations.some(({ checker }) => checker === 'events')).toBe(isReported)
  },
)
