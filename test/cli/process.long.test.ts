import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { chmod, mkdir, mkdtemp, open, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { createNode } from '../../src/index.ts'
import { unprivileged } from '../support/unprivileged.ts'

/** CLI tests that need a real process. They run concurrently because they mostly wait. */

const MAIN = join(import.meta.dirname, '..', '..', 'src', 'cli', 'main.ts')
const STACK = /\n +at |node:internal/
let folder: string
const running = new Set<Cli>()

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'carillon-cli-'))
})

afterAll(async () => {
  for (const each of running) each.process.kill('SIGKILL')
  await rm(folder, { recursive: true, force: true })
})

class Cli {
  out = ''
  err = ''
  readonly process: ChildProcess
  readonly #closed: Promise<unknown>

  constructor(
    argv: readonly string[],
    options: { env?: NodeJS.ProcessEnv; isUnprivileged?: boolean; node?: string[] } = {},
  ) {
    const { env, isUnprivileged = false, node = [] } = options
    const args = [...node, MAIN, ...argv]
    const [command, all] = isUnprivileged ? unprivileged(process.execPath, args) : [process.execPath, args]
    this.process = spawn(command, all, { cwd: folder, env: { ...process.env, NO_COLOR: '1', ...env } })
    running.add(this)
    this.process.stdout?.setEncoding('utf8').on('data', (text: string) => {
      this.out += text
    })
    this.process.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.err += text
    })
    this.#closed = once(this.process, 'close').finally(() => running.delete(this))
  }

  async says(text: string | RegExp): Promise<void> {
    await until(() => this.out, text)
  }

  async code(): Promise<number | null> {
    await this.#closed
    return this.process.exitCode
  }
}

/** Replaces expect.poll, which concurrent tests cannot share. */
async function until(read: () => string, text: string | RegExp): Promise<void> {
  const from = performance.now()
  while (typeof text === 'string' ? !read().includes(text) : !text.test(read())) {
    if (performance.now() - from > 100_000) throw new Error(`never said ${text}, but:\n${read()}`)
    await new Promise(resolve => setTimeout(resolve, 10))
  }
}

/** A file of handlers in the folder. */
async function handlers(name: string, text: string): Promise<string> {
  const path = join(folder, name)
  await writeFile(path, text)
  return path
}

const SLOW = `
import { existsSync } from 'node:fs'
export async function patient(run) {
  console.log('in handler')
  while (!existsSync(process.env.GO_ON)) await new Promise(resolve => setTimeout(resolve, 10))
  console.log('handler ended')
}
export function stubborn(run) {
  console.log('in handler')
  run.signal.addEventListener('abort', () => console.log('aborted'))
  return new Promise(() => setTimeout(() => {}, 1e9))
}
export function blocking() {
  console.log('in handler')
  const until = Date.now() + 1500
  while (Date.now() < until);
  console.log('handler ended')
}
export const tasks = [{ id: 'only', name: process.env.HANDLER }]
`

