/**
 * Terminates a command's whole process group. A shell can exit on SIGTERM while its children survive and overlap with
 * the next run. The group is therefore polled until it is empty, and gets SIGKILL after a grace period. If this process
 * ends first, even by SIGKILL, an exit guard terminates the group.
 */

import type { ChildProcess } from 'node:child_process'
import type { Readable } from 'node:stream'
import type { Timer } from '../../ports/clock.ts'
import { monotonicNow, setRepeatingTimer } from '../system/native-time.ts'
import { startExitGuard } from './exit-guard.ts'

/**
 * How often a terminating process group is checked for survivors. The interval is short, because the system can reuse
 * the ID of an empty group.
 */
const POLL_INTERVAL_MS = 100
/** Time between SIGTERM and SIGKILL for groups that are still running when this process exits. */
const EXIT_KILL_AFTER_MS = 5000

export class ProcessGroup {
  readonly id: number
  #killAt: number | undefined
  #timer: Timer | undefined
  #dismissGuard: () => void

  /** `id` is the PID of the group leader. */
  constructor(id: number) {
    this.id = id
    this.#dismissGuard = guardGroup(id, 'TERM', EXIT_KILL_AFTER_MS)
  }

  /** Sends SIGTERM now, and SIGKILL after `killAfterMs` to the processes that are left. Only the first call counts. */
  end(killAfterMs: number): void {
    if (this.#killAt !== undefined) return
    this.#killAt = monotonicNow() + killAfterMs
    this.signal('SIGTERM')
    // A second SIGTERM could interrupt the command's clean-up.
    const dismissFirst = this.#dismissGuard
    this.#dismissGuard = guardGroup(this.id, '0', killAfterMs)
    dismissFirst()
    this.#timer = setRepeatingTimer(Math.max(1, Math.min(POLL_INTERVAL_MS, killAfterMs)), () => this.#poll())
  }

  /** Stops tracking a command that exited normally. Background processes that redirected their output keep running. */
  release(): void {
    if (this.#killAt === undefined) this.#stopTracking()
  }

  /** The time until SIGKILL, or 0 before `end` is called. */
  get leftMs(): number {
    return Math.max(0, (this.#killAt ?? 0) - monotonicNow())
  }

  /** Signals the group and returns whether it contains any process. Signal 0 only checks for existence. */
  signal(signal: NodeJS.Signals | 0): boolean {
    try {
      return process.kill(-this.id, signal)
    } catch (error) {
      return (error as NodeJS.ErrnoException).code === 'EPERM'
    }
  }

  #poll(): void {
    if (this.signal(0) && this.leftMs > 0) return
    this.signal('SIGKILL')
    this.#stopTracking()
  }

  #stopTracking(): void {
    this.#timer?.cancel()
    this.#dismissGuard()
  }
}

/** Takes a group ID, a signal, and the seconds after which the survivors are killed. */
const GUARD_SCRIPT = `cd /
kill -"$2" -"$1" || exit
left=$3
while [ "$left" -gt 0 ]; do
  sleep 1
  left=$((left - 1))
  kill -0 -"$1" || exit
done
kill -9 -"$1"`

function guardGroup(id: number, signal: 'TERM' | '0', killAfterMs: number): () => void {
  const env = { PATH: process.env.PATH ?? '/usr/bin:/bin' }
  return startExitGuard(GUARD_SCRIPT, [`${id}`, signal, `${Math.ceil(killAfterMs / 1000)}`], env)
}

/**
 * Calls `listener` once the child has exited and `outputs` have been read. The child's 'close' event does not wait for
 * pipes that the caller opened or, in Bun, for descriptors above 2.
 */
export function onClosed(
  child: ChildProcess,
  outputs: readonly Readable[],
  listener: (code: number | null, signal: NodeJS.Signals | null) => void,
): void {
  child.once('close', (code, signal) => {
    const check = (): void => {
      const open = outputs.find(output => !output.destroyed)
      if (open === undefined) listener(code, signal)
      else open.once('close', check)
    }
    check()
  })
}
