/** Tests the pending runs of a task whose definition is replaced, as happens in a deploy. */

import { afterEach, describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import type { TaskOptions } from '../../../src/api/types.ts'
import { BEGAN_AT, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const MINUTE = 60_000
const HOUR = 60 * MINUTE

let bed = new NodeFixture()

afterEach(async () => {
  if (bed.isUp) await bed.stop()
})

async function started(options: ConstructorParameters<typeof NodeFixture>[0] = {}): Promise<NodeFixture> {
  bed = new NodeFixture(options)
  await bed.start()
  return bed
}

type Task = Omit<TaskOptions, 'id' | 'name'> & { name?: string }
const schedule = async (task: Task): Promise<string> =>
  (await bed.done(bed.node.schedule({ id: 'a', name: 'work', ...task } as TaskOptions))).status

/** Returns [scheduled time, attempt] for each handler invocation. */
const entered = (): Array<[number, number]> => bed.entered.map(each => [each.scheduledAt, each.attempt])

/** Registers a handler that fails `times` times and then succeeds. Returns the payloads that it receives. */
function failing(times: number): unknown[] {
  const payloads: unknown[] = []
  bed.handle('work', run => {
    payloads.push(run.payload)
    if (payloads.length <= times) throw new Error('not yet')
  })
  return payloads
}

const RETRY = { kind: 'fixed', base: '10m', jitter: false } as const
const NIGHTLY = { cron: '0 2 * * *', retry: RETRY, payload: 'v1' } as const

describe('a pending retry', () => {
  const changes: Array<[string, Task]> = [
    ['another tag', { ...NIGHTLY, tags: ['v2'] }],
    ['another payload', { ...NIGHTLY, payload: 'v2' }],
    ['another time', { ...NIGHTLY, cron: '0 3 * * *' }],
    ['an interval in place of a pattern', { every: '1d', retry: RETRY }],
    ['another policy', { ...NIGHTLY, retry: { ...RETRY, max: 9 }, overlap: 'skip', priority: 7 }],
  ]

  test.each(changes)('runs with the new definition after a change to %s', async (_, changed) => {
    await started()
    const payloads = failing(1)
    await schedule(NIGHTLY)
    await bed.until(2 * HOUR + 5 * MINUTE)
    expect(await schedule(changed)).toBe('replaced')
    await bed.until(2 * HOUR + 30 * MINUTE)
    expect(entered()).toEqual([
      [2 * HOUR, 1],
      [2 * HOUR, 2],
    ])
    expect(payloads[1]).toBe(changed.payload)
    expect(bed.entered[1]?.key).toBe(bed.entered[0]?.key)
  })

  test('runs with the new handler after a crash directly after the replacement', async () => {
    await started(SHORT_SEGMENTS)
    failing(1)
    bed.handle('other')
    await schedule(NIGHTLY)
    await bed.until(2 * HOUR + 5 * MINUTE)
    await schedule({ ...NIGHTLY, name: 'other' })
    bed.crash()
    await bed.clock.advanceBy(MINUTE)
    await bed.start()
    await bed.until(3 * HOUR)
    expect(bed.entered.map(each => [each.name, each.attempt])).toEqual([
      ['work', 1],
      ['other', 2],
    ])
  })

  test('of a one-off task is kept if the due time is unchanged, and dropped otherwise', async () => {
    await started()
    failing(1)
    const once = { at: BEGAN_AT + HOUR, retry: RETRY } as const
    await schedule(once)
    await bed.until(HOUR + MINUTE)
    await schedule({ ...once, payload: 'v2' })
    await bed.until(2 * HOUR)
    expect(entered()).toEqual([
      [HOUR, 1],
      [HOUR, 2],
    ])
    const before = bed.entered.length
    failing(1)
    await schedule({ ...once, at: BEGAN_AT + 3 * HOUR })
    await bed.until(3 * HOUR + MINUTE)
    await schedule({ ...once, at: BEGAN_AT + 5 * HOUR })
    await bed.until(6 * HOUR)
    expect(entered().slice(before)).toEqual([
      [3 * HOUR, 1],
      [5 * HOUR, 1],
    ])
  })
})

describe('a waiting run', () => {
  test('moves to the handler of the new definition', async () => {
    await started()
    await schedule({ every: '1h', name: 'former' })
    await bed.until(HOUR + 1000)
    bed.handle('latter')
    await schedule({ every: '1h', name: 'latter' })
    await bed.until(HOUR + 2000)
    expect(bed.entered.map(each => [each.name, each.scheduledAt])).toEqual([['latter', HOUR]])
  })

  test.each(['queue-one', 'skip', 'cancel-old'] as const)(
    'still follows the previous run after overlap is set to %s',
    async overlap => {
      await started()
      let isUnderWay = false
      bed.handle('work', async () => {
        expect(isUnderWay).toBe(false)
        isUnderWay = true
        await bed.sleep(90 * MINUTE)
        isUnderWay = false
      })
      await schedule({ cron: '0 1,2 * * *', overlap: 'queue-one' })
      await bed.until(2 * HOUR + 10 * MINUTE)
      await schedule({ cron: '0 1,2 * * *', overlap, tags: ['v2'] })
      await bed.until(5 * HOUR)
      expect(bed.entered.map(each => each.scheduledAt)).toEqual([HOUR, 2 * HOUR])
    },
  )

  test('that was triggered manually survives a replacement', async () => {
    await started()
    await schedule({ after: '2m' })
    await bed.done(bed.node.trigger('a'))
    await schedule({ after: '3m' })
    bed.handle('work')
    await bed.until(5 * MINUTE)
    expect(bed.entered).toHaveLength(2)
  })
})

describe('an interval that counts from the end of a run', () => {
  test('is not reset by a deploy', async () => {
    await started()
    bed.handle('work')
    for (let deploy = 0; deploy < 10; deploy++) {
      await schedule({ every: '1h', from: 'completion', payload: deploy })
      await bed.clock.advanceBy(25 * MINUTE)
    }
    expect(bed.entered).toHaveLength(4)
  })

  test('waits for the active run after a replacement', async () => {
    await started()
    bed.handle('work', () => bed.sleep(2 * HOUR))
    await schedule({ every: '1h', from: 'completion' })
    await bed.until(90 * MINUTE)
    await schedule({ every: '30m', from: 'completion' })
    await bed.until(4 * HOUR)
    expect(bed.entered.map(({ at }) => Math.round(at / MINUTE))).toEqual([60, 210])
  })
})

/**
 * The reference model is a list of minutes. Each definition covers the time until the next one replaces it. Every
 * occurrence in that period must complete despite failures, downtime and crashes.
 */
test.each(Array.from({ length: 12 }, (_, seed) => seed))(
  'every occurrence completes despite deploys, failures and crashes (seed %i)',
  async seed => {
    await started(SHORT_SEGMENTS)
    const random = new SeededRandom(`deploys ${seed}`)
    const below = (limit: number): number => Math.floor(random.float() * limit)
    const failures = new Map<number, number>()
    const completed = new Set<number>()
    bed.handle('work', run => {
      const at = run.scheduledAt - BEGAN_AT
      const left = failures.get(at) ?? below(3)
      failures.set(at, left - 1)
      if (left > 0) throw new Error('not yet')
      completed.add(at)
    })
    const owed: number[] = []
    let minutes = 1
    const pass = async (until: number): Promise<void> => {
      for (let at = Math.floor(bed.now / MINUTE) + 1; at * MINUTE <= until; at++)
        if (at % minutes === 0) owed.push(at * MINUTE)
      await bed.until(until)
    }
    for (let deploy = 0; deploy < 12; deploy++) {
      if (below(2) === 0) minutes = 1 + below(4)
      const retry = { kind: 'fixed', base: 20_000 + below(100_000), max: 1000 } as const
      const misfire = { kind: 'all', max: 1000 } as const
      await schedule({ cron: `*/${minutes} * * * *`, retry, misfire, payload: deploy })
      if (below(3) === 0) {
        bed.crash()
        await bed.clock.advanceBy(1)
        await bed.start()
      }
      await pass(bed.now + 1 + below(6 * MINUTE))
      if (below(2) > 0) continue
      if (below(2) === 0) bed.crash()
      else await bed.stop()
      await pass(bed.now + 1 + below(6 * MINUTE))
      await bed.start()
    }
    await bed.clock.advanceBy(30 * MINUTE)
    expect(owed.filter(at => !completed.has(at))).toEqual([])
  },
)
