/**
 * Executes steps in two sequential queues and sums their results. Foreground steps often wait for timers and
 * other processes. Background steps are CPU-bound, and use the CPU time that the foreground leaves idle.
 */

import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { type Step, StepProcess } from './step.ts'
import { type Counts, readReport, reportFlags } from './vitest-report.ts'

export interface SuiteOptions {
  /** Continues after a failed step. */
  readonly keepGoing: boolean
  /** Fails a step whose tools are missing, instead of skipping it. */
  readonly requireTools: boolean
  readonly print: (text: string) => void
}

export class SuiteRun {
  readonly #options: SuiteOptions
  readonly #scratch = mkdtempSync(join(tmpdir(), 'carillon-test-'))
  readonly #running = new Set<StepProcess>()
  readonly #counts: Counts = { passed: 0, failed: 0, skipped: 0 }
  readonly #failures: string[] = []
  #hasForegroundWork = false
  #isStopped = false

  constructor(options: SuiteOptions) {
    this.#options = options
  }

  /** Resolves with true if no step failed. */
  async execute(steps: readonly Step[]): Promise<boolean> {
    const startedAt = performance.now()
    const foreground = steps.filter(step => !step.isBackground)
    this.#hasForegroundWork = foreground.length > 0
    await Promise.all([
      this.#runQueue(foreground).then(() => {
        this.#hasForegroundWork = false
        for (const child of this.#running) child.runInForeground()
      }),
      this.#runQueue(steps.filter(step => step.isBackground)),
    ])
    rmSync(this.#scratch, { recursive: true, force: true, maxRetries: 5 })
    this.#printSummary(secondsSince(startedAt))
    return this.#counts.failed === 0
  }

  interrupt(signal: NodeJS.Signals): void {
    if (this.#isStopped) return
    this.#counts.failed++
    this.#failures.push(`The run was interrupted by ${signal}.`)
    this.#stop(signal)
  }

  #stop(signal: NodeJS.Signals): void {
    this.#isStopped = true
    for (const child of this.#running) child.stop(signal)
  }

  async #runQueue(steps: readonly Step[]): Promise<void> {
    const { print, keepGoing, requireTools } = this.#options
    for (const step of steps) {
      if (this.#isStopped) return
      const missing = step.needs?.find(command => !isOnPath(command))
      if (missing !== undefined && !requireTools) {
        this.#counts.skipped++
        print(`\n=== ${step.name}: skipped, because ${missing} is not installed`)
        continue
      }
      const startedAt = performance.now()
      const folder = mkdtempSync(join(this.#scratch, 'step-'))
      const exitFailure =
        missing === undefined ? await this.#runStep(step, folder) : `${missing} is not installed`
      if (this.#isStopped) return
      const failure = this.#count(step, folder, exitFailure)
      print(`=== ${step.name}: ${failure ?? 'passed'} (${secondsSince(startedAt)})`)
      if (failure === undefined) continue
      this.#failures.push(`The step '${step.name}' failed: ${failure}`)
      if (!keepGoing) this.#stop('SIGTERM')
    }
  }

  /** The output of a background step is printed when the step ends, so that it stays in one piece. */
  async #runStep(step: Step, folder: string): Promise<string | undefined> {
    const { print } = this.#options
    const log = join(folder, 'output.log')
    const output = step.isBackground && this.#hasForegroundWork ? openSync(log, 'a') : 'inherit'
    const args = step.isVitest ? [...step.args, ...reportFlags(reportIn(folder))] : step.args
    // Tests start hundreds of processes. The steps share a compile cache, a thread bundle and the packed package.
    const env = {
      ...process.env,
      // Test scripts block their own event loop in synchronous calls, which take longer on a busy machine.
      CARILLON_WATCHDOG: '1h',
      NODE_COMPILE_CACHE: join(this.#scratch, 'compiled'),
      TEST_THREAD_BUNDLE: join(this.#scratch, 'threads'),
      TEST_PACK_DIRECTORY: join(this.#scratch, 'packed'),
    }
    if (output === 'inherit') print(`\n=== ${step.name}`)
    const child = new StepProcess({ ...step, args }, env, output)
    if (output === 'inherit') child.runInForeground()
    else child.runInBackground()
    this.#running.add(child)
    const failure = await child.failure
    this.#running.delete(child)
    if (output !== 'inherit') {
      closeSync(output)
      if (!this.#isStopped)
        print(`\n=== ${step.name}, in the background\n${readFileSync(log, 'utf8').trimEnd()}`)
    }
    return failure
  }

  /** Adds a finished step to the totals. Returns the reason if the step failed. */
  #count(step: Step, folder: string, exitFailure: string | undefined): string | undefined {
    if (!step.isVitest) {
      this.#counts[exitFailure === undefined ? 'passed' : 'failed']++
      return exitFailure
    }
    try {
      const { counts, failures } = readReport(reportIn(folder))
      this.#failures.push(...failures)
      this.#counts.passed += counts.passed
      this.#counts.skipped += counts.skipped
      // An error outside any test shows only in the exit code.
      this.#counts.failed += Math.max(counts.failed, exitFailure === undefined ? 0 : 1)
      return counts.failed > 0 ? `${counts.failed} failed` : exitFailure
    } catch (error) {
      this.#counts.failed++
      return exitFailure ?? (error as Error).message
    }
  }

  /** Repeats the failures, because a CI system may keep only the end of the output. */
  #printSummary(duration: string): void {
    const { print } = this.#options
    const { passed, failed, skipped } = this.#counts
    if (skipped > 0)
      print('\nThe skipped tests need another operating system, or a tool that is not installed.')
    if (failed > 0) print(`\nFAILED after ${duration}:\n${this.#failures.join('\n')}`)
    else print(`\nAll steps passed in ${duration}.`)
    print(`${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`)
  }
}

function reportIn(folder: string): string {
  return join(folder, 'vitest.json')
}

function isOnPath(command: string): boolean {
  return (process.env.PATH ?? '').split(delimiter).some(folder => existsSync(join(folder, command)))
}

function secondsSince(startedAt: number): string {
  return `${((performance.now() - startedAt) / 1000).toFixed(1)} s`
}
