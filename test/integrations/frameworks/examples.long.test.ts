/**
 * Installs the framework examples with the packed package, then builds, starts, queries, edits and stops them. The test
 * uses a copy, because other tests build in this checkout concurrently.
 */

import { execFile, spawn } from 'node:child_process'
import { cp, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, delimiter, dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { createHttpClient } from '../../../src/index.ts'
import { ROOT } from '../../architecture/source.ts'
import { tarball } from '../../pack/project.ts'
import { freePort } from '../../support/free-port.ts'
import { matrix } from '../../support/matrix.ts'

/** Maps each example to the file that contains its handler. */
const EXAMPLES = {
  nest: 'src/reminders.ts',
  express: 'app.ts',
  fastify: 'app.ts',
  next: 'node.ts',
  sveltekit: 'src/node.server.ts',
}
const MADE = ['node_modules', 'data', 'dist', 'build', '.next', '.svelte-kit']
const LOGIN = { authorization: `Basic ${btoa('admin:of this test')}` }
const JSON_BODY = { 'content-type': 'application/json' }
const PATIENT = { timeout: 240_000, interval: 200 }
const LONG_MS = 900_000

let scratch: string
let examples: string
let env: NodeJS.ProcessEnv

beforeAll(async () => {
  scratch = await mkdtemp(join(tmpdir(), 'carillon-frameworks-'))
  examples = join(scratch, 'examples', 'frameworks')
  const own =
    /^(?:npm_(?!config_)|npm_config_local_prefix$|VITEST|NODE_(?!EXTRA_CA_CERTS$)|INIT_CWD$|(?:TEST|PROD|DEV|MODE|SSR|BASE_URL)$)/
  env = {
    ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !own.test(name))),
    PATH: [join(examples, 'node_modules', '.bin'), dirname(process.execPath), process.env.PATH].join(
      delimiter,
    ),
    ...{ NEXT_TELEMETRY_DISABLED: '1', DO_NOT_TRACK: '1', XDG_CONFIG_HOME: join(scratch, 'config') },
    ...{ ADMIN_PASSWORD: 'of this test', NO_COLOR: '1', SHUTDOWN_TIMEOUT: '3600' },
  }
  const packed = await tarball()
  await cp(packed, join(scratch, basename(packed)))
  const filter = (path: string): boolean => !MADE.includes(basename(path))
  await cp(join(ROOT, 'examples', 'frameworks'), examples, { recursive: true, filter })
  await npm(examples, 'ci', '--prefer-offline', '--ignore-scripts')
}, LONG_MS)

afterAll(() => rm(scratch, { recursive: true, force: true }), LONG_MS)

test('the examples without a build step pass the type check', () => npm(examples, 'run', 'types'))

test('the plugin works below a prefix and frees its data directory, and the module takes options from providers', async () => {
  const program = `
    import { NestFactory } from '@nestjs/core'
    import carillon from 'carillon/fastify'
    import { Carillon, CarillonModule } from 'carillon/nest'
    import Fastify from 'fastify'
    await Fastify().register(carillon, { dataDir: 'data', dashboard: { authorize: true } }).ready().catch(error => console.log(error.code))
    const app = Fastify()
    app.register(async scope => scope.register(carillon, { dataDir: 'data', dashboard: { authorize: () => 'admin' } }), { prefix: '/admin' })
    const url = await app.listen({ host: '127.0.0.1', port: 0 })
    for (const payload of ['12345678901234567891', '1']) {
      const body = '{"id":"a","name":"a","after":"1h","payload":' + payload + '}'
      console.log((await fetch(url + '/admin/jobs/v1/tasks', { method: 'POST', headers: { 'content-type': 'application/json' }, body })).status)
    }
    await app.close()
    const config = { module: class Config {}, providers: [{ provide: 'dir', useValue: 'data' }], exports: ['dir'] }
    const root = CarillonModule.forRootAsync({ imports: [config], inject: ['dir'], useFactory: async dataDir => ({ dataDir }) })
    const nest = await NestFactory.createApplicationContext({ module: class App {}, imports: [root] }, { logger: ['error'] })
    console.log((await nest.get(Carillon).task('a')).payload)
    await nest.close()`
  await writeFile(join(examples, 'program.mjs'), program)
  const { stdout } = await promisify(execFile)(process.execPath, ['program.mjs'], { cwd: examples, env })
  expect(stdout).toMatch(/^INVALID\n400\n20[01]\n1\n$/)
})

test('the Nest decorator and the Fastify plugin timeout work with the real frameworks', {
  timeout: LONG_MS,
}, async () => {
  await cp(join(import.meta.dirname, 'startup-program.mjs'), join(examples, 'startup-program.mjs'))
  const { stdout } = await promisify(execFile)(process.execPath, ['startup-program.mjs'], {
    cwd: examples,
    env,
  })
  expect(stdout).toBe('ok\n')
})

