/**
 * Measures the cost of one million and ten million pending tasks, due in an hour and with 60-byte payloads. Each size
 * runs in its own process. Memory per task is relative to the same process with an empty node.
 */

import { execFileSync } from 'node:child_process'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { createNode } from '../src/index.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { freshDir, PAYLOAD, removeDir, sleep, stopwatch } from './measure.ts'

export const pending: Benchmark = {
  name: 'pending',
  about: 'tasks an hour ahead: memory, disk, start',
  async run({ quick, say }) {
    const results: BenchmarkResult[] = []
    for (const n of quick ? [100_000] : [1_000_000, 10_000_000]) {
      const dir = freshDir()
      say(`${n} tasks`)
      results.push(pendingIn(dir, n, () => sizeOf(dir)))
      removeDir(dir)
    }
    return results
  },
}

/** `place` is a data directory or a database URL. */
export function pendingIn(place: string, n: number, sizeBytes: () => number): BenchmarkResult {
  const filled = child(place, n)
  const bytes = sizeBytes()
  const again = child(place, 0)
  return {
    name: `${n.toLocaleString('en-US')} pending`,
    n,
    perSec: filled.perSec,
    cpuUsPerTask: filled.cpuUs / n,
    rssBytes: filled.rssBytes,
    ramBytesPerTask: (filled.rssBytes - filled.emptyRssBytes) / n,
    bytesPerTask: bytes / n,
    startMs: again.startMs,
    rssAfterStartBytes: again.rssBytes,
  }
}

interface Measured {
  readonly startMs: number
  readonly emptyRssBytes: number
  readonly rssBytes: number
  readonly perSec: number
  readonly cpuUs: number
}

function child(place: string, n: number): Measured {
  const text = execFileSync(
    process.execPath,
    ['--expose-gc', fileURLToPath(import.meta.url), place, String(n)],
    {
      encoding: 'utf8',
      maxBuffer: 1024 * 1024,
    },
  )
  return JSON.parse(text) as Measured
}

async function measure(place: string, n: number): Promise<Measured> {
  const began = performance.now()
  const node = await createNode(place.includes('://') ? { store: place } : { dataDir: place })
  await node.status()
  const startMs = performance.now() - began
  const emptyRssBytes = settledRss()
  const watch = stopwatch()
  let left = n / 1000
  await Promise.all(
    Array.from({ length: 4 }, async () => {
      while (left-- > 0)
        await node.schedule(
          Array.from({ length: 1000 }, () => ({ name: 'work', payload: PAYLOAD, after: 3_600_000 })),
        )
    }),
  )
  const { ms, cpuUs } = watch()
  // The rest of the journal is flushed to the index a few seconds after the last write.
  for (let i = 0; i < 120 && (await node.status()).tasks.inMemory > 1000; i++) await sleep(500)
  await sleep(2000)
  const rssBytes = settledRss()
  await node.close()
  return { startMs, emptyRssBytes, rssBytes, perSec: n === 0 ? 0 : (n / ms) * 1000, cpuUs }
}

function settledRss(): number {
  ;(globalThis as { gc?: () => void }).gc?.()
  return process.memoryUsage().rss
}

function sizeOf(path: string): number {
  return readdirSync(path, { recursive: true, encoding: 'utf8' }).reduce((sum, name) => {
    const stats = statSync(join(path, name))
    return sum + (stats.isFile() ? stats.size : 0)
  }, 0)
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  console.log(JSON.stringify(await measure(process.argv[2] as string, Number(process.argv[3]))))
  process.exit(0)
}
