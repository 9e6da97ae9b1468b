/**
 * Runs application instances (instance-program.mjs) that share a database and appear to be on different machines. Tests
 * can deploy or kill them and inspect what their callers saw. Each instance connects through its own proxy, which
 * counts connections.
 */

import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { TcpProxy } from './tcp-proxy.ts'

export interface App {
  /** The scheduler to use. `none` loads only the database driver. */
  readonly library: 'carillon' | 'pg-boss' | 'graphile-worker' | 'none'
  readonly url: string
  /** Carillon's entry file. Defaults to the source. */
  readonly entry?: string | undefined
  readonly listen?: string | undefined
  /** The `mesh.schedulers` option, which released versions lack. */
  readonly schedulers?: number | undefined
  /** Whether the instances can detect each other's process exits. Defaults to false. */
  readonly isOneMachine?: boolean | undefined
  /** The load pauses while this many calls are pending, so that it cannot overwhelm a busy machine. Default: no limit. */
  readonly pendingCallsMax?: number
}

export interface Note {
  readonly kind: 'taken' | 'refused' | 'began' | 'ended'
  readonly task: string
  /** The name of the instance. */
  readonly by: string
  /** Epoch ms. */
  readonly at: number
  /** Whether the call specified a task ID. Calls also record their duration in `ms` and a rejection reason in `why`. */
  readonly isNamed?: boolean
  /** Whether this was one of the instance's first calls, which wait for startup. */
  readonly isFirst?: boolean
  readonly ms?: number
  readonly why?: string
}

const HANG_MS = 300_000
const SOURCE = join(import.meta.dirname, '../../src/index.ts')
const PROGRAM = join(import.meta.dirname, 'instance-program.mjs')
const OTHER_MACHINE = `--require ${JSON.stringify(join(import.meta.dirname, 'other-machine.cjs'))}`

/** Builds the package and returns its entry file. Running from source needs more memory and starts more slowly. */
export function builtPackage(): string {
  const root = join(import.meta.dirname, '../..')
  execFileSync(process.execPath, [join(root, 'scripts/build.ts')], { stdio: 'inherit' })
  return join(root, 'dist/index.js')
}

export class Instance {
  readonly name: string
  readonly entry: string
  readonly proxy: TcpProxy
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown>
  #log = ''

  constructor({ name, entry }: Pick<Instance, 'name' | 'entry'>, child: ChildProcess, proxy: TcpProxy) {
    this.name = name
    this.entry = entry
    this.#child = child
    this.proxy = proxy
    this.#exited = once(child, 'exit')
    child.stderr?.on('data', chunk => {
      this.#log += chunk
    })
  }

  get isAlive(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null
  }

  /**
   * Sends a command: `first` awaits two calls, `load` starts ten calls per second, and `rest` stops them. `members`
   * counts the members that store tasks. Without a command, waits for startup.
   */
  async ask(
    order?: 'first' | 'load' | 'rest' | 'members',
  ): Promise<{ readonly rssBytes: number; readonly members?: number }> {
    if (order !== undefined) this.#child.send(order, () => undefined)
    const ended = this.#exited.then(() => Promise.reject(new Error(`instance ${this.name} has ended`)))
    const [answer] = await this.#unlessHung(
      order ?? 'start',
      Promise.race([once(this.#child, 'message'), ended]),
    )
    return answer
  }

  async end(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.#child.kill(signal)
    await this.#unlessHung(signal, this.#exited)
  }

  /** Reports a hang with the instance's log, which the test's own timeout would not show. */
  #unlessHung<T>(action: string, finished: Promise<T>): Promise<T> {
    const hung = Promise.withResolvers<never>()
    const timer = setTimeout(
      () => hung.reject(new Error(`Instance ${this.name} hangs at "${action}". Its log:\n${this.#log}`)),
      HANG_MS,
    )
    return Promise.race([finished, hung.promise]).finally(() => clearTimeout(timer))
  }
}

export class Instances {
  readonly #app: App
  readonly #directory = mkdtempSync(join(tmpdir(), 'carillon-instances-'))
  readonly #file = join(this.#directory, 'notes')
  #port: number
  #count = 0
  /** All instances, including those that have exited. */
  readonly all: Instance[] = []
  /** The stderr lines of all instances. */
  readonly lines: string[] = []

