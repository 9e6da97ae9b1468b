/** Measures a search through pending tasks on disk, and the lateness of other tasks that are due during the search. */

import assert from 'node:assert/strict'
import type { ContentFilter, Run } from '../src/index.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { createNode } from './built-package.ts'
import { freshDir, PAYLOAD, percentiles, removeDir, sleep, stopwatch } from './measure.ts'

const BULK = 1000
/** Together, these recurring tasks start a run every 5 ms. */
const PROBES = 200

export const search: Benchmark = {
  name: 'search',
  about: 'find one task by its payload, while other tasks run',
  async run({ quick, size }) {
    const n = Number(size ?? (quick ? 100_000 : 1_000_000))
    assert.ok(n > 0 && n % BULK === 0, `--size must be a multiple of ${BULK}`)
    const dataDir = freshDir()
    const starts: Array<{ readonly dueAt: number; readonly lateMs: number }> = []
    const probe = ({ scheduledAt }: Run): void =>
      void starts.push({ dueAt: scheduledAt, lateMs: Date.now() - scheduledAt })
    const node = await createNode({ dataDir, handlers: { probe, work: (_: Run) => undefined } })
    for (let from = 0; from < n; from += BULK)
      await node.schedule(
        Array.from({ length: BULK }, (_, i) => ({
          name: 'work' as const,
          payload: { ...PAYLOAD, customer: `cust-${from + i}` },
          after: '1d',
        })),
      )
    const now = Date.now()
    await node.schedule(
      Array.from({ length: PROBES }, (_, i) => ({
        id: `probe-${i}`,
        name: 'probe' as const,
        every: '1s',
        anchor: now + (i * 1000) / PROBES,
      })),
    )
    await sleep(3000)
    const find = async (filter: ContentFilter): Promise<void> => {
      let found = 0
      for await (const _ of node.tasks(filter)) found++
      assert.equal(found, 1)
    }
    const cases = {
      'no search': () => sleep(2000),
      // The value is a prefix of a ninth of all customer ids.
      where: () => find({ where: { 'payload.customer': 'cust-5' } }),
      // All tasks match, and the search stops at the newest.
      'newest of all': async () => {
        for await (const task of node.tasks({ text: 'cust-' }))
          return assert.ok(
            Number((task.payload as { customer: string }).customer.slice('cust-'.length)) >= n - BULK,
          )
        assert.fail('no task was found')
      },
      text: () => find({ text: `CUST-${n - 1}` }),
    }
    const results: BenchmarkResult[] = []
    for (const [name, work] of Object.entries(cases)) {
      const [from, watch] = [Date.now(), stopwatch()]
      await work()
      const { ms, cpuUs } = watch()
      await sleep(1000)
      const lateness = starts
        .filter(({ dueAt }) => dueAt >= from && dueAt <= from + ms)
        .map(({ lateMs }) => lateMs)
      results.push({ name, n, ms, cpuUsPerTask: cpuUs / n, ...percentiles(lateness) })
    }
    await node.close()
    removeDir(dataDir)
    return results
  },
}
