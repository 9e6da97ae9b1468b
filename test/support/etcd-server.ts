/**
 * A temporary etcd cluster with one or three members on free loopback ports. It needs `etcd` on the PATH (Debian's
 * `etcd-server`). Otherwise the tests are skipped locally and fail in CI.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from './free-port.ts'

const isInstalled = (process.env.PATH ?? '').split(delimiter).some(folder => existsSync(join(folder, 'etcd')))

/** Whether the etcd tests run. */
export const hasEtcd = isInstalled || process.env.CI === 'true'

export interface EtcdOptions {
  /** Default: 1. */
  readonly members?: 1 | 3
  /** Additional flags. `cert-file` also opens a TLS port. */
  readonly flags?: Readonly<Record<string, string | number>>
}

export class EtcdMember {
  readonly port: number
  readonly #flags: Readonly<Record<string, string | number>>
  #process: ChildProcess | undefined
  readonly #kill = (): void => void this.#process?.kill('SIGKILL')

  constructor(port: number, flags: Readonly<Record<string, string | number>>) {
    this.port = port
    this.#flags = flags
  }

  get isUp(): boolean {
    return this.#process !== undefined
  }

  /** Starts or restarts the member. Resolves once the cluster has a quorum. */
  async up(): Promise<void> {
    const args = Object.entries(this.#flags).map(([name, value]) => `--${name}=${value}`)
    const child = spawn('etcd', args, { stdio: ['ignore', 'ignore', 'pipe'] })
    this.#process = child
    process.once('exit', this.#kill)
    const said: string[] = []
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    createInterface(child.stderr).on('line', line => {
      if (said.push(line) > 30) said.shift()
      if (line.includes('serving client traffic')) resolve()
    })
    child.once('close', () => reject(new Error(`etcd did not start:\n${said.join('\n')}`)))
    await promise
  }

  /** Kills the member with SIGKILL. */
  async crash(): Promise<void> {
    const child = this.#process
    this.#process = undefined
    process.off('exit', this.#kill)
    if (child === undefined || child.exitCode !== null) return
    const exited = once(child, 'exit')
    child.kill('SIGKILL')
    await exited
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.#process?.kill(signal)
  }

  /** Calls etcd's JSON gateway, which Carillon itself does not use. An example path is 'kv/range'. */
  async ask<T>(path: string, request: object = {}, token?: string): Promise<T> {
    const response = await fetch(`http://127.0.0.1:${this.port}/v3/${path}`, {
      method: 'POST',
      body: JSON.stringify(request),
      headers: { connection: 'close', ...(token === undefined ? {} : { authorization: token }) },
    })
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`)
    return (await response.json()) as T
  }
}

export class EtcdServer {
  readonly members: readonly EtcdMember[]
  /** The TLS port of the first member, if it has a certificate. */
  readonly tlsPort: number
  readonly #directory: string
  #databases = 0

  private constructor(directory: string, members: readonly EtcdMember[], tlsPort: number) {
    this.#directory = directory
    this.members = members
    this.tlsPort = tlsPort
  }

  static async start({ members = 1, flags = {} }: EtcdOptions = {}): Promise<EtcdServer> {
    if (!isInstalled) throw new Error('etcd is not installed: apt-get install etcd-server')
    const directory = mkdtempSync(join(tmpdir(), 'carillon-etcd-'))
    const all: Array<{ name: string; port: number; peer: string; tlsPort: number }> = []
    for (let i = 0; i < members; i++) {
      const [port, peerPort, tlsPort] = [await freePort(), await freePort(), await freePort()]
      all.push({ name: `member-${i}`, port, peer: `http://127.0.0.1:${peerPort}`, tlsPort })
    }
    const made = all.map(({ name, port, peer, tlsPort }) => {
      const urls = `http://127.0.0.1:${port}${'cert-file' in flags ? `,https://127.0.0.1:${tlsPort}` : ''}`
      return new EtcdMember(port, {
        ...{ name, 'data-dir': join(directory, name), logger: 'zap' },
        ...{ 'listen-client-urls': urls, 'advertise-client-urls': urls },
        ...{ 'listen-peer-urls': peer, 'initial-advertise-peer-urls': peer },
        'initial-cluster': all.map(each => `${each.name}=${each.peer}`).join(),
        'initial-cluster-token': directory,
        ...flags,
      })
    })
    const server = new EtcdServer(directory, made, all[0]?.tlsPort ?? 0)
    await server.up().catch(async error => {
      await server.stop()
      throw error
    })
    return server
  }

  get first(): EtcdMember {
    return this.members[0] as EtcdMember
  }

  get port(): number {
    return this.first.port
  }

  /** Returns the URL of an unused key prefix. */
  database(members = this.members): string {
    return `etcd://${members.map(({ port }) => `127.0.0.1:${port}`).join()}/test-${++this.#databases}`
  }

  /** Waits until a leader is elected. */
  async leader(): Promise<EtcdMember> {
    type Status = { header: { member_id: string }; leader?: string }
    for (; ; await sleep(50))
      for (const member of this.members.filter(({ isUp }) => isUp)) {
        const status = await member.ask<Status>('maintenance/status').catch(() => undefined)
        if (status !== undefined && status.leader === status.header.member_id) return member
      }
  }

  async up(): Promise<void> {
    await Promise.all(this.members.filter(({ isUp }) => !isUp).map(member => member.up()))
  }

  async crash(): Promise<void> {
    await Promise.all(this.members.map(member => member.crash()))
  }

  async stop(): Promise<void> {
    await this.crash()
    rmSync(this.#directory, { recursive: true, force: true })
  }
}