  constructor(app: App) {
    this.#app = app
    this.#port = Number(new URL(app.url).port)
    writeFileSync(this.#file, '')
  }

  get living(): Instance[] {
    return this.all.filter(({ isAlive }) => isAlive)
  }

  /** The peak number of database connections of any instance. */
  get connectionsMax(): number {
    return Math.max(...this.all.map(({ proxy }) => proxy.connectionsMax))
  }

  get notes(): Note[] {
    const lines = readFileSync(this.#file, 'utf8').split('\n').slice(0, -1)
    return lines.map(line => JSON.parse(line) as Note)
  }

  /** Starts an instance and waits for its first calls to complete. */
  async start(changes: Partial<App> = {}): Promise<Instance> {
    const {
      library,
      url,
      entry = SOURCE,
      listen = 'database',
      schedulers,
      isOneMachine,
      pendingCallsMax,
    } = { ...this.#app, ...changes }
    const name = `web.${++this.#count}`
    const proxy = await TcpProxy.to(this.#port)
    const own = Object.assign(new URL(url), { port: proxy.port }).href
    const given = JSON.stringify({
      name,
      library,
      entry,
      url: own,
      listen,
      schedulers,
      pendingCallsMax,
      file: this.#file,
    })
    const child = spawn(process.execPath, [PROGRAM, given], {
      stdio: ['ignore', 'inherit', 'pipe', 'ipc'],
      env: {
        ...process.env,
        ...(isOneMachine === true ? {} : { NODE_OPTIONS: OTHER_MACHINE, CARILLON_THREAD_PRELOAD: '1' }),
      },
    })
    createInterface(child.stderr as NodeJS.ReadableStream).on('line', line =>
      this.lines.push(`${name}: ${line}`),
    )
    const instance = new Instance({ name, entry }, child, proxy)
    this.all.push(instance)
    await instance.ask().catch((error: Error) => {
      throw new Error([error.message, ...this.lines].join('\n'))
    })
    if (library !== 'none') await instance.ask('first')
    return instance
  }

  async startThree(): Promise<void> {
    // Start one instance first, because the job queues cannot create their tables concurrently.
    await this.start()
    await Promise.all([this.start(), this.start()])
  }

  async ask(order: 'load' | 'rest'): Promise<void> {
    await Promise.all(this.living.map(each => each.ask(order)))
  }

  /**
   * Performs a rolling deploy under load. With `overlapping`, each new instance serves requests before the old one is
   * stopped.
   */
  async deploy(how: 'in place' | 'overlapping', changes: Partial<App> = {}, pauseMs = 1000): Promise<void> {
    for (const old of this.living) {
      if (how === 'in place') await old.end('SIGTERM')
      await (await this.start(changes)).ask('load')
      if (how === 'overlapping') await old.end('SIGTERM')
      await sleep(pauseMs)
    }
  }

  /** Routes new database connections to another server. */
  moveTo(port: number): void {
    this.#port = port
    for (const { proxy } of this.all) proxy.target = port
  }

  /** Stops the load and waits for all acknowledged tasks to run. Returns the tasks that did not. */
  async lost(waitMs = 60_000): Promise<string[]> {
    await this.ask('rest')
    for (const until = performance.now() + waitMs; ; await sleep(100)) {
      const { notes } = this
      const ended = new Set(notes.filter(({ kind }) => kind === 'ended').map(({ task }) => task))
      const open = notes.filter(({ kind, task }) => kind === 'taken' && !ended.has(task))
      if (open.length === 0 || performance.now() > until) return open.map(({ task }) => task)
    }
  }

  /** The first attempts of tasks that started more than once. */
  get twice(): Note[] {
    const byTask = Map.groupBy(
      this.notes.filter(({ kind }) => kind === 'began'),
      ({ task }) => task,
    )
    return [...byTask.values()].flatMap(([first, second]) => (second === undefined ? [] : [first as Note]))
  }

  async stop(): Promise<void> {
    await Promise.all(this.living.map(each => each.end('SIGKILL')))
    await Promise.all(this.all.map(({ proxy }) => proxy.stop()))
    rmSync(this.#directory, { recursive: true, force: true })
  }
}
