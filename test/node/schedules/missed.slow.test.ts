/**
 * After a period in which a recurring task could not run, `misfire` yields no run, one run or up to `max` runs. The
 * interval and the cause of the outage do not matter.
 */

import { afterEach, describe, expect, test } from 'vitest'
import type { TaskOptions } from '../../../src/api/types.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const SECOND = 1000
const MINUTE = 60 * SECOND
const HOUR = 60 * MINUTE

let bed = new NodeFixture()

afterEach(async () => {
  if (bed.isUp) await bed.stop()
})

async function started(...options: ConstructorParameters<typeof NodeFixture>): Promise<NodeFixture> {
  bed = new NodeFixture(...options)
  await bed.start()
  return bed
}

type Task = Omit<TaskOptions, 'id' | 'name'>
const schedule = (task: Task): Promise<unknown> =>
  bed.done(bed.node.schedule({ id: 'a', name: 'work', ...task } as TaskOptions))

const POLICIES = [
  ['once', [1, 1]],
  ['skip', [0, 1]],
  [{ kind: 'all', max: 7 }, [2, 7]],
] as const

/** Pairs of interval and downtime. The downtime ranges from a few intervals to far more than a minute. */
const SPELLS = [
  [SECOND, 2.5 * SECOND],
  [SECOND, 59 * SECOND],
  [SECOND, 62 * SECOND],
  [6 * SECOND, 55 * SECOND],
  [MINUTE, 2.5 * MINUTE],
  [10 * MINUTE, 90 * MINUTE],
] as const

describe.each(POLICIES)('misfire %o', (misfire, [least, most]) => {
  test.each(SPELLS)('applies to an interval of %i ms after %i ms of downtime', async (every, away) => {
    await started()
    bed.handle('work')
    await schedule({ every, misfire })
    await bed.until(10 * every + 10)
    const before = bed.entered.length
    expect(before).toBe(10)
    bed.crash()
    await bed.clock.advanceBy(away)
    await bed.start()
    await bed.clock.advanceBy(5)
    const count = bed.entered.length - before
    expect([count >= least, count <= most]).toEqual([true, true])
    // The schedule then continues normally.
    await bed.until((Math.floor(bed.now / every) + 3) * every + 10)
    expect(bed.entered.length - before - count).toBe(3)
  })

  test.each(SPELLS)(
    'applies to an interval of %i ms if the handler is registered %i ms late',
    async (every, late) => {
      await started(SHORT_SEGMENTS)
      await schedule({ every, misfire })
      await bed.until(every + late)
      expect((await bed.done(bed.node.status())).withoutWorker).toMatchObject([{ name: 'work' }])
      bed.handle('work')
      await bed.clock.advanceBy(5)
      expect([bed.entered.length >= least, bed.entered.length <= most]).toEqual([true, true])
      expect((await bed.done(bed.node.status())).withoutWorker).toEqual([])
    },
  )
})

test('the misfire policy applies when the worker disconnects while the node stays up', async () => {
  await started()
  const worker = bed.attach({ work: () => void runs++ })
  let runs = 0
  await schedule({ every: '1s' })
  await bed.until(10 * SECOND + 10)
  expect(runs).toBe(10)
  worker.cut()
  await bed.until(HOUR + 10)
  bed.handle('work')
  await bed.clock.advanceBy(5)
  expect(bed.entered.map(each => each.scheduledAt)).toEqual([HOUR])
})

test('misfire: skip drops a daily occurrence that is 10 hours late, but not one that is 30 s late', async () => {
  await started()
  await schedule({ cron: '0 2 * * *', misfire: 'skip' })
  await bed.until(12 * HOUR)
  bed.handle('work')
  await bed.until(25 * HOUR)
  expect(bed.entered).toEqual([])
  await bed.stop()
  await bed.clock.advanceBy(HOUR + 30 * SECOND)
  await bed.start()
  await bed.clock.advanceBy(5)
  expect(bed.entered).toHaveLength(1)
})

test.each(['once', 'skip', 'all'] as const)(
  'a 900 ms handler on a 1 s interval misses no occurrence with misfire %s',
  async misfire => {
    await started({}, { concurrency: 1 })
    bed.handle('work', () => bed.sleep(900))
    await schedule({ every: '1s', misfire })
    await bed.until(100 * SECOND + 950)
    expect(bed.entered).toHaveLength(100)
    expect(bed.eventsOf('missed')).toEqual([])
  },
)

test('a triggered run starts together with the catch-up run once the handler is registered', async () => {
  await started()
  await schedule({ every: '1h' })
  await bed.until(3 * HOUR + MINUTE / 2)
  await bed.done(bed.node.trigger('a'))
  bed.handle('work')
  await bed.clock.advanceBy(5)
  expect(bed.entered.map(each => each.scheduledAt).sort((a, b) => a - b)).toEqual([
    3 * HOUR,
    expect.any(Number),
  ])
})

test('a cancelled task is no longer reported as lacking a worker', async () => {
  await started()
  await schedule({ every: '1h' })
  await bed.until(HOUR + SECOND)
  expect(bed.eventsOf('no-worker')).toEqual([{ type: 'no-worker', name: 'work', waiting: 1 }])
  await bed.done(bed.node.cancel('a'))
  expect((await bed.done(bed.node.status())).withoutWorker).toEqual([])
})

describe('startWithin', () => {
  test('does not expire a run that already started, even across a restart', async () => {
    await started()
    let isAgain = false
    bed.handle('work', () => (isAgain ? 'again' : bed.sleep(HOUR)))
    await schedule({ startWithin: 200 })
    await bed.until(250)
    expect(bed.entered).toHaveLength(1)
    await bed.stop()
    isAgain = true
    await bed.start()
    await bed.until(MINUTE)
    expect(await bed.done(bed.node.runs('a'))).toMatchObject([{ state: 'completed', result: 'again' }])
  })

  test('marks unstarted runs as missed without affecting later occurrences', async () => {
    await started()
    await schedule({ every: 100, startWithin: 60 })
    await bed.until(500)
    const before = await bed.done(bed.node.runs('a'))
    expect(before.filter(({ state }) => state === 'missed').length).toBeGreaterThan(2)
    bed.handle('work')
    await bed.until(1000)
    expect(bed.entered.length).toBeGreaterThan(3)
    for (const { at, scheduledAt } of bed.entered) expect(at - scheduledAt).toBeLessThan(61)
  })
})
