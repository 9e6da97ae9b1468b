/** Tests the reports of hanging runs, the runs that they block, and a task's last success. */

import { afterEach, expect, test } from 'vitest'
import type { HangingRun } from '../../../src/model/task/monitoring/hanging.ts'
import { hangingReason, hangingTitle } from '../../../src/model/task/monitoring/hanging.ts'
import { BEGAN_AT, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const MINUTE = 60_000
let bed: NodeFixture

afterEach(() => bed.stop())

async function hanging(): Promise<readonly HangingRun[]> {
  return (await bed.done(bed.node.status())).hanging ?? []
}

const clock = (at: number): string => new Date(at).toISOString().slice(11, 16)
const textOf = (run: HangingRun, now = BEGAN_AT + bed.now): string =>
  `${hangingTitle(run, now, clock)}; ${hangingReason(run, now, clock)}`

test('a hanging run is reported with the runs that it blocks until it is cancelled', async () => {
  bed = new NodeFixture()
  let hangs = false
  bed.handle('backup', run =>
    hangs ? new Promise(end => run.signal.addEventListener('abort', end)) : bed.sleep(40_000),
  )
  await bed.start()
  await bed.done(bed.node.schedule({ id: 'backup', name: 'backup', every: '1m', overlap: 'skip' }))
  await bed.until(5.9 * MINUTE)
  expect(await hanging()).toEqual([])
  hangs = true
  await bed.until(7 * MINUTE)
  expect(await hanging()).toEqual([])
  await bed.until(16.1 * MINUTE)
  const [found, ...others] = await hanging()
  expect(others).toEqual([])
  expect(textOf(found as HangingRun)).toBe(
    'backup has not run since 00:06; the current run started 10 min ago (a run usually takes 40 s); 10 later occurrences have been blocked; last success at 00:05; running in bed',
  )
  const { verdict, reasons } = await bed.done(bed.node.explain('backup'))
  expect([verdict, ...reasons.map(({ code }) => code)]).toEqual(['running', 'hanging', 'running'])
  expect(reasons[0]?.text).toContain(`carillon cancel ${found?.run}`)
  await bed.done(bed.node.cancel(found?.run as string))
  expect(await hanging()).toEqual([])
})

test('runs of normal duration and first runs that block nothing are not reported as hanging', async () => {
  bed = new NodeFixture()
  bed.handle('long', () => bed.sleep(30 * MINUTE))
  await bed.start()
  await bed.done(bed.node.schedule({ id: 'hourly', name: 'long', every: '1h', overlap: 'skip' }))
  await bed.done(bed.node.schedule({ name: 'long' }))
  for (const at of [1, 29, 61, 89, 121, 149]) {
    await bed.until(at * MINUTE)
    expect(await hanging()).toEqual([])
  }
})

test('hanging runs are grouped by handler, and a first run is reported if it blocks occurrences', async () => {
  bed = new NodeFixture()
  let hangs = false
  bed.handle('fetch', () => (hangs ? new Promise(() => undefined) : bed.sleep(100)))
  await bed.start()
  const schedule = () => bed.node.schedule(Array.from({ length: 10 }, () => ({ name: 'fetch' })))
  await bed.done(schedule())
  await bed.until(MINUTE)
  hangs = true
  await bed.done(schedule())
  await bed.done(bed.node.schedule({ id: 'poll', name: 'fetch', every: '10s', overlap: 'skip' }))
  await bed.until(2.5 * MINUTE)
  const [first, second] = (await hanging()) as [HangingRun, HangingRun]
  expect(first).toMatchObject({ label: 'poll', behind: 8 })
  expect(textOf(first)).toContain(
    '(this is the first run); 8 later occurrences have been blocked; the task has never succeeded',
  )
  expect(second).toMatchObject({ label: 'fetch', count: 10, recurring: false })
  expect(textOf(second)).toMatch(/^10 runs of fetch have been running for 90 s; a run usually takes 100 ms/)
})

test('a task keeps its last success time even without run history', async () => {
  bed = new NodeFixture(SHORT_SEGMENTS)
  let hangs = false
  bed.handle('backup', () => (hangs ? new Promise(() => undefined) : bed.sleep(10_000)))
  await bed.start()
  const task = { id: 'backup', name: 'backup', every: '1m', overlap: 'skip', keep: { runs: 0 } } as const
  await bed.done(bed.node.schedule(task))
  await bed.until(2.5 * MINUTE)
  hangs = true
  const success = {
    startedAt: expect.closeTo(BEGAN_AT + 2 * MINUTE, -2),
    endedAt: expect.closeTo(BEGAN_AT + 2 * MINUTE + 10_000, -2),
  }
  const lastSuccess = async () => (await bed.done(bed.node.task('backup')))?.lastSuccess
  expect(await lastSuccess()).toEqual(success)
  await bed.until(40 * MINUTE)
  expect((await bed.done(bed.node.runs('backup'))).map(({ state }) => state)).not.toContain('completed')
  expect(await lastSuccess()).toEqual(success)
  bed.crash()
  await bed.start()
  await bed.until(45 * MINUTE)
  expect(await lastSuccess()).toEqual(success)
  expect(await hanging()).toMatchObject([
    { usualMs: expect.closeTo(10_000, -2), succeededAt: success.endedAt },
  ])
  await bed.done(bed.node.cancel('backup'))
  await bed.clock.advanceBy(1)
  await bed.done(bed.node.schedule(task))
  expect(await lastSuccess()).toBeUndefined()
})