describe.concurrent('startup errors are one line without a stack trace', () => {
  const refused = async (argv: readonly string[], code: number, why: RegExp, options = {}) => {
    const cli = new Cli(argv, options)
    expect(await cli.code(), cli.err).toBe(code)
    expect(cli.err).toMatch(why)
    expect(cli.err).not.toMatch(STACK)
    expect(cli.err.trimEnd().split('\n')).toHaveLength(1)
    return cli
  }

  test('a CARILLON_STORE that is not a URL', async () => {
    await refused(['up', '--http', 'off'], 2, /not a URL/, { env: { CARILLON_STORE: 'nonsense' } })
  })

  test('a data directory in use', async () => {
    const data = join(folder, 'in-use')
    const node = await createNode({ dataDir: data })
    await refused(
      ['up', '--http', 'off', '--data', data],
      1,
      /^carillon: The data directory .* is in use by process \d+/,
    )
    await node.close()
  })

  test('a directory given as the crontab, handlers or token file', async () => {
    await refused(['up', '--crontab', folder], 2, /the crontab .* is a directory\. Pass a file/)
    await refused(['up', '--handlers', folder], 2, /the handlers file .* is a directory\. Pass a file/)
    await refused(
      ['ls', '--url', 'http://h:1', '--token-file', folder],
      2,
      /the token file .* is a directory/,
    )
  })

  test('a handlers file that never finishes loading or exports an unnamed handler', async () => {
    const never = await handlers('never.mjs', 'await new Promise(() => {})\nexport const x = () => 1\n')
    await refused(
      ['up', '--memory', '--handlers', never],
      2,
      /never\.mjs: a top-level await in the module never resolves/,
    )
    const main = await handlers('main.mjs', 'export default function hi() {}\n')
    await refused(['up', '--memory', '--handlers', main], 2, /default export of .* is a function, .* no name/)
  })

  test('an invalid flag, reported as JSON with --json', async () => {
    await refused(
      ['up', '--handler', 'x'],
      2,
      /unknown option '--handler' \(did you mean --handlers\?\); see `carillon up --help`/,
    )
    const { err } = await refused(['up', '--grace', 'soon', '--json'], 2, /grace/)
    expect(JSON.parse(err)).toMatchObject({ error: { code: 'INVALID' } })
  })

  test('no permission', async () => {
    const secret = join(folder, 'secret')
    await mkdir(secret)
    await writeFile(join(secret, 'crontab'), '* * * * * x\n')
    await chmod(secret, 0o000)
    const options = { isUnprivileged: true }
    await refused(
      ['up', '--http', 'off', '--data', join(secret, 'data')],
      1,
      /No permission to read and write the data directory/,
      options,
    )
    await refused(
      ['up', '--crontab', join(secret, 'crontab')],
      2,
      /No permission to read the crontab/,
      options,
    )
    await refused(['ls', '--data', secret], 3, /No node is running|No permission/, options)
    await chmod(secret, 0o700)
  })

  test.each([
    [
      'syntax.mjs',
      'export const a = 1\nexport function x( { return 1 }\n',
      /syntax\.mjs:2:29: SyntaxError: Unexpected number/,
    ],
    ['syntax.ts', 'export const a: number = 1\nlet 1\n', /syntax\.ts:2:\d+: SyntaxError/],
    ['enum.ts', 'export enum A { x }\n', /enum\.ts:1:8: TypeScript enum is not supported/],
    [
      'package.mjs',
      "import 'not-there-package'\n",
      /imports 'not-there-package', which was not found\. Run `npm install not-there-package`/,
    ],
    [
      'throws.mjs',
      'throw new TypeError("no\\nway")\n',
      /throws\.mjs:1:7 threw an error while loading: TypeError: no/,
    ],
    ['empty.mjs', 'export const a = 1\n', /exports no handlers/],
    [
      'util.ts',
      "import './util'\n",
      /util\.ts imports '\.\/util', which was not found\. Write '\.\/util\.ts'/,
    ],
    [
      'built.ts',
      "import './built.js'\n",
      /imports '\.\/built\.js', which was not found\. Write '\.\/built\.ts'/,
    ],
    [
      'alias.ts',
      "import '@/util'\n",
      /imports '@\/util', .*\. Node\.js ignores the path aliases in tsconfig\.json/,
    ],
    [
      'type.ts',
      "import { T } from './type.ts'\nexport type T = 1\n",
      /\. If the import is a type, write `import type`/,
    ],
  ])('an invalid handlers file, with location and cause: %s', async (name, text, why) => {
    await refused(['up', '--memory', '--http', 'off', '--handlers', await handlers(name, text)], 2, why)
  })

  test('an invalid task in the handlers file, which also releases the data directory', async () => {
    const path = await handlers(
      'badtask.mjs',
      'export function a() {}\nexport const tasks = [{ name: "a", every: "x" }]\n',
    )
    const data = join(folder, 'badtask')
    await refused(
      ['up', '--http', 'off', '--data', data, '--handlers', path],
      2,
      /Cannot schedule the tasks exported by .*badtask\.mjs: .*every/,
    )
    const node = await createNode({ dataDir: data })
    await node.close()
  })
})

