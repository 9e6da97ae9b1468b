import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { NonRetryableError } from '../../../src/api/handlers/run-errors.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { NodeFixture } from '../fixture.ts'

let bed: NodeFixture

beforeEach(async () => {
  bed = new NodeFixture()
  bed.handle('fails', () => {
    throw new Error('no luck')
  })
  await bed.start()
})

afterEach(() => bed.stop())

/** Returns the intervals between the starts of a task's attempts. */
function delaysOf(task: string): number[] {
  const starts = bed.startsOf(task)
  return starts.slice(1).map((at, i) => at - (starts[i] as number))
}

describe('a failed attempt', () => {
  test.each([
    ['fixed', { kind: 'fixed', base: '5s', max: 4 }, [5000, 5000, 5000]],
    ['exponential', { base: '1s', max: 5, jitter: false }, [1000, 2000, 4000, 8000]],
    ['bounded', { base: '1s', max: 5, maxDelay: '3s', jitter: false }, [1000, 2000, 3000, 3000]],
    ['immediate', { kind: 'immediate', max: 4 }, [0, 0, 0]],
  ] as const)('is retried with the delays of the %s policy', async (id, retry, delays) => {
    const task = await bed.done(bed.node.schedule({ id, name: 'fails', retry }))
    await expect(bed.done(task.result(), 60_000)).rejects.toMatchObject({
      code: 'RUN_FAILED',
      cause: { message: 'no luck' },
    })
    for (const [i, delay] of delays.entries()) expect(delaysOf(id)[i]).toBeCloseTo(delay, -1)
    expect(bed.entered.map(each => each.attempt)).toEqual([1, ...delays.map((_, i) => i + 2)])
    expect(new Set(bed.entered.map(each => each.key)).size).toBe(1)
    await bed.clock.advanceBy(3_600_000)
    expect(bed.entered).toHaveLength(delays.length + 1)
  })

  test('is retried after a random delay up to the backoff when jitter is on', async () => {
    const ids = Array.from({ length: 20 }, (_, i) => `t${i}`)
    const retry = { base: '10s', max: 2 } as const
    await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'fails', retry }))))
    await bed.until(11_000)
    const delays = ids.flatMap(delaysOf)
    expect(delays).toHaveLength(20)
    for (const delay of delays) expect(delay).toBeLessThanOrEqual(10_000)
    expect(new Set(delays).size).toBeGreaterThan(15)
    expect(Math.max(...delays) - Math.min(...delays)).toBeGreaterThan(5000)
  })

  test('can be looked up by its run ID', async () => {
    const retry = { kind: 'fixed', base: '5s', max: 2 } as const
    await bed.done(bed.node.schedule({ id: 'a', name: 'fails', retry, every: '1m' }))
    await bed.until(130_000)
    const all = await bed.done(bed.node.runs('a'))
    expect(all.length).toBeGreaterThan(1)
    for (const run of all) expect(await bed.done(bed.node.runs(run.id))).toEqual([run])
    await expect(bed.done(bed.node.runs('a@5'))).rejects.toMatchObject({
      code: 'NOT_FOUND',
      message: expect.stringContaining('Cannot find run "a@5"'),
    })
  })

  test('reports its error and the time of the retry', async () => {
    const retries: Array<{ run: RunView; nextAt: number }> = []
    bed.node.on('retry', event => retries.push(event))
    await bed.clock.advanceBy(1)
    const retry = { kind: 'fixed', base: '5s', max: 2 } as const
    await bed.done(bed.node.schedule({ id: 'a', name: 'fails', retry }))
    await bed.clock.advanceBy(10)
    const [run] = await bed.done(bed.node.runs('a'))
    expect(run).toMatchObject({ state: 'retrying', attempt: 1, error: { message: 'no luck' } })
    expect(run?.retryAt).toBe(retries[0]?.nextAt)
    expect(retries[0]?.run).toMatchObject({ id: run?.id, attempt: 1 })
    await bed.until(5100)
    expect((await bed.done(bed.node.runs('a')))[0]).toMatchObject({ state: 'failed', attempt: 2 })
    expect((await bed.done(bed.node.status())).counters).toMatchObject({ retried: 1, failed: 1 })
  })

  test.each([
    ['NonRetryableError', new NonRetryableError('never')],
    ['retryable: false', Object.assign(new Error('never'), { retryable: false })],
  ])('with %s is not retried', async (_, error) => {
    bed.handle('gives-up', () => Promise.reject(error))
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'gives-up', retry: 5 }))
    await expect(bed.done(task.result())).rejects.toMatchObject({ code: 'RUN_FAILED' })
    await bed.clock.advanceBy(60_000)
    expect(bed.startsOf('a')).toHaveLength(1)
  })

  test('keeps its delay across a crash', async () => {
    const retry = { kind: 'fixed', base: '20s', max: 3 } as const
    await bed.done(bed.node.schedule({ id: 'a', name: 'fails', retry }))
    await bed.clock.advanceBy(500)
    bed.crash()
    await bed.clock.advanceBy(1000)
    await bed.start()
    await bed.until(70_000)
    expect(bed.entered.map(each => each.attempt)).toEqual([1, 2, 3])
    expect(delaysOf('a')[0]).toBeCloseTo(20_000, -1)
    expect((await bed.done(bed.node.task('a')))?.state).toBe('dead')
  })

  test('that was lost with its process restarts on a stable worker after other workers disconnect', async () => {
    // Another process has the handler. It disconnects at a different stage of the dispatch in each iteration.
    for (let ms = 0; ms < 1; ms += 0.1) {
      const own = new NodeFixture()
      await own.start()
      const entered: number[] = []
      const attach = (): { cut: () => void } =>
        own.attach({
          work: ({ attempt }) => {
            entered.push(attempt)
            return entered.length === 1 ? own.sleep(60_000) : undefined
          },
        })
      attach()
      await own.clock.advanceBy(10)
      await own.done(own.node.schedule({ id: 'a', name: 'work', retry: { kind: 'immediate', max: 9 } }))
      await own.clock.advanceBy(100)
      own.crash()
      await own.start()
      const { cut } = attach()
      await own.clock.advanceBy(ms)
      cut()
      await own.clock.advanceBy(5000)
      attach()
      await own.clock.advanceBy(65_000)
      expect([ms, (await own.done(own.node.runs('a')))[0]?.state]).toEqual([ms, 'completed'])
      await own.stop()
    }
  })

  describe('that was lost twice is retried separately from other lost attempts', () => {
    const LOST = ['a', 'b', 'c']

    /** Crashes a node twice during three 10 s runs, and waits until the first run is isolated. The handler's concurrency is 3. */
    async function lost(): Promise<NodeFixture> {
      const own = new NodeFixture({}, { concurrency: 3 })
      own.handle('work', run => (run.payload === undefined ? own.sleep(10_000) : undefined))
      await own.start()
      await own.done(own.node.schedule(LOST.map(id => ({ id, name: 'work' }))))
      for (let i = 0; i < 2; i++) {
        await own.clock.advanceBy(1000)
        own.crash()
        await own.start()
      }
      await own.clock.runUntil(() => own.entered.length > 6, 65_000)
      return own
    }

    test('but after one loss, all starts share a sync', async () => {
      const syncCounts: number[] = []
      bed.handle('work', run => (run.attempt === 1 ? bed.sleep(10_000) : syncCounts.push(bed.disk.syncCount)))
      await bed.done(bed.node.schedule(LOST.map(id => ({ id, name: 'work' }))))
      await bed.clock.advanceBy(1000)
      bed.crash()
      await bed.start()
      await bed.clock.advanceBy(100)
      expect(syncCounts.map(count => count - (syncCounts[0] as number))).toEqual([0, 0, 0])
    })

    test('and does not take slots from new runs', async () => {
      const own = await lost()
      await own.clock.advanceBy(10)
      const task = await own.done(own.node.schedule({ id: 'new', name: 'work', payload: 1 }))
      await own.done(task.result(), 20)
      expect(own.entered.slice(6).map(each => each.task)).toEqual(['a', 'new'])
      await own.clock.advanceBy(20_000)
      expect(own.entered.slice(6).map(each => each.task)).toEqual(['a', 'new', 'b', 'c'])
      await own.stop()
    })

    test('and resumes after a full disk recovers', async () => {
      const own = await lost()
      await own.clock.advanceBy(10)
      own.disk.full(true)
      await own.clock.advanceBy(60_000)
      own.disk.full(false)
      await own.clock.advanceBy(60_000)
      for (const id of LOST)
        expect([id, (await own.done(own.node.runs(id)))[0]?.state]).toEqual([id, 'completed'])
      await own.stop()
    })
  })

  test.each([3, 10, false] as const)(
    'that crashes its process three times fails as poison, despite retry: %s',
    async retry => {
      bed.handle('kills', () => bed.sleep(60_000))
      await bed.done(bed.node.schedule({ id: 'a', name: 'kills', retry }))
      for (let i = 0; i < 4; i++) {
        await bed.clock.runUntil(() => bed.entered.length > i, 65_000)
        await bed.clock.advanceBy(100)
        bed.crash()
        await bed.start()
      }
      await bed.clock.advanceBy(1000)
      expect(bed.entered.map(each => each.attempt)).toEqual([1, 2, 3])
      const [run] = await bed.done(bed.node.runs('a'))
      expect(run).toMatchObject({ state: 'failed', error: { name: 'SetAside', code: 'ATTEMPT_LOST' } })
    },
  )

  test('does not count if a graceful shutdown interrupted it', async () => {
    bed.handle('slow', () => bed.sleep(5000))
    await bed.done(bed.node.schedule({ id: 'a', name: 'slow', retry: 2 }))
    for (let i = 0; i < 6; i++) {
      await bed.clock.advanceBy(1000)
      await bed.away(1000)
    }
    await bed.clock.advanceBy(6000)
    expect(bed.entered.map(each => each.attempt)).toEqual([1, 1, 1, 1, 1, 1, 1])
    expect((await bed.done(bed.node.runs('a')))[0]).toMatchObject({ state: 'completed', attempt: 1 })
  })
})

