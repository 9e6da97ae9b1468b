/**
 * Syncs an open file. The descriptor is preferred, because Yarn Plug'n'Play replaces FileHandle with a class whose sync
 * methods throw. Node's permission model supports only the methods of FileHandle.
 */

import { fdatasync, fsync } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'

export function syncFile(file: FileHandle): Promise<void> {
  return process.permission === undefined ? syncDescriptor(fsync, file) : file.sync()
}

export function syncFileData(file: FileHandle): Promise<void> {
  return process.permission === undefined ? syncDescriptor(fdatasync, file) : file.datasync()
}

/** `promisify()` would create a new function for each commit. */
function syncDescriptor(sync: typeof fsync, { fd }: FileHandle): Promise<void> {
  return new Promise((resolve, reject) => sync(fd, error => (error ? reject(error) : resolve())))
}
