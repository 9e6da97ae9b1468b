/**
 * Terminates a command's whole process group. A shell can exit on SIGTERM while its children survive and overlap with
 * the next run. The group is therefore polled until it is empty, and gets SIGKILL after a grace period. If this process
 * exits first, a detached shell finishes the job.
 *
 * If this process is killed with SIGKILL, its groups keep running.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import type { Readable } from 'node:stream'
import type { Timer } from '../../ports/clock.ts'
import { monotonicNow, setRepeatingTimer } from '../system/native-time.ts'

/**
 * How often a terminating process group is checked for survivors. The interval is short, because the system can reuse
 * the ID of an empty group.
 */
const POLL_INTERVAL_MS = 100
/** Time between SIGTERM and SIGKILL for groups that are still running when this process exits. */
const EXIT_KILL_AFTER_MS = 5000

const groups = new Set<ProcessGroup>()

export class ProcessGroup {
  readonly id: number
  #killAt: number | undefined
  #timer: Timer | undefined

  /** `id` is the PID of the group leader. */
  constructor(id: number) {
    this.id = id
    if (groups.size === 0) process.on('exit', terminateGroupsOnExit)
    groups.add(this)
  }

  /** Sends SIGTERM now, and SIGKILL after `killAfterMs` to the processes that are left. Only the first call counts. */
  end(killAfterMs: number): void {
    if (this.#killAt !== undefined) return
    this.#killAt = monotonicNow() + killAfterMs
    this.signal('SIGTERM')
    // The timer need not keep the process alive, because a detached shell takes over at exit.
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
    groups.delete(this)
    if (groups.size === 0) process.off('exit', terminateGroupsOnExit)
  }
}

/** Takes a timeout in seconds and group IDs. Polls the groups every second and kills those that outlast the timeout. */
const DELAYED_KILL_SCRIPT = `
left=$1
shift
while [ "$left" -gt 0 ]; do
  sleep 1
  left=$((left - 1))
  for group; do
    shift
    kill -0 -"$group" && set -- "$@" "$group"
  done
  [ $# -gt 0 ] || exit 0
done
for group; do kill -9 -"$group"; done`

function terminateGroupsOnExit(): void {
  for (const group of groups) group.end(EXIT_KILL_AFTER_MS)
  const left = [...groups].filter(group => group.signal(0))
  if (left.length === 0) return
  const seconds = Math.ceil(Math.max(...left.map(({ leftMs }) => leftMs)) / 1000)
  const { file, args } = shellWithoutInheritedFiles(DELAYED_KILL_SCRIPT)
  const env = { PATH: process.env.PATH ?? '/usr/bin:/bin' }
  try {
    spawn(file, [...args, file, `${seconds}`, ...left.map(({ id }) => `${id}`)], {
      cwd: '/',
      env,
      detached: true,
      stdio: 'ignore',
    }).on('error', () => undefined)
  } catch {
    // The shell could not be spawned. The groups have at least received SIGTERM.
  }
}

/** Prefer bash, because dash (Debian's `sh`) parses a two-digit file descriptor as a command and cannot close it. */
const BASH = '/bin/bash'

/**
 * Builds the command line for an internal script that first closes inherited file descriptors, except for `keepOpen`.
 * The caller may append the script's name and arguments.
 *
 * On Linux, child processes inherit LevelDB's files, which lack O_CLOEXEC, and Node cannot close them for the child. A
 * background command could otherwise keep the data volume busy or write to the database.
 */
export function shellWithoutInheritedFiles(
  script: string,
  keepOpen: readonly number[] = [0, 1, 2],
): { readonly file: string; readonly args: readonly string[] } {
  const close = `for carillon_file in /proc/self/fd/*; do
  case "\${carillon_file##*/}" in ${keepOpen.join('|')}|'*') ;; *) eval "exec \${carillon_file##*/}<&-" ;; esac
done
unset carillon_file
`
  // Without these flags, bash reads the user's startup files when stdin is a socket, as Node's pipes are.
  if (existsSync(BASH)) return { file: BASH, args: ['--norc', '-p', '-c', close + script] }
  return { file: '/bin/sh', args: ['-c', `if (exec 10<&0) 2>/dev/null; then ${close}fi\n${script}`] }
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
