/** Shared by the checks of the earliest archives: the package under test, concurrent groups of assertions, shapes and free ports. */

import { mkdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { createServer } from 'node:net'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { inspect, isDeepStrictEqual } from 'node:util'

const [packageRoot, scratchDir] = process.argv.slice(2)
if (packageRoot === undefined || scratchDir === undefined) {
  console.error('usage: node CHECK.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR')
  process.exit(2)
}
export const root = resolve(packageRoot)
/** A new folder in the scratch directory. */
export const scratch = join(resolve(scratchDir), `${process.pid}-${Date.now()}`)
mkdirSync(scratch, { recursive: true })

/** CommonJS's `require`, as a program beside the package has it. */
const require = createRequire(join(root, 'package.json'))
/** `import 'carillon'`, or of one of its other doors, by the package's own `exports`. */
export const load = (name = 'carillon') => import(pathToFileURL(require.resolve(name)).href)

const stages = [[]]
/** A group of assertions that holds or fails as a whole; those of a stage run beside each other. */
export function group(name, check, limitMs = 900_000) {
  stages.at(-1).push({ name, check, limitMs })
}
/** The groups that follow begin when those before have ended. */
export const nextStage = () => stages.push([])

/**
 * Runs all groups, prints a line for each that fails, then how many hold, and ends the process. `nodes` are closed before: LevelDB may crash in a
 * process that ends while it writes.
 */
export async function judge({ atOnce = 6, nodes = [] } = {}) {
  const stray = []
  process.on('unhandledRejection', error => stray.push(error))
  process.on('uncaughtException', error => stray.push(error))
  const only = process.env.ONLY
  const began = performance.now()
  let [held, all] = [0, 0]
  const fail = (name, error) => console.log(`FAILED: ${name}: ${lineOf(error)}`)
  const judgeOne = async ({ name, check, limitMs }) => {
    const start = performance.now()
    all++
    try {
      await within(check(), limitMs)
      held++
    } catch (error) {
      fail(name, error)
    }
    if (process.env.TIMES)
      console.error(`${(start - began).toFixed()} to ${(performance.now() - began).toFixed()} ms: ${name}`)
  }
  for (const stage of stages) {
    const waiting = stage.filter(({ name }) => only === undefined || name.includes(only))
    const lane = async () => {
      for (let next = waiting.shift(); next !== undefined; next = waiting.shift()) await judgeOne(next)
    }
    await Promise.all(Array.from({ length: atOnce }, lane))
  }
  await Promise.allSettled(nodes.map(node => node.close({ graceMs: 0 })))
  for (const error of stray) fail('behind the back of all groups', error)
  console.log(`${held} of ${all} groups hold`)
  process.exit(held === all && stray.length === 0 ? 0 : 1)
}

function lineOf(error) {
  const text =
    error instanceof Error
      ? `${error.code === undefined ? '' : `${error.code}: `}${error.message}`
      : shown(error)
  const where = /\/([\w-]+\.mjs:\d+):\d+/.exec((error?.stack ?? '').replace(/.*kit\.mjs.*/g, ''))?.[1]
  return `${text
    .trim()
    .replace(/\s*\n\s*/g, ' ')
    .slice(0, 600)}${where === undefined ? '' : ` (${where})`}`
}

export async function within(promise, ms, what = 'it') {
  let timer
  const late = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error(`${what} did not come within ${ms} ms`)), ms)
  })
  try {
    return await Promise.race([promise, late])
  } finally {
    clearTimeout(timer)
  }
}

export const sleep = ms => new Promise(wake => setTimeout(wake, ms))

/** Said before the count: what this machine can't show. */
export const leaveOut = (what, missing) => console.log(`left out: ${what}, as ${missing} is not installed`)

/** Asks until the answer is true, and gives it. */
export async function until(ask, what = String(ask), ms = 400_000) {
  const end = Date.now() + ms
  for (;;) {
    const answer = await ask()
    if (answer) return answer
    if (Date.now() > end) throw new Error(`not within ${ms} ms: ${what}`)
    await sleep(20)
  }
}