describe('a handler timeout', () => {
  test('aborts and fails the attempt, and a late result only emits late-end', async () => {
    const reasons: unknown[] = []
    bed.handle('slow', async run => {
      run.signal.addEventListener('abort', () => reasons.push(run.signal.reason))
      await bed.sleep(5000)
      return 'too late'
    })
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'slow', timeout: '2s', retry: false }))
    await expect(bed.done(task.result(), 3000)).rejects.toMatchObject({
      code: 'RUN_FAILED',
      cause: { name: 'TimeoutError', code: 'TIMEOUT' },
    })
    const tookMs = bed.now - (bed.startsOf('a')[0] as number)
    expect(tookMs).toBeGreaterThanOrEqual(2000)
    expect(tookMs).toBeLessThan(2005)
    await bed.clock.advanceBy(5)
    expect(reasons).toEqual([expect.objectContaining({ code: 'ABORTED' })])
    await bed.until(6000)
    const [run] = await bed.done(bed.node.runs('a'))
    expect(bed.eventsOf('late-end')).toMatchObject([
      { type: 'late-end', run: run?.id, attempt: 1, ended: 'completed' },
    ])
    expect(run).toMatchObject({ state: 'failed', error: { code: 'TIMEOUT' } })
    expect(run?.result).toBeUndefined()
  })

  test('causes a retry that the late result of the first attempt does not affect', async () => {
    bed.handle('slow', async run => {
      await bed.sleep(run.attempt === 1 ? 5000 : 4000)
      return run.attempt
    })
    const retry = { kind: 'fixed', base: '1s', max: 2 } as const
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'slow', timeout: '4500ms', retry }))
    expect(await bed.done(task.result(), 12_000)).toBe(2)
    expect(bed.eventsOf('late-end')).toMatchObject([{ attempt: 1, ended: 'completed' }])
  })

  test('reports a late failure in the late-end event', async () => {
    bed.handle('slow', async run => {
      await bed.sleep(3000)
      run.signal.throwIfAborted()
    })
    await bed.done(bed.node.schedule({ name: 'slow', timeout: '1s', retry: false }))
    await bed.clock.advanceBy(4000)
    expect(bed.eventsOf('late-end')).toMatchObject([{ ended: 'failed' }])
  })

  test('excludes the time in the queue', async () => {
    bed.node.handle('one-by-one', () => bed.sleep(800), { concurrency: 1 })
    await bed.clock.advanceBy(1)
    const tasks = await bed.done(
      bed.node.schedule(
        [1, 2, 3].map(n => ({ id: `t${n}`, name: 'one-by-one', timeout: '1s', retry: false })),
      ),
    )
    for (const task of tasks) await bed.done(task.result(), 3000)
    expect(bed.now).toBeGreaterThanOrEqual(2400)
    expect(bed.eventsOf('late-end')).toEqual([])
  })
})

