/**
 * Measures bulk work on one node with a data directory, by payload size. The payloads are random, so the store cannot
 * compress them, and the handler reads them. The working tree and a baseline commit (`--against`) take turns.
 *
 * `--size 1024` measures one payload size. `--repeat 1` takes under a minute.
 */

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { sourceAt } from '../test/support/source-at.ts'
import type { Benchmark, BenchmarkResult } from './benchmark.ts'
import { freshDir, removeDir } from './measure.ts'
import type { PayloadFigures } from './payloads-node.ts'

const SIZES = [40, 1024, 4096]
const SOURCE = join(import.meta.dirname, '../src/index.ts')
const CHILD = join(import.meta.dirname, 'payloads-node.ts')

let baseline: string | undefined
let turns = 0

export const payloads: Benchmark = {
  name: 'payloads',
  about: 'tasks a second, CPU and peak memory by payload size: this source over that of a commit, in turns',
  // Each version runs first once.
  repeat: 2,
  async run({ quick, say, size, against = 'c2b3e37e' }): Promise<BenchmarkResult[]> {
    if (baseline === undefined) {
      baseline = sourceAt(against)
      // Fill the compile cache first, because stripping types needs memory that an installed package never uses.
      process.env.NODE_COMPILE_CACHE ??= join(baseline, '../../compiled')
      for (const entry of [SOURCE, baseline]) await measure(entry, 40, 2)
    }
    const isFirst = turns++ % 2 === 0
    say(`turn ${turns}, against ${against}`)
    const results: BenchmarkResult[] = []
    for (const bytes of size === undefined ? SIZES : [Number(size)]) {
      const count = tasksPerRound(bytes) / (quick ? 10 : 1)
      const first = await measure(isFirst ? SOURCE : baseline, bytes, count)
      const second = await measure(isFirst ? baseline : SOURCE, bytes, count)
      results.push(isFirst ? compared(bytes, first, second) : compared(bytes, second, first))
    }
    return results
  },
}

/** A round takes about a second, whatever the payload size. The count is a multiple of 20. */
function tasksPerRound(bytes: number): number {
  return 20 * Math.ceil(5_000_000 / (1000 + bytes))
}

async function measure(entry: string, bytes: number, count: number): Promise<PayloadFigures> {
  const dir = freshDir()
  try {
    const { stdout } = await promisify(execFile)(process.execPath, [
      CHILD,
      entry,
      dir,
      `${bytes}`,
      `${count}`,
    ])
    return JSON.parse(stdout) as PayloadFigures
  } finally {
    removeDir(dir)
  }
}

/** Throughput is that of the best round. */
function compared(bytes: number, now: PayloadFigures, before: PayloadFigures): BenchmarkResult {
  const [perSec, perSecBefore] = [Math.max(...now.perSec), Math.max(...before.perSec)]
  return {
    name: `${bytes} bytes`,
    perSec,
    before: perSecBefore,
    ratio: perSec / perSecBefore,
    cpuUs: now.cpuUs,
    cpuRatio: now.cpuUs / before.cpuUs,
    peakMb: now.peakRssBytes / 1e6,
    peakMbBefore: before.peakRssBytes / 1e6,
  }
}
