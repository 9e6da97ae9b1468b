/**
 * Runs the compatibility checks on the packed package. README.md describes the checks.
 *
 *     node test/released/main.mjs [NAME...]
 */

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { tarball } from '../pack/project.ts'

/** The longest checks come first, so that the lanes finish together. */
const CHECKS = [
  'released-5/data',
  'released-4/data',
  'released-2/api',
  'released-5/surface',
  'released-5/upgrade',
  'released-4/upgrade',
  'released-4/rejection',
  'released/api',
  'released-3/data',
  'released/upgrade',
  'released/data',
  'released-2/data',
  'released-2/cli',
  'released/cli',
  'released-4/surface',
  'released-3/surface',
  'released-2/http',
  'released/http',
  'released/schedules/data',
  'released-5/join',
  'released/testing',
  'released/types',
]
/** The number of concurrent checks. The checks often wait for leases and timers, so this can exceed the number of cores. */
const LANES = Number(process.env.LANES ?? 3)
/**
 * Each lane has its own ports. They lie above the ports 25000 to 26999, which the archived meshes remember and dial. A node could otherwise
 * reach the mesh of another check, which has the same secret.
 */
const firstPortOf = lane => 27_000 + 900 * lane
const project = join(import.meta.dirname, '..', '..')
const isMeant = (check, given) => [check, basename(check), dirname(check)].includes(given)
const chosen = process.argv.slice(2)
const unknown = chosen.filter(given => !CHECKS.some(check => isMeant(check, given)))
if (unknown.length > 0) {
  console.error(`Unknown check: ${unknown.join(', ')}. Expected one of ${CHECKS.join(', ')}.`)
  process.exit(2)
}

if (![1, 2, 3, 4].includes(LANES)) {
  console.error(`LANES is ${process.env.LANES}. Expected a number from 1 to 4.`)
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
env.OUTPUT_CACHE = scratch
const waiting = CHECKS.filter(check => chosen.length === 0 || chosen.some(given => isMeant(check, given)))
const failed = []

async function run(check, lane) {
  const began = performance.now()
  // Node.js cannot read the CPU time of a child process, but the shell's `times` can.
  const timed = '"$@" 2>&1; status=$?; times >&2; exit $status'
  const child = spawn(
    'sh',
    ['-c', timed, 'sh', process.execPath, join(project, 'test', `${check}.mjs`), root, scratch],
    {
      stdio: ['ignore', 'pipe', 'pipe'],
      env: { ...env, FIRST_PORT: firstPortOf(lane) },
    },
  )
  createInterface({ input: child.stdout }).on('line', line => console.log(`${check}: ${line}`))
  const [times, [status]] = await Promise.all([text(child.stderr), once(child, 'exit')])
  const cpu = times
    .matchAll(/(\d+)m([\d.]+)s/g)
    .reduce((sum, [, minutes, seconds]) => sum + 60 * minutes + Number(seconds), 0)
  console.log(
    `${check}: ${((performance.now() - began) / 1000).toFixed(1)} s, ${cpu.toFixed(1)} s of CPU time`,
  )
  if (status !== 0) failed.push(check)
}

await Promise.all(
  Array.from({ length: LANES }, async (_, lane) => {
    while (waiting.length > 0) await run(waiting.shift(), lane)
  }),
)
if (failed.length > 0) console.log(`Failed compatibility checks: ${failed.join(', ')}`)
process.exitCode = failed.length === 0 ? 0 : 1
