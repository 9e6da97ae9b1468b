/**
 * Runs the compatibility checks sequentially on the packed package. README.md describes the checks.
 *
 *     node test/released/main.mjs [--core] [--older-apis] [NAME...]
 */

import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { tarball } from '../pack/project.ts'

const LATEST = 'released-4'
const CHECKS = [
  ...['types', 'testing', 'data', 'http', 'cli', 'api', 'upgrade'].map(name => `released/${name}`),
  ...['data', 'http', 'cli', 'api'].map(name => `released-2/${name}`),
  'released/schedules/data',
  ...['surface', 'data', 'upgrade'].map(name => `released-3/${name}`),
  ...['surface', 'data', 'upgrade'].map(name => `${LATEST}/${name}`),
]
const project = join(import.meta.dirname, '..', '..')
const isCore = check => basename(check) === 'data' || check.startsWith(`${LATEST}/`)
const isMeant = (check, given) =>
  [check, basename(check), isCore(check) ? '--core' : '--older-apis'].includes(given)
const chosen = process.argv.slice(2)
const unknown = chosen.filter(given => !CHECKS.some(check => isMeant(check, given)))
if (unknown.length > 0) {
  console.error(
    `Unknown check: ${unknown.join(', ')}. Expected --core, --older-apis, or one of ${CHECKS.join(', ')}.`,
  )
  process.exit(2)
}

const scratch = mkdtempSync(join(tmpdir(), 'carillon-released-'))
process.on('exit', () => rmSync(scratch, { recursive: true, force: true }))
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1))

execFileSync('tar', ['-xzf', await tarball(scratch), '-C', scratch])
const root = join(scratch, 'package')
symlinkSync(join(project, 'node_modules'), join(root, 'node_modules'))

// The checks must pass with the default settings that users have.
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('CARILLON_')))
const failed = CHECKS.filter(check => {
  if (chosen.length > 0 && !chosen.some(given => isMeant(check, given))) return false
  const began = performance.now()
  const { status } = spawnSync(process.execPath, [join(project, 'test', `${check}.mjs`), root, scratch], {
    stdio: 'inherit',
    env,
  })
  console.log(`${check}: ${((performance.now() - began) / 1000).toFixed(1)} s`)
  return status !== 0
})
if (failed.length > 0) console.log(`Failed compatibility checks: ${failed.join(', ')}`)
process.exitCode = failed.length === 0 ? 0 : 1
