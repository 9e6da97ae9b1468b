/**
 * Packs the package as it is published, and runs the checks of `released`, `released-2` and `released-3` on it sequentially.
 *
 *     node test/released/main.mjs [NAME...]      # only these: data for every release, released-2/data for one
 */

import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'

const CHECKS = [
  ...['types', 'testing', 'data', 'http', 'cli', 'api', 'upgrade'].map(name => `released/${name}`),
  ...['data', 'http', 'cli', 'api'].map(name => `released-2/${name}`),
  'released/schedules/data',
  ...['surface', 'data', 'upgrade'].map(name => `released-3/${name}`),
]
const project = join(import.meta.dirname, '..', '..')
const isMeant = (check, given) => given === check || given === basename(check)
const chosen = process.argv.slice(2)
const unknown = chosen.filter(given => !CHECKS.some(check => isMeant(check, given)))
if (unknown.length > 0) {
  console.error(`${unknown.join(', ')}: no such check; there are ${CHECKS.join(', ')}`)
  process.exit(2)
}

const scratch = mkdtempSync(join(tmpdir(), 'carillon-released-'))
process.on('exit', () => rmSync(scratch, { recursive: true, force: true }))
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1))

execFileSync('npm', ['pack', '--silent', '--pack-destination', scratch], { cwd: project })
const archive = readdirSync(scratch).find(name => name.endsWith('.tgz'))
execFileSync('tar', ['-xzf', join(scratch, archive), '-C', scratch])
const root = join(scratch, 'package')
symlinkSync(join(project, 'node_modules'), join(root, 'node_modules'))

const failed = CHECKS.filter(check => {
  if (chosen.length > 0 && !chosen.some(given => isMeant(check, given))) return false
  const began = performance.now()
  const { status } = spawnSync(process.execPath, [join(project, 'test', `${check}.mjs`), root, scratch], {
    stdio: 'inherit',
  })
  console.log(`${check}: ${((performance.now() - began) / 1000).toFixed(1)} s`)
  return status !== 0
})
if (failed.length > 0) console.log(`what is released does not go on working: ${failed.join(', ')}`)
process.exitCode = failed.length === 0 ? 0 : 1
