/**
 * A file lock that is released only by its holder or when the process exits.
 *
 * LevelDB uses a per-process lock (fcntl, F_SETLK), which is lost when the process closes any descriptor of the file.
 * Opening LevelDB twice or copying the directory does that. This lock belongs to one open file instead (F_OFD_SETLK on
 * Linux, flock on macOS, LockFileEx on Windows). It also excludes other threads, other copies of this package and
 * LevelDB's own lock.
 */

import { closeSync, fstatSync, openSync, readdirSync, readFileSync, type Stats, statSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { runtimeName } from '../system/platform.ts'

export interface FileLock {
  /** Safe to call twice. */
  release(): void
}

export interface AcquiredLock extends FileLock {
  readonly method: 'native' | 'command' | 'none'
  readonly fd: number
}

interface Binding {
  /** Throws EAGAIN, or EBUSY on Windows, if the byte range is already locked. */
  tryLock(fd: number, offset: number, length: number, exclusive: boolean): void
}

type LockResult = 'locked' | 'taken' | 'unsupported'

const COMMAND_TIMEOUT_MS = 5000
/** Lock a byte far beyond the end of the file, because Windows blocks reads of locked ranges. */
const LOCKED_BYTE_OFFSET = 2 ** 30

/**
 * Locks a file, or returns undefined if any process already has the lock. Without the native addon (as on Alpine, Deno
 * and 32-bit ARM) or kernel support (gVisor), the `flock` command takes the lock. If that is missing too, the returned
 * lock has no effect (see weak-lock.ts).
 */
export function lockFile(path: string): AcquiredLock | undefined {
  const fd = openSync(path, 'r+')
  // macOS locks only whole files.
  const native = process.platform === 'darwin' ? tryLock(fd, 0, 0) : tryLock(fd, LOCKED_BYTE_OFFSET, 1)
  if (native === 'locked') return { ...lockHandle(fd), fd, method: 'native' }
  const result = native === 'unsupported' ? lockWithCommand(fd) : native
  if (result !== 'taken') return { ...lockHandle(fd), fd, method: result === 'locked' ? 'command' : 'none' }
  closeSync(fd)
  return undefined
}

/**
 * Locks an open file with the `flock` command of BusyBox or util-linux. The lock belongs to the open file, which the
 * command inherits, so the lock outlives the command.
 */
function lockWithCommand(fd: number): LockResult {
  if (process.platform !== 'linux') return 'unsupported'
  try {
    const { status, stderr } = process
      .getBuiltinModule('node:child_process')
      .spawnSync('flock', ['-n', '3'], {
        stdio: ['ignore', 'ignore', 'pipe', fd],
        timeout: COMMAND_TIMEOUT_MS,
      })
    if (status === 0) return 'locked'
    // BusyBox also exits with 1 after an error, but then prints a message.
    return status === 1 && stderr.length === 0 ? 'taken' : 'unsupported'
  } catch {
    // The runtime's permissions forbid child processes.
    return 'unsupported'
  }
}

/**
 * Replaces LevelDB's per-process lock with a per-file lock. Returns undefined if another process wins the lock in the
 * brief gap. LevelDB's lock stays if per-file locks are unsupported or do not conflict with it.
 */
export function replaceProcessLock(path: string): FileLock | undefined {
  let fd: number
  try {
    fd = openSync(path, 'r+')
  } catch {
    return { release: () => undefined }
  }
  // Keep this descriptor open, because closing any descriptor of the file releases the per-process lock.
  if (tryLock(fd, 0, 0) !== 'taken') return lockHandle(fd)
  try {
    closeSync(openSync(path, 'r'))
  } catch {
    return lockHandle(fd)
  }
  if (tryLock(fd, 0, 0) === 'locked') return lockHandle(fd)
  closeSync(fd)
  return undefined
}

/** Whether this process has the file open, in any thread, library or version of this package. */
export function isOpenInThisProcess(path: string): boolean {
  const file = tryStat(() => statSync(path))
  if (file === undefined) return false
  let open: string[]
  try {
    open = readdirSync('/dev/fd')
  } catch {
    return false
  }
  return open.some(fd => {
    // Deno's fstat knows only the descriptors that JavaScript code opened.
    const each = tryStat(() => (runtimeName() === 'Deno' ? statSync(`/dev/fd/${fd}`) : fstatSync(Number(fd))))
    return each !== undefined && each.ino === file.ino && each.dev === file.dev
  })
}

export function tryStat(stat: () => Stats): Stats | undefined {
  try {
    return stat()
  } catch {
    return undefined
  }
}

function lockHandle(fd: number): FileLock {
  let isHeld = true
  return {
    release() {
      if (isHeld) closeSync(fd)
      isHeld = false
    },
  }
}

function tryLock(fd: number, offset: number, length: number): LockResult {
  const { tryLock } = binding() ?? {}
  if (tryLock === undefined) return 'unsupported'
  try {
    tryLock(fd, offset, length, true)
    return 'locked'
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    return code === 'EAGAIN' || code === 'EBUSY' ? 'taken' : 'unsupported'
  }
}

let cachedAddon: { readonly binding: Binding | undefined } | undefined

/** Loads the native addon directly, because the package's own loader adds 20 to 40 ms to every startup. */
function binding(): Binding | undefined {
  if (cachedAddon !== undefined) return cachedAddon.binding
  // Deno lacks a libuv function that the addon calls, and the missing symbol kills the process.
  if (runtimeName() === 'Deno' || (process.platform === 'linux' && !hasGlibc())) {
    cachedAddon = { binding: undefined }
    return undefined
  }
  const require = createRequire(import.meta.url)
  try {
    const directory = dirname(require.resolve('fs-native-extensions'))
    const platform = `${process.platform}-${process.arch}`
    cachedAddon = { binding: require(join(directory, 'prebuilds', platform, 'fs-native-extensions.node')) }
  } catch {
    cachedAddon = { binding: undefined }
  }
  return cachedAddon.binding
}

/** The Linux addon requires glibc. It also loads under musl, but its first call crashes the process. */
function hasGlibc(): boolean {
  try {
    return /\/libc(\.so\.6|-2\.\d+\.so)$/m.test(readFileSync('/proc/self/maps', 'latin1'))
  } catch {
    return false
  }
}
