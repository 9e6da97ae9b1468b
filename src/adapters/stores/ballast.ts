/**
 * A file that reserves disk space and is deleted when the disk is full. LevelDB needs free space to open, and it cannot
 * clean up an interrupted compaction before that.
 */

import { randomBytes } from 'node:crypto'
import { open, rm, stat } from 'node:fs/promises'

const CHUNK_BYTES = 1024 * 1024

export class Ballast {
  readonly #path: string
  /** The last known size of the file. */
  #bytes = 0
  #filling: Promise<void> | undefined

  constructor(path: string) {
    this.#path = path
  }

  /** Creates or enlarges the file. Does not fail if there is too little space. */
  fill(bytes: number): Promise<void> {
    if (this.#bytes >= bytes) return Promise.resolve()
    this.#filling ??= this.#fill(bytes).finally(() => {
      this.#filling = undefined
    })
    return this.#filling
  }

  async release(): Promise<void> {
    await this.#filling
    await rm(this.#path, { force: true })
    this.#bytes = 0
  }

  async #fill(bytes: number): Promise<void> {
    try {
      const existing = await stat(this.#path).catch(() => undefined)
      if ((existing?.size ?? 0) < bytes) await this.#write(bytes)
      this.#bytes = bytes
    } catch {
      await rm(this.#path, { force: true }).catch(() => undefined)
      this.#bytes = 0
    }
  }

  async #write(bytes: number): Promise<void> {
    const file = await open(this.#path, 'w', 0o600)
    try {
      // Write random bytes, because zeros would reserve nothing on a compressing file system.
      const chunk = randomBytes(CHUNK_BYTES)
      for (let at = 0; at < bytes; at += CHUNK_BYTES) await file.write(chunk)
    } finally {
      await file.close()
    }
  }
}
