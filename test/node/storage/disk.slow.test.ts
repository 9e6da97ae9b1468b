import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { listed, NodeFixture } from '../fixture.ts'

let bed: NodeFixture

beforeEach(async () => {
  bed = new NodeFixture()
  bed.handle('quick', run => run.payload)
  await bed.start()
})

afterEach(() => bed.stop())

const GIB = 2 ** 30

describe('with low disk space', () => {
  test('new tasks are rejected until space is freed', async () => {
    await bed.done(bed.node.schedule({ id: 'before', name: 'quick', after: '5s' }))
    bed.disk.totalBytes = 100 * GIB
    bed.disk.freeBytes = 2 ** 20
    await bed.clock.advanceBy(2000)
    expect(bed.eventsOf('store-full')).toEqual([{ type: 'store-full', full: true, freeBytes: 2 ** 20 }])
    await expect(bed.done(bed.node.schedule({ id: 'a', name: 'quick' }))).rejects.toMatchObject({
      code: 'STORE_FULL',
      message: expect.stringContaining('1048576 bytes are free'),
    })
    await expect(bed.done(bed.node.trigger('before'))).rejects.toMatchObject({ code: 'STORE_FULL' })
    expect(await bed.done(bed.node.status())).toMatchObject({ ready: false, freeBytes: 2 ** 20 })
    await bed.until(6000)
    expect(bed.entered.map(each => each.task)).toEqual(['before'])
    bed.disk.freeBytes = 50 * GIB
    await bed.clock.advanceBy(2000)
    expect(bed.eventsOf('store-full').map(each => each.full)).toEqual([true, false])
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'quick', payload: 1 }))
    expect(await bed.done(task.result())).toBe(1)
  })

  test('runs wait while their outcomes outpace the flush, and then continue', async () => {
    const { journal } = bed.engine.storage.store
    let bytesMax = 0
    bed.node.handle('large', async () => {
      bytesMax = Math.max(bytesMax, journal.bytesWaiting)
      await bed.sleep(500)
      return 'x'.repeat(50_000)
    })
    const tasks = Array.from({ length: 1500 }, () => ({ name: 'large', after: '5s' }))
    await bed.done(bed.node.schedule(tasks))
    // The reserve is 32 MiB.
    bed.disk.totalBytes = 100 * 2 ** 20
    bed.disk.freeBytes = 30 * 2 ** 20
    Object.assign(bed.disk, { latencyMs: (call: string) => (call === 'write' ? 100 : 0.2) })
    await bed.until(120_000)
    expect(await bed.done(listed(bed.node.tasks()))).toEqual([])
    expect(bytesMax).toBeLessThanOrEqual(4 * 2 ** 20)
  })

  test('tasks can still be cancelled in bulk', async () => {
    await bed.done(bed.node.schedule({ name: 'quick', after: '1m' }))
    bed.disk.totalBytes = 100 * GIB
    bed.disk.freeBytes = 0
    await bed.clock.advanceBy(2000)
    const { id } = await bed.done(bed.node.bulk.start('cancel', {}))
    expect(await bed.done(bed.node.bulk.wait(id))).toMatchObject({ state: 'completed', changed: 1 })
  })

  test('tasks can still be cancelled and paused', async () => {
    await bed.done(
      bed.node.schedule([
        { id: 'a', name: 'quick', after: '1m' },
        { id: 'b', name: 'quick', every: '1m' },
      ]),
    )
    bed.disk.totalBytes = 100 * GIB
    bed.disk.freeBytes = 0
    await bed.clock.advanceBy(2000)
    expect(await bed.done(bed.node.cancel('a'))).toBe(true)
    await bed.done(bed.node.pause('b'))
    await bed.until(120_000)
    expect(bed.entered).toEqual([])
  })

  test('a rejected list has a result for each task and creates none', async () => {
    bed.disk.totalBytes = 100 * GIB
    bed.disk.freeBytes = 0
    await bed.clock.advanceBy(2000)
    const tasks = [1, 2, 3].map(n => ({ id: `t${n}`, name: 'quick' }))
    const error = await bed.done(bed.node.schedule(tasks).catch((each: unknown) => each))
    expect(error).toMatchObject({ code: 'STORE_FULL' })
    expect((error as { results: unknown[] }).results).toHaveLength(3)
    await bed.clock.advanceBy(1000)
    expect(await bed.done(listed(bed.node.tasks()))).toEqual([])
    expect(bed.entered).toEqual([])
  })
})

