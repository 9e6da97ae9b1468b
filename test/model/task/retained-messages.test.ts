/** Both sides of a partition restart a workflow, and the discarded side has consumed large messages. */

import { expect, test } from 'vitest'
import { STEP_ENTRY_DEFAULTS, type StepEntry } from '../../../src/model/task/steps/entries.ts'
import { Steps } from '../../../src/model/task/steps/steps.ts'

function restarted(payload: string, sizes: readonly number[]): Steps {
  const steps = new Steps()
  const done = { ...STEP_ENTRY_DEFAULTS, state: 'done' } as const
  for (const size of sizes)
    steps.add({ ...done, kind: 'message', key: `go#${size}`, body: Buffer.alloc(size, '1') })
  const begin: StepEntry = { ...done, kind: 'begin', key: '', tries: 1, body: Buffer.from(payload) }
  steps.restart(1, [], begin, 5000)
  steps.add(begin)
  return steps
}

test('the messages are delivered again up to the byte limit, and small messages beyond it', () => {
  const survivor = restarted('22', [])
  survivor.merge(restarted('1', [2000, 3000, 600, 500]))
  const pending = [...survivor.incomingEntries()].filter(({ state }) => state === 'open')
  expect(pending.map(({ body }) => body.length)).toEqual([2000, 3000, 500])
})