describe.each(matrix(Object.entries(EXAMPLES)))('%s', { timeout: LONG_MS }, (name, handlerFile) => {
  test('runs tasks, requires a login for the dashboard, and finishes a run on SIGTERM with the dashboard open', async () => {
    const folder = join(examples, name)
    await npm(folder, 'run', 'build', '--if-present')
    await expect(rm(join(folder, 'data'), { recursive: true }), 'a build starts no node').rejects.toThrow(
      'ENOENT',
    )
    const app = await start(folder, 'start')
    expect(await app.jobs.task('daily')).toMatchObject({ state: 'scheduled' })
    expect(await app.resultFor('ann')).toBe('reminded ann')

    const status = async (path: string, init?: RequestInit) => (await app.ask(path, init)).status
    for (const path of ['/jobs', '/jobs/v1/tasks']) {
      expect(await status(path)).toBe(401)
      expect(await status(path, { headers: { authorization: `Basic ${btoa('admin:')}` } })).toBe(401)
    }
    expect(await (await app.ask('/jobs', { headers: LOGIN })).text()).toContain('data-sign-in="app"')
    const elsewhere = { method: 'DELETE', headers: { ...LOGIN, 'sec-fetch-site': 'cross-site' } }
    expect(await status('/jobs/v1/tasks/daily', elsewhere)).toBe(403)
    const later = await app.jobs.schedule({ name: 'remind', payload: { to: 'cy' }, after: '1h' })
    await app.jobs.pause(later.id)
    await app.jobs.calendars.set('closed', { hours: 'sun' })
    expect(await app.jobs.cancel(later.id)).toBe(true)

    const stream = await app.ask('/jobs/v1/events', { headers: LOGIN })
    expect(stream.headers.get('content-type')).toBe('text/event-stream')
    const streamed = stream.text()
    const id = await app.remind('bob')
    await expect.poll(app.output, PATIENT).toContain('reminding bob')
    await app.stop()
    await streamed
    const again = await start(folder, 'start')
    expect(await again.jobs.runs(id)).toMatchObject([
      { state: 'completed', attempt: 1, result: 'reminded bob' },
    ])
    expect(again.output()).not.toContain('reminding bob')
    await again.stop()
    expect(app.output() + again.output()).not.toContain('Error')
  })

  test('reloads an edited handler in development without starting a second node', async () => {
    const folder = join(examples, name)
    const app = await start(folder, 'dev')
    // A watcher can miss an edit while it restarts the process, so the test saves the file repeatedly.
    await expect.poll(() => app.resultFor('ann'), PATIENT).toBe('reminded ann')
    const path = join(folder, handlerFile)
    const edited = (await readFile(path, 'utf8')).replace('`reminded ', '`told ')
    const results = () => Promise.all(['bob', 'cy', 'di'].map(app.resultFor))
    let asked = 0
    const afterEdit = async () => {
      if (asked % 30 === 0) await writeFile(path, edited + '\n'.repeat(asked++))
      const found = await results()
      asked++
      return found
    }
    await expect.poll(afterEdit, PATIENT).toEqual(['told bob', 'told cy', 'told di'])
    // A second node would find the data directory locked.
    expect(app.output()).not.toMatch(/STORE_LOCKED|with different options|carillon: undefined/)
  })
})

/** Runs an example's script and waits until its server responds. Bypasses npm so that signals reach the process. */
async function start(folder: string, script: string) {
  const { scripts } = JSON.parse(await readFile(join(folder, 'package.json'), 'utf8'))
  const port = await freePort()
  const command = script === 'start' ? `exec env ${scripts.start}` : scripts[script]
  const child = spawn('sh', ['-c', command], {
    cwd: folder,
    env: { ...env, PORT: String(port) },
    detached: true,
  })
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', text => (output += text))
  let hasEnded = false
  const ended = new Promise(resolve => child.once('close', resolve)).then(() => (hasEnded = true))
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') console.error(output)
    if (!hasEnded) process.kill(-child.pid!, 'SIGKILL')
    await ended
  })
  const url = `http://127.0.0.1:${port}`
  const ask = (path: string, init?: RequestInit) => fetch(url + path, init)
  const jobs = createHttpClient({
    ...{ url: `${url}/jobs`, token: 'the-login-takes-its-place', timeoutMs: PATIENT.timeout },
    // Send the headers that a browser sends for the dashboard.
    fetch: (to, init) =>
      fetch(to, {
        ...init,
        headers: { ...init?.headers, ...LOGIN, origin: url, 'sec-fetch-site': 'same-origin' },
      }),
  })
  const remind = async (to: string): Promise<string> => {
    const answer = await ask('/reminders', {
      method: 'POST',
      headers: JSON_BODY,
      body: JSON.stringify({ to }),
    })
    return ((await answer.json()) as { id: string }).id
  }
  await expect.poll(async () => hasEnded || (await ask('/jobs')).status > 0, PATIENT).toBe(true)
  expect(hasEnded, output).toBe(false)
  return {
    ...{ ask, jobs, remind, output: () => output },
    resultFor: async (to: string) => (await jobs.result(await remind(to))).result,
    async stop(): Promise<void> {
      child.kill('SIGTERM')
      await expect.poll(() => hasEnded, PATIENT).toBe(true)
    },
  }
}

async function npm(cwd: string, ...args: string[]): Promise<void> {
  await promisify(execFile)('npm', args, { cwd, env }).catch(({ stdout, stderr }) => {
    throw new Error(`npm ${args.join(' ')} has failed\n${stdout}\n${stderr}`)
  })
}