describe('with a full disk', () => {
  test('a pending call completes once space is freed', async () => {
    bed.disk.full(true)
    const made = bed.node.schedule({ id: 'a', name: 'quick', payload: 1 })
    await bed.clock.advanceBy(2500)
    expect(bed.eventsOf('store-full')).toMatchObject([{ full: true }])
    bed.disk.full(false)
    const task = await bed.done(made, 2000)
    expect(await bed.done(task.result())).toBe(1)
    expect(bed.entered).toHaveLength(1)
    expect((await bed.done(bed.node.status())).ready).toBe(true)
  })

  test('pending calls fail after 5 s, new calls fail immediately, and the node recovers automatically', async () => {
    bed.disk.full(true)
    const waiting = expect(bed.node.schedule({ id: 'a', name: 'quick' })).rejects.toMatchObject({
      code: 'STORE_FULL',
      message: expect.stringContaining('The change is buffered in memory'),
    })
    await bed.clock.advanceBy(10)
    const refused = bed.node.schedule({ id: 'b', name: 'quick' })
    await expect(bed.done(refused, 10)).rejects.toMatchObject({ code: 'STORE_FULL' })
    await bed.done(waiting, 6000)
    expect(bed.now).toBeGreaterThanOrEqual(5000)
    await bed.clock.advanceBy(60_000)
    bed.disk.full(false)
    await bed.clock.advanceBy(3000)
    const again = await bed.done(bed.node.schedule({ id: 'c', name: 'quick', payload: 3 }))
    expect(await bed.done(again.result())).toBe(3)
    expect(bed.eventsOf('store-full').map(each => each.full)).toEqual([true, false])
    // The buffered task ran, and the rejected task did not.
    expect(bed.entered.map(each => each.task).toSorted()).toEqual(['a', 'c'])
  })

  test('retrying a call after STORE_FULL runs the task once', async () => {
    bed.disk.full(true)
    const task = { id: 'a', name: 'quick', after: '1m' } as const
    const waiting = expect(bed.node.schedule(task)).rejects.toMatchObject({ code: 'STORE_FULL' })
    await bed.done(waiting, 6000)
    bed.disk.full(false)
    await bed.clock.advanceBy(2000)
    const again = await bed.done(bed.node.schedule(task))
    expect(again.status).toBe('created')
    await bed.clock.advanceBy(120_000)
    expect(bed.startsOf('a')).toHaveLength(1)
  })

  test('the retry of a buffered call waits instead of failing immediately', async () => {
    bed.disk.full(true)
    const task = { id: 'a', name: 'quick' } as const
    const kept = { code: 'STORE_FULL', message: expect.stringContaining('The change is buffered in memory') }
    await bed.done(expect(bed.node.schedule(task)).rejects.toMatchObject(kept), 6000)
    await bed.done(expect(bed.node.schedule(task)).rejects.toMatchObject(kept), 6000)
    const again = bed.node.schedule(task)
    await bed.clock.advanceBy(100)
    bed.disk.full(false)
    expect((await bed.done(again, 2000)).status).toBe('created')
    expect(bed.startsOf('a')).toHaveLength(1)
  })

  test('runs with a long rate window wait until their count is stored', async () => {
    let starts = 0
    bed.node.handle('limited', () => void starts++, { limit: { rate: '3/h' } })
    await bed.done(bed.node.schedule(Array(10).fill({ name: 'limited', after: '2s' })))
    bed.disk.full(true)
    await bed.clock.advanceBy(10_000)
    expect(starts).toBe(0)
    bed.disk.full(false)
    await bed.clock.advanceBy(5000)
    expect(starts).toBe(3)
  })

  test('existing tasks keep running, and results are delivered once written', async () => {
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'quick', every: '1s', payload: 7 }))
    await bed.until(1500)
    bed.disk.full(true)
    let told = false
    const result = task.result().then(value => {
      told = true
      return value
    })
    await bed.until(5500)
    expect(bed.startsOf('a')).toEqual([1000, 2000, 3000, 4000, 5000])
    expect(told).toBe(false)
    bed.disk.full(false)
    expect(await bed.done(result, 3000)).toBe(7)
  })

  test('each finished run emits one event after recovery', async () => {
    const told: string[] = []
    bed.node.on('run', ({ run }) => told.push(run.id))
    await bed.done(bed.node.schedule({ id: 'a', name: 'quick', every: '1s' }))
    await bed.until(1500)
    bed.disk.full(true)
    await bed.until(30_500)
    expect(told).toHaveLength(1)
    const ran = bed.startsOf('a').length
    expect(ran).toBeGreaterThan(10)
    bed.disk.full(false)
    await bed.until(40_500)
    const runs = await bed.done(bed.node.runs('a'))
    expect(told.length).toBeGreaterThanOrEqual(ran)
    expect(new Set(told).size).toBe(told.length)
    expect(told).toEqual(expect.arrayContaining(runs.map(({ id }) => id)))
  })

  test('a power failure loses no acknowledged task', async () => {
    for (let i = 0; i < 20; i++) {
      const filling = new NodeFixture({}, { seed: `full ${i}` })
      filling.handle('quick', run => run.payload)
      await filling.start()
      const acknowledged: string[] = []
      const schedule = (id: string): void => {
        filling.node.schedule({ id, name: 'quick', after: '10m' }).then(
          () => acknowledged.push(id),
          () => undefined,
        )
      }
      for (let n = 0; n < 60; n++) {
        schedule(`t${n}`)
        if (n === 30 + i) filling.disk.full(true)
        await filling.clock.advanceBy(0.17)
      }
      await filling.clock.advanceBy(i * 500)
      if (i % 3 === 0) {
        filling.disk.full(false)
        await filling.clock.advanceBy(2000)
      }
      filling.crash({ powerCut: i % 2 === 0 })
      filling.disk.full(false)
      await filling.start()
      const found = (await filling.done(listed(filling.node.tasks()))).map(each => each.id)
      expect(acknowledged.length).toBeGreaterThanOrEqual(20)
      expect(found).toEqual(expect.arrayContaining(acknowledged))
      await filling.clock.advanceBy(660_000)
      expect(new Set(filling.entered.map(each => each.task)).size).toBe(found.length)
      expect(filling.entered).toHaveLength(found.length)
      await filling.stop()
    }
  })

  test('close() does not hang', async () => {
    await bed.done(bed.node.schedule({ id: 'kept', name: 'quick', after: '1h' }))
    bed.disk.full(true)
    const lost = expect(bed.node.schedule({ id: 'a', name: 'quick', after: '1h' })).rejects.toMatchObject({
      code: expect.stringMatching(/^(STORE_FULL|CLOSED|ENGINE_STOPPED)$/),
    })
    await bed.clock.advanceBy(100)
    await bed.stop()
    await bed.done(lost)
    bed.disk.full(false)
    await bed.start()
    expect(await bed.done(bed.node.task('kept'))).toMatchObject({ state: 'scheduled' })
  })

  test('startup fails with STORE_FULL', async () => {
    await bed.stop()
    bed.disk.full(true)
    await expect(bed.start()).rejects.toMatchObject({ code: 'STORE_FULL' })
    bed.crash()
    bed.disk.full(false)
    await bed.start()
  })
})

