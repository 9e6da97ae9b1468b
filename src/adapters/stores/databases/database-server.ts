/**
 * The servers of all databases alike: when a silent one is given up, and which of its refusals end a node.
 *
 * A statement is given up only for a reason that a busy server does not give. The server is silent, as when its machine
 * halts, or it has forgotten a connection that still stands here, as a router does after a quiet hour. So when a
 * statement has had no answer for a while, the server is asked something small on another connection. If it says
 * nothing there, either, all statements are given up. If it answers, those are whose connection it does not work for.
 * A statement that is given up again soon after gets longer each time: so a very slow server, or line, gets on.
 *
 * A node that runs ends only for what proves that to go on would be wrong: corrupt data, or another node in its slot.
 * Whatever else a server, a pooler or a proxy says is waited for, whether its code is known or not. No list of what
 * passes is ever whole. A node that starts has not been served yet, so its URL may be wrong: a password, a database or
 * a right that is missing. That is said at once.
 */

import { existsSync } from 'node:fs'
import { basename, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { CarillonError, isCarillonError } from '../../../errors.ts'
import { redact } from '../../../lib/redact.ts'

/** `postgres://user@host:port/database`: a URL as messages show it, without password and parameters. */
export function databaseName(url: string): string {
  // A list of servers is no host to the parser.
  const [, before, hosts, after] =
    /^([^/]+\/\/(?:[^/?#]*@)?)((?:[\w.:[\]-]+,)+[\w.:[\]-]+)((?:[/?][^@]*)?)$/.exec(url) ?? []
  const parsed = URL.parse(hosts === undefined ? url : `${before}host${after}`)
  // A password with a slash looks like a port or a host, and a path.
  if (parsed === null || `${parsed.pathname}${parsed.hash}`.includes('@')) return 'the database'
  // A password with a question mark leaves its @ in the name of a parameter.
  if (/[?&][^=&]*@/.test(parsed.search)) return 'the database'
  const { protocol, username, pathname } = parsed
  const host = hosts ?? parsed.host
  const scheme = protocol === 'postgresql:' ? 'postgres:' : protocol
  return `${scheme}//${username === '' ? '' : `${username}@`}${host}${redact(pathname)}`
}

/**
 * How a missing driver is installed where the file at `path` finds it: beside Carillon, which may be installed for the
 * whole machine. npm has such packages in PREFIX/lib/node_modules, on Windows in PREFIX/node_modules, and no
 * package.json above.
 */
export function installCommand(name: string, path = fileURLToPath(import.meta.url)): string {
  const [, above] = /^(.*)[\\/]node_modules[\\/]carillon[\\/]/.exec(path) ?? []
  const isGlobal =
    above !== undefined &&
    (process.platform === 'win32' || basename(above) === 'lib') &&
    !existsSync(join(above, 'package.json'))
  return isGlobal ? `npm install --global ${name}` : `npm install ${name}`
}

/** A refusal that only a person changes. Thrown until the server has carried out a write. */
export class StartRefusal extends CarillonError {}

/** The server is silent: another try at once would wait as long. */
export class SilentServer extends CarillonError {}

/** Reads a second time if the connection was lost, as it may have been long ago: another may be had at once. */
export async function unlessLost<T>(read: () => Promise<T>): Promise<T> {
  try {
    return await read()
  } catch (error) {
    if (!isCarillonError(error, 'STORE_UNREACHABLE') || error instanceof SilentServer) throw error
    return read()
  }
}

/** The connections of a process to its server: all stores that it has there use the same, and the last one closes them. */
export class SharedServer<Server extends { close(): Promise<void> | void }> {
  readonly #connect: () => Promise<Server>
  #server: Promise<Server> | undefined
  #users = 0

  constructor(connect: () => Promise<Server>) {
    this.#connect = connect
  }

  /** Whoever gets it calls `release` once. */
  async use(): Promise<Server> {
    this.#users++
    this.#server ??= this.#connect()
    try {
      return await this.#server
    } catch (error) {
      if (--this.#users === 0) this.#server = undefined
      throw error
    }
  }

  async release(): Promise<void> {
    if (--this.#users > 0) return
    const server = this.#server
    this.#server = undefined
    await (await server)?.close()
  }
}

/** How often statements under way are looked at. */
const LOOK_MS = 500
/** How long a statement has no answer before the server is asked. */
const QUIET_MS = 1000
/** Between two such questions, while it takes longer. */
const AGAIN_MS = 1000
/** How long the answer may take. Lower: a slow server is taken for a silent one; higher: callers learn later of a silent one. */
const SILENT_MS = 3000
/** How long a statement has no answer before its connection counts as lost, on a server that answers others. */
const LOST_MS = 2000
/** And so much more for what it brings. */
const BYTES_PER_MS = 1000
const TIMEOUT_MS_MAX = 20_000
/** Given up again within this time, and twice that timeout: it may be slow. */
const SOON_MS = 5000

interface Statement<Connection> {
  /** Undefined: it waits for one. */
  readonly connection: () => Connection | undefined
  /** That it brings. */
  readonly bytes: number
}

interface Waiting<Connection> extends Statement<Connection> {
  readonly since: number
  readonly giveUp: (error: CarillonError) => void
}

interface SilenceParts<Connection> {
  /** Of the database, as errors show it. */
  readonly name: string
  /**
   * Resolves once the server has answered, on another connection, with those of the given ones for which it is known to work. Rejects if it
   * can't be reached, or says nothing for so long.
   */
  readonly ask: (timeoutMs: number, late: readonly Connection[]) => Promise<ReadonlySet<Connection>>
  /** Statements under way were given up: whatever connection had no answer since that instant (monotonic) may be lost as well. */
  readonly gaveUp: (since: number) => void
  /** A statement may take so much longer, where `ask` does not see all work for it. */
  readonly patienceMs?: number
}

/** Notices that nothing more will come. */
export class SilenceWatch<Connection> {
  readonly #parts: SilenceParts<Connection>
  /** In the order in which they began. */
  readonly #waiting = new Set<Waiting<Connection>>()
  #heardAt = Number.NEGATIVE_INFINITY
  #askedAt = Number.NEGATIVE_INFINITY
  readonly #silent = new GrowingTimeout(SILENT_MS)
  readonly #lost = new GrowingTimeout(LOST_MS)
  #timer: NodeJS.Timeout | undefined
  #isAsking = false

  constructor(parts: SilenceParts<Connection>) {
    this.#parts = parts
  }

  /** Settles as the answer does; rejects with STORE_UNREACHABLE once none will come. */
  answered<T>(answer: Promise<T>, statement: Statement<Connection>): Promise<T> {
    return new Promise((resolve, reject) => {
      const waiting = { ...statement, since: performance.now(), giveUp: reject }
      this.#waiting.add(waiting)
      this.#timer ??= setTimeout(() => this.#look(), LOOK_MS)
      answer.then(
        value => {
          this.#waiting.delete(waiting)
          this.#heardAt = performance.now()
          resolve(value)
        },
        error => {
          this.#waiting.delete(waiting)
          reject(error)
        },
      )
    })
  }

  /** Safe to call twice. */
  stop(): void {
    clearTimeout(this.#timer)
  }

  #look(): void {
    this.#timer = undefined
    const [oldest] = this.#waiting
    if (oldest === undefined) return
    this.#timer = setTimeout(() => this.#look(), LOOK_MS)
    const now = performance.now()
    if (!this.#isAsking && now - oldest.since >= QUIET_MS && now - this.#askedAt >= AGAIN_MS) void this.#ask()
  }

  async #ask(): Promise<void> {
    this.#isAsking = true
    const askedAt = performance.now()
    this.#askedAt = askedAt
    const late = [...this.#waiting].filter(each => this.#isLate(each, askedAt))
    const connections = late.flatMap(each => each.connection() ?? [])
    try {
      const working = await this.#parts.ask(this.#silent.next(askedAt), connections)
      this.#heardAt = performance.now()
      this.#giveUpLost(late.filter(each => !working.has(each.connection() as Connection)))
    } catch (cause) {
      // Another connection may have brought an answer meanwhile.
      if (this.#heardAt < askedAt) this.#giveUpAll(cause)
    } finally {
      this.#isAsking = false
    }
  }

  #isLate({ since, bytes, connection }: Waiting<Connection>, now: number): boolean {
    if (connection() === undefined) return false
    return now - since >= this.#lost.next(now) + bytes / BYTES_PER_MS + (this.#parts.patienceMs ?? 0)
  }

  #giveUpLost(late: readonly Waiting<Connection>[]): void {
    const lost = late.filter(each => this.#waiting.has(each))
    if (lost.length === 0) return
    this.#lost.gaveUp()
    const line = `Storage error at ${this.#parts.name}: a connection was dropped silently`
    this.#giveUp(lost, new CarillonError('STORE_UNREACHABLE', line))
  }

  #giveUpAll(cause: unknown): void {
    this.#silent.gaveUp()
    const line = `Storage error at ${this.#parts.name}: the server is not responding`
    this.#giveUp([...this.#waiting], new SilentServer('STORE_UNREACHABLE', line, { cause }))
  }

  #giveUp(all: readonly Waiting<Connection>[], error: CarillonError): void {
    let since = Number.POSITIVE_INFINITY
    for (const each of all) {
      this.#waiting.delete(each)
      since = Math.min(since, each.since)
    }
    this.#parts.gaveUp(since)
    for (const { giveUp } of all) giveUp(error)
  }
}

/** Longer each time that it was too short soon after the last time. */
export class GrowingTimeout {
  readonly #least: number
  #ms: number
  #gaveUpAt = Number.NEGATIVE_INFINITY

  constructor(least: number) {
    this.#least = least
    this.#ms = least
  }

  next(now: number): number {
    const isSoon = now - this.#gaveUpAt < 2 * this.#ms + SOON_MS
    return isSoon ? Math.min(2 * this.#ms, TIMEOUT_MS_MAX) : this.#least
  }

  gaveUp(): void {
    const now = performance.now()
    this.#ms = this.next(now)
    this.#gaveUpAt = now
  }
}