describe.concurrent('signals', () => {
  const up = async (handler: string, more: readonly string[] = [], env: NodeJS.ProcessEnv = {}) => {
    // Each test has a file of its own: one is written while others are read.
    const path = await handlers(`${handler}-${Math.random()}.mjs`, SLOW)
    const data = join(folder, `signal-${handler}-${Math.random()}`)
    const cli = new Cli(['up', '--http', 'off', '--data', data, '--handlers', path, ...more], {
      env: { HANDLER: handler, ...env },
    })
    await cli.says('in handler')
    return cli
  }

  test.each(['SIGTERM', 'SIGINT'] as const)('%s lets a running handler end', async signal => {
    const goOn = join(folder, `go-on-${signal}`)
    const cli = await up('patient', [], { GO_ON: goOn })
    cli.process.kill(signal)
    await cli.says('stopping')
    await writeFile(goOn, '')
    expect(await cli.code(), cli.err).toBe(0)
    expect(cli.out).toMatch(
      /stopping: waiting up to 8s for 1 running handler; press Ctrl-C again to exit immediately/,
    )
    expect(cli.out).toMatch(/handler ended.*closed; scheduled tasks are saved/s)
    expect(cli.err).toBe('')
  })

  test('handlers are aborted after the grace period', async () => {
    const cli = await up('stubborn', ['--grace', '300ms'])
    const from = performance.now()
    cli.process.kill('SIGTERM')
    expect(await cli.code()).toBe(0)
    expect(performance.now() - from).toBeGreaterThan(290)
    expect(cli.out).toMatch(/aborted.*closed/s)
  })

  test('a second signal exits immediately, unless it is a duplicate within 100 ms', async () => {
    const cli = await up('stubborn', ['--grace', '1m'])
    cli.process.kill('SIGTERM')
    cli.process.kill('SIGTERM')
    await cli.says('stopping')
    await new Promise(resolve => setTimeout(resolve, 300))
    expect(cli.process.exitCode).toBeNull()
    cli.process.kill('SIGTERM')
    expect(await cli.code()).toBe(143)
    expect(cli.out).not.toContain('closed')
  })

  test('two different signals exit immediately, however close together', async () => {
    const cli = await up('stubborn', ['--grace', '1m'])
    cli.process.kill('SIGTERM')
    cli.process.kill('SIGINT')
    expect([130, 143]).toContain(await cli.code())
  })

  test('are delayed by a handler that blocks the event loop', async () => {
    const cli = await up('blocking')
    cli.process.kill('SIGTERM')
    expect(await cli.code()).toBe(0)
    expect(cli.out).toMatch(/handler ended.*stopping.*closed/s)
  })
})

