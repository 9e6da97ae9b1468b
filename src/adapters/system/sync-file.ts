/**
 * Syncs an open file. The descriptor is preferred, because Yarn Plug'n'Play replaces FileHandle with a class whose sync
 * methods throw. Node's permission model supports only the methods of FileHandle.
 */

import { fdatasync, fsync } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'
import { promisify } from 'node:util'

export function syncFile(file: FileHandle): Promise<void> {
  return process.permission === undefined ? promisify(fsync)(file.fd) : file.sync()
}

export function syncFileData(file: FileHandle): Promise<void> {
  return process.permission === undefined ? promisify(fdatasync)(file.fd) : file.datasync()
}
