/** Proves that each lifecycle checker can fail. A short plan passes, and fails once a bug is injected. */

import { expect, test } from 'vitest'
import { FATAL_HANDLER } from '../../../sim/lifecycle/checkers.ts'
import type { LifecyclePlan, Operation } from '../../../sim/lifecycle/plan.ts'
import { runLifecycle } from '../../../sim/lifecycle/world.ts'
import { MUTANTS } from '../../../sim/mutants/index.ts'
import type { Mutant } from '../../../sim/mutants/mutant.ts'
import { patchMutant } from '../../../sim/mutants/patched.ts'
import { BaseClient } from '../../../src/api/base-client.ts'
import { ClientCalls } from '../../../src/api/client-calls.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import type { AnyTaskOptions } from '../../../src/model/task/options/options.ts'

const OPERATIONS: readonly Operation[] = [
  { kind: 'crash-loop', times: 1 },
  { kind: 'restart', times: 2, crashShare: 0 },
  { kind: 'poison', isRecurring: false },
  { kind: 'restore', to: 1 },
]
const PLAN: LifecyclePlan = {
  engine: { ...DEFAULT_OPTIONS, store: { ...DEFAULT_OPTIONS.store, ranges: 2 } },
  phases: OPERATIONS.map((operation, i) => ({ operation, idleMonths: i === 0 ? 1 : 0, hasTraffic: i === 1 })),
}

const named = (name: string): Mutant | undefined => MUTANTS.find(mutant => mutant.name === name)

/** A bug that alters the tasks of one handler when they are scheduled. */
const altering = (handler: string, changes: object): Mutant =>
  patchMutant('altered', '', BaseClient.prototype, 'schedule', schedule => {
    return function (this: unknown, task) {
      return schedule.call(
        this,
        Object.assign({}, task, (task as AnyTaskOptions).name === handler && changes),
      )
    }
  })

/** A bug that makes a restore omit the tasks of one handler. */
const omitting = (handler: string): Mutant =>
  patchMutant('omitted', '', BaseClient.prototype, 'scheduleEach', scheduleEach => {
    return function (this: unknown, tasks) {
      return scheduleEach.call(
        this,
        (tasks as AnyTaskOptions[]).filter(({ name }) => name !== handler),
      )
    }
  })

const ignoring = (method: 'cancel' | 'pause' | 'resume'): Mutant =>
  patchMutant('ignored', '', ClientCalls.prototype, method, () => async () => true)

const hangingClose = patchMutant(
  'hanging',
  '',
  BaseClient.prototype,
  'close',
  () => () => new Promise(() => {}),
)

const retriedPoison = patchMutant('retried', '', ClientCalls.prototype, 'task', read => {
  return async function (this: unknown, id) {
    const task = await (read as LocalNode['task']).call(this, id as string)
    if (task?.name !== FATAL_HANDLER || task.state !== 'dead') return task
    await (this as LocalNode).retry(task.id)
    return null
  }
})

const failedInHistory = patchMutant('failed', '', ClientCalls.prototype, 'runs', runs => {
  return function (this: unknown, of) {
    return runs.call(this, typeof of === 'string' ? of : { state: 'completed' })
  }
})

test('the plan passes without an injected bug', async () => {
  expect((await runLifecycle({ seed: 1 }, PLAN)).faults).toEqual([])
})

test.each([
  ['a lost task', omitting('slow'), /^durability: .* is missing/],
  ['a lost cancellation', ignoring('cancel'), /^durability: .* is scheduled again/],
  ['a lost schedule', omitting('report'), /^schedules: .* is missing/],
  ['a lost pause', ignoring('pause'), /^schedules: .* should be paused/],
  ['a schedule that has ended', altering('report', { max: 1 }), /^schedules: /],
  ['a lost definition', altering('report', { payload: 0 }), /^schedules: .* payload 0 instead of 2/],
  ['a schedule that stays paused', ignoring('resume'), /^progress: .* poll-0/],
  ['a task that never starts', altering('rated', { label: 'absent' }), /^progress: .*handler rated/],
  [
    'a healthy run that fails',
    altering('report', { timeout: 100, retry: false }),
    /^healthy: .* ended as failed/,
  ],
  ['a failure that only the run history shows', failedInHistory, /^healthy: the run history/],
  ['an early start', named('early-clock'), /^starts: .* early/],
  ['a repeated at-most-once run', altering('report', { guarantee: 'at-least-once' }), /^starts: .* 2 times/],
  ['poison that keeps crashing', retriedPoison, /^poison: .* 4 processes/],
  ['a rejected call', altering('quick', { priority: 1000 }), /^calls: .* was rejected/],
  ['a shutdown that hangs', hangingClose, /^operations: close\(\)/],
])('%s is detected', async (_, mutant, message) => {
  expect((await runLifecycle({ seed: 1, mutant }, PLAN)).faults[0]).toMatch(message)
})
