/**
 * Runs the compatibility checks on the packed package. README.md describes the checks.
 *
 *     node test/released/main.mjs [--except] [NAME...]
 */

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { tarball } from '../pack/project.ts'

/** The longest checks come first, so that the lanes finish together. */
const CHECKS = [
  '0.6.1/data',
  '0.5.0/data',
  '0.4.0/data',
  '0.6.1/surface',
  '0.6.1/upgrade',
  '0.6.1/upgrade-postgres',
  '0.3.0/data',
  '0.1.0/data',
  '0.2.0/data',
  '0.3.0/schedules/data',
  '0.6.1/join',
]
/** The number of concurrent checks. The checks often wait for leases and timers, so this can exceed the number of cores. */
const LANES = Number(process.env.LANES ?? 3)
/**
 * Each lane has its own ports. They lie above the ports 25000 to 26999, which the archived meshes remember and dial. A node could otherwise
 * reach the mesh of another check, which has the same secret.
 */
const firstPortOf = lane => 27_000 + 900 * lane
const project = join(import.meta.dirname, '..', '..')
const isMeant = (check, given) => [check, basename(check), check.split('/')[0]].includes(given)
const isInverted = process.argv[2] === '--except'
const chosen = process.argv.slice(isInverted ? 3 : 2)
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
const waiting = CHECKS.filter(
  check => chosen.length === 0 || chosen.some(given => isMeant(check, given)) !== isInverted,
)
const failed = []

async function run(check, lane) {
  const began = performance.now()
  // Node.js cannot read the CPU time of a child process, but the shell's `times` can.
  const timed = '"$@" 2>&1; status=$?; times >&2; exit $status'
  const child = spawn(
    'sh',
    ['-c', timed, 'sh', process.execPath, join(import.meta.dirname, `${check}.mjs`), root, scratch],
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
