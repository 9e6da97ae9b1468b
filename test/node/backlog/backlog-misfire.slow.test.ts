/** The memory budget does not decide whether `misfire: 'skip'` drops a run. */

import { describe, expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { RateLimitError } from '../../../src/index.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const TINY = {
  ...SHORT_SEGMENTS,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 },
  backlogMax: 8,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 40, pageMax: 10 },
}
const SKIPPABLE = { id: 'reminder', name: 'work', misfire: { kind: 'skip', after: '10s' } }

test.each(['shutdown', 'crash'])('occurrences that wait for a busy worker all run after a %s', async how => {
  const bed = new NodeFixture({}, { concurrency: 1 })
  await bed.start()
  const instants = new Set()
  bed.handle('work', run => (run.taskId === 'tick' ? instants.add(run.scheduledAt) : bed.sleep(1000)))
  await bed.done(bed.node.schedule(Array.from({ length: 300 }, () => ({ name: 'work' }))))
  const anchor = Math.ceil(bed.clock.now()) + 1000
  await bed.done(bed.node.schedule({ id: 'tick', name: 'work', every: '30s', anchor, start: anchor, max: 5 }))
  await bed.clock.advanceBy(250_000)
  expect(instants.size).toBe(0)
  if (how === 'crash') bed.crash()
  else await bed.stop({ graceMs: 2000 })
  await bed.start()
  await bed.clock.advanceBy(400_000)
  expect([...instants].map(at => at - anchor)).toEqual([0, 30_000, 60_000, 90_000, 120_000])
  await bed.stop()
})

test('a task that a 429 pause has delayed is skipped after a restart, which forgets the pause', async () => {
  const bed = new NodeFixture({})
  await bed.start()
  const started = []
  bed.handle('work', run => {
    if (started.push(run.taskId) === 1) throw new RateLimitError({ retryAfter: '1h' })
  })
  await bed.done(bed.node.schedule({ id: 'first', name: 'work' }))
  await bed.done(bed.node.schedule({ ...SKIPPABLE, after: '1s' }))
  await bed.clock.advanceBy(30_000)
  await bed.stop()
  await bed.start()
  await bed.clock.advanceBy(7_200_000)
  expect(started).toEqual(['first', 'first'])
  await bed.stop()
})