describe('a failed sync', () => {
  test('stops the engine, rejects calls and starts no more runs', async () => {
    await bed.done(bed.node.schedule({ id: 'kept', name: 'quick', after: '5s' }))
    bed.disk.failNextSync()
    const schedule = bed.node.schedule({ id: 'a', name: 'quick', after: '5s' })
    await expect(bed.done(schedule)).rejects.toMatchObject({ code: 'STORE_FAILED' })
    await expect(bed.done(bed.node.closed)).rejects.toMatchObject({
      code: 'ENGINE_STOPPED',
      message: expect.stringContaining('failed to sync'),
    })
    await expect(bed.done(bed.engine.stopped)).rejects.toMatchObject({ code: 'STORE_FAILED' })
    expect(bed.eventsOf('stopped')).toMatchObject([{ error: { code: 'STORE_FAILED' } }])
    const calls = [bed.node.schedule({ name: 'quick' }), bed.node.cancel('kept'), bed.node.status()]
    for (const call of await bed.done(Promise.allSettled(calls)))
      expect(call).toMatchObject({ status: 'rejected', reason: { code: 'ENGINE_STOPPED' } })
    await bed.until(10_000)
    expect(bed.entered).toEqual([])
    bed.crash()
    await bed.start()
    await bed.clock.advanceBy(10)
    expect(bed.startsOf('kept')).toHaveLength(1)
  })

  test('of an at-most-once claim prevents the run from starting', async () => {
    await bed.done(bed.node.schedule({ id: 'a', name: 'quick', after: '1s', guarantee: 'at-most-once' }))
    bed.disk.failNextSync()
    await bed.clock.advanceBy(2000)
    expect(bed.entered).toEqual([])
    await expect(bed.engine.stopped).rejects.toMatchObject({ code: 'STORE_FAILED' })
    bed.crash()
    await bed.start()
    await bed.clock.advanceBy(5000)
    const [run] = await bed.done(bed.node.runs('a'))
    expect(run?.state).toBe(bed.entered.length === 0 ? 'unknown' : 'completed')
  })

  test('of an outcome withholds the result, and the run is completed after a restart', async () => {
    bed.handle('slow', () => bed.sleep(1000))
    const task = await bed.done(bed.node.schedule({ id: 'a', name: 'slow' }))
    await bed.clock.advanceBy(500)
    bed.disk.failNextSync()
    await expect(bed.done(task.result(), 2000)).rejects.toMatchObject({ code: 'ENGINE_STOPPED' })
    bed.crash()
    await bed.start()
    await bed.clock.advanceBy(5000)
    expect(await bed.done(bed.node.runs('a'))).toMatchObject([{ state: 'completed' }])
  })
})

test('a bulk operation whose start is buffered on a full disk reports that it may still run', async () => {
  await bed.done(bed.node.schedule({ name: 'quick', after: '1h' }))
  bed.disk.full(true)
  const error = await bed.done(
    bed.node.bulk.start('cancel', {}).catch(each => each),
    20_000,
  )
  expect(error).toMatchObject({ code: 'STORE_FULL', message: expect.stringContaining('may still run') })
  bed.disk.full(false)
  await bed.clock.advanceBy(10_000)
  const [operation] = await bed.done(bed.node.bulk.list())
  expect(error.message).toContain(operation.id)
})