describe.concurrent('up', () => {
  test('with --json prints an object per line', async () => {
    const path = await handlers(
      'json.mjs',
      'export const ok = () => 5\nexport const tasks = [{ id: "t", name: "ok" }]\n',
    )
    const cli = new Cli(['up', '--memory', '--http', 'off', '--handlers', path, '--json'])
    await cli.says('"type":"run"')
    cli.process.kill('SIGTERM')
    expect(await cli.code()).toBe(0)
    const lines = cli.out
      .trim()
      .split('\n')
      .map(line => JSON.parse(line) as { type: string })
    expect(lines.map(({ type }) => type)).toEqual(['started', 'run', 'stopping', 'stopped'])
    expect(lines[1]).toMatchObject({ run: { task: 't', state: 'completed', result: 5 } })
  })

  test('with --json reports its addresses and the outcome of each crontab line', async () => {
    const crontab = join(folder, 'crontab-json')
    await writeFile(crontab, '0 9 1 1 * echo report\n61 * * * * echo never\n')
    const cli = new Cli(['up', '--memory', '--http', '127.0.0.1:0', '--crontab', crontab, '--json'])
    await cli.says('"type":"started"')
    await cli.says('"type":"crontab"')
    cli.process.kill('SIGTERM')
    await cli.code()
    const lines = cli.out.trim().split('\n')
    const eventOf = (type: string) => lines.map(line => JSON.parse(line)).find(each => each.type === type)
    expect(eventOf('started')).toMatchObject({
      dataDir: null,
      address: null,
      url: expect.stringMatching(/^http:\/\/127\.0\.0\.1:\d+$/),
      pid: cli.process.pid,
    })
    expect(eventOf('crontab')).toMatchObject({
      lines: [{ line: 1, verdict: 'added', nextAt: expect.any(Number) }],
      notTaken: [{ line: 2, reason: expect.any(String) }],
      removed: [],
    })
  })

  test('with --log-format json prints only log records', async () => {
    const cli = new Cli(['up', '--memory', '--http', 'off', '--log-format', 'json'])
    await cli.says('"type":"started"')
    cli.process.kill('SIGTERM')
    await cli.code()
    const text = expect.any(String)
    for (const line of cli.out.trim().split('\n'))
      expect(JSON.parse(line)).toMatchObject({ level: text, time: text, msg: text, pid: cli.process.pid })
  })

  test('syncs tasks with its crontab, runs @reboot on each start and reloads on SIGHUP', async () => {
    const data = join(folder, 'hup')
    const crontab = join(folder, 'crontab-hup')
    const mark = join(folder, 'mark')
    await writeFile(crontab, `@reboot echo up >> ${mark}\n0 1 * * * first\n0 2 * * * second\n`)
    const argv = ['up', '--http', 'off', '--data', data, '--crontab', crontab]
    const cli = new Cli(argv)
    await cli.says('2 added, 0 changed, 0 unchanged')
    await cli.says(/ms +\$ echo up >> .* {2}completed\n/)
    await writeFile(crontab, `@reboot echo up >> ${mark}\n0 1 * * * first\n* * * * * echo third\n`)
    cli.process.kill('SIGHUP')
    await cli.says('1 added, 0 changed, 1 unchanged, 1 removed')
    await rm(crontab)
    cli.process.kill('SIGHUP')
    await until(() => cli.err, /crontab-hup were not updated: Cannot find/)
    cli.process.kill('SIGINT')
    expect(await cli.code()).toBe(0)
    const without = new Cli(argv)
    await until(() => without.err, 'were not updated')
    without.process.kill('SIGINT')
    expect(await without.code()).toBe(0)
    await writeFile(crontab, `@reboot echo up >> ${mark}\n`)
    const again = new Cli([...argv, '--quiet'])
    await until(() => readFileSync(mark, 'utf8'), 'up\nup\n')
    again.process.kill('SIGINT')
    expect(await again.code()).toBe(0)
    expect(again.out).not.toContain('completed')
    expect(again.err).toMatch(
      /`carillon import crontab .* --prune --force.*the file is empty, but an earlier import created 2 tasks/,
    )
    expect(await readFile(mark, 'utf8')).toBe('up\nup\n')
  })

  test('--crontab-here pins tasks to the machine, separately from other crontabs with the same name', async () => {
    const data = join(folder, 'here')
    const crontab = join(folder, 'crontab-here')
    await writeFile(crontab, '@reboot echo mine\n0 1 * * * first\n')
    const argv = ['up', '--http', 'off', '--data', data, '--crontab', crontab]
    const one = new Cli([...argv, '--crontab-here', 'one'])
    await one.says(/echo mine .*completed/)
    one.process.kill('SIGTERM')
    expect([await one.code(), one.err]).toEqual([0, ''])
    // A second machine uses the same file name. It runs its own @reboot line and leaves the first machine's tasks
    // unchanged.
    await writeFile(crontab, '@reboot echo yours\n')
    const two = new Cli([...argv, '--crontab-here', 'two'])
    await two.says(/echo yours .*completed/)
    two.process.kill('SIGTERM')
    expect([await two.code(), two.err]).toEqual([0, ''])
    const node = await createNode({ dataDir: data })
    const ids: string[] = []
    for await (const { id } of node.tasks()) ids.push(id)
    await node.close()
    expect(ids).toEqual([expect.stringMatching(/^crontab:crontab-here\.one:/)])
    const wrong = new Cli(['up', '--crontab-here', 'one'])
    expect([await wrong.code(), wrong.err]).toEqual([2, expect.stringContaining('requires --crontab')])
  })

  test('exits on SIGHUP if it has no crontab to reload', async () => {
    const cli = new Cli(['up', '--http', 'off', '--memory'])
    await cli.says('Ctrl-C ends it')
    cli.process.kill('SIGHUP')
    expect([await cli.code(), cli.err]).toEqual([0, ''])
    expect(cli.out).toContain('carillon: closed')
  })

  test('shuts down gracefully if --for expires before the crontab is imported', async () => {
    const crontab = join(folder, 'crontab-short')
    await writeFile(crontab, '0 1 * * * first\n')
    for (const time of ['1ms', '5ms', '20ms']) {
      const argv = ['up', '--memory', '--http', 'off', '--crontab', crontab, '--for', time]
      const cli = new Cli(argv)
      expect([await cli.code(), cli.err]).toEqual([0, ''])
      expect(cli.out).toContain('carillon: closed')
    }
  })

  test('shuts down gracefully when its output pipe closes', async () => {
    const path = await handlers(
      'pipe.mjs',
      `import { existsSync } from 'node:fs'
      import { setTimeout } from 'node:timers/promises'
      export async function patient({ signal }) {
        console.log('in handler')
        while (!existsSync('pipe-closed')) await setTimeout(10)
        process.stdout.write('This write fails.')
        await setTimeout(1000, undefined, { signal })
        process.stderr.write('handler ended')
      }
      export const tasks = [{ id: 't', name: 'patient' }]`,
    )
    const cli = new Cli(['up', '--memory', '--http', 'off', '--handlers', path])
    await cli.says('in handler')
    cli.process.stdout?.destroy()
    await writeFile(join(folder, 'pipe-closed'), '')
    expect(await cli.code()).toBe(0)
    expect(cli.err).toBe('handler ended')
  })
})

test.skipIf(process.platform !== 'linux')(
  'ENOSPC on stdout fails a command with one line but does not stop a node',
  async () => {
    const full = await open('/dev/full', 'w')
    const run = (...argv: string[]) =>
      spawnSync(process.execPath, [MAIN, ...argv], { stdio: ['ignore', full.fd, 'pipe'], encoding: 'utf8' })
    for (const argv of [['--help'], ['preview', '* * * * *', '--count', '100']]) {
      const { status, stderr } = run(...argv)
      expect(stderr).toMatch(/^carillon: Cannot write to stdout: ENOSPC.*\n$/)
      expect(status).toBe(1)
    }
    const up = run('up', '--memory', '--http', 'off', '--for', '100ms')
    expect(up.stderr).toMatch(/^carillon: Cannot write to stdout: ENOSPC.*\n$/)
    expect(up.status).toBe(0)
    await full.close()
  },
)

test('help, preview and completion load no engine, no store and no server', async () => {
  for (const argv of [['--help'], ['preview', '* * * * *'], ['completion', 'bash']]) {
    const trace = join(folder, 'trace.mjs')
    await writeFile(
      trace,
      `import { registerHooks } from 'node:module'
       registerHooks({ resolve(specifier, context, next) {
         const found = next(specifier, context)
         // How addresses and paths are written, what processes there are, and the timers may be known.
         const isSmall = /adapters.(stores.slots|system.process-identity|system.real-time|network.addresses)\\.ts/.test(found.url)
         if (!isSmall && /classic-level|libp2p|hono|engine|adapters|typebox|create-node/.test(found.url)) process.stderr.write('LOADED ' + found.url + '\\n')
         return found
       } })`,
    )
    const cli = new Cli(argv, { node: ['--import', trace] })
    expect(await cli.code()).toBe(0)
    expect(cli.err).toBe('')
    expect(cli.out).not.toBe('')
  }
})
