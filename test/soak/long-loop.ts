/** Runs `run.each()` over a million rows in four consecutive processes, which end in the middle of a page. */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const ROWS = 1_000_000
const PAGE_SIZE = 1000
const STOPS = [250_333, 500_555, 750_777, ROWS]
const CHILD = join(import.meta.dirname, 'long-loop-child.ts')

export function longLoop(): string[] {
  return [...trial('SIGTERM', 0), ...trial('SIGKILL', PAGE_SIZE)]
}

function trial(signal: string, repeatsMax: number): string[] {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-long-loop-'))
  const failures: string[] = []
  let [offset, expected] = [0, 0]
  try {
    for (const stop of STOPS) {
      const startedAt = Date.now()
      const args = ['--expose-gc', CHILD, folder, signal, ROWS, PAGE_SIZE, stop].map(String)
      const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8', timeout: 120_000 })
      process.stderr.write(stderr)
      const samples = stdout
        .trim()
        .split('\n')
        .map(line => line.split(' ').map(Number))
      const [firstHeap = 0, storedBytes = 0] = samples[0] ?? []
      const growth = (samples.at(-1)?.[0] ?? 0) - firstHeap
      const rows = new Uint32Array(new Uint8Array(readFileSync(join(folder, 'rows'))).buffer).subarray(offset)
      const [first = 0] = rows
      const repeats = expected - first
      offset += rows.length
      expected = first + rows.length
      const line = `${signal}: rows ${first} to ${expected - 1} in ${Date.now() - startedAt} ms, ${repeats} repeated, ${storedBytes} bytes of steps, heap of ${firstHeap} bytes grew by ${growth}`
      console.log(line)
      const isComplete = rows.every((row, i) => row === first + i) && expected === Math.min(ROWS, stop + 1)
      if (!isComplete || repeats < 0 || repeats > repeatsMax || storedBytes > 1024 || growth > 1_000_000)
        failures.push(line)
    }
    return failures
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}
