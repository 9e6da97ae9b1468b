/** Extracts Carillon at a given commit, for tests that compare or mix versions. */

import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '../..')

/**
 * Returns the entry file of a copy that is deleted when this process exits. The copy has its own dependencies, but
 * takes bundled ones from this checkout.
 */
export function sourceAt(commit: string): string {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-source-'))
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }))
  symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'))
  const cwd = join(folder, 'carillon')
  mkdirSync(cwd)
  const archive = join(folder, 'source.tar')
  const files = ['src', 'package.json', 'package-lock.json']
  execFileSync('git', ['archive', `--output=${archive}`, commit, ...files], { cwd: ROOT })
  execFileSync('tar', ['-xf', archive], { cwd })
  execFileSync('npm', ['ci', '--omit=dev', '--ignore-scripts', '--no-audit', '--no-fund'], { cwd })
  return join(cwd, 'src/index.ts')
}

/** Builds the package of a commit with this checkout's tools. Returns its entry file, which is deleted at exit. */
export function packageAt(commit: string): string {
  const cwd = mkdtempSync(join(tmpdir(), 'carillon-package-'))
  process.once('exit', () => rmSync(cwd, { recursive: true, force: true }))
  symlinkSync(join(ROOT, 'node_modules'), join(cwd, 'node_modules'))
  execFileSync('git', ['archive', `--output=${join(cwd, 'source.tar')}`, commit], { cwd: ROOT })
  execFileSync('tar', ['-xf', 'source.tar'], { cwd })
  execFileSync(process.execPath, ['scripts/build.ts'], { cwd })
  return join(cwd, 'dist/index.js')
}

/** Unpacks the package of version 0.6.1 into `dir`, and returns its entry file. */
export function releasedPackage(dir: string): string {
  execFileSync('tar', ['-xzf', join(ROOT, 'test/released/0.6.1/package.tgz'), '-C', dir])
  symlinkSync(join(ROOT, 'node_modules'), join(dir, 'package/node_modules'))
  return join(dir, 'package/dist/index.js')
}
