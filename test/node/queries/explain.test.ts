/** Compares explanations with what a simulated node actually did. */

import { afterEach, describe, expect, test } from 'vitest'
import type { Explanation } from '../../../src/model/task/views.ts'
import { BEGAN_AT, listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const MINUTE = 60_000
const HOUR = 60 * MINUTE

describe('explain', () => {
  let bed: NodeFixture

  afterEach(() => bed.stop())

  async function why(id: string, at?: number): Promise<Explanation> {
    return bed.done(bed.node.explain(id, at === undefined ? undefined : BEGAN_AT + at))
  }

  async function told(id: string, at?: number): Promise<readonly string[]> {
    const { verdict, reasons } = await why(id, at)
    return [verdict, ...reasons.map(({ code }) => code)]
  }

  test('reports that a run waits for a handler, the previous run, a retry or a step', async () => {
    bed = new NodeFixture()
    bed.handle('slow', () => bed.sleep(90_000))
    bed.handle('fails', () => Promise.reject(new Error('no luck')))
    await bed.start()
    await bed.done(bed.node.schedule({ id: 'lonely', name: 'nobody' }))
    await bed.done(bed.node.schedule({ id: 'row', name: 'slow', every: '1m', overlap: 'queue-one' }))
    await bed.done(bed.node.schedule({ id: 'again', name: 'fails', retry: { base: '1h', jitter: false } }))
    await bed.until(2.4 * MINUTE)
    const lonely = await why('lonely')
    expect(lonely).toMatchObject({
      verdict: 'waiting',
      reasons: [{ code: 'no-worker' }],
      run: { state: 'queued' },
    })
    expect(lonely.reasons[0]?.text).toMatch(/"nobody" \(missing since 2025-01-01T00:00:00/)
    expect(await told('row', MINUTE)).toEqual(['running', 'running'])
    expect(await told('row', 2 * MINUTE)).toEqual(['waiting', 'overlap'])
    expect(await told('again')).toEqual(['waiting', 'retry'])
    bed.handle('order', run => run.waitFor('approved'))
    await bed.done(bed.node.schedule({ id: 'order', name: 'order' }))
    await bed.until(2.5 * MINUTE)
    expect(await told('order')).toEqual(['waiting', 'steps'])
  })

  test('lists the error of each attempt of a failed run', async () => {
    bed = new NodeFixture()
    let tries = 0
    bed.handle('fails', () => Promise.reject(new Error(`no luck ${++tries}`)))
    await bed.start()
    const retry = { max: 2, base: '1s', jitter: false }
    await bed.done(bed.node.schedule({ id: 'twice', name: 'fails', retry }))
    await bed.until(MINUTE)
    const { attempts, reasons } = await why('twice')
    expect(attempts.map(({ end, error }) => [end, error])).toEqual([
      ['failed', 'no luck 1'],
      ['failed', 'no luck 2'],
    ])
    expect(reasons[0]?.text).toMatch(/^The run failed permanently at 2025\S+, after 2 attempts: no luck 2$/)
  })

  test('reports future times as due, paused, ended or not in the schedule', async () => {
    bed = new NodeFixture()
    bed.handle('work')
    await bed.start()
    const { node } = bed
    await bed.done(node.schedule({ id: 'hourly', name: 'work', every: '1h', max: 3 }))
    await bed.done(node.schedule({ id: 'held', name: 'work', cron: '@daily' }))
    await bed.done(node.schedule({ id: 'unserved', name: 'later', after: '2h' }))
    await bed.done(node.pause('held'))
    expect(await told('hourly', HOUR)).toEqual(['will-run', 'scheduled'])
    expect(await told('hourly', HOUR + 1)).toEqual(['will-not-run', 'not-scheduled'])
    expect(await told('hourly', 3 * HOUR)).toEqual(['will-run', 'scheduled'])
    expect(await told('hourly', 4 * HOUR)).toEqual(['will-not-run', 'max'])
    expect(await told('held', 24 * HOUR)).toEqual(['will-not-run', 'paused'])
    expect(await told('unserved')).toEqual(['will-run', 'scheduled', 'no-worker'])
    await bed.until(5 * HOUR)
    expect(await told('hourly', 6 * HOUR)).toEqual(['will-not-run', 'ended'])
    await expect(why('nothing')).rejects.toThrow('Cannot find task')
  })

  test('reports past times as run, missed, paused, skipped or never due', async () => {
    bed = new NodeFixture(SHORT_SEGMENTS)
    bed.handle('work', run => {
      if (run.attempt < 3) throw new Error(`not yet ${run.attempt}`)
    })
    bed.handle('quick')
    bed.handle('slow', () => bed.sleep(1.5 * HOUR))
    await bed.start()
    const { node } = bed
    await bed.done(node.schedule({ id: 'third', name: 'work', retry: { base: 1000, jitter: false } }))
    await bed.done(node.schedule({ id: 'hourly', name: 'quick', every: '1h', misfire: 'skip' }))
    await bed.done(node.schedule({ id: 'held', name: 'quick', every: '1h' }))
    await bed.done(node.schedule({ id: 'long', name: 'slow', every: '1h', overlap: 'skip' }))
    await bed.done(node.pause('held'))
    await bed.until(3.4 * HOUR)
    await bed.done(node.resume('held'))
    expect(await told('third')).toEqual(['ran', 'completed', 'attempt-failed', 'attempt-failed'])
    expect((await why('third')).attempts).toMatchObject([
      { attempt: 1, end: 'failed', error: 'not yet 1', worker: 'bed' },
      { attempt: 2, end: 'failed', error: 'not yet 2' },
      { attempt: 3, end: 'completed' },
    ])
    expect(await told('hourly', HOUR)).toEqual(['ran', 'completed'])
    expect(await told('hourly', 1.5 * HOUR)).toEqual(['did-not-run', 'not-scheduled'])
    expect(await told('hourly', -2 * HOUR)).toEqual(['did-not-run', 'later'])
    expect(await told('held', 2 * HOUR)).toEqual(['did-not-run', 'paused'])
    expect(await told('long', 2 * HOUR)).toEqual(['did-not-run', 'overlap'])
    await bed.away(4 * HOUR)
    await bed.until(9 * HOUR)
    expect(await told('hourly', 5 * HOUR)).toEqual(['did-not-run', 'misfire'])
    expect((await why('hourly', 5 * HOUR)).reasons[0]?.text).toContain('no node could run it in time')
    expect(await told('hourly', 8 * HOUR)).toEqual(['ran', 'completed'])
    // An occurrence has the verdict 'ran' if and only if it ran.
    const ran = new Set((await bed.done(listed(bed.node.runs({ state: 'completed' })))).map(({ id }) => id))
    for (let hour = 1; hour < 9; hour++) {
      for (const id of ['hourly', 'held', 'long']) {
        const { verdict } = await why(id, hour * HOUR)
        expect([id, hour, verdict === 'ran']).toEqual([id, hour, ran.has(`${id}@${BEGAN_AT + hour * HOUR}`)])
      }
    }
  })

  test('gives the reason for each occurrence without a run, as do the history and events', async () => {
    bed = new NodeFixture(SHORT_SEGMENTS)
    bed.handle('hangs', () => bed.sleep(HOUR))
    bed.handle('quick')
    await bed.start()
    const { node } = bed
    const schedule = (id: string, options: object) =>
      bed.done(node.schedule({ id, name: 'quick', every: '1m', ...options }))
    await schedule('backup', { name: 'hangs', overlap: 'skip' })
    await schedule('strict', { name: 'hangs', overlap: 'queue-one', startWithin: '10s' })
    await schedule('held', {})
    await schedule('lonely', { name: 'nobody', misfire: 'skip' })
    await bed.done(node.pause('held'))
    await bed.until(5.5 * MINUTE)
    await bed.done(node.resume('held'))
    bed.handle('nobody')
    await bed.until(5.6 * MINUTE)
    const outcomes = async (id: string): Promise<unknown[]> =>
      (await bed.done(listed(node.runs({}))))
        .filter(({ task, startedAt }) => task === id && startedAt === null)
        .map(({ state, error }) => `${state}: ${error?.message}`)
    const first = 'the run scheduled for 2025-01-01T00:01:00.000Z was still running'
    expect(await outcomes('backup')).toEqual(
      Array.from({ length: 4 }, () => `skipped: ${first}, and overlap is "skip"`),
    )
    expect(new Set(await outcomes('strict'))).toEqual(
      new Set(['missed: the run had to start within 10s, but the previous run had not finished']),
    )
    const span = '5 occurrences starting at 2025-01-01T00:01:00.000Z'
    expect(await outcomes('held')).toEqual([`skipped: ${span}: the task was paused`])
    const nobody = `${span}: no process with a handler "nobody" was up, and misfire is "skip"`
    expect(await outcomes('lonely')).toEqual([`missed: ${nobody}`])
    expect(bed.eventsOf('missed')).toMatchObject([{ task: 'lonely', why: nobody.slice(span.length + 2) }])
    const texts = async (id: string) => (await why(id, 3 * MINUTE)).reasons.map(({ text }) => text)
    expect((await texts('backup')).at(-1)).toBe(`${first}, and overlap is "skip"`)
    expect(await texts('held')).toEqual([`${span}: the task was paused`])
    expect(await told('held', 5 * MINUTE)).toEqual(['did-not-run', 'paused'])
  })

  test('warns that a run may have executed twice after a crash', async () => {
    bed = new NodeFixture()
    bed.handle('slow', () => bed.sleep(5000))
    await bed.start()
    await bed.done(bed.node.schedule({ id: 'cut', name: 'slow' }))
    await bed.until(3000)
    bed.crash()
    await bed.start()
    await bed.until(30_000)
    const { verdict, reasons } = await why('cut')
    expect(verdict).toBe('ran')
    expect(reasons.map(({ code }) => code)).toContain('ran-twice')
    expect(bed.startsOf('cut')).toHaveLength(2)
  })

  test('reports a run that a shutdown interrupted', async () => {
    bed = new NodeFixture()
    bed.handle('slow', () => bed.sleep(5000))
    await bed.start()
    await bed.done(bed.node.schedule({ id: 'cut', name: 'slow' }))
    await bed.until(3000)
    await bed.away(60_000)
    await bed.until(100_000)
    const { reasons, attempts } = await why('cut')
    expect(reasons.map(({ code }) => code)).toEqual(['completed', 'attempt-returned'])
    expect(reasons[1]?.text).toMatch(
      /^The run started at 2025-01-01T00:00:00\S+ on bed, which shut down at 2025-01-01T00:00:03/,
    )
    expect(attempts).toMatchObject([{ attempt: 1, end: 'completed' }])
  })

  test('reports daylight saving transitions', async () => {
    bed = new NodeFixture()
    bed.handle('work')
    await bed.start()
    await bed.done(bed.node.schedule({ id: 'night', name: 'work', cron: '30 2 * * *', tz: 'Europe/Paris' }))
    // 2025-03-30T02:30 does not exist in Paris.
    const gap = Date.UTC(2025, 2, 30, 1, 30) - BEGAN_AT
    expect(await told('night', gap)).toContain('dst-gap')
    expect(await told('night', Date.UTC(2025, 9, 26, 0, 30) - BEGAN_AT)).toContain('dst-overlap')
  })
})