describe.each([
  ['default', {}],
  ['tiny', TINY],
])('with the %s budget', (_, options) => {
  /** Fills the queue with a minute of work, and returns how often the skippable task runs. */
  async function runsAfter(story) {
    const bed = new NodeFixture(options, { concurrency: 1 })
    await bed.start()
    let runs = 0
    const work = run => {
      if (run.taskId === SKIPPABLE.id) runs++
      return new Promise(resolve => bed.clock.setTimer(run.payload ?? 1000, resolve))
    }
    const fill = count => bed.done(bed.node.schedule(Array.from({ length: count }, () => ({ name: 'work' }))))
    await fill(60)
    await story(bed, {
      fill,
      serve() {
        bed.handle('work', work)
        return bed.clock.advanceBy(10)
      },
      async serveFor(ms) {
        const { cut } = bed.attach({ work })
        await bed.clock.advanceBy(ms)
        cut()
        await bed.clock.advanceBy(10)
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
    ['shutdown', 5000, 1],
    ['crash', 5000, 1],
    ['shutdown', 20_000, 0],
    ['crash', 20_000, 0],
  ])('after a %s and %i ms of downtime, a queued task has %i runs', async (how, downMs, expected) => {
    const runs = await runsAfter(async (bed, { serve, schedule }) => {
      await serve()
      await schedule()
      await bed.clock.advanceBy(30_000)
      if (how === 'crash') bed.crash()
      else await bed.stop({ graceMs: 0 })
      await bed.clock.advanceBy(downMs)
      await bed.start()
    })
    expect(runs).toBe(expected)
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

  test.each([
    ['before the worker leaves', '1s', 1],
    ['long before the worker returns', '10s', 0],
    ['shortly before the worker returns', '30s', 1],
  ])('a task that becomes due %s (after %s) has %i runs', async (_, after, expected) => {
    const runs = await runsAfter(async (bed, { serve, serveFor, schedule }) => {
      await schedule({ after })
      await serveFor(5000)
      await bed.clock.advanceBy(30_000)
      await serveFor(5000)
      await bed.clock.advanceBy(30_000)
      await serve()
    })
    expect(runs).toBe(expected)
  })

  test('a task that arrives after the worker has left is skipped, although it was due before', async () => {
    const runs = await runsAfter(async (bed, { serve, serveFor, schedule }) => {
      const at = bed.clock.now() + 1000
      await serveFor(3000)
      await schedule({ at })
      await bed.clock.advanceBy(30_000)
      await serve()
    })
    expect(runs).toBe(0)
  })

  const iso = at => new Date(at).toISOString()
  /** Each schedule has one occurrence during the test, at the full minute `at`. */
  const EXTENDED = {
    'an RRULE': at => ({ rrule: 'FREQ=HOURLY', start: at }),
    'Quartz day syntax': at => ({ cron: `${new Date(at).getUTCMinutes()} * 1W * *` }),
    'a calendar': at => ({ every: '1h', start: at, except: 'distant' }),
    'a calendar that closes during the wait': at => ({ every: '1h', start: at, except: 'soon' }),
    'a skipped time': at => ({ every: '1h', start: at }),
  }
  describe.each(Object.keys(EXTENDED))('an occurrence of a schedule with %s', kind => {
    async function scheduleExtended(bed, { serve, schedule, fill }) {
      const at = Math.ceil(bed.clock.now() / 60_000 + 0.1) * 60_000
      const closed = `${iso(at + 60_000).slice(0, 16)}..${iso(at + 1_800_000).slice(11, 16)}`
      await bed.done(bed.node.calendars.set('distant', { dates: ['2090-01-01'] }))
      await bed.done(bed.node.calendars.set('soon', { dates: [closed] }))
      await serve()
      await fill(70)
      await schedule({ tz: 'UTC', ...EXTENDED[kind](at) })
      if (kind === 'a skipped time') await bed.done(bed.node.skip(SKIPPABLE.id, at + 3_600_000))
      return at
    }

    test('runs if it waits only for a busy worker', async () => {
      const runs = await runsAfter(async (bed, steps) => {
        const at = await scheduleExtended(bed, steps)
        // The run also waits until the calendar opens again.
        if (kind.includes('closes')) await bed.clock.advanceBy(at + 1_800_000 - bed.clock.now())
      })
      expect(runs).toBe(1)
    })

    test('is skipped if it becomes due during downtime', async () => {
      const runs = await runsAfter(async (bed, steps) => {
        const at = await scheduleExtended(bed, steps)
        await bed.stop()
        await bed.clock.advanceBy(at + 20_000 - bed.clock.now())
        await bed.start()
      })
      expect(runs).toBe(0)
    })
  })

  test.each(['skip', 'once', 'all'])(
    "an occurrence that waits for a busy worker until after the schedule's end runs (misfire: '%s')",
    async kind => {
      const runs = await runsAfter(async (bed, { serve, schedule }) => {
        await serve()
        const misfire = { kind, after: '10s' }
        await schedule({ every: '10s', start: bed.clock.now() + 1000, end: bed.clock.now() + 5000, misfire })
      })
      expect(runs).toBe(1)
    },
  )

  test.each([
    ['another schedule', (bed, task) => bed.node.schedule({ ...task, start: task.start + 3_000_000 })],
    ['another payload', (bed, task) => bed.node.schedule({ ...task, payload: 500 })],
    ['a later skip', (bed, task) => bed.node.skip(task.id, task.start + 3_600_000)],
  ])('a waiting occurrence runs if its task gets %s', async (_, change) => {
    const runs = await runsAfter(async (bed, { serve, schedule }) => {
      const task = { ...SKIPPABLE, every: '1h', start: bed.clock.now() + 1000 }
      await serve()
      await schedule(task)
      await bed.clock.advanceBy(20_000)
      await bed.done(change(bed, task))
    })
    expect(runs).toBe(1)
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

  describe.each(['one-off', 'recurring'])('a %s task that waits only for a busy worker', kind => {
    test.each(['shutdown', 'crash'])('runs after a %s', async how => {
      const runs = await runsAfter(async (bed, { serve, schedule }) => {
        await serve()
        await schedule(kind === 'recurring' ? { every: '1h', start: bed.now + 1000 } : {})
        await bed.clock.advanceBy(20_000)
        if (how === 'crash') bed.crash()
        else await bed.stop({ graceMs: 2000 })
        await bed.start()
      })
      expect(runs).toBe(1)
    })
  })

  describe.each(['shutdown', 'crash'])('after a %s', how => {
    async function restartLater(bed) {
      await bed.clock.advanceBy(20_000)
      if (how === 'crash') bed.crash()
      else await bed.stop({ graceMs: 2000 })
      await bed.start()
    }

    test.each([
      [5000, 1],
      [15_000, 0],
    ])('a waiting task whose handler appeared after %i ms has %i runs', async (ms, expected) => {
      const runs = await runsAfter(async (bed, { serve, schedule }) => {
        await schedule()
        await bed.clock.advanceBy(ms)
        await serve()
        await restartLater(bed)
      })
      expect(runs).toBe(expected)
    })

    test('a waiting task runs if it became due shortly before its queue was resumed', async () => {
      const runs = await runsAfter(async (bed, { serve, schedule }) => {
        await serve()
        await bed.done(bed.node.pauseQueue('work'))
        await schedule()
        await bed.clock.advanceBy(5000)
        await bed.done(bed.node.resumeQueue('work'))
        await restartLater(bed)
      })
      expect(runs).toBe(1)
    })

    test('an occurrence runs if it became due while the previous one was waiting', async () => {
      const runs = await runsAfter(async (bed, { serve, schedule, fill }) => {
        await serve()
        const start = bed.clock.now() + 1000
        await schedule({ every: '15s', start, end: start + 20_000, overlap: 'allow' })
        await bed.clock.advanceBy(2000)
        for (let i = 0; i < 5; i++) await fill(20)
        await bed.clock.advanceBy(10_000)
        await restartLater(bed)
      })
      expect(runs).toBe(2)
    })
  })

  test('a task that is already late when it arrives is skipped', async () => {
    const runs = await runsAfter(async (bed, { serve, schedule }) => {
      await serve()
      await bed.clock.advanceBy(20_000)
      await schedule({ at: bed.clock.now() - 15_000 })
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
      'a freeze',
      bed => bed.done(bed.node.freeze({ for: '1h', wait: false })),
      bed => bed.done(bed.node.thaw()),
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
