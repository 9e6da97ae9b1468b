/** Crash-safe, atomic writes of files that only their owner can read. */

import { randomUUID } from 'node:crypto'
import { existsSync, readFileSync, statfsSync } from 'node:fs'
import { link, open, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { CarillonError } from '../../errors.ts'
import { tryAgain } from '../../lib/time/try-again.ts'
import { NATIVE_TIME } from './native-time.ts'
import { syncFile } from './sync-file.ts'

/** Windows refuses a rename while another program, such as a virus scanner, has either file open. */
const RENAME_TRIES = {
  pauseMs: 50,
  forMs: 5000,
  isTransient: (error: unknown): boolean =>
    process.platform === 'win32' &&
    ['EPERM', 'EACCES', 'EBUSY'].includes((error as NodeJS.ErrnoException).code ?? ''),
}

export function renameFile(from: string, to: string): Promise<void> {
  return tryAgain(NATIVE_TIME, () => rename(from, to), RENAME_TRIES)
}

/** Atomically creates or replaces a file. */
export function writeAtomically(directory: string, name: string, text: string): Promise<void> {
  return write(directory, name, text, renameFile)
}

/** Atomically creates a file unless it exists. The first of two concurrent writers wins. */
export function writeIfAbsent(directory: string, name: string, text: string): Promise<void> {
  return write(directory, name, text, async (temporary, path) => {
    try {
      await link(temporary, path)
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      // On file systems without hard links, fall back to a rename, where the last writer wins.
      if (code !== 'EEXIST') return renameFile(temporary, path)
    }
    await rm(temporary)
  })
}

async function write(
  directory: string,
  name: string,
  text: string,
  moveIntoPlace: (temporary: string, path: string) => Promise<void>,
): Promise<void> {
  const temporary = join(directory, `${name}.${randomUUID()}.tmp`)
  try {
    await writeFile(temporary, text, { mode: 0o600, flush: true })
    await moveIntoPlace(temporary, join(directory, name))
    await syncDirectory(directory)
  } catch (error) {
    await rm(temporary, { force: true }).catch(() => {})
    throw error
  }
}

/** Syncs a directory's entries to disk. Does nothing on Windows, which does not support this. */
export async function syncDirectory(path: string): Promise<void> {
  if (process.platform === 'win32') return
  const directory = await open(path, 'r')
  await syncFile(directory).finally(() => directory.close())
}

/** Returns the file's text, or undefined if the file does not exist. */
export async function readIfExists(path: string): Promise<string | undefined> {
  try {
    return await readFile(path, 'utf8')
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes((error as NodeJS.ErrnoException).code ?? '')) return undefined
    throw error
  }
}

/**
 * Throws INVALID if other users can access the file. The message offers `remedy` as an alternative to chmod. Only warns
 * if chmod would have no effect.
 */
export async function assertPrivate(path: string, what: string, remedy: string): Promise<void> {
  if (process.platform === 'win32') return
  const { mode } = await stat(path)
  if ((mode & 0o077) === 0) return
  if (await ignoresFileModes(dirname(path)))
    return process.emitWarning(
      `The ${what} ${path} may be accessible to other users, because its file system ignores file modes. To protect the file, move the data directory to another file system.`,
      'CarillonWarning',
    )
  const shown = (mode & 0o777).toString(8).padStart(4, '0')
  throw new CarillonError(
    'INVALID',
    `The ${what} ${path} is accessible to other users (mode ${shown}). Run \`chmod 600 ${path}\`, or ${remedy}.`,
  )
}

/** True on a Windows drive in WSL, for example, where even a new private file has the mode 0777. */
export async function ignoresFileModes(directory: string): Promise<boolean> {
  const probe = join(directory, `MODE.${randomUUID()}.tmp`)
  try {
    await writeFile(probe, '', { mode: 0o600 })
    return ((await stat(probe)).mode & 0o077) !== 0
  } catch {
    return false
  } finally {
    await rm(probe, { force: true }).catch(() => {})
  }
}

/** LevelDB errors have no errno, so match the messages of glibc, musl, macOS and Windows. */
const NO_SPACE = /no space left on device|quota exceeded|not enough space on the disk/i
const NO_DESCRIPTORS = /too many open files|no file descriptors available/i

/** A failed write leaves less free space than this. LevelDB may already have deleted the file that did not fit. */
const FULL_DISK_BYTES_MAX = 32 * 1024 * 1024

/** On Windows, LevelDB reports errors in the user's language, so only the free space shows that a disk is full. */
function isFullWindowsDisk(directory: string | undefined): boolean {
  if (process.platform !== 'win32' || directory === undefined) return false
  try {
    const { bavail, blocks, bsize } = statfsSync(directory)
    return blocks > 0 && bavail * bsize < FULL_DISK_BYTES_MAX
  } catch {
    return false
  }
}

function isManifestMissing(message: string, directory: string | undefined): boolean {
  if (/MANIFEST-\d+: No such file/.test(message)) return true
  if (process.platform !== 'win32' || directory === undefined) return false
  try {
    // LevelDB also deletes a new manifest that it could not write, so only the current manifest counts.
    const current = readFileSync(join(directory, 'CURRENT'), 'utf8').trim()
    return message.includes(current) && !existsSync(join(directory, current))
  } catch {
    return false
  }
}

/**
 * Converts a LevelDB or file system error to a CarillonError, based on the code or message of its innermost cause.
 * `directory` is the location of the LevelDB database.
 */
export function storeError(error: unknown, what: string, directory?: string): CarillonError {
  let cause = error
  while (cause instanceof Error && cause.cause instanceof Error) cause = cause.cause
  const { code = '', message = String(cause) } = cause as { code?: string; message?: string }
  const text = `${what}: ${message}`
  if (
    code === 'ENOSPC' ||
    code === 'EDQUOT' ||
    NO_SPACE.test(message) ||
    (code === 'LEVEL_IO_ERROR' && isFullWindowsDisk(directory))
  ) {
    return new CarillonError('STORE_FULL', text, { cause: error })
  }
  // Running out of file descriptors is temporary, so handle it like a full disk.
  if (code === 'EMFILE' || code === 'ENFILE' || NO_DESCRIPTORS.test(message)) {
    const why = `${text}. The process has reached its limit of open files and connections. Raise the limit (ulimit -n).`
    return new CarillonError('STORE_FULL', why, { cause: error })
  }
  if (code === 'LEVEL_LOCKED') return new CarillonError('STORE_LOCKED', text, { cause: error })
  if (code === 'LEVEL_CORRUPTION' || isManifestMissing(message, directory)) {
    return new CarillonError('STORE_CORRUPT', text, { cause: error })
  }
  if (code === 'LEVEL_DATABASE_NOT_OPEN' || code === 'LEVEL_ITERATOR_NOT_OPEN') {
    return new CarillonError('CLOSED', text, { cause: error })
  }
  return new CarillonError('STORE_FAILED', text, { cause: error })
}
