/**
 * Executes steps in two sequential queues and sums their results. Foreground steps often wait for timers and
 * other processes. Background steps are CPU-bound, and use the CPU time that the foreground leaves idle.
 */

import { closeSync, existsSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join, resolve } from 'node:path'
import { childrenCpuSeconds } from './cpu-time.ts'
import { failureExcerpt, followLines } from './output.ts'
import { type Step, StepProcess } from './step.ts'
import { formatSlowest, type Timing } from './timings.ts'
import { type Counts, readCounts, reportFlags, type VitestEvent } from './vitest-report.ts'

export interface SuiteOptions {
  /** Continues after a failed step. */
  readonly keepGoing: boolean
  /** Fails a step whose tools are missing, instead of skipping it. */
  readonly requireTools: boolean
  /** How many of the slowest test files the summary lists. */
  readonly slowestCount: number
  readonly print: (text: string) => void
}

interface Outcome {
  /** The reason why the process failed, or undefined if it succeeded. */
  readonly exitFailure: string | undefined
  /** The failed tests with their messages, or else an excerpt of the output. */
  readonly details: readonly string[]
}

export class SuiteRun {
  readonly #options: SuiteOptions
  readonly #scratch = mkdtempSync(join(tmpdir(), 'carillon-test-'))
  readonly #running = new Set<StepProcess>()
  readonly #counts: Counts = { passed: 0, failed: 0, skipped: 0 }
  readonly #failures: string[] = []
  readonly #stepTimings: Timing[] = []
  readonly #fileTimings: Timing[] = []
  #countedCpuSeconds = childrenCpuSeconds() ?? 0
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
      const lacksPosix = step.needsPosix === true && process.platform === 'win32'
      const missing = step.needs?.find(command => !isOnPath(command))
      if (lacksPosix || (missing !== undefined && !requireTools)) {
        this.#counts.skipped++
        print(
          `\n=== ${step.name}: skipped, because ${lacksPosix ? 'it needs POSIX' : `${missing} is not installed`}`,
        )
        continue
      }
      const startedAt = performance.now()
      const folder = mkdtempSync(join(this.#scratch, 'step-'))
      const { exitFailure, details } =
        missing === undefined
          ? await this.#runStep(step, folder)
          : { exitFailure: `${missing} is not installed`, details: [] }
      if (this.#isStopped) return
      const failure = this.#count(step, folder, exitFailure)
      const cpuSeconds = this.#takeCpuSeconds()
      const name = step.isBackground ? `${step.name} (background)` : step.name
      this.#stepTimings.push({ name, wallSeconds: (performance.now() - startedAt) / 1000, cpuSeconds })
      const cpu = cpuSeconds === undefined ? '' : `, ${cpuSeconds.toFixed(1)} s of CPU time`
      print(
        `=== ${step.name}: ${failure === undefined ? 'passed' : `FAILED: ${failure}`} (${secondsSince(startedAt)}${cpu})`,
      )
      if (failure === undefined) continue
      this.#failures.push(`The step '${step.name}' failed: ${failure}`, ...details)
      if (!keepGoing) this.#stop('SIGTERM')
    }
  }

  /** Returns the CPU time of the step that has just exited. The system adds that time to the total at the exit. */
  #takeCpuSeconds(): number | undefined {
    const total = childrenCpuSeconds()
    if (total === undefined) return undefined
    const seconds = total - this.#countedCpuSeconds
    this.#countedCpuSeconds = total
    return seconds
  }

  /**
   * The output of a background step is printed when the step ends, so that it stays in one piece. Failed Vitest tests
   * are always printed immediately.
   */
  async #runStep(step: Step, folder: string): Promise<Outcome> {
    const { print } = this.#options
    const isBackground = step.isBackground && this.#hasForegroundWork
    const output: string[] = []
    const failedTests: string[] = []
    const finishOutput = followLines(outputIn(folder), line => {
      output.push(line)
      if (!isBackground) print(line)
    })
    const finishEvents = followLines(eventsIn(folder), line => {
      const event = JSON.parse(line) as VitestEvent
      if ('failure' in event) {
        failedTests.push(event.failure)
        print(event.failure)
      } else this.#fileTimings.push({ ...event, name: `${event.name} (${step.name})` })
    })
    if (!isBackground) print(`\n=== ${step.name}`)
    const child = this.#spawn(step, folder)
    if (isBackground) child.runInBackground()
    else child.runInForeground()
    this.#running.add(child)
    const exitFailure = await child.failure
    this.#running.delete(child)
    finishOutput()
    finishEvents()
    if (this.#isStopped) this.#failures.push(...failedTests)
    else if (isBackground) print(`\n=== ${step.name}, in the background\n${output.join('\n')}`)
    return { exitFailure, details: failedTests.length > 0 ? failedTests : failureExcerpt(output) }
  }

  #spawn(step: Step, folder: string): StepProcess {
    const args = step.isVitest ? [...step.args, ...reportFlags(reportIn(folder))] : step.args
    // Tests start hundreds of processes. The steps share a compile cache, a thread bundle and the packed package.
    const env = {
      ...process.env,
      ...step.env,
      // Test scripts block their own event loop in synchronous calls, which take longer on a busy machine.
      CARILLON_WATCHDOG: '1h',
      NODE_COMPILE_CACHE: join(this.#scratch, 'compiled'),
      TEST_THREAD_BUNDLE: join(this.#scratch, 'threads'),
      TEST_PACK_DIRECTORY: join(this.#scratch, 'packed'),
      TEST_EVENT_FILE: eventsIn(folder),
    }
    const output = openSync(outputIn(folder), 'a')
    const child = new StepProcess({ ...step, args }, env, output)
    closeSync(output)
    return child
  }

  /** Adds a finished step to the totals. Returns the reason if the step failed. */
  #count(step: Step, folder: string, exitFailure: string | undefined): string | undefined {
    if (!step.isVitest) {
      this.#counts[exitFailure === undefined ? 'passed' : 'failed']++
      return exitFailure
    }
    try {
      const counts = readCounts(reportIn(folder))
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
    const { print, slowestCount } = this.#options
    const { passed, failed, skipped } = this.#counts
    if (this.#fileTimings.length > 0) {
      print(formatSlowest('Slowest files by wall time', this.#fileTimings, 'wallSeconds', slowestCount))
      print(formatSlowest('Slowest files by CPU time', this.#fileTimings, 'cpuSeconds', slowestCount))
    }
    print(formatSlowest('Steps', this.#stepTimings, 'wallSeconds'))
    if (skipped > 0)
      print('\nThe skipped tests need another operating system, or a tool that is not installed.')
    if (failed > 0) print(`\nFAILED after ${duration}:\n${this.#failures.join('\n')}`)
    else print(`\nAll steps passed in ${duration}.`)
    print(`${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`)
  }
}

function outputIn(folder: string): string {
  return join(folder, 'output.log')
}

function eventsIn(folder: string): string {
  return join(folder, 'events.jsonl')
}

function reportIn(folder: string): string {
  return join(folder, 'vitest.json')
}

function isOnPath(command: string): boolean {
  return (process.env.PATH ?? '').split(delimiter).some(folder => existsSync(resolve(folder, command)))
}

function secondsSince(startedAt: number): string {
  return `${((performance.now() - startedAt) / 1000).toFixed(1)} s`
}
