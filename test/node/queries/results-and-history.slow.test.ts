/**
 * Recent results are limited by count, and run history by age and size. Each test needs data that only one of them
 * retains.
 */

import { afterEach, expect, test, vi } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { NOTES_SIZE_KEY } from '../../../src/engine/store/history/history-format.ts'
import type { RunHistoryOptions } from '../../../src/engine/store/history/options.ts'
import { keysWithPrefix } from '../../../src/engine/store/keys.ts'
import { pagesOf } from '../../../src/engine/store/pages.ts'
import { groupFailures } from '../../../src/http/failures.ts'
import { allFailures } from '../../../src/model/task/failures/failure-groups.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const DAY = 86_400_000

let bed: NodeFixture

async function start(past: Partial<RunHistoryOptions> = {}): Promise<void> {
  const { store = DEFAULT_OPTIONS.store } = SHORT_SEGMENTS
  bed = new NodeFixture({ store: { ...store, past: { ...(store.past as RunHistoryOptions), ...past } } })
  bed.handle('echo', run => run.payload)
  bed.handle('fails', () => {
    throw new Error('no luck')
  })
  await bed.start()
}

/** Restarts the node, so that queries read from disk after expired entries have been removed. */
async function restart(awayMs = 1000): Promise<void> {
  await bed.clock.advanceBy(1000)
  await bed.away(awayMs)
  await bed.clock.advanceBy(3000)
}

const pastRuns = () => bed.done(listed(bed.node.runs({})))
const completed = () => bed.done(listed(bed.node.tasks({ state: 'completed' })))
const resultOf = (id: string) => bed.done(bed.node.runs(id)).then(([run]) => run?.result)

afterEach(() => bed.stop())

test('recent results stay available when the run history keeps no successes', async () => {
  await start({ hourMax: 0, minuteMax: 0 })
  const ids = ['a', 'b', 'c', 'd', 'e']
  await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'echo', payload: id }))))
  await restart()
  expect(await pastRuns()).toEqual([])
  for (const id of ids) expect(await resultOf(id)).toBe(id)
})

test('a task without run history still has a result and is listed as completed', async () => {
  await start()
  await bed.done(bed.node.schedule({ id: 'a', name: 'echo', payload: 7, keep: { runs: 0 } }))
  await restart()
  expect(await pastRuns()).toEqual([])
  expect(await resultOf('a')).toBe(7)
  expect(await completed()).toMatchObject([{ id: 'a', payload: 7 }])
})

test('the payload and a large result expire before the history entry', async () => {
  await start()
  bed.handle('large', () => 'x'.repeat(5000))
  await bed.done(bed.node.schedule({ id: 'a', name: 'large', payload: { to: 'ann' } }))
  await restart()
  expect(await completed()).toMatchObject([{ id: 'a', payload: { to: 'ann' } }])
  expect((await bed.done(bed.node.result('a'))).result).toHaveLength(5000)
  await restart(DAY)
  expect(await completed()).toEqual([])
  expect(await pastRuns()).toMatchObject([{ task: 'a', state: 'completed' }])
  await expect(bed.done(bed.node.result('a'))).rejects.toMatchObject({ code: 'NO_RESULT' })
})

test('a rarely recurring task keeps its latest runs after they expire from the history', async () => {
  await start()
  await bed.done(bed.node.schedule({ id: 'a', name: 'fails', cron: '0 0 1 12 *', retry: false }))
  const run = await bed.done(bed.node.trigger('a'))
  await restart(40 * DAY)
  expect(await pastRuns()).toEqual([])
  expect(await bed.done(bed.node.runs('a'))).toMatchObject([{ id: run, error: { message: 'no luck' } }])
  expect((await bed.done(bed.node.task('a')))?.lastRun).toMatchObject({ state: 'failed', failures: 1 })
  expect(await bed.done(bed.node.retry(run))).toBe(run)
})

test('the byte limit evicts run history but not recent results', async () => {
  await start({ bytesMax: 0 })
  await bed.done(bed.node.schedule({ id: 'a', name: 'echo', payload: 7 }))
  await restart()
  expect(await pastRuns()).toEqual([])
  expect(await resultOf('a')).toBe(7)
})

/** Runs 40 tasks that each log 5 KB, of which the first fails. Returns their IDs. */
async function runLoggingTasks(): Promise<string[]> {
  bed.handle('build', run => {
    run.log('x'.repeat(5000))
    if (run.taskId === 't0') throw new Error('no luck')
  })
  const ids = Array.from({ length: 40 }, (_, i) => `t${i}`)
  for (const id of ids) {
    await bed.done(bed.node.schedule({ id, name: 'build', retry: false }))
    await bed.clock.advanceBy(10)
  }
  await bed.done(bed.engine.saveAttemptLogs())
  return ids
}

