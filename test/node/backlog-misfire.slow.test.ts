/** The memory budget does not decide whether `misfire: 'skip'` drops a run. */

import { describe, expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../src/engine/config.ts'
import { NodeFixture, SHORT_SEGMENTS } from './fixture.ts'

const TINY = {
  ...SHORT_SEGMENTS,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 },
  backlogMax: 8,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 40, pageMax: 10 },
}
const SKIPPABLE = { id: 'reminder', name: 'work', misfire: { kind: 'skip', after: '10s' } }

describe.each([
  ['default', {}],
  ['tiny', TINY],
])('with the %s budget', (_, options) => {
  /** Fills the queue with a minute of work, and returns how often the skippable task runs. */
  async function runsAfter(story) {
    const bed = new NodeFixture(options, { concurrency: 1 })
    await bed.start()
    let runs = 0
    const fill = count => bed.done(bed.node.schedule(Array.from({ length: count }, () => ({ name: 'work' }))))
    await fill(60)
    await story(bed, {
      fill,
      serve() {
        bed.handle('work', run => {
          if (run.taskId === SKIPPABLE.id) runs++
          return new Promise(resolve => bed.clock.setTimer(run.payload ?? 1000, resolve))
        })
        return bed.clock.advanceBy(10)
      },
      async schedule(task = {}) {
        await bed.done(bed.node.schedule({ ...SKIPPABLE, ...task }))
        await fill(30)
      },
    })
    await bed.clock.advanceBy(240_000)
    expect((await bed.done(bed.node.status())).runs.queued).toBe(0)
    await bed.stop()
    return runs
  }

  test.each(['one-off', 'recurring'])('a %s task that waits only for a busy worker runs', async kind => {
    const runs = await runsAfter(async (bed, { serve, schedule }) => {
      await serve()
      await schedule(kind === 'recurring' ? { every: '1h', start: bed.now + 1000 } : {})
      await bed.clock.advanceBy(20_000)
      await bed.done(bed.node.task(SKIPPABLE.id))
    })
    expect(runs).toBe(1)
  })

  test.each([
    [5000, 1],
    [20_000, 0],
  ])('a task whose handler appears after %i ms has %i runs', async (ms, expected) => {
    const runs = await runsAfter(async (bed, { serve, schedule }) => {
      await schedule()
      await bed.clock.advanceBy(ms)
      await serve()
    })
    expect(runs).toBe(expected)
  })

  test("an occurrence keeps its place when the task's earlier run ends", async () => {
    const runs = await runsAfter(async (bed, { serve, schedule, fill }) => {
      await serve()
      await schedule({
        every: '85s',
        start: bed.now + 1000,
        payload: 45_000,
        overlap: 'allow',
      })
      await bed.clock.advanceBy(70_000)
      await fill(30)
    })
    expect(runs).toBe(4)
  })

  test('a task that is already late when it arrives is skipped', async () => {
    const runs = await runsAfter(async (bed, { serve, schedule }) => {
      await serve()
      await bed.clock.advanceBy(20_000)
      await schedule({ at: bed.now - 15_000 })
    })
    expect(runs).toBe(0)
  })

  test.each([
    ['downtime', bed => bed.stop(), bed => bed.start()],
    [
      'a queue pause',
      bed => bed.done(bed.node.pauseQueue('work')),
      bed => bed.done(bed.node.resumeQueue('work')),
    ],
    [
      'its own pause',
      bed => bed.done(bed.node.pause(SKIPPABLE.id)),
      bed => bed.done(bed.node.resume(SKIPPABLE.id)),
    ],
  ])('a task that becomes due during %s is skipped', async (_, begin, end) => {
    const runs = await runsAfter(async (bed, { serve, schedule }) => {
      await serve()
      await schedule({ after: '5s' })
      await begin(bed)
      await bed.clock.advanceBy(20_000)
      await end(bed)
    })
    expect(runs).toBe(0)
  })
})
