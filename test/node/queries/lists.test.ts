import { afterEach, describe, expect, test } from 'vitest'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

/** Tests the states and last-run summaries in task lists. */

let bed: NodeFixture
afterEach(() => bed.stop())

const ids = async (filter: Parameters<typeof bed.node.tasks>[0]): Promise<string[]> =>
  (await bed.done(listed(bed.node.tasks(filter)))).map(({ id }) => id).sort()

describe.each([
  ['the journal', {}],
  ['the index', SHORT_SEGMENTS],
])('listing tasks in %s:', (_, options) => {
  test('a task is running only while its handler executes, and scheduled while queued or retrying', async () => {
    bed = new NodeFixture(options, { concurrency: 2 })
    bed.handle('long', () => bed.sleep(60_000))
    bed.handle('fails', () => {
      throw new Error('no luck')
    })
    await bed.start()
    const { node } = bed
    await bed.done(node.schedule({ id: 'hourly', name: 'long', every: '1h', anchor: bed.clock.now() + 500 }))
    await bed.until(1000)
    await bed.done(node.schedule(['a', 'b', 'c'].map(id => ({ id, name: 'long' }))))
    await bed.done(node.schedule({ id: 'again', name: 'fails', retry: { base: '1h', jitter: false } }))
    await bed.until(2000)
    const running = await ids({ state: 'running' })
    expect(running).toEqual(['a', 'hourly'])
    expect(await ids({ state: 'scheduled' })).toEqual(['again', 'b', 'c', 'hourly'])
    expect(await bed.done(node.task('hourly'))).toMatchObject({
      state: 'scheduled',
      open: [{ state: 'running', worker: 'bed', node: expect.stringMatching(/^[0-9a-f]{32}$/) }],
    })
    bed.crash()
    const before = bed.entered.length
    await bed.start()
    await bed.until(4000)
    const entered = bed.entered.slice(before).map(({ task }) => task)
    expect(entered).not.toEqual([])
    expect(await ids({ state: 'running' })).toEqual(entered.sort())
    expect(await ids({ state: 'scheduled' })).toContain('again')
  })

  test('a recurring task shows its last outcome and its consecutive failures', async () => {
    let isBroken = false
    bed = new NodeFixture(options)
    bed.handle('report', () => {
      if (isBroken) throw new Error('no luck')
    })
    await bed.start()
    const { node } = bed
    await bed.done(node.schedule({ id: 'report', name: 'report', every: '10s', retry: false }))
    await bed.done(node.schedule({ id: 'fresh', name: 'report', every: '1d' }))
    expect(await bed.done(node.task('fresh'))).not.toHaveProperty('lastRun')
    const lastRun = async (): Promise<unknown> => {
      const [listedOne] = await bed
        .done(listed(node.tasks({ name: 'report' })))
        .then(tasks => tasks.filter(({ id }) => id === 'report'))
      expect((await bed.done(node.task('report')))?.lastRun).toEqual(listedOne?.lastRun)
      return listedOne?.lastRun
    }
    await bed.until(35_000)
    expect(await lastRun()).toMatchObject({ state: 'completed', failures: 0 })
    isBroken = true
    await bed.until(45_000)
    expect(await lastRun()).toMatchObject({ state: 'failed', failures: 1 })
    await bed.until(105_000)
    expect(await lastRun()).toMatchObject({ state: 'failed', failures: 7 })
    await bed.until(1_005_000)
    expect(await lastRun()).toMatchObject({ state: 'failed', failures: 20 })
    isBroken = false
    await bed.until(1_015_000)
    expect(await lastRun()).toMatchObject({ state: 'completed', failures: 0 })
  })
})
