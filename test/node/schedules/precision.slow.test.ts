/** Tests what `precision: 'low'` groups, what it leaves punctual, and how many commits strict tasks need. */

import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { DEFAULT_OPTIONS, type EngineOptions } from '../../../src/engine/config.ts'
import type { TaskOptions } from '../../../src/index.ts'
import { BEGAN_AT, listed, NodeFixture } from '../fixture.ts'

const START_MS = 2000
let bed: NodeFixture

afterEach(() => bed.stop())

async function start(concurrency = 100, options: Partial<EngineOptions> = {}): Promise<void> {
  bed = new NodeFixture(options, { concurrency })
  bed.handle('job', () => bed.sleep(5))
  bed.handle('other')
  await bed.start()
}

/** Schedules `rate` tasks per second for `seconds`, from START_MS on. */
async function scheduleSeries(rate: number, seconds: number, options: Partial<TaskOptions>): Promise<void> {
  const tasks = Array.from({ length: rate * seconds }, (_, i) => ({
    name: 'job',
    at: BEGAN_AT + START_MS + Math.floor((i * 1000) / rate),
    ...options,
  }))
  await bed.done(bed.node.schedule(tasks as TaskOptions[]))
}

function lagsOf(name: string): number[] {
  return bed.entered.filter(run => run.name === name).map(({ at, scheduledAt }) => at - scheduledAt)
}

const commits = (): number => bed.engine.status.counters.commits

async function costOf(options: Partial<TaskOptions>) {
  await start()
  await scheduleSeries(300, 10, options)
  const before = { commits: commits(), wakeUps: bed.engine.status.wakeUps }
  await bed.until(START_MS + 12_000)
  expect(bed.engine.status.counters.completed).toBe(3000)
  const cost = { commits: commits() - before.commits, wakeUps: bed.engine.status.wakeUps - before.wakeUps }
  await bed.stop()
  return { ...cost, lags: lagsOf('job') }
}

describe('300 tasks per second', () => {
  test.each(['at-least-once', 'at-most-once', 'exactly-once'] as const)(
    'low precision needs under a tenth of the commits and wake-ups of high precision for %s tasks',
    async guarantee => {
      const high = await costOf({ guarantee, precision: 'high' })
      const low = await costOf({ guarantee, precision: 'low' })
      expect(low.commits).toBeLessThan(high.commits / 10)
      expect(low.wakeUps).toBeLessThan(high.wakeUps / 10)
      expect(Math.max(...high.lags)).toBeLessThan(10)
      expect(Math.min(...low.lags)).toBeGreaterThanOrEqual(0)
      expect(Math.max(...low.lags)).toBeLessThan(1100)
    },
  )

  test('tasks with the default precision start on time beside grouped tasks, and do not split the groups', async () => {
    await start()
    await scheduleSeries(300, 5, { precision: 'low' })
    await scheduleSeries(50, 5, { name: 'other' })
    await bed.until(START_MS + 7000)
    expect(lagsOf('other')).toHaveLength(250)
    expect(Math.max(...lagsOf('other'))).toBeLessThan(10)
    const laterStarts = bed.entered.filter(({ name, at }) => name === 'job' && at > START_MS + 1000)
    expect(new Set(laterStarts.map(({ at }) => Math.floor(at / 100))).size).toBeLessThanOrEqual(6)
  })

  test('a group that exceeds one slice of the timers starts in the same second', async () => {
    await start(20_000)
    await scheduleSeries(6000, 2, { precision: 'low' })
    await bed.until(START_MS + 3100)
    expect(lagsOf('job')).toHaveLength(12_000)
    expect(Math.max(...lagsOf('job'))).toBeLessThan(1100)
  })
})

