/** Runs one node of the example mesh as a `carillon up` child process, and forwards its output. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'

/** A line of `carillon up --json`. */
export interface LogEntry {
  readonly type: string
  readonly [field: string]: unknown
}

export interface ExampleNodeEvents {
  logged(node: ExampleNode, entry: LogEntry): void
  /** Called when the process exits unexpectedly. */
  died(node: ExampleNode, pid: number, how: string): void
  /** Called for each line that the process writes to stderr. */
  warned(node: ExampleNode, line: string): void
}

export interface ExampleNodeOptions {
  readonly number: number
  readonly address: string
  readonly peers: readonly string[]
  readonly dataDir: string
  readonly secret: string
  readonly http: string
  readonly crontabs: readonly string[]
}

const here = (path: string): string => fileURLToPath(new URL(path, import.meta.url))

export class ExampleNode {
  readonly number: number
  readonly options: ExampleNodeOptions
  readonly #events: ExampleNodeEvents
  #child: ChildProcess | undefined
  #isStopping = false

  constructor(options: ExampleNodeOptions, events: ExampleNodeEvents) {
    this.number = options.number
    this.options = options
    this.#events = events
  }

  /** The process id, or `undefined` while the node is stopped. */
  get pid(): number | undefined {
    return this.#child?.pid
  }

  start(): void {
    const { number, address, peers, dataDir, secret, http, crontabs } = this.options
    const args = ['up', '--json', '--handlers', here('handlers.ts'), '--data', dataDir, '--http', http]
    // Only one node needs to schedule the tasks.
    if (number === 1) args.push('--handlers', here('tasks.ts'))
    for (const crontab of crontabs) args.push('--crontab', crontab)
    args.push('--node-name', `node-${number}`, '--listen', address, '--expect', String(peers.length + 1))
    for (const peer of peers) args.push('--join', peer)
    const child = spawn(
      process.execPath,
      ['--import', import.meta.resolve('./with-parent.ts'), here('../src/cli/main.ts'), ...args],
      {
        env: { ...process.env, CARILLON_SECRET: secret },
        stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
        // A separate process group keeps Ctrl-C from reaching the child twice.
        detached: true,
        windowsHide: true,
      },
    )
    this.#child = child
    const { stdout, stderr, pid } = child
    if (stdout !== null)
      createInterface(stdout).on('line', line => this.#events.logged(this, JSON.parse(line) as LogEntry))
    if (stderr !== null) createInterface(stderr).on('line', line => this.#events.warned(this, line))
    child.once('close', (code, signal) => {
      this.#child = undefined
      if (!this.#isStopping) this.#events.died(this, pid ?? 0, signal ?? `exit code ${code}`)
    })
  }

  /** Stops the node gracefully, and resolves when it has exited. A second call kills the node. */
  async stop(): Promise<void> {
    const child = this.#child
    if (child === undefined) return
    const isSecond = this.#isStopping
    this.#isStopping = true
    const closed = once(child, 'close')
    if (isSecond) child.kill('SIGKILL')
    // The message fails only if the process is already exiting.
    else child.send('stop', () => undefined)
    await closed
  }
}