describe('when a worker disconnects', () => {
  test('another worker retries the run with the same key and the next attempt number', async () => {
    const keys: string[] = []
    const other = bed.attach({
      job: async run => {
        keys.push(`${run.idempotencyKey} ${run.attempt}`)
        await bed.sleep(60_000)
      },
    })
    await bed.clock.advanceBy(1)
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'job' }))
    await bed.clock.advanceBy(100)
    expect(keys).toHaveLength(1)
    other.cut()
    await bed.clock.advanceBy(1)
    bed.handle('job', run => `${run.idempotencyKey} ${run.attempt}`)
    const result = await bed.done(task.result())
    expect([...keys, result]).toEqual([expect.stringMatching(/ 1$/), expect.stringMatching(/ 2$/)])
    expect(keys[0]?.split(' ')[0]).toBe(String(result).split(' ')[0])
  })

  test('the run waits and no-worker is emitted if no other worker has the handler', async () => {
    const other = bed.attach({ job: () => bed.sleep(60_000) })
    await bed.clock.advanceBy(1)
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'job' }))
    other.cut()
    await bed.clock.advanceBy(10)
    expect(bed.eventsOf('no-worker')).toEqual([{ type: 'no-worker', name: 'job', waiting: 1 }])
    expect((await bed.done(bed.node.status())).withoutWorker).toEqual([{ name: 'job', waiting: 1 }])
    bed.handle('job', () => 'done')
    expect(await bed.done(task.result())).toBe('done')
    expect(bed.eventsOf('no-worker').at(-1)).toEqual({ type: 'no-worker', name: 'job', waiting: 0 })
  })
})
