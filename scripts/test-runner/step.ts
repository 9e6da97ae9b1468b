/** A step of a test suite, and the process that executes it. */

import { type ChildProcess, spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { setPriority } from 'node:os'
import { join, relative, sep } from 'node:path'

export interface Step {
  readonly name: string
  /** Arguments for Node.js. Paths are relative to the repository root. */
  readonly args: readonly string[]
  /** Additional environment variables. */
  readonly env?: Readonly<Record<string, string>>
  /** Detects a hang. Choose several times the normal duration. Default: 20. */
  readonly timeoutMinutes?: number
  /** Commands on the PATH, or absolute paths, that must exist. Without them, the step is skipped locally and fails in CI. */
  readonly needs?: readonly string[]
  /** The step uses signals, shells or servers that Windows lacks, and is skipped there. */
  readonly needsPosix?: boolean
  /** The step's tests are counted from Vitest's report. */
  readonly isVitest?: boolean
  /** Runs at low priority beside the other steps. Such a step must not use real-time deadlines, ports or `dist`. */
  readonly isBackground?: boolean
}

export const ROOT = join(import.meta.dirname, '..', '..')
const HAS_PROCESS_GROUPS = process.platform !== 'win32'
/** Leaves a background step about 4% of a contended core. */
const BACKGROUND_NICENESS = 15
const NICENESS_MAX = 19
/** Time for a step to stop its servers after a signal. */
const STOP_GRACE_MS = 5000

/** Returns a path relative to the repository root, with forward slashes on every system. */
export function relativePath(absolutePath: string): string {
  return relative(ROOT, absolutePath).replaceAll(sep, '/')
}

export class StepProcess {
  /** Resolves with the reason for the failure, or with undefined if the process succeeded. */
  readonly failure: Promise<string | undefined>
  readonly #child: ChildProcess
  readonly #timeoutMinutes: number
  #timer: NodeJS.Timeout | undefined
  #timedOut = false

  /** `output` is a file descriptor. */
  constructor(step: Step, env: NodeJS.ProcessEnv, output: number) {
    this.#timeoutMinutes = step.timeoutMinutes ?? 20
    this.#child = spawn(process.execPath, step.args, {
      cwd: ROOT,
      env,
      stdio: ['ignore', output, output],
      detached: HAS_PROCESS_GROUPS,
    })
    const kill = (): void => this.#signal('SIGKILL')
    process.once('exit', kill)
    this.failure = new Promise<string | undefined>(resolve => {
      this.#child.once('error', error => resolve(error.message))
      this.#child.once('exit', (code, signal) => {
        if (this.#timedOut) resolve(`timed out after ${this.#timeoutMinutes} minutes`)
        else if (signal !== null) resolve(`killed by ${signal}`)
        else resolve(code === 0 ? undefined : `exit code ${code}`)
      })
    }).finally(() => {
      clearTimeout(this.#timer)
      process.off('exit', kill)
      // Leftover processes would disturb the next step.
      kill()
    })
  }

  /** Lowers the priority. No timeout applies, because the step may get almost no CPU time. */
  runInBackground(): void {
    const { pid } = this.#child
    if (pid === undefined) return
    setAutogroupNiceness(pid, BACKGROUND_NICENESS)
    try {
      setPriority(pid, BACKGROUND_NICENESS)
    } catch {
      // The process has exited, or its priority is already lower.
    }
  }

  /** Starts the timeout. With Linux autogroups, this also gives the step the runner's priority. */
  runInForeground(): void {
    if (this.#child.pid !== undefined) setAutogroupNiceness(this.#child.pid, 0)
    this.#timer ??= setTimeout(() => {
      this.#timedOut = true
      this.stop('SIGTERM')
    }, this.#timeoutMinutes * 60_000)
  }

  stop(signal: NodeJS.Signals): void {
    this.#signal(signal)
    clearTimeout(this.#timer)
    this.#timer = setTimeout(() => this.#signal('SIGKILL'), STOP_GRACE_MS)
  }

  #signal(signal: NodeJS.Signals): void {
    if (this.#child.pid === undefined) return
    try {
      if (HAS_PROCESS_GROUPS) process.kill(-this.#child.pid, signal)
      else this.#child.kill(signal)
    } catch {
      // All processes of the group have exited.
    }
  }
}

/**
 * Linux puts each detached process into a new autogroup, and shares CPU time between autogroups regardless of
 * the niceness of their processes (see sched(7)). `offset` is relative to the runner's own autogroup.
 */
function setAutogroupNiceness(pid: number, offset: number): void {
  const nicenessOf = (file: string): number => Number(readFileSync(file, 'utf8').split(' ').at(-1))
  const file = `/proc/${pid}/autogroup`
  try {
    const niceness = Math.min(NICENESS_MAX, nicenessOf('/proc/self/autogroup') + offset)
    // Unprivileged writes are rate-limited, so avoid a needless one.
    if (niceness !== nicenessOf(file)) writeFileSync(file, String(niceness))
  } catch {
    // The system has no autogroups or forbids the change.
  }
}
