/**
 * Instances of one app over one database, as real processes that take each other for those of other machines (instance-program.mjs): what a host does to
 * them, and what their users saw. Each reaches the database by a proxy of its own, which counts its connections.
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
  /** `none`: the driver alone. */
  readonly library: 'carillon' | 'pg-boss' | 'graphile-worker' | 'none'
  readonly url: string
  /** The file that is Carillon. Default: the source. */
  readonly entry?: string | undefined
  readonly listen?: string | undefined
  /** They see each other's processes end. Default: false. */
  readonly isOneMachine?: boolean | undefined
  /** The load pauses while this many calls are pending, so that it cannot overwhelm a busy machine. Default: no limit. */
  readonly pendingCallsMax?: number
}

export interface Note {
  readonly kind: 'taken' | 'refused' | 'began' | 'ended'
  readonly task: string
  /** The instance. */
  readonly by: string
  /** Epoch ms. */
  readonly at: number
  /** Of calls: whether it named its task, how long it took, and why it was refused. */
  readonly isNamed?: boolean
  /** One of the first calls of its instance, which wait for its start. */
  readonly isFirst?: boolean
  readonly ms?: number
  readonly why?: string
}

const HANG_MS = 300_000
const SOURCE = join(import.meta.dirname, '../../src/index.ts')
const PROGRAM = join(import.meta.dirname, 'instance-program.mjs')
const OTHER_MACHINE = `--require ${JSON.stringify(join(import.meta.dirname, 'other-machine.cjs'))}`

/** Builds the package, and returns its entry: the source takes more memory, and longer to start. */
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

  /** `first`: two calls, awaited; `load`: ten a second from now on; `rest`: no more. Without an order it waits for the start. */
  async ask(order?: 'first' | 'load' | 'rest'): Promise<{ readonly rssBytes: number }> {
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
  /** Those that have ended, too. */
  readonly all: Instance[] = []
  /** What they wrote to stderr. */
  readonly lines: string[] = []

  constructor(app: App) {
    this.#app = app
    this.#port = Number(new URL(app.url).port)
    writeFileSync(this.#file, '')
  }

  get living(): Instance[] {
    return this.all.filter(({ isAlive }) => isAlive)
  }

  /** The most that one instance had at a time. */
  get connectionsMax(): number {
    return Math.max(...this.all.map(({ proxy }) => proxy.connectionsMax))
  }

  get notes(): Note[] {
    const lines = readFileSync(this.#file, 'utf8').split('\n').slice(0, -1)
    return lines.map(line => JSON.parse(line) as Note)
  }

  /** Resolves once its first calls are answered. */
  async start(changes: Partial<App> = {}): Promise<Instance> {
    const {
      library,
      url,
      entry = SOURCE,
      listen = 'database',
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
      pendingCallsMax,
      file: this.#file,
    })
    const child = spawn(process.execPath, [PROGRAM, given], {
      stdio: ['ignore', 'inherit', 'pipe', 'ipc'],
      env: { ...process.env, ...(isOneMachine === true ? {} : { NODE_OPTIONS: OTHER_MACHINE }) },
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
    // Job queues make their tables one at a time.
    await this.start()
    await Promise.all([this.start(), this.start()])
  }

  async ask(order: 'load' | 'rest'): Promise<void> {
    await Promise.all(this.living.map(each => each.ask(order)))
  }

  /** Replaces one after the other under load. `overlapping`: the new one takes requests before the old one is told to end. */
  async deploy(how: 'in place' | 'overlapping', changes: Partial<App> = {}, pauseMs = 1000): Promise<void> {
    for (const old of this.living) {
      if (how === 'in place') await old.end('SIGTERM')
      await (await this.start(changes)).ask('load')
      if (how === 'overlapping') await old.end('SIGTERM')
      await sleep(pauseMs)
    }
  }

  /** The name of the database leads to another server from now on. */
  moveTo(port: number): void {
    this.#port = port
    for (const { proxy } of this.all) proxy.target = port
  }

  /** Ends the load, and waits until all that was acknowledged has run. Returns what has not. */
  async lost(waitMs = 60_000): Promise<string[]> {
    await this.ask('rest')
    for (const until = performance.now() + waitMs; ; await sleep(100)) {
      const { notes } = this
      const ended = new Set(notes.filter(({ kind }) => kind === 'ended').map(({ task }) => task))
      const open = notes.filter(({ kind, task }) => kind === 'taken' && !ended.has(task))
      if (open.length === 0 || performance.now() > until) return open.map(({ task }) => task)
    }
  }

  /** The first attempts of tasks that began again. */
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