describe('punctual low-precision tasks', () => {
  test('fewer than ten tasks per second start on time', async () => {
    await start()
    await scheduleSeries(9, 5, { precision: 'low' })
    await bed.until(START_MS + 6000)
    expect(lagsOf('job')).toHaveLength(45)
    expect(Math.max(...lagsOf('job'))).toBeLessThan(10)
  })

  test('a task starts on time again after a busy period', async () => {
    await start()
    await scheduleSeries(300, 2, { precision: 'low' })
    await bed.done(bed.node.schedule({ name: 'other', precision: 'low', at: BEGAN_AT + START_MS + 4400 }))
    await bed.until(START_MS + 4410)
    expect(lagsOf('other')).toHaveLength(1)
  })

  test.each([
    ['a short start deadline', { startWithin: '200ms' }],
    ['a short misfire threshold', { misfire: { kind: 'skip', after: '200ms' } }],
  ] as const)('tasks with %s are not delayed past it', async (_, options) => {
    await start()
    await scheduleSeries(300, 3, { precision: 'low', ...options })
    await bed.until(START_MS + 5000)
    expect(lagsOf('job')).toHaveLength(900)
    expect(Math.max(...lagsOf('job'))).toBeLessThan(10)
  })

  test('a short interval does not overlap itself beside grouped tasks', async () => {
    await start()
    await scheduleSeries(300, 5, { precision: 'low' })
    await bed.until(START_MS + 1500)
    await bed.done(bed.node.schedule({ name: 'other', every: '200ms', overlap: 'skip', precision: 'low' }))
    await bed.until(START_MS + 4600)
    expect(lagsOf('other')).toHaveLength(16)
    expect(Math.max(...lagsOf('other'))).toBeLessThan(10)
  })

  test('a resumed task with a short interval skips no occurrence', async () => {
    await start()
    await scheduleSeries(20, 16, { precision: 'low' })
    const task = await bed.done(
      bed.node.schedule({ name: 'other', every: '200ms', overlap: 'skip', precision: 'low' }),
    )
    await bed.until(3000)
    await bed.done(bed.node.pause(task.id))
    await bed.until(15_050)
    await bed.done(bed.node.resume(task.id))
    await bed.until(16_500)
    expect(
      bed.entered.filter(({ name, scheduledAt }) => name === 'other' && scheduledAt > 15_050),
    ).toHaveLength(7)
  })

  describe('beside grouped tasks', () => {
    const LOW = { name: 'other', precision: 'low' } as const

    beforeEach(async () => {
      await start()
      await scheduleSeries(20, 60, { precision: 'low' })
      await bed.until(3000)
    })

    test('a delayed inOrder task starts before a later one', async () => {
      const first = await bed.done(
        bed.node.schedule({ ...LOW, inOrder: true, tenant: 't', at: BEGAN_AT + 3100 }),
      )
      await bed.until(3600)
      const second = await bed.done(bed.node.schedule({ ...LOW, inOrder: true, tenant: 't' }))
      await bed.until(5000)
      const order = bed.entered.filter(({ name }) => name === 'other').map(({ task }) => task)
      expect(order).toEqual([first.id, second.id])
    })

    test('a debounced task runs after each pause between its calls', async () => {
      for (let i = 0; i < 10; i++) {
        await bed.until(3400 + i * 500)
        await bed.done(bed.node.schedule({ ...LOW, key: 'k', debounce: '200ms' }))
      }
      await bed.until(10_000)
      expect(lagsOf('other')).toHaveLength(10)
    })

    test('a sleep does not make a workflow exceed its timeout', async () => {
      bed.handle('other', run => run.sleep('1200ms'))
      const task = await bed.done(bed.node.schedule({ ...LOW, timeout: '1900ms', guarantee: 'at-most-once' }))
      await bed.until(6000)
      expect(await bed.done(bed.node.runs(task.id))).toMatchObject([{ state: 'completed' }])
    })

    test('a task that is due just before closing time starts', async () => {
      await bed.done(bed.node.calendars.set('open', { hours: ['mon-fri 00:00-00:01'] }))
      await bed.done(bed.node.schedule({ ...LOW, only: 'open', at: BEGAN_AT + 59_200 }))
      await bed.until(61_000)
      expect(lagsOf('other')).toHaveLength(1)
    })

    test('the tasks of a handler with a queue limit do not arrive in a burst', async () => {
      bed.node.handle('other', () => bed.sleep(20), { concurrency: 10, limit: { waiting: 100 } })
      await bed.clock.advanceBy(10)
      const tasks = Array.from({ length: 900 }, (_, i) => ({ ...LOW, at: BEGAN_AT + 3500 + i * 3 }))
      await bed.done(bed.node.schedule(tasks))
      for (let at = 5010; at < 6000; at += 100) {
        await bed.until(at)
        await expect(bed.done(bed.node.schedule({ name: 'other' }))).resolves.toBeDefined()
      }
    })
  })

  test('recurring tasks with a long interval are grouped', async () => {
    await start()
    const task = { name: 'job', cron: '30 * * * * *', jitter: '2s', precision: 'low' }
    await bed.done(bed.node.schedule(Array.from({ length: 100 }, (_, i) => ({ ...task, id: `job-${i}` }))))
    await bed.until(100_000)
    expect(lagsOf('job')).toHaveLength(200)
    expect(Math.max(...lagsOf('job'))).toBeGreaterThan(500)
  })
})

