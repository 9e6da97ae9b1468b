import { setImmediate } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import type { LiveRecord } from '../../../../src/engine/runs/live-run.ts'
import { NoticeProcessor } from '../../../../src/engine/runs/steps/notices.ts'

test('an error while delivering a notice to a task from disk stops the engine', async () => {
  const error = new Error('broken invariant')
  const failed = vi.fn()
  const store = {
    peek: () => undefined,
    loadForEngine: async () => [undefined],
    workingCopyOf: () => {
      throw error
    },
  }
  const notices = new NoticeProcessor({
    store,
    failed,
    clock: { defer: (act: () => void) => act() },
  } as never)
  notices.take({ id: 'notice', next: 0, pins: 0, definition: { name: 'notice', at: 0 } } as LiveRecord)
  await setImmediate()
  expect(failed.mock.calls).toEqual([[error]])
})
