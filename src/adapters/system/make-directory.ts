/** Creates a data directory that only its owner can use. */

import { access, constants, mkdir, readdir, realpath } from 'node:fs/promises'
import { dirname } from 'node:path'
import { CarillonError } from '../../errors.ts'
import { storeError, syncDirectory } from './atomic-files.ts'

/** Creates the directory if it is missing, checks that it is writable, and returns its real path. */
export async function makeDirectory(path: string): Promise<string> {
  try {
    const made = await mkdirRecursive(path)
    const real = await realpath(path)
    // readdir() fails with ENOTDIR if the path is a file. mkdir() does not detect that on every platform.
    await readdir(real)
    await access(real, constants.R_OK | constants.W_OK | constants.X_OK)
    if (made !== undefined) await syncDirectory(dirname(made))
    return real
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ENOTDIR' || code === 'EEXIST') {
      throw new CarillonError(
        'INVALID',
        `The data directory ${path} is not a directory. Choose another path.`,
        { cause: error },
      )
    }
    if (code === 'EROFS') {
      const message = `The data directory ${path} is on a read-only file system (EROFS). Use a writable volume.`
      throw new CarillonError('STORE_FAILED', message, { cause: error })
    }
    if (code === 'EACCES' || code === 'EPERM') {
      const message = `No permission to read and write the data directory ${path} (${code}). It must belong to the user that runs Carillon.`
      throw new CarillonError('STORE_FAILED', message, { cause: error })
    }
    throw storeError(error, `Cannot create the data directory ${path}`)
  }
}

/**
 * Creates the directory and its missing parents, and returns the topmost directory created. Node's `recursive` option
 * loops forever where mkdir keeps returning ENOENT, as in /proc.
 */
async function mkdirRecursive(path: string): Promise<string | undefined> {
  try {
    return (await mkdirIfMissing(path)) ? path : undefined
  } catch (error) {
    const above = dirname(path)
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || above === path) throw error
    const made = (await exists(above)) ? undefined : await mkdirRecursive(above)
    return (await mkdirIfMissing(path)) ? (made ?? path) : made
  }
}

/** Creates one directory. Returns false if it already exists. */
async function mkdirIfMissing(path: string): Promise<boolean> {
  try {
    await mkdir(path, { mode: 0o700 })
    return true
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false
    throw error
  }
}

async function exists(path: string): Promise<boolean> {
  return access(path).then(
    () => true,
    () => false,
  )
}