describe('grouped completions', () => {
  /** Runs `count` low-precision tasks in each of two seconds, and cuts the power `ms` after the second group was due. */
  async function statesAfterCrash(guarantee: TaskOptions['guarantee'], count: number, ms: number) {
    await start()
    const ids = Array.from({ length: count }, (_, i) => `task-${i}`)
    const task = { name: 'job', at: BEGAN_AT + START_MS, precision: 'low', guarantee } as const
    await bed.done(bed.node.schedule(ids.map(() => ({ ...task, name: 'other', at: task.at - 900 }))))
    await bed.done(bed.node.schedule(ids.map(id => ({ ...task, id }))))
    await bed.until(START_MS + ms)
    bed.crash()
    await bed.start()
    await bed.clock.advanceBy(10_000)
    const runs = await bed.done(Promise.all(ids.map(id => bed.node.runs(id))))
    return { states: new Set(runs.map(([run]) => run?.state)), starts: lagsOf('job').length }
  }

  test.each(['at-least-once', 'at-most-once'] as const)(
    '%s completions wait for half a second, and are then stored',
    async guarantee => {
      const early = await statesAfterCrash(guarantee, 50, 400)
      expect(early).toEqual(
        guarantee === 'at-least-once'
          ? { states: new Set(['completed']), starts: 100 }
          : { states: new Set(['unknown']), starts: 50 },
      )
      await bed.stop()
      const outcome = await statesAfterCrash(guarantee, 50, 520)
      expect(outcome).toEqual({ states: new Set(['completed']), starts: 50 })
    },
  )

  test('an at-most-once task whose completion is lost does not start again', async () => {
    await start()
    await scheduleSeries(300, 3, { precision: 'low', guarantee: 'at-most-once' })
    await bed.until(START_MS + 2200)
    bed.crash()
    await bed.start()
    await bed.clock.advanceBy(10_000)
    expect(await bed.done(listed(bed.node.tasks({ state: 'dead' })))).not.toHaveLength(0)
    expect(bed.entered).toHaveLength(900)
    expect(new Set(bed.entered.map(({ task }) => task)).size).toBe(900)
  })

  test.each([
    ['exactly-once completions', 'exactly-once', 50],
    ['the completions of a quiet node', 'at-most-once', 5],
  ] as const)('%s do not wait', async (_, guarantee, count) => {
    const outcome = await statesAfterCrash(guarantee, count, 20)
    expect(outcome).toEqual({ states: new Set(['completed']), starts: count })
  })

  test('an awaited result and a completion with the default precision end the wait', async () => {
    await start()
    await scheduleSeries(300, 3, { precision: 'low' })
    await bed.until(START_MS + 2100)
    const awaited = await bed.done(bed.node.schedule({ name: 'job', precision: 'low' }))
    await bed.done(awaited.result(), 20)

    await bed.done(bed.node.schedule({ name: 'other', at: BEGAN_AT + START_MS + 3100 }))
    await bed.until(START_MS + 3099)
    const before = commits()
    await bed.until(START_MS + 3110)
    expect(commits()).toBe(before + 1)
  })

  test('a completion that a query has shown survives a crash', async () => {
    await start()
    await scheduleSeries(20, 5, { precision: 'low' })
    const task = { id: 'a', name: 'job', precision: 'low', guarantee: 'at-most-once' } as const
    await bed.done(bed.node.schedule({ ...task, at: BEGAN_AT + 3900 }))
    await bed.until(4100)
    expect(await bed.done(bed.node.runs('a'))).toMatchObject([{ state: 'completed' }])
    bed.crash()
    await bed.start()
    await bed.clock.advanceBy(10_000)
    expect(await bed.done(bed.node.runs('a'))).toMatchObject([{ state: 'completed' }])
  })

  test("waiting completions do not postpone the sync of durability 'interval'", async () => {
    const { store } = DEFAULT_OPTIONS
    await start(100, { store: { ...store, journal: { ...store.journal, durability: 'interval' } } })
    await scheduleSeries(20, 10, { precision: 'low' })
    const { journal } = bed.engine.storage.store
    for (let second = 3; second < 10; second++) {
      await bed.until(Math.max(bed.now, second * 1000 + 50))
      await bed.done(bed.node.schedule({ name: 'other', after: '1h' }))
      const [seq, acknowledgedAt] = [journal.appendedSeq, bed.now]
      while (journal.syncedSeq < seq) await bed.clock.advanceBy(10)
      expect(bed.now - acknowledgedAt).toBeLessThanOrEqual(store.journal.intervalMs + 20)
    }
  })

  test('a graceful shutdown stores the waiting completions', async () => {
    await start()
    await scheduleSeries(300, 2, { precision: 'low' })
    await bed.until(START_MS + 2200)
    await bed.away(1000)
    await bed.clock.advanceBy(5000)
    expect(bed.entered).toHaveLength(600)
  })
})

describe('claims', () => {
  test.each(['at-most-once', 'exactly-once'] as const)(
    'one commit stores the creation and the claim of an %s task',
    async guarantee => {
      await start()
      const before = commits()
      await bed.done(bed.node.schedule({ name: 'job', guarantee }))
      await bed.clock.advanceBy(2)
      expect([bed.entered.length, commits() - before]).toEqual([1, 1])
    },
  )

  test('one commit stores a completion and the claim of the next task', async () => {
    await start(1)
    bed.handle('slow', () => bed.sleep(100))
    await bed.done(bed.node.schedule(Array(50).fill({ name: 'slow', guarantee: 'exactly-once' })))
    await bed.clock.advanceBy(1000)
    const before = commits()
    await bed.clock.advanceBy(2000)
    expect(commits() - before).toBeLessThanOrEqual(20)
  })
})
