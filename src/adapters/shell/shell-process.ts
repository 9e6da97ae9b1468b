/**
 * Spawns a command's shell in its own process group, with only stdin, stdout and stderr open. Retries for a limited
 * time if the system runs out of file descriptors, processes or memory.
 */

import type { ChildProcess } from 'node:child_process'
import { accessSync, closeSync, constants, fchownSync, statSync } from 'node:fs'
import { resolve } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { tryAgain } from '../../lib/time/try-again.ts'
import { NATIVE_TIME } from '../system/native-time.ts'
import { type Account, spawnAs } from './account.ts'
import { shellWithoutInheritedFiles } from './inherited-files.ts'
import { openPipes } from './pipes.ts'

interface StartedShell {
  readonly child: ChildProcess
  readonly pid: number
  /** Null if the command has no input. */
  readonly stdin: Writable | null
  readonly stdout: Readable
  readonly stderr: Readable
}

interface StartOptions {
  readonly hasInput: boolean
  /** An abort before the spawn prevents the command. */
  readonly signal: AbortSignal
}

/** Linux's size limit for one argument: MAX_ARG_STRLEN in execve(2), minus the terminating zero. */
const ARGUMENT_BYTES_MAX = 128 * 1024 - 1
const RESOURCE_ERROR_CODES = ['EMFILE', 'ENFILE', 'EAGAIN', 'ENOMEM']
const SPAWN_RETRY_TIMEOUT_MS = 10_000
const SPAWN_RETRY_DELAY_MS = 250

/** Rejects if the shell cannot be started. The error has `retryable: false` if a retry cannot succeed. */
export async function startShell(
  shell: string,
  command: string,
  { env, cwd, ids }: CommandEnvironment,
  options: StartOptions,
): Promise<StartedShell> {
  const begin = async (): Promise<StartedShell> => {
    checkPaths(shell, cwd)
    return start(shell, command, { env, cwd, ids }, options)
  }
  const isTransient = (error: unknown): boolean => isResourceError(error) && !options.signal.aborted
  try {
    return await tryAgain(NATIVE_TIME, begin, {
      pauseMs: SPAWN_RETRY_DELAY_MS,
      forMs: SPAWN_RETRY_TIMEOUT_MS,
      isTransient,
    })
  } catch (error) {
    if (options.signal.aborted && error === options.signal.reason) throw error
    const { code, message } = error as NodeJS.ErrnoException
    const where = cwd === undefined ? '' : ` in ${cwd}`
    const failed = new Error(`Cannot start ${shell}${where}: ${message}`, { cause: error })
    throw code === 'E2BIG' ? Object.assign(failed, { retryable: false }) : failed
  }
}

function isResourceError(error: unknown): boolean {
  return RESOURCE_ERROR_CODES.includes((error as NodeJS.ErrnoException).code ?? '')
}

/** Checks the paths before spawning, because a spawn error would name the wrapper shell instead of the missing path. */
function checkPaths(shell: string, cwd: string | undefined): void {
  if (cwd !== undefined) statSync(cwd)
  if (shell.includes('/')) accessSync(resolve(cwd ?? '', shell), constants.X_OK)
}

