/**
 * Recent results are limited by count, and run history by age and size. Each test needs data that only one of them
 * retains.
 */

import { afterEach, expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../src/engine/config.ts'
import type { RunHistoryOptions } from '../../src/engine/store/history/options.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from './fixture.ts'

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

test('recent results stay available when the run history keeps only a sample', async () => {
  await start({ hourMax: 2, minuteMax: 0 })
  const ids = ['a', 'b', 'c', 'd', 'e']
  await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'echo', payload: id }))))
  await restart()
  expect(await pastRuns()).toHaveLength(2)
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
  expect(await resultOf('a')).toBeUndefined()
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

test('the history keeps the earlier runs of a reused ID, while runs(id) does not', async () => {
  await start()
  for (const payload of [1, 2]) {
    await bed.done(bed.node.schedule({ id: 'a', name: 'echo', payload }))
    await restart()
  }
  expect(await bed.done(bed.node.runs('a'))).toMatchObject([{ result: 2 }])
  expect(await pastRuns()).toMatchObject([{ result: 2 }, { result: 1 }])
})
