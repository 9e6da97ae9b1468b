import { expect, test } from 'vitest'
import type { Guarantee } from '../../src/model/task/policy/policy.ts'
import { checkRuns, type HandlerEvent } from './rolling-restart-checker.ts'

test.each<[Guarantee, string, string[]]>([
  ['at-least-once', 'start:a start:b end:b', []],
  ['at-least-once', 'start:a', ['started 1 times and never finished']],
  ['at-most-once', 'start:a end:a', []],
  ['at-most-once', '', ['started 0 times and never finished']],
  ['at-most-once', 'start:a start:b end:b', ['started 2 times']],
  ['exactly-once', 'start:a end:a start:b end:b follow-up:b follow-up:b', []],
  ['exactly-once', 'start:a end:a', ['lost its follow-up']],
  ['exactly-once', 'start:a end:a start:b end:b follow-up:a follow-up:b', ['completed 2 times']],
])('an %s task with the events "%s" has the failures %j', (guarantee, text, failures) => {
  const events = [...text.matchAll(/(\S+):(\w)/g)].map(
    ([, type, invocation]) => ({ type, invocation, task: 't', at: 0 }) as HandlerEvent,
  )
  const { missing, forbidden } = checkRuns([{ id: 't', guarantee, dueAt: 0 }], events)
  expect([...missing, ...forbidden]).toEqual(failures.map(failure => `${guarantee} task t ${failure}`))
})
