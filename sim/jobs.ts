/**
 * Runs seeds in this process or in a pool of child processes, and yields the results in seed order. Separate processes
 * keep a mutant's patches, a hang or a crash from affecting other seeds. The children exit when their IPC channel
 * closes.
 */

import { type ChildProcess, fork } from 'node:child_process'
import { join } from 'node:path'
import { distinctFailures } from './failures.ts'
import type { SeedResult, SeedRunner } from './seed-runner.ts'

export interface Job {
  readonly seed: number
  /** Whether this is the second run of the seed, which checks determinism. */
  readonly isAgain: boolean
}

/** Maximum unreported jobs per process. Running ahead keeps the other processes busy during a slow seed. */
const LOOKAHEAD_JOBS = 32
/** A process is replaced after this many jobs. Its heap grows with each mesh seed, and is full after about 450 seeds. */
const JOBS_PER_PROCESS = 40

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
  const pool = new ProcessPool(processes, args, timeoutMs)
  const results: Promise<SeedResult>[] = []
  try {
    for (const job of jobs) {
      results.push(pool.run(job))
      if (results.length >= processes * LOOKAHEAD_JOBS) yield (await results.shift()) as SeedResult
    }
    for (const result of results.splice(0)) yield await result
  } finally {
    pool.end()
  }
}

/** Runs one seed. An exception becomes an inconclusive result, so that the remaining seeds still run. */
export async function runJob(job: Job, runner: SeedRunner): Promise<SeedResult> {
  try {
    return await runner.run(job.seed, job.isAgain)
  } catch (error) {
    return inconclusiveResult(job, String(error instanceof Error ? error.stack : error))
  }
}

/** The IPC messages to and from a child process. */
export type JobRequest = Job
export type JobResponse = SeedResult

interface PendingJob {
  readonly job: Job
  readonly done: (result: SeedResult) => void
}

interface PooledProcess {
  readonly child: ChildProcess
  /** The running job, or undefined if the process is idle. */
  current: PendingJob | undefined
  finishedJobs: number
  watchdog?: NodeJS.Timeout
}

class ProcessPool {
  readonly #args: readonly string[]
  readonly #size: number
  readonly #timeoutMs: number | undefined
  readonly #processes = new Set<PooledProcess>()
  readonly #queuedJobs: PendingJob[] = []
  #isClosed = false

  constructor(size: number, args: readonly string[], timeoutMs: number | undefined) {
    this.#timeoutMs = timeoutMs
    this.#size = size
    this.#args = args
    for (const signal of SIGNALS) process.once(signal, this.#onSignal)
  }

  /**
   * Queues a job for the next idle child process. If that process dies, the promise resolves with an inconclusive
   * result.
   */
  run(job: Job): Promise<SeedResult> {
    return new Promise(done => {
      this.#queuedJobs.push({ job, done })
      this.#dispatchNext()
    })
  }

  end(): void {
    this.#isClosed = true
    for (const signal of SIGNALS) process.off(signal, this.#onSignal)
    for (const { child } of this.#processes) child.kill('SIGKILL')
  }

  #dispatchNext(): void {
    if (this.#isClosed || this.#queuedJobs.length === 0) return
    const idle = [...this.#processes].find(({ current }) => current === undefined)
    const worker = idle ?? (this.#processes.size < this.#size ? this.#forkProcess() : undefined)
    if (worker === undefined) return
    worker.current = this.#queuedJobs.shift()
    worker.child.send(worker.current?.job as JobRequest)
    const timeoutMs = this.#timeoutMs
    if (timeoutMs === undefined) return
    worker.watchdog = setTimeout(() => {
      worker.current?.done(
        inconclusiveResult(worker.current.job, `the seed did not finish within ${timeoutMs / 1000} s`),
      )
      this.#processes.delete(worker)
      worker.child.kill('SIGKILL')
    }, timeoutMs)
  }

  #forkProcess(): PooledProcess {
    const child = fork(join(import.meta.dirname, 'job-process.ts'), this.#args, {
      // Results contain values that JSON cannot represent.
      serialization: 'advanced',
    })
    const worker: PooledProcess = { child, current: undefined, finishedJobs: 0 }
    this.#processes.add(worker)
    const finished = (result: SeedResult): void => {
      const { current } = worker
      clearTimeout(worker.watchdog)
      worker.current = undefined
      current?.done(result)
      if (++worker.finishedJobs === JOBS_PER_PROCESS) {
        this.#processes.delete(worker)
        child.kill('SIGKILL')
      }
      this.#dispatchNext()
    }
    child.on('message', (response: JobResponse) => finished(response))
    child.once('exit', (code, signal) => {
      this.#processes.delete(worker)
      finished(
        inconclusiveResult(
          worker.current?.job,
          `the seed's process exited: ${signal ?? `exit code ${code}`}`,
        ),
      )
    })
    // Sending fails if the child has died. The exit handler reports that.
    child.on('error', () => {})
    return worker
  }

  /** Kills all children on a signal such as Ctrl-C, and then raises the signal again. */
  readonly #onSignal = (signal: NodeJS.Signals): void => {
    this.end()
    process.kill(process.pid, signal)
  }
}

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

function inconclusiveResult(job: Job | undefined, text: string): SeedResult {
  const seed = job?.seed ?? Number.NaN
  const failures = distinctFailures([{ kind: 'inconclusive', checker: 'simulator', text }])
  return { seed, hash: 'none', faults: [text], failures, latest: [], counters: {}, virtualMs: 0, events: 0 }
}
