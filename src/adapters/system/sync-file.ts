/** Syncs an open file by its descriptor. Yarn Plug'n'Play replaces FileHandle with a class whose sync methods throw. */

import { fdatasync, fsync } from 'node:fs'
import { promisify } from 'node:util'

export const syncFile: (fd: number) => Promise<void> = promisify(fsync)
export const syncFileData: (fd: number) => Promise<void> = promisify(fdatasync)
