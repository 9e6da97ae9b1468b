/** Tests the run history of a standalone node through the public API. */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, describe, expect, onTestFinished, test } from 'vitest'
import { createNode, type Run } from '../../../src/index.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const HOUR = 3_600_000

describe('the run history', () => {
  let bed: NodeFixture

  afterEach(() => bed.stop())

  function all(filter: Parameters<typeof bed.node.runs>[0] = {}): Promise<RunView[]> {
    return bed.done(listed(bed.node.runs(filter)))
  }

  test('records the times, worker and outcome of each run', async () => {
    bed = new NodeFixture(SHORT_SEGMENTS)
    bed.handle('mail', run => {
      run.log('to', run.payload)
      if (run.payload === 'eve') throw new Error('no such address')
      return 'sent'
    })
    await bed.start()
    const { node } = bed
    await bed.done(node.schedule({ name: 'mail', payload: 'ann', key: 'ann-1', tags: ['letters'] }))
    await bed.done(
      node.schedule({
        name: 'mail',
        id: 'eve',
        payload: 'eve',
        retry: { max: 2, base: 1000, jitter: false },
      }),
    )
    await bed.until(5000)
    const runs = await all()
    expect(runs.map(({ state, attempt }) => [state, attempt])).toEqual([
      ['failed', 2],
      ['completed', 1],
    ])
    const [failed, sent] = runs as [RunView, RunView]
    expect(sent).toMatchObject({
      name: 'mail',
      result: 'sent',
      worker: 'bed',
      node: expect.stringMatching(/^[0-9a-f]{32}$/),
    })
    expect(sent.latenessMs).toBeLessThan(100)
    expect(failed).toMatchObject({ task: 'eve', error: { message: 'no such address' } })
    // Lateness refers to the first attempt.
    expect(failed.latenessMs).toBeLessThan(100)

    const by = async (filter: object): Promise<string[]> => (await all(filter)).map(({ id }) => id)
    expect(await by({ state: 'failed' })).toEqual([failed.id])
    expect(await by({ key: 'ann-1' })).toEqual([sent.id])
    expect(await by({ key: 'ann-1', name: 'mail' })).toEqual([sent.id])
    expect(await by({ key: 'ann-2' })).toEqual([])
    expect(await by({ tag: 'letters' })).toEqual([sent.id])
    expect(await by({ name: 'other' })).toEqual([])
    expect(await by({ node: sent.node?.slice(0, 8) })).toEqual([failed.id, sent.id])
    expect(await by({ node: 'elsewhere' })).toEqual([])
    expect(await by({ until: new Date((failed.endedAt as number) - 1) })).toEqual([sent.id])
    expect(await by({ since: 3000 + bed.clock.now() - bed.now })).toEqual([])
    expect(await by({ limit: 1 })).toEqual([failed.id])
  })

  test('keeps runs and logs for days, even across a crash', async () => {
    bed = new NodeFixture()
    bed.handle('mail', run => run.log('sent to', run.payload))
    await bed.start()
    const { id } = await bed.done(bed.node.schedule({ name: 'mail', payload: 'ann' }))
    await bed.until(2000)
    bed.crash()
    await bed.start()
    await bed.until(26 * HOUR)
    const [run] = await all({ since: '27h' })
    expect(run).toMatchObject({ task: id, state: 'completed', worker: 'bed' })
    expect(await bed.done(bed.node.runs(id))).toEqual([run])
    expect(await bed.done(bed.node.logs(id))).toMatchObject([{ run: run?.id, line: 'sent to ann' }])
    expect(await all({ since: '25h' })).toEqual([])
    await bed.until(80 * HOUR)
    expect(await all()).toEqual([])
  })

  test('paginates without duplicates while more runs finish', async () => {
    bed = new NodeFixture(SHORT_SEGMENTS)
    bed.handle('work')
    await bed.start()
    const tasks = Array.from({ length: 1300 }, (_, i) => ({ name: 'work', id: `t${i}` }))
    await bed.done(bed.node.schedule(tasks), 60_000)
    await bed.until(bed.now + 5000)
    const seen: string[] = []
    let cursor: string | undefined
    do {
      const page = await bed.done(bed.node.runs({ limit: 400, cursor }).page(), 60_000)
      seen.push(...page.runs.map(({ task }) => task))
      cursor = page.cursor ?? undefined
      await bed.done(bed.node.schedule({ name: 'work' }))
    } while (cursor !== undefined)
    expect(seen).toHaveLength(1300)
    expect(new Set(seen).size).toBe(1300)
  })

  test('samples a busy handler but keeps exact counts', async () => {
    bed = new NodeFixture()
    bed.handle('work')
    await bed.start()
    for (let i = 0; i < 12; i++)
      await bed.done(bed.node.schedule(Array.from({ length: 500 }, () => ({ name: 'work' }))), 60_000)
    await bed.until(bed.now + 5000)
    expect(await all({ name: 'work' })).toHaveLength(5020)
    const counts = await bed.done(bed.node.runs({ since: '7d' }).counts())
    expect(counts).toMatchObject([{ name: 'work', completed: 6000, failed: 0 }])
  })

  test('honours the keep option of a task', async () => {
    bed = new NodeFixture(SHORT_SEGMENTS)
    bed.handle('work')
    await bed.start()
    await bed.done(bed.node.schedule({ id: 'few', name: 'work', every: '1m', max: 9, keep: { runs: 3 } }))
    await bed.done(bed.node.schedule({ id: 'none', name: 'work', keep: { runs: 0 } }))
    await bed.done(bed.node.schedule({ id: 'long', name: 'work', keep: '10d' }))
    await bed.until(HOUR)
    const left = async (): Promise<string[]> => (await all()).map(({ task }) => task)
    expect(await left()).toEqual(['few', 'few', 'few', 'long'])
    // Advance past the default retention. The last run of a recurring task stays as long as a failure.
    await bed.until(4 * 24 * HOUR)
    expect(await left()).toEqual(['few', 'long'])
  })

  test('records missed occurrences with the reason', async () => {
    bed = new NodeFixture()
    bed.handle('work')
    await bed.start()
    await bed.done(bed.node.schedule({ id: 'hourly', name: 'work', every: '1h', misfire: 'skip' }))
    await bed.until(1.5 * HOUR)
    await bed.away(5 * HOUR)
    await bed.until(6.6 * HOUR)
    const [missed] = await all({ state: 'missed' })
    expect(missed).toMatchObject({ task: 'hourly', startedAt: null, error: { name: 'Missed' } })
    expect(missed?.error?.message).toMatch(/^5 occurrences starting at 2025-01-01T02:00/)
  })

  test('rejects invalid filters', async () => {
    bed = new NodeFixture()
    await bed.start()
    expect(() => bed.node.runs({ stat: 'failed' } as object)).toThrow('state')
    expect(() => bed.node.runs({ since: 'last week' })).toThrow("like '24h'")
    await expect(all({ cursor: 'nonsense' })).rejects.toThrow('cursor')
  })
})

test('the logs of a handler survive its call to process.exit()', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-lines-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  const dataDir = join(folder, 'data')
  const program = `
    const { createNode } = await import('${new URL('../../../src/index.ts', import.meta.url)}')
    const convert = run => {
      run.log('the licence has run out')
      process.exit(3)
    }
    const node = await createNode({ dataDir: ${JSON.stringify(dataDir)}, log: false, handlers: { convert } })
    await node.schedule({ id: 'a', name: 'convert' })`
  expect(spawnSync(process.execPath, ['--input-type=module', '--eval', program]).status).toBe(3)
  const convert = (run: Run) => run.log('done')
  await using node = await createNode({ dataDir, log: false, handlers: { convert } })
  await (await node.schedule({ id: 'a', name: 'convert' })).result()
  expect((await node.logs('a')).map(({ line }) => line)).toEqual(['the licence has run out', 'done'])
})
