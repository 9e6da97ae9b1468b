/**
 * Starts the shell of a command, in a process group of its own and with no files but its three streams. If file descriptors,
 * processes or memory run out, it tries again for a while.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { accessSync, constants, statSync } from 'node:fs'
import { homedir, userInfo } from 'node:os'
import { resolve } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { tryAgain } from '../../lib/try-again.ts'
import { REAL_TIME } from '../system/real-time.ts'
import { plainShell } from './process-group.ts'

interface StartedShell {
  readonly child: ChildProcess
  readonly pid: number
  /** Null: the command has no input. */
  readonly stdin: Writable | null
  readonly stdout: Readable
  readonly stderr: Readable
}

/** The longest argument on Linux, bytes: MAX_ARG_STRLEN of execve(2), without the terminating zero. */
const ARGUMENT_BYTES_MAX = 128 * 1024 - 1
const LACKS = ['EMFILE', 'ENFILE', 'EAGAIN', 'ENOMEM']
const LACK_MS_MAX = 10_000
const LACK_LOOK_MS = 250

/** Rejects if the shell can't be started; with `retryable: false` if it never could. */
export async function startShell(
  shell: string,
  command: string,
  { env, cwd }: CommandEnvironment,
  options: { readonly hasInput: boolean; readonly signal: AbortSignal },
): Promise<StartedShell> {
  const begin = async (): Promise<StartedShell> => {
    checkPaths(shell, cwd)
    return start(shell, command, { env, cwd }, options.hasInput)
  }
  const mayPass = (error: unknown): boolean =>
    LACKS.includes((error as NodeJS.ErrnoException).code ?? '') && !options.signal.aborted
  try {
    return await tryAgain(REAL_TIME, begin, { pauseMs: LACK_LOOK_MS, forMs: LACK_MS_MAX, mayPass })
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    const where = cwd === undefined ? '' : ` in ${cwd}`
    const failed = new Error(`Cannot start ${shell}${where}: ${message}`, { cause: error })
    throw code === 'E2BIG' ? Object.assign(failed, { retryable: false }) : failed
  }
}

/** Checked first: for a missing program or folder spawn would name the shell that closes the files. */
function checkPaths(shell: string, cwd: string | undefined): void {
  if (cwd !== undefined) statSync(cwd)
  if (shell.includes('/')) accessSync(resolve(cwd ?? '', shell), constants.X_OK)
}

function start(
  shell: string,
  command: string,
  { env, cwd }: CommandEnvironment,
  hasInput: boolean,
): Promise<StartedShell> {
  const input = hasInput ? 'pipe' : 'ignore'
  const options = { cwd, env, detached: true }
  if (process.platform !== 'linux') {
    const child = spawn(shell, ['-c', command], { ...options, stdio: [input, 'pipe', 'pipe'] })
    return started(child, 2)
  }
  // A longer command comes through a fifth stream. The closing shell's own messages, about its locale say, are dropped; the
  // command's errors go through the fourth.
  const isLong = Buffer.byteLength(command) > ARGUMENT_BYTES_MAX
  const { file, args } = plainShell('exec 2>&3 3>&-\nexec "$@"', isLong ? [0, 1, 2, 3, 4] : [0, 1, 2, 3])
  const text = isLong ? 'eval "$(cat <&4)" 4<&-' : command
  const child = spawn(file, [...args, file, shell, '-c', text], {
    ...options,
    // Bash reads its user's start files if its input is a socket, as Node's pipes are, unless SHLVL shows that it is a
    // nested shell.
    env: { SHLVL: '1', ...env },
    stdio: [input, 'pipe', 'ignore', 'pipe', ...(isLong ? ['pipe' as const] : [])],
  })
  if (isLong) (child.stdio?.[4] as Writable | undefined)?.on('error', () => undefined).end(command)
  return started(child, 3)
}

/** A child without a process has no streams, and reports why later, by its 'error' event. */
function started(child: ChildProcess, errorStream: 2 | 3): Promise<StartedShell> {
  return new Promise((resolve, reject) => {
    child.once('error', reject)
    const { pid } = child
    if (pid === undefined) return
    const [stdin, stdout, ...others] = child.stdio
    const stderr = others[errorStream - 2] as Readable
    resolve({ child, pid, stdin, stdout: stdout!, stderr })
  })
}

// --- The environment and folder of a command. A program's own commands have those of their node. A line of a crontab
// has what cron gives it, crontab(5): the variables of its file, SHELL, HOME, LOGNAME, USER and PATH, and HOME as its
// folder. Neither gets the secrets that the node was started with.

interface CommandEnvironment {
  readonly env: Readonly<Record<string, string | undefined>>
  readonly cwd: string | undefined
}

type Variables = Readonly<Record<string, string>>

const SECRETS = ['CARILLON_SECRET', 'CARILLON_TOKEN', 'CARILLON_METRICS_TOKEN', 'CARILLON_ENCRYPTION_KEYS']
/** The folders in which cron looks for programs. */
const CRON_PATH = ['/usr/bin', '/bin']

export function nodeEnvironment(own: Variables = {}): CommandEnvironment {
  const env = { ...process.env }
  for (const name of SECRETS) delete env[name]
  return { env: { ...env, ...own }, cwd: undefined }
}

/** Commands get CARILLON_STORE, as for `pg_dump "$CARILLON_STORE"`. What they print is kept, for all who may read runs: its password is not for these. */
export function withoutStoreUrl(output: string): string {
  const url = process.env.CARILLON_STORE?.trim() ?? ''
  return /:\/\/[^/]*:.*@|password=/.test(url) ? output.replaceAll(url, '[CARILLON_STORE]') : output
}

export function cronEnvironment(shell: string, own: Variables = {}): CommandEnvironment {
  const name = accountName()
  const home = own.HOME || accountHome()
  // The folders of cron come first; programs that cron would not find are looked up in those of the node.
  const path = new Set([...CRON_PATH, ...(process.env.PATH ?? '').split(':').filter(folder => folder !== '')])
  return {
    env: { PATH: [...path].join(':'), ...own, HOME: home, SHELL: shell, LOGNAME: name, USER: name },
    cwd: home,
  }
}

/** An account may have no name: containers often run under a bare number. */
function accountName(): string {
  try {
    return userInfo().username
  } catch {
    return process.env.LOGNAME || process.env.USER || `${process.getuid?.() ?? 0}`
  }
}

/** `/` if the account's home does not exist, as login(1) does: service accounts often have none. */
function accountHome(): string {
  try {
    const home = homedir()
    return statSync(home).isDirectory() ? home : '/'
  } catch {
    return '/'
  }
}
