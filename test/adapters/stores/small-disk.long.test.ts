/** A small disk filled by the store alone: a tmpfs, which only root can mount. Without root this test fails instead of passing unrun. */

import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { LevelStore } from '../../../src/adapters/stores/level-store.ts'
import { isCarillonError } from '../../../src/errors.ts'

const MIB = 2 ** 20
let mountPoint: string

beforeEach(() => {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) {
    throw new Error('this test mounts a 48 MB tmpfs: run it as root on Linux, or leave this file out')
  }
  mountPoint = mkdtempSync(join(tmpdir(), 'carillon-small-'))
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=48m', 'carillon-test', mountPoint])
})

afterEach(() => {
  execFileSync('umount', ['--lazy', mountPoint])
  rmSync(mountPoint, { recursive: true })
})

test.each(['same', 'next'])(
  'a store that filled its disk reopens in the %s process and reclaims space',
  async which => {
    const path = join(mountPoint, 'db')
    let store = new LevelStore(path)
    await store.open()
    let count = 0
    for (; await isWritten(store, count); count++) if (count % 50 === 0) await store.space()
    expect(count).toBeGreaterThan(300)

    if (which === 'same') await store.reopen()
    else {
      await store.close()
      store = new LevelStore(path)
      await store.open()
    }
    expect(await store.get(key(count - 1))).toEqual(blob(count - 1))
    for (let from = 0; from < count; from += 50) {
      const some = Array.from({ length: 50 }, (_, i) => ({ type: 'del' as const, key: key(from + i) }))
      await store.write(some, { sync: true })
    }
    // space() starts a compaction, unless a slow compaction ran recently.
    await expect
      .poll(async () => (await store.space()).freeBytes, { timeout: 60_000 })
      .toBeGreaterThan(40 * MIB)
    await store.close()
  },
)

async function isWritten(store: LevelStore, at: number): Promise<boolean> {
  try {
    await store.write([{ type: 'put', key: key(at), value: blob(at) }], { sync: true })
    return true
  } catch (error) {
    if (isCarillonError(error, 'STORE_FULL')) return false
    throw error
  }
}

function key(at: number): Uint8Array {
  return Uint8Array.of(1, at >> 8, at & 255)
}

/** 50 KB that don't compress, the same for the same `at`. */
function blob(at: number): Uint8Array {
  let state = at + 1
  return Uint8Array.from({ length: 50_000 }, () => {
    state = (Math.imul(state, 1103515245) + 12345) & 0x7fffffff
    return state >> 16
  })
}