const shown = value => inspect(value, { depth: 4, breakLength: Number.POSITIVE_INFINITY }).slice(0, 300)

/**
 * Asserts that a value has what is wanted. Objects may have more fields than that, as later versions add some; lists may not be
 * longer. A function in `wanted` is asked whether the value is right, a regular expression has to match.
 */
export function fits(value, wanted, at = 'it') {
  if (typeof wanted === 'function') {
    const answer = wanted(value, at)
    if (answer === false) throw new Error(`${at} is ${shown(value)}, and not ${wanted.label ?? wanted.name}`)
  } else if (wanted instanceof RegExp) {
    if (typeof value !== 'string' || !wanted.test(value))
      throw new Error(`${at} is ${shown(value)}, and not like ${wanted}`)
  } else if (Array.isArray(wanted)) {
    if (!Array.isArray(value)) throw new Error(`${at} is ${shown(value)}, and no list`)
    if (value.length !== wanted.length)
      throw new Error(`${at} has ${value.length} items, not ${wanted.length}: ${shown(value)}`)
    for (const [i, each] of wanted.entries()) fits(value[i], each, `${at}[${i}]`)
  } else if (typeof wanted === 'object' && wanted !== null) {
    if (typeof value !== 'object' || value === null)
      throw new Error(`${at} is ${shown(value)}, and not ${shown(wanted)}`)
    for (const [key, each] of Object.entries(wanted)) fits(value[key], each, `${at}.${key}`)
  } else if (!Object.is(value, wanted)) throw new Error(`${at} is ${shown(value)}, not ${shown(wanted)}`)
}

/** Asserts that two values are the same, through and through. */
export function same(value, wanted, at = 'it') {
  if (!isDeepStrictEqual(value, wanted)) throw new Error(`${at} is ${shown(value)}, not ${shown(wanted)}`)
}

export function ok(value, what) {
  if (!value) throw new Error(`it does not hold: ${what}`)
}

/** Asserts that it throws, or rejects, with an error that has what is wanted, and gives that error. */
export async function fails(act, wanted, at = String(act).replace(/^(async )?\(\) => /, '')) {
  let value
  try {
    value = await act()
  } catch (error) {
    fits(error, typeof wanted === 'string' ? { code: wanted } : wanted, `what ${at} throws`)
    return error
  }
  throw new Error(`${at} does not throw, but gives ${shown(value)}`)
}

const labelled = (label, test) => Object.assign(test, { label })
export const aText = labelled('a text', value => typeof value === 'string' && value !== '')
export const aNumber = labelled('a number', value => typeof value === 'number' && Number.isFinite(value))
export const aCount = labelled('a count', value => Number.isSafeInteger(value) && value >= 0)
/** Epoch ms of this century or the next. */
export const anInstant = labelled(
  'an instant in epoch ms',
  value => typeof value === 'number' && value > 1e12 && value < 7e12,
)
export const oneOf = (...values) => labelled(`one of ${values.join(', ')}`, value => values.includes(value))
export const listOf = wanted => (value, at) => {
  if (!Array.isArray(value)) return false
  for (const [i, each] of value.entries()) fits(each, wanted, `${at}[${i}]`)
  return true
}

const taken = new Set()
/** A free loopback port, one of the 900 from FIRST_PORT. Concurrent processes of one check set LANE to 1 or 2. */
export async function freePort() {
  for (;;) {
    const port =
      Number(process.env.FIRST_PORT ?? 27_000) +
      300 * Number(process.env.LANE ?? 0) +
      Math.floor(Math.random() * 300)
    if (taken.has(port)) continue
    taken.add(port)
    if (await isFree(port)) return port
  }
}
export const freeAddress = async () => `127.0.0.1:${await freePort()}`

export function isFree(port) {
  return new Promise(answer => {
    const server = createServer()
    server.once('error', () => answer(false))
    server.listen(port, '127.0.0.1', () => server.close(() => answer(true)))
  })
}
