/** A small file system that a test can fill. Only root can mount one. */

import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'

export const canMount = process.platform === 'linux' && process.getuid?.() === 0

/** Returns the mount point. The file system is removed when the test has finished. */
export function mountSmallDisk(bytes: number): string {
  const mountPoint = mkdtempSync(join(tmpdir(), 'carillon-full-'))
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${bytes}`, 'carillon-test', mountPoint])
  onTestFinished(() => {
    execFileSync('umount', ['--lazy', mountPoint])
    rmSync(mountPoint, { recursive: true })
  })
  return mountPoint
}

export function resizeDisk(mountPoint: string, bytes: number): void {
  execFileSync('mount', ['-o', `remount,size=${bytes}`, mountPoint])
}