test.each(['this', 'an earlier'])(
  'logs of %s release count towards the byte limit, and those of failures stay longest',
  async release => {
    await start({ bytesMax: 50_000 })
    const ids = await runLoggingTasks()
    if (release !== 'this')
      await bed.done(
        bed.engine.storage.store.shared.write([{ type: 'del', key: NOTES_SIZE_KEY }], { sync: true }),
      )
    await bed.away(1000)
    await restart()
    const logs = await bed.done(Promise.all(ids.map(id => bed.node.logs(id))))
    expect(ids.filter((_, i) => logs[i]?.length === 1)).toEqual(['t0', ...ids.slice(-6)])
    expect(await pastRuns()).toHaveLength(40)
  },
)

test('a log that is rewritten every second counts only once', async () => {
  await start({ bytesMax: 50_000 })
  bed.handle('slow', async run => {
    for (let i = 0; i < 30; i++) {
      run.log('x'.repeat(1000))
      await bed.sleep(1000)
    }
  })
  await bed.done(bed.node.schedule({ id: 'a', name: 'slow' }))
  await bed.clock.advanceBy(100_000)
  await restart()
  expect(await bed.done(bed.node.logs('a'))).toHaveLength(30)
})

test.each([0, 1e9])(
  'failures are counted once each across requests, with %d bytes of history',
  async bytesMax => {
    await start({ bytesMax })
    await bed.done(bed.node.schedule(Array.from({ length: 520 }, () => ({ name: 'fails', retry: false }))))
    await bed.done(bed.node.schedule({ name: 'fails', every: '100ms', max: 3, retry: false }))
    await restart()
    await restart()
    for (const scannedMax of [1, 10_000]) {
      const found = allFailures(after => groupFailures(bed.node as never, { after }, {}, scannedMax))
      expect(await bed.done(found)).toMatchObject({
        failures: [{ count: bytesMax === 0 ? 521 : 523 }],
        isWhole: true,
      })
    }
  },
)

test('the runs and logs of many failures leave memory before their segment is flushed', async () => {
  bed = new NodeFixture()
  bed.handle('fails', run => {
    run.log('x'.repeat(5000))
    throw Object.assign(new Error('no luck'), { stack: '' })
  })
  await bed.start()
  const write = vi.spyOn(bed.engine.ports.store, 'write')
  const task = { name: 'fails', retry: false, payload: 'x'.repeat(1000) } as const
  const [first] = await bed.done(bed.node.schedule(Array.from({ length: 5500 }, () => task)))
  const { task: id, scheduledAt: instant } = await bed.done(bed.node.result(first?.id as string))
  await bed.clock.advanceBy(500)
  const { store } = bed.engine.storage
  expect(store.history.runHistory?.unflushed.length).toBeLessThan(1000)
  expect(store.history.runHistory?.pendingNotes({ range: store.rangeOf(id), id, instant })).toBeUndefined()
  expect(await bed.done(bed.node.logs(id))).toHaveLength(1)
  const runsPerWrite = write.mock.calls.map(
    ([ops]) => ops.filter(({ key }) => String.fromCharCode(...key).startsWith('hr')).length,
  )
  expect(Math.max(...runsPerWrite)).toBeLessThan(500)
})

test('finished tasks with large payloads are deleted from the index under light traffic', async () => {
  bed = new NodeFixture()
  bed.handle('tick')
  await bed.start()
  await bed.done(bed.node.schedule({ name: 'tick', every: '1s' }))
  await bed.done(
    bed.node.schedule(Array.from({ length: 25 }, () => ({ name: 'large', payload: 'x'.repeat(200_000) }))),
  )
  const { store } = bed.engine.storage
  const storedCount = async (): Promise<number> =>
    (await bed.done(listed(pagesOf(store.shared, keysWithPrefix('t'))))).flat().length
  store.journal.closeSegment()
  await bed.clock.advanceBy(2000)
  expect(await storedCount()).toBe(26)
  bed.handle('large')
  await bed.clock.advanceBy(10_000)
  expect(await storedCount()).toBe(1)
})

test('the history keeps the earlier runs of a reused ID, while runs(id) does not', async () => {
  await start()
  for (const payload of [1, 2]) {
    await bed.done(bed.node.schedule({ id: 'a', name: 'echo', payload }))
    await restart()
  }
  expect(await bed.done(bed.node.runs('a'))).toMatchObject([{ result: 2 }])
  expect(await pastRuns()).toMatchObject([{ result: 2 }, { result: 1 }])
})
