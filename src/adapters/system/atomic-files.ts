/** Crash-safe, atomic writes of files that only their owner can read. */

import { randomUUID } from 'node:crypto'
import { link, open, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { CarillonError } from '../../errors.ts'
import { syncFile } from './sync-file.ts'

/** Atomically creates or replaces a file. */
export function writeAtomically(directory: string, name: string, text: string): Promise<void> {
  return write(directory, name, text, rename)
}

/** Atomically creates a file unless it exists. The first of two concurrent writers wins. */
export function writeIfAbsent(directory: string, name: string, text: string): Promise<void> {
  return write(directory, name, text, async (temporary, path) => {
    try {
      await link(temporary, path)
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      // On file systems without hard links, fall back to a rename, where the last writer wins.
      if (code !== 'EEXIST') return rename(temporary, path)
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

/** Throws INVALID if other users can access the file. The message offers `remedy` as an alternative to chmod. */
export async function assertPrivate(path: string, what: string, remedy: string): Promise<void> {
  if (process.platform === 'win32') return
  const { mode } = await stat(path)
  if ((mode & 0o077) === 0) return
  const shown = (mode & 0o777).toString(8).padStart(4, '0')
  throw new CarillonError(
    'INVALID',
    `The ${what} ${path} is accessible to other users (mode ${shown}). Run \`chmod 600 ${path}\`, or ${remedy}.`,
  )
}

/** LevelDB errors have no errno, so match the messages of glibc, musl, macOS and Windows. */
const NO_SPACE = /no space left on device|quota exceeded|not enough space on the disk/i
const NO_DESCRIPTORS = /too many open files|no file descriptors available/i

/** Converts a LevelDB or file system error to a CarillonError, based on the code or message of its innermost cause. */
export function storeError(error: unknown, what: string): CarillonError {
  let cause = error
  while (cause instanceof Error && cause.cause instanceof Error) cause = cause.cause
  const { code = '', message = String(cause) } = cause as { code?: string; message?: string }
  const text = `${what}: ${message}`
  if (code === 'ENOSPC' || code === 'EDQUOT' || NO_SPACE.test(message)) {
    return new CarillonError('STORE_FULL', text, { cause: error })
  }
  // Running out of file descriptors is temporary, so handle it like a full disk.
  if (code === 'EMFILE' || code === 'ENFILE' || NO_DESCRIPTORS.test(message)) {
    const why = `${text}. The process has reached its limit of open files and connections. Raise the limit (ulimit -n).`
    return new CarillonError('STORE_FULL', why, { cause: error })
  }
  if (code === 'LEVEL_LOCKED') return new CarillonError('STORE_LOCKED', text, { cause: error })
  if (code === 'LEVEL_CORRUPTION' || /MANIFEST-\d+: No such file/.test(message)) {
    return new CarillonError('STORE_CORRUPT', text, { cause: error })
  }
  if (code === 'LEVEL_DATABASE_NOT_OPEN' || code === 'LEVEL_ITERATOR_NOT_OPEN') {
    return new CarillonError('CLOSED', text, { cause: error })
  }
  return new CarillonError('STORE_FAILED', text, { cause: error })
}
