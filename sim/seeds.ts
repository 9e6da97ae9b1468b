/**
 * Runs a range of seeds and prints the report: the options, each result in seed order, replay commands for failures,
 * and the totals.
 */

import { writeFileSync } from 'node:fs'
import { invariant } from '../src/errors.ts'
import type { Options } from './command-line.ts'
import { failureSummary, type SeedFailure } from './failures.ts'
import { type Job, runJobs } from './jobs.ts'
import type { SeedResult, SeedRunner } from './seed-runner.ts'
import type { Recording } from './viewer/recording.ts'
import { type PageParts, renderViewerHtml } from './viewer/write.ts'

/** Runs the selected seeds, and returns true if all passed. `args` is the command line to pass to child processes. */
export async function runSeeds(
  options: Options,
  runner: SeedRunner,
  args: readonly string[],
): Promise<boolean> {
  const { seed: first, seeds, verbose, determinism, jobs: processes, json, html } = options
  const { title } = runner
  console.log(`seeds ${first} to ${first + seeds - 1}, ${title}`)
  const from = performance.now()
  const sums = new Totals()
  /** The seed to show in the timeline viewer: the first failing seed, or else the last seed. */
  let shown: ViewerSeed | undefined
  const runsTwice = (seed: number): boolean => determinism || seed === first
  const all = Array.from({ length: seeds }, (_, i) => first + i)
  const results = runJobs(jobsOf(all, runsTwice), runner, { processes, args, timeoutMs: options.timeoutMs })
  try {
    for (const seed of all) {
      const result = await nextSeedResult(results)
      const faults = [...result.faults]
      const failures = [...result.failures]
      if (runsTwice(seed)) {
        const again = await nextSeedResult(results)
        sums.addWork(again)
        if (again.hash !== result.hash) {
          const text = `not deterministic: ${result.hash}, then ${again.hash}`
          faults.push(text)
          failures.push({ kind: 'inconclusive', checker: 'simulator', text })
        }
      }
      const hasFailedBefore = sums.failed.length > 0
      sums.add(result, faults.length > 0)
      for (const failure of failures) sums.failures.push({ ...failure, seed, mix: runner.mixOf(seed) })
      const replay = replayCommand(seed, runner)
      if (!hasFailedBefore && result.recording !== undefined)
        shown = { result, recording: result.recording, faults, replay }
      if (faults.length > 0) printSeedFailure(result, faults, replay, runner.canShrink)
      if (verbose || seeds <= 20)
        console.log(
          `seed ${seed}: ${faults.length === 0 ? 'passed' : 'FAILED'}, hash ${result.hash}, ${runner.work(result)}`,
        )
      else if ((seed - first + 1) % 100 === 0)
        console.log(
          `${seed - first + 1} seeds, ${sums.failed.length} failed, ${((performance.now() - from) / 1000).toFixed(0)} s`,
        )
    }
  } finally {
    await results.return(undefined)
  }
  const figures = { first, seeds, title, ...sums.figures, wallMs: performance.now() - from }
  console.log(formatSummary(figures))
  if (json !== undefined) writeFileSync(json, JSON.stringify(figures, null, 2))
  if (html !== undefined && shown !== undefined) {
    writeFileSync(html, renderViewerHtml(viewerPageParts(shown, title)))
    console.log(`page of seed ${shown.result.seed}: ${html}`)
  }
  return sums.failed.length === 0
}

/** Creates one job per seed, and a second job for each seed whose determinism is checked. */
function jobsOf(seeds: readonly number[], runsTwice: (seed: number) => boolean): Job[] {
  return seeds.flatMap(seed => {
    const once = { seed, isAgain: false }
    return runsTwice(seed) ? [once, { seed, isAgain: true }] : [once]
  })
}

async function nextSeedResult(results: AsyncGenerator<SeedResult>): Promise<SeedResult> {
  const { value } = await results.next()
  invariant(value !== undefined, 'a job ended without a result')
  return value
}

/** Accumulates the results of all seeds. */
class Totals {
  readonly failed: number[] = []
  readonly failures: SeedFailure[] = []
  readonly #totals: Record<string, number> = {}
  #virtualMs = 0
  #events = 0

  add(result: SeedResult, hasFailed: boolean): void {
    const { seed, counters } = result
    if (hasFailed) this.failed.push(seed)
    for (const [name, count] of Object.entries(counters)) {
      const sum = this.#totals[name] ?? 0
      this.#totals[name] = /\bmax\b/.test(name) ? Math.max(sum, count) : sum + count
    }
    this.addWork(result)
  }

  /** Adds a run's virtual time and events. Determinism reruns also count. */
  addWork({ virtualMs, events }: Pick<SeedResult, 'virtualMs' | 'events'>): void {
    this.#virtualMs += virtualMs
    this.#events += events
  }

  get figures() {
    return {
      failed: this.failed,
      failures: this.failures,
      totals: this.#totals,
      virtualMs: this.#virtualMs,
      events: this.#events,
    }
  }
}

interface ViewerSeed {
  readonly result: SeedResult
  readonly recording: Recording
  readonly faults: readonly string[]
  readonly replay: string
}

function viewerPageParts({ result, recording, faults, replay }: ViewerSeed, options: string): PageParts {
  const { seed, hash, virtualMs } = result
  return {
    title: `Seed ${seed}, ${options}`,
    facts: [
      ['hash', hash],
      ['virtual time', `${(virtualMs / 1000).toFixed(1)} s`],
      ['replay', replay],
    ],
    recording,
    faults,
  }
}

interface SummaryStats {
  readonly first: number
  readonly seeds: number
  readonly title: string
  readonly failed: readonly number[]
  readonly failures: readonly SeedFailure[]
  readonly virtualMs: number
  readonly wallMs: number
  readonly events: number
  readonly totals: Readonly<Record<string, number>>
}

function formatSummary({
  first,
  seeds,
  title,
  failed,
  failures,
  virtualMs,
  wallMs,
  events,
  totals,
}: SummaryStats): string {
  const hours = (virtualMs / 3_600_000).toFixed(1)
  const counts = Object.entries(totals)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, count]) => `${name} ${count}`)
  return [
    `${seeds} seeds from ${first}, ${title}: ${seeds - failed.length} passed, ${failed.length} failed${failed.length === 0 ? '' : ` (${failed.slice(0, 20).join(', ')})`}`,
    `${hours} virtual hours in ${(wallMs / 1000).toFixed(1)} s (${(virtualMs / wallMs).toFixed(0)} times real time), ${events} events`,
    counts.join(', '),
    ...failureSummary(failures),
  ].join('\n')
}

export function replayCommand(seed: number, runner: SeedRunner): string {
  return `npm run sim -- --seed ${seed}${runner.options}`
}

export function printSeedFailure(
  result: SeedResult,
  faults: readonly string[],
  replay: string,
  canShrink: boolean,
): void {
  console.log(`\nseed ${result.seed} FAILED:`)
  for (const fault of faults) console.log(`  - ${fault}`)
  if (result.drawn !== undefined) console.log(`it drew ${result.drawn}`)
  console.log('the latest that happened:')
  for (const line of result.latest.slice(-40)) console.log(`  ${line}`)
  console.log(`replay: ${replay}`)
  if (canShrink) console.log(`make it smaller: ${replay} --shrink FILE`)
  console.log('')
}
