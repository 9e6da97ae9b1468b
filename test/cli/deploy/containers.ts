/**
 * Emulates containers with plain processes. Each gets the image's files, a directory as its volume, and loopback ports.
 */

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { delimiter, dirname, join } from 'node:path'
import { promisify } from 'node:util'
import type { StatusView } from '../../../src/model/task/views.ts'
import { freePort } from '../../support/free-port.ts'

export type Variables = Readonly<Record<string, string | undefined>>

/** The environment without the variables that npm and vitest set. */
export const ENV: Variables = {
  ...Object.fromEntries(
    Object.entries(process.env).filter(
      ([name]) =>
        !/^(?:npm_(?!config_)|npm_config_local_prefix$|VITEST|NODE_(?!EXTRA_CA_CERTS$)|CARILLON_)/.test(name),
    ),
  ),
  PATH: [dirname(process.execPath), process.env.PATH].join(delimiter),
  npm_config_prefer_offline: 'true',
}

/** Resolves with the output; rejects with all of it unless the exit code is 0. */
export async function run(
  cwd: string,
  [program = '', ...words]: readonly string[],
  env = ENV,
): Promise<string> {
  try {
    return (await promisify(execFile)(program, words, { cwd, env })).stdout
  } catch (error) {
    throw new Error(`${(error as Error).message}\n${(error as { stdout?: string }).stdout}`)
  }
}

export class Processes {
  readonly #groups: number[] = []

  start(cwd: string, [program = '', ...words]: readonly string[], env = ENV): Started {
    const child = spawn(program, words, { cwd, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] })
    if (child.pid !== undefined) this.#groups.push(child.pid)
    const started = { child, output: '', exit: once(child, 'exit').then(([code]) => code as number | null) }
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', text => {
        started.output += text
      })
    return started
  }

  /** Kills the processes and their descendants. */
  killAll(): void {
    for (const group of this.#groups.splice(0))
      try {
        process.kill(-group, 'SIGKILL')
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error
      }
  }
}

export interface Started {
  readonly child: ChildProcess
  readonly output: string
  readonly exit: Promise<number | null>
}

export interface Image {
  readonly folder: string
  readonly entrypoint: readonly string[]
  readonly ports: readonly number[]
  readonly env: Variables
}

export class Containers {
  readonly #image: Image
  readonly #processes: Processes
  readonly #volumes: string
  readonly #ports = new Map<string, number>()

  constructor(image: Image, processes: Processes, volumes: string) {
    this.#image = image
    this.#processes = processes
    this.#volumes = volumes
  }

  async addHosts(hosts: readonly string[]): Promise<void> {
    for (const host of hosts)
      for (const port of this.#image.ports) this.#ports.set(`${host}:${port}`, await freePort())
  }

  start(host: string, args: readonly string[], env: Variables = {}): Started {
    const words = [...this.#image.entrypoint, ...args].map(word => this.#mapped(host, word))
    return this.#processes.start(this.#image.folder, words, this.#env(host, env))
  }

  exec(host: string, words: readonly string[], env: Variables = {}): Promise<string> {
    const mapped = words.map(word => this.#mapped(host, word))
    return run(this.#image.folder, mapped, this.#env(host, env))
  }

  url(host: string, port: number): string {
    return `http://${this.#mapped(host, `${host}:${port}`)}`
  }

  async status(host: string): Promise<StatusView> {
    return JSON.parse(await this.exec(host, ['carillon', 'status', '--json'])) as StatusView
  }

  /** Maps container addresses to loopback ports, except for `--http-url`. Throws for an unknown host or port. */
  #mapped(self: string, word: string): string {
    if (word.startsWith('--http-url=')) return word
    return word.replace(/([\w.-]+):(\d{4})\b/g, (address, host: string, port: string) => {
      const mapped = this.#ports.get(`${host === '0.0.0.0' || host === '127.0.0.1' ? self : host}:${port}`)
      if (mapped === undefined) throw new Error(`nothing is at ${address}`)
      return `127.0.0.1:${mapped}`
    })
  }

  #env(host: string, more: Variables): Variables {
    const { folder, env } = this.#image
    return {
      ...{ ...ENV, ...env, ...more, HOSTNAME: host.split('.')[0] },
      PATH: env.PATH?.replace('/app', folder).replace('$PATH', ENV.PATH ?? ''),
      CARILLON_DATA: join(this.#volumes, host, env.CARILLON_DATA ?? ''),
    }
  }
}
