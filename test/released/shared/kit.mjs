/** Shared by the checks: the package under test, groups of assertions, the command line, and free ports. */

import { execFile, execFileSync } from 'node:child_process'
import { mkdirSync, symlinkSync } from 'node:fs'
import { createRequire } from 'node:module'
import { createServer } from 'node:net'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { inspect, isDeepStrictEqual } from 'node:util'

const [packageRoot, scratchDir] = process.argv.slice(2).filter(word => !word.startsWith('--'))
if (scratchDir === undefined) {
  console.error('usage: node CHECK.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR')
  process.exit(2)
}
// The caller's settings must not point a check at a real node.
for (const name of Object.keys(process.env)) if (name.startsWith('CARILLON_')) delete process.env[name]

export const root = resolve(packageRoot)
export const scratch = join(resolve(scratchDir), `${process.pid}-${Date.now()}`)
mkdirSync(scratch, { recursive: true })

export const require = createRequire(join(root, 'package.json'))
export const manifest = require('./package.json')
/** Imports a module the way a program inside the package would resolve it. */
export const load = (name = 'carillon') => import(pathToFileURL(require.resolve(name)).href)
export const TOKEN = 'a-token-for-the-check'

/** Runs the command line and returns its stdout. With a URL, the command calls that node. */
export function carillon(words, url) {
  const args = [...process.execArgv, join(root, manifest.bin.carillon), ...words]
  const env = { ...process.env, ...(url && { CARILLON_URL: url, CARILLON_TOKEN: TOKEN }) }
  const options = { env, cwd: scratch, maxBuffer: 2 ** 28, timeout: 120_000 }
  return new Promise((done, fail) =>
    execFile(process.execPath, args, options, (error, stdout, stderr) =>
      error
        ? fail(new Error(`carillon ${words.join(' ')} exited with ${error.code ?? error.signal}: ${stderr}`))
        : done(stdout),
    ),
  )
}

const groups = []
export const group = (name, check) => groups.push({ name, check })

/** Runs the groups in order, prints a line for each failure and then the count, and exits. */
export async function runGroups(only = process.env.ONLY) {
  const stray = []
  process.on('unhandledRejection', error => stray.push(error))
  process.on('uncaughtException', error => stray.push(error))
  const report = (name, error) =>
    console.log(
      `FAILED: ${name}: ${String(error?.message ?? error)
        .trim()
        .replace(/\s*\n\s*/g, ' ')
        .slice(0, 2000)}`,
    )
  const chosen = groups.filter(({ name }) => !only || name.includes(only))
  let held = 0
  for (const { name, check } of chosen) {
    const start = performance.now()
    try {
      await within(check(), 600_000)
      held++
    } catch (error) {
      report(name, error)
    }
    if (process.env.TIMES) console.error(`${(performance.now() - start).toFixed()} ms: ${name}`)
  }
  for (const error of stray) report('outside any group', error)
  console.log(`${held} of ${chosen.length} groups hold`)
  process.exit(held === chosen.length && held > 0 && stray.length === 0 ? 0 : 1)
}

export const sleep = ms => new Promise(wake => setTimeout(wake, ms))

export function within(promise, ms) {
  const late = new Promise((_, fail) =>
    setTimeout(() => fail(new Error(`no end within ${ms} ms`)), ms).unref(),
  )
  return Promise.race([promise, late])
}

/** Asks until the answer is truthy, and returns it. */
export async function until(ask, what, ms = 150_000) {
  for (const end = performance.now() + ms; performance.now() < end; await sleep(50)) {
    const answer = await ask()
    if (answer) return answer
  }
  throw new Error(`not within ${ms} ms: ${what}`)
}

const shown = value => inspect(value, { depth: 3, breakLength: Number.POSITIVE_INFINITY }).slice(0, 300)

/** Asserts that a value contains `wanted`. Objects may have more fields; arrays must have the same length. */
export function fits(value, wanted, at = 'value') {
  if (typeof wanted !== 'object' || wanted === null) return same(value, wanted, at)
  if (typeof value !== 'object' || value === null)
    throw new Error(`${at} is ${shown(value)}, not ${shown(wanted)}`)
  if (Array.isArray(wanted)) same(value.length, wanted.length, `${at}.length`)
  for (const [key, each] of Object.entries(wanted)) fits(value[key], each, `${at}.${key}`)
}

export function same(value, wanted, at = 'value') {
  if (!isDeepStrictEqual(value, wanted)) throw new Error(`${at} is ${shown(value)}, not ${shown(wanted)}`)
}

export function ok(value, what) {
  if (!value) throw new Error(`it does not hold: ${what}`)
}

const taken = new Set()
/** A free loopback address with one of the 900 ports from FIRST_PORT. main.mjs explains the ranges. */
export async function freeAddress() {
  for (;;) {
    const port = Number(process.env.FIRST_PORT ?? 27_000) + Math.floor(Math.random() * 900)
    if (taken.has(port)) continue
    taken.add(port)
    const isFree = await new Promise(answer => {
      const server = createServer().once('error', () => answer(false))
      server.listen(port, '127.0.0.1', () => server.close(() => answer(true)))
    })
    if (isFree) return `127.0.0.1:${port}`
  }
}

/** Unpacks the package of the baseline release, and returns its root. */
export function unpackBaseline() {
  execFileSync('tar', ['-xzf', join(import.meta.dirname, '../0.6.1/package.tgz'), '-C', scratch])
  symlinkSync(join(root, 'node_modules'), join(scratch, 'package', 'node_modules'))
  return join(scratch, 'package')
}
