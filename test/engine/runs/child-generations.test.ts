/** The owner of a parent may receive a child's result before it has the generation that asked for the result. */

import { expect, test } from 'vitest'
import type { LiveRecord } from '../../../src/engine/runs/live-run.ts'
import { ChildTasks } from '../../../src/engine/runs/steps/children.ts'

test.each([
  ['an earlier', 4, true],
  ['the same', 5, true],
  ['a later', 6, false],
])('a result for %s generation (%i) is resolved by a finished parent: %s', (_, life, isResolved) => {
  const target = { life: 5, findRun: () => ({ state: 'completed' }), isOpen: () => false }
  const children = new ChildTasks({} as never, {} as never, () => expect.unreachable())
  const notice = { parent: { task: 'p', life, instant: 1, child: 'all/1' }, id: 'p@1/c0.1.1', ok: true }
  expect(children.ended(target as unknown as LiveRecord, notice)).toBe(isResolved)
})
