/** Starts real processes with preloaded files, and checks which threads run those files. */

import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'

const INDEX = new URL('../../../src/index.ts', import.meta.url).href
const RECORD = `const { isMainThread } = process.getBuiltinModule('worker_threads')
const place = process.env.CARILLON_IS_WORKER ? 'worker' : isMainThread ? 'main' : 'engine'
process.getBuiltinModule('fs').appendFileSync('places', place + ' ')
`

/** Runs one task. Returns its result or the startup error, and the places in which the preloaded file ran. */
async function run(
  flags: string[],
  { env = {}, file = 'first file.cjs', code = '', handler = "() => 'sent'", beforeClose = '' } = {},
) {
  const cwd = mkdtempSync(join(tmpdir(), 'carillon-preloads-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  writeFileSync(join(cwd, file), RECORD + code)
  writeFileSync(join(cwd, 'mail.mjs'), "export default () => 'sent'")
  writeFileSync(
    join(cwd, 'app.mjs'),
    `import { createNode, handlerAt } from '${INDEX}'
    const file = new URL('mail.mjs', import.meta.url)
    try {
      await using node = await createNode({ dataDir: 'data', handlers: { mail: ${handler} } })
      console.log(await (await node.schedule({ name: 'mail' })).result())
      ${beforeClose}
    } catch (error) {
      console.log(error.message)
    }`,
  )
  const options = { cwd, env: { ...process.env, ...env } }
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, 'app.mjs'], options)
  return [stdout.trim(), readFileSync(join(cwd, 'places'), 'utf8').trim()]
}

const REQUIRE = ['-r', './first file.cjs']
const NODE_OPTIONS = '--use-openssl-ca --require "./first file.cjs"'
const inWorker = (run: string) => `handlerAt(file, { run: '${run}', concurrency: 1 })`

test('the engine thread skips a preloaded file, and handler workers run it', async () => {
  const processWide = ['--title', 'app', '--max-old-space-size=900', '--expose_gc']
  const expected = ['sent', 'main worker']
  expect(await run(processWide, { env: { NODE_OPTIONS }, handler: inWorker('thread') })).toEqual(expected)
  expect(await run(['--import=./first file.cjs'], { handler: inWorker('process') })).toEqual(expected)
})

test('no replacement worker starts while the node closes its data directory', async () => {
  // The shutdown must copy these payloads into LevelDB, which gives a replacement time to start.
  const beforeClose =
    "await node.schedule(Array(200).fill({ name: 'mail', payload: 'x'.repeat(200_000), after: '1h' }))"
  expect(await run(REQUIRE, { handler: inWorker('thread'), beforeClose })).toEqual(['sent', 'main worker'])
})

test('the error names a preloaded file that crashes a handler worker', async () => {
  const [message] = await run(REQUIRE, { code: "process.chdir('.')", handler: inWorker('thread') })
  expect(message).toMatch(/chdir.*-r \.\/first file\.cjs.*CARILLON_IS_WORKER/)
})

test("the engine thread runs Yarn's Plug'n'Play file, and can still sync its data directory", async () => {
  const flags = ['-r', './.pnp.cjs', '--import', "data:text/javascript,process.chdir('.')"]
  // Yarn's file handles do not implement these methods.
  const code = `const { promises } = require('node:fs')
    const { open } = promises
    promises.open = async (...args) => Object.assign(await open(...args), { sync: null, datasync: null })
    require('node:module').syncBuiltinESMExports()`
  expect(await run(flags, { file: '.pnp.cjs', code })).toEqual(['sent', 'main engine'])
})

test('the engine thread runs a loader without which it cannot load its modules', async () => {
  const code = `const { registerHooks, stripTypeScriptTypes } = require('node:module')
    registerHooks({ load(url, context, next) {
      if (!url.endsWith('.ts')) return next(url, context)
      const source = stripTypeScriptTypes(require('node:fs').readFileSync(new URL(url), 'utf8'))
      return { format: 'module', source, shortCircuit: true }
    } })`
  expect(await run(['--no-experimental-strip-types', ...REQUIRE], { code })).toEqual(['sent', 'main engine'])
})

test('the engine follows a preloaded file that shifts the clock, but not one that freezes it', async () => {
  const handler = 'run => run.scheduledAt > Date.UTC(2200)'
  const shift = 'const { now } = Date; Date.now = () => now() + 7e12'
  expect(await run(REQUIRE, { handler, code: shift })).toEqual(['true', 'main engine'])
  expect(await run(REQUIRE, { handler, code: 'Date.now = () => 9e12' })).toEqual(['false', 'main'])
})
