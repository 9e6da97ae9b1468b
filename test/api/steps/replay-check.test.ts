import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import type { Run } from '../../../src/api/handlers/run.ts'
import { ReplayCheck } from '../../../src/api/steps/replay-check.ts'
import { meshOf } from '../../testing/meshes.ts'

const workflow = (step: string) => async (run: Run) => {
  await run.step(step, () => 1)
  await run.waitFor('go')
}

/** Checks a waiting run against `work`. No timer fires during the first `suspendedMs` of the check. */
async function check(work: (run: Run) => unknown, suspendedMs: number) {
  const mesh = await meshOf({ handlers: { work: workflow('charge') } })
  await mesh.node.schedule({ name: 'work' })
  await mesh.advance('1m')
  const [task] = await Array.fromAsync(mesh.node.tasks({ whole: true }))
  const clock = new VirtualClock()
  const startedAt = clock.monotonic()
  const elapsedMs = (): number => clock.monotonic() - startedAt
  const replayCheck = new ReplayCheck(
    { work },
    {
      now: () => mesh.now,
      defer: callback => clock.defer(callback),
      setTimer: (ms, callback) => clock.setTimer(Math.max(ms, suspendedMs - elapsedMs()), callback),
    },
  )
  const result = replayCheck
    .checkTask({ record: task?.record ?? '', pieces: {} })
    .then(([run]) => ({ verdict: run?.verdict, afterMs: elapsedMs() }))
  await clock.advanceBy(120_000)
  return result
}

test('a replay check finds a renamed step although the process is suspended beyond the time limit', async () => {
  expect(await check(workflow('pay'), 60_000)).toEqual({ verdict: 'held', afterMs: 60_000 })
})

test('a replay check gives up after 10 seconds on a handler that hangs outside of steps', async () => {
  expect(await check(() => new Promise(() => undefined), 0)).toEqual({ verdict: 'unknown', afterMs: 10_000 })
})