async function start(
  shell: string,
  command: string,
  { env, cwd, ids }: CommandEnvironment,
  { hasInput, signal }: StartOptions,
): Promise<StartedShell> {
  const input = hasInput ? 'pipe' : 'ignore'
  const options = { cwd, env, detached: true }
  if (process.platform !== 'linux') {
    signal.throwIfAborted()
    const child = spawnAs(ids, shell, ['-c', command], { ...options, stdio: [input, 'pipe', 'pipe'] })
    return awaitSpawn(child, 2)
  }
  // A command that is too long for an argument is passed on descriptor 4. The command's stderr uses descriptor 3, so
  // that the wrapper shell's own messages, such as locale warnings, can be discarded.
  const isLong = Buffer.byteLength(command) > ARGUMENT_BYTES_MAX
  const { file, args } = shellWithoutInheritedFiles(
    'exec 2>&3 3>&-\nexec "$@"',
    isLong ? [0, 1, 2, 3, 4] : [0, 1, 2, 3],
  )
  const text = isLong ? 'eval "$(cat <&4)" 4<&-' : command
  const pipes = await openPipes(hasInput).catch((error: unknown) => {
    if (isResourceError(error)) throw error
    // Without access to /proc, the command still runs, with sockets as its streams.
    return undefined
  })
  const { stdin, stdout, stderr } = pipes ?? {}
  try {
    signal.throwIfAborted()
    // Only the owner of a pipe can open it as /dev/stdout.
    for (const pipe of [stdin, stdout, stderr]) if (ids && pipe) fchownSync(pipe.childFd, ids.uid, ids.gid)
    const child = spawnAs(ids, file, [...args, file, shell, '-c', text], {
      ...options,
      // Set SHLVL to mark a nested shell. Otherwise bash reads the user's startup files when stdin is a socket.
      env: { SHLVL: '1', ...env },
      stdio: [
        stdin?.childFd ?? input,
        stdout?.childFd ?? 'pipe',
        'ignore',
        stderr?.childFd ?? 'pipe',
        ...(isLong ? ['pipe' as const] : []),
      ],
    })
    if (isLong) (child.stdio?.[4] as Writable | undefined)?.on('error', () => undefined).end(command)
    const started = await awaitSpawn(child, 3)
    if (pipes === undefined) return started
    // A background process may hold the input open without reading it.
    child.once('exit', () => stdin?.stream.destroy())
    return {
      ...started,
      stdin: stdin?.stream ?? null,
      stdout: pipes.stdout.stream,
      stderr: pipes.stderr.stream,
    }
  } catch (error) {
    for (const pipe of [stdin, stdout, stderr]) pipe?.stream.destroy()
    throw error
  } finally {
    for (const pipe of [stdin, stdout, stderr]) if (pipe !== undefined) closeSync(pipe.childFd)
  }
}

/**
 * Resolves to the child's streams. If spawning failed, the child has no PID and its 'error' event rejects the promise.
 */
function awaitSpawn(child: ChildProcess, errorStream: 2 | 3): Promise<StartedShell> {
  return new Promise((resolve, reject) => {
    child.once('error', reject)
    const { pid } = child
    if (pid === undefined) return
    const [stdin, stdout, ...others] = child.stdio
    const stderr = others[errorStream - 2] as Readable
    resolve({ child, pid, stdin, stdout: stdout!, stderr })
  })
}

// --- Environment and working directory. Ordinary commands inherit both from the node. Crontab entries follow
// crontab(5): they run in HOME with the file's variables plus SHELL, HOME, LOGNAME, USER and PATH. Neither kind
// inherits the node's secrets.

interface CommandEnvironment {
  readonly env: Readonly<Record<string, string | undefined>>
  readonly cwd: string | undefined
  readonly ids?: Account['ids']
}

type Variables = Readonly<Record<string, string>>

const SECRET_ENV_NAMES = [
  'CARILLON_SECRET',
  'CARILLON_PREVIOUS_SECRET',
  'CARILLON_TOKEN',
  'CARILLON_METRICS_TOKEN',
  'CARILLON_ENCRYPTION_KEYS',
]
/** The folders in which cron looks for programs. */
const CRON_PATH = ['/usr/bin', '/bin']

export function nodeEnvironment(own: Variables = {}): CommandEnvironment {
  const env = { ...process.env }
  for (const name of SECRET_ENV_NAMES) delete env[name]
  return { env: { ...env, ...own }, cwd: undefined }
}

/**
 * Redacts a store URL with a password from command output, which anyone who can read runs may see. Commands inherit
 * CARILLON_STORE for uses such as `pg_dump "$CARILLON_STORE"`.
 */
export function redactStoreUrl(output: string): string {
  const url = process.env.CARILLON_STORE?.trim() ?? ''
  return /:\/\/[^/]*:.*@|password=/.test(url) ? output.replaceAll(url, '[CARILLON_STORE]') : output
}

export function cronEnvironment(shell: string, account: Account, own: Variables = {}): CommandEnvironment {
  const { name, ids } = account
  const home = own.HOME || account.home
  // Search cron's directories first, and then the node's PATH.
  const path = new Set([...CRON_PATH, ...(process.env.PATH ?? '').split(':').filter(folder => folder !== '')])
  return {
    env: { PATH: [...path].join(':'), ...own, HOME: home, SHELL: shell, LOGNAME: name, USER: name },
    cwd: home,
    ids,
  }
}
