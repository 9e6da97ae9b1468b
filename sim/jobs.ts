/**
 * Runs seeds one after the other in this process, or spread over several; results come in the order of the seeds either way.
 * Processes rather than threads, as a mutant patches code that all threads share, and as a run that hangs or dies then
 * affects no others. They end when this process does, as the channel to it closes.
 */

import { type ChildProcess, fork } from 'node:child_process'
import { join } from 'node:path'
import { distinctFailures } from './failures.ts'
import type { SeedResult, SeedRunner } from './seed-runner.ts'

export interface Job {
  readonly seed: number
  /** A repetition, for comparison. */
  readonly isAgain: boolean
}

/** Jobs for each process that are under way or wait for the report of an earlier one, so that a long one holds up few others. */
const AHEAD = 32

interface JobOptions {
  readonly processes: number
  /** The command line, which each process parses itself. */
  readonly args: readonly string[]
  /** Maximum real time per seed. Requires a child process, because a seed may hang in a synchronous loop. */
  readonly timeoutMs?: number | undefined
}

export async function* runJobs(
  jobs: Iterable<Job>,
  runner: SeedRunner,
  { processes, args, timeoutMs }: JobOptions,
): AsyncGenerator<SeedResult> {
  if (processes === 1 && timeoutMs === undefined) {
    for (const job of jobs) yield await runJob(job, runner)
    return
  }
  const pool = new Pool(processes, args, timeoutMs)
  const results: Promise<SeedResult>[] = []
  try {
    for (const job of jobs) {
      results.push(pool.run(job))
      if (results.length >= processes * AHEAD) yield (await results.shift()) as SeedResult
    }
    for (const result of results.splice(0)) yield await result
  } finally {
    pool.end()
  }
}

/** Never rejects, so that an exception in one seed does not end the hunt. */
export async function runJob(job: Job, runner: SeedRunner): Promise<SeedResult> {
  try {
    return await runner.run(job.seed, job.isAgain)
  } catch (error) {
    return unfinished(job, String(error instanceof Error ? error.stack : error))
  }
}

/** The messages to and from a process. */
export type Ask = Job
export type Said = SeedResult

interface Waiting {
  readonly job: Job
  readonly done: (result: SeedResult) => void
}

interface Process {
  readonly child: ChildProcess
  /** The current job; undefined if it has none. */
  current: Waiting | undefined
  watchdog?: NodeJS.Timeout
}

class Pool {
  readonly #args: readonly string[]
  readonly #size: number
  readonly #timeoutMs: number | undefined
  readonly #processes = new Set<Process>()
  readonly #waiting: Waiting[] = []
  #isOver = false

  constructor(size: number, args: readonly string[], timeoutMs: number | undefined) {
    this.#timeoutMs = timeoutMs
    this.#size = size
    this.#args = args
    for (const signal of SIGNALS) process.once(signal, this.#stopped)
  }

  /** Never rejects: if the process died, the result says so. */
  run(job: Job): Promise<SeedResult> {
    return new Promise(done => {
      this.#waiting.push({ job, done })
      this.#next()
    })
  }

  end(): void {
    this.#isOver = true
    for (const signal of SIGNALS) process.off(signal, this.#stopped)
    for (const { child } of this.#processes) child.kill('SIGKILL')
  }

  #next(): void {
    if (this.#isOver || this.#waiting.length === 0) return
    const idle = [...this.#processes].find(({ current }) => current === undefined)
    const one = idle ?? (this.#processes.size < this.#size ? this.#start() : undefined)
    if (one === undefined) return
    one.current = this.#waiting.shift()
    one.child.send(one.current?.job as Ask)
    const timeoutMs = this.#timeoutMs
    if (timeoutMs === undefined) return
    one.watchdog = setTimeout(() => {
      one.current?.done(unfinished(one.current.job, `the seed did not finish within ${timeoutMs / 1000} s`))
      this.#processes.delete(one)
      one.child.kill('SIGKILL')
    }, timeoutMs)
  }

  #start(): Process {
    const child = fork(join(import.meta.dirname, 'job-process.ts'), this.#args, {
      // Results have values that JSON lacks.
      serialization: 'advanced',
    })
    const one: Process = { child, current: undefined }
    this.#processes.add(one)
    const finished = (result: SeedResult): void => {
      const { current } = one
      clearTimeout(one.watchdog)
      one.current = undefined
      current?.done(result)
      this.#next()
    }
    child.on('message', (said: Said) => finished(said))
    child.once('exit', (code, signal) => {
      this.#processes.delete(one)
      finished(
        unfinished(one.current?.job, `the process that ran it ended: ${signal ?? `exit code ${code}`}`),
      )
    })
    // The process ended during a message: its exit event reports that.
    child.on('error', () => {})
    return one
  }

  /** Ctrl-C: ends all processes. */
  readonly #stopped = (signal: NodeJS.Signals): void => {
    this.end()
    process.kill(process.pid, signal)
  }
}

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

function unfinished(job: Job | undefined, text: string): SeedResult {
  const seed = job?.seed ?? Number.NaN
  const failures = distinctFailures([{ kind: 'inconclusive', checker: 'simulator', text }])
  return { seed, hash: 'none', faults: [text], failures, latest: [], counters: {}, virtualMs: 0, events: 0 }
}
