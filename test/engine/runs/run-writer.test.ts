import { expect, test, vi } from 'vitest'
import type { RunContext } from '../../../src/engine/runs/lifecycle/host.ts'
import { RunWriter } from '../../../src/engine/runs/lifecycle/run-writer.ts'
import { type LiveRecord, LiveRun } from '../../../src/engine/runs/live-run.ts'
import { Steps } from '../../../src/model/task/steps/steps.ts'

test('a superseded attempt is journaled only if it has steps', () => {
  const updated = vi.fn()
  const store = { updated, actorOf: () => 0, identity: { startIds: { compare: () => 1 } } }
  const writer = new RunWriter({ store } as unknown as RunContext)
  const record = { definition: { policy: { guarantee: 'at-least-once' } } }
  const run = new LiveRun(record as unknown as LiveRecord, 0, false)
  Object.assign(run, { place: 'sent', state: 'running', actor: 1, n: 2, dispatchedN: 1 })

  writer.writeRun(run)
  expect(updated).not.toHaveBeenCalled()

  run.steps = new Steps()
  writer.writeRun(run)
  expect(updated.mock.calls).toEqual([[run.record, { news: [run] }]])
})
