/**
 * A PostgreSQL database by its URL: the only file that imports `pg`, which its user installs.
 *
 * Every statement is whole in itself, without a name, and leaves nothing behind in its session: so a pooler may give each of
 * them another one (PgBouncer in transaction mode). LISTEN is the exception, and nothing relies on it.
 *
 * A process has three connections, whatever it does and however many slots it holds: one for writes, one for reads, and one for control. That one has only
 * short statements that wait for no disk and may be repeated (leases, messages, the question whether the server lives), so that no work of a store makes its
 * node look dead.
 *
 * A statement without an answer may or may not have been carried out. It is given up when the server is silent, or has forgotten its connection
 * (adapters/stores/databases/database-server.ts), and at the latest after a time that grows with what it brings.
 */

import type pg from 'pg'
import { CarillonError, type ErrorCode } from '../../../../errors.ts'
import { redact } from '../../../../lib/redact.ts'
import {
  databaseName,
  GrowingTimeout,
  installCommand,
  SilenceWatch,
  StartRefusal,
} from '../database-server.ts'
import { Connection } from './connection.ts'

export type Values = ReadonlyArray<Uint8Array | string | number | readonly string[]>
export type Row = readonly unknown[]
type Query = (text: string, values: Values) => Promise<Row[]>

/** The control connection is replaced when a question has had no answer there for so long. */
const CONTROL_MS = 1000
/** Lower: a server that is merely busy counts as away; a silent one is noticed before. */
const CONNECT_MS = 10_000
const KEEP_ALIVE_MS = 10_000
/** Longer than any small statement of ours takes on a server that is well. */
const ANSWER_MS = 20_000
/** And so much more for what a statement brings. */
const BYTES_PER_MS = 50
/** The server keeps 1,024 bytes of each statement that it tells of. */
const TEXT_SHOWN = 900

/** The sessions of this role: whether each works on a statement, on which, and for how long, ms. */
const SESSIONS = `select pid, state = 'active' and wait_event_type is distinct from 'Client', left(query, ${TEXT_SHOWN}),
    extract(epoch from clock_timestamp() - query_start) * 1000
  from pg_stat_activity where usename = session_user`
/** A statement of the same words that began this much later is another one. */
const SAME_MS = 500

/** A statement under way. */
interface Session {
  readonly client: pg.Client
  readonly text: string
  readonly since: number
}

export class Database {
  /** As errors name it: without what is secret. */
  readonly name: string
  readonly #writer: Connection<pg.Client>
  readonly #reader: Connection<pg.Client>
  readonly #control: Connection<pg.Client>
  readonly #silence: SilenceWatch<Session>
  readonly #controlTimeout = new GrowingTimeout(CONTROL_MS)
  readonly #channels = new Map<string, () => void>()
  /** Notifications are known to come. Whoever misses one says that they don't. */
  isNotifying = false
  /** Connections that had no answer since then may be lost. */
  #lostSince = Number.NEGATIVE_INFINITY
  #isServing = false
  #closed: Promise<void> | undefined

  private constructor(url: string, { Client }: Pick<typeof pg, 'Client'>) {
    this.name = databaseName(url)
    const newClient = (): pg.Client =>
      new Client({
        connectionString: url,
        fallback_application_name: 'carillon',
        connectionTimeoutMillis: CONNECT_MS,
        // Routers forget a connection that is quiet.
        keepAlive: true,
        keepAliveInitialDelayMillis: KEEP_ALIVE_MS,
      })
    this.#writer = new Connection({ newClient })
    this.#reader = new Connection({ newClient })
    this.#control = new Connection({
      newClient,
      prepare: client => this.#listenAt(client),
      ended: () => {
        this.isNotifying = false
        for (const heard of this.#channels.values()) heard()
      },
    })
    this.#silence = new SilenceWatch({
      name: this.name,
      ask: async (timeoutMs, late) => {
        try {
          const askedAt = performance.now()
          const rows = await this.#sessions(timeoutMs)
          // One that waited for its connection has hardly begun.
          return new Set(late.filter(each => askedAt - each.since < CONTROL_MS || isWorking(each, rows)))
        } catch (error) {
          if (!isAnswer(error)) throw error
          // It lives, and does not tell.
          return new Set(late)
        }
      },
      gaveUp: since => {
        this.#lostSince = Math.max(this.#lostSince, since)
      },
    })
  }

  /** Nothing is connected yet. Rejects with UNSUPPORTED where `pg` is not installed, with INVALID if the URL can't be read. */
  static async of(url: string): Promise<Database> {
    const driver = await postgresDriver('the store')
    try {
      // It reads the URL, and the files that this names.
      new driver.Client(url)
      return new Database(url, driver)
    } catch (cause) {
      const why = cause instanceof Error ? cause.message : String(cause)
      throw new CarillonError('INVALID', `store: cannot use ${databaseName(url)}: ${redact(why)}`, {
        field: 'store',
      })
    }
  }

  /** It has carried out a write of this node, so its URL is right: whatever it refuses from now on is waited for. */
  serves(): void {
    this.#isServing = true
  }

  /** Calls back at each notification of the channel, and whenever one may have been missed. Behind a pooler in transaction mode none may ever come. */
  async listen(channel: string, heard: () => void): Promise<void> {
    this.#channels.set(channel, heard)
    // After an error the next session listens.
    await this.control(`listen "${channel}"`, []).catch(() => undefined)
  }

  async unlisten(channel: string): Promise<void> {
    if (this.#channels.delete(channel)) await this.control(`unlisten "${channel}"`, []).catch(() => undefined)
  }

  /** One at a time. */
  write(text: string, values: Values): Promise<Row[]> {
    return this.#carryOut(this.#writer, bytesOf(values), query => query(text, values))
  }

  /** All in one transaction, which is rolled back where one of them gives no row. */
  async writeAll(
    statements: ReadonlyArray<{ readonly text: string; readonly values: Values }>,
  ): Promise<boolean> {
    const bytes = statements.reduce((sum, { values }) => sum + bytesOf(values), 0)
    return this.#carryOut(this.#writer, bytes, async query => {
      await query('begin', [])
      for (const { text, values } of statements) {
        if ((await query(text, values)).length > 0) continue
        await query('rollback', [])
        return false
      }
      await query('commit', [])
      return true
    })
  }

  /** One at a time, beside writes. */
  query(text: string, values: Values): Promise<Row[]> {
    return this.#carryOut(this.#reader, bytesOf(values), query => query(text, values))
  }

  /** Beside reads and writes. The statement is short, waits for no sync, and may be given up for a question to the server. */
  async control(text: string, values: Values): Promise<Row[]> {
    try {
      return await this.#carryOut(this.#control, bytesOf(values), query => query(text, values))
    } catch (error) {
      // Others may have taken the place of a connection that was lost: that must not cost a lease.
      if (reasonOf((error as Error).cause ?? error).code !== TOO_MANY_CONNECTIONS) throw error
      return this.query(text, values)
    }
  }

  /** Several statements without values, in one transaction. */
  async define(text: string): Promise<void> {
    try {
      await this.#writer.use(client => client.query(text)).answer
    } catch (error) {
      throw this.#errorOf(error)
    }
  }

  /** Waits for statements under way. Safe to call twice. */
  close(): Promise<void> {
    const all = [this.#writer, this.#reader, this.#control]
    this.#closed ??= Promise.all(all.map(each => each.close())).then(() => this.#silence.stop())
    return this.#closed
  }

  async #carryOut<T>(
    connection: Connection<pg.Client>,
    bytes: number,
    work: (query: Query) => Promise<T>,
  ): Promise<T> {
    if (this.#closed !== undefined)
      throw new CarillonError('CLOSED', `The connection to ${this.name} is closed.`)
    // It may be lost with others.
    if (!connection.isBusy && connection.heardAt < this.#lostSince) connection.drop()
    let session: Session | undefined
    const query_timeout = ANSWER_MS + Math.ceil(bytes / BYTES_PER_MS)
    const { answer, giveUp } = connection.use(client =>
      work(async (text, values) => {
        session = { client, text, since: performance.now() }
        const config = { text, values: [...values], rowMode: 'array', query_timeout }
        return (await client.query(config as pg.QueryArrayConfig)).rows
      }),
    )
    try {
      return await this.#silence.answered(answer, { connection: () => session, bytes })
    } catch (error) {
      giveUp()
      throw this.#errorOf(error)
    }
  }

  /** Rejects if the server says nothing for so long, on the control connection and on another one in its place. */
  async #sessions(timeoutMs: number): Promise<readonly Row[]> {
    const control = this.#control
    const askedAt = performance.now()
    const patienceMs = this.#controlTimeout.next(askedAt)
    const ask = () => control.use(client => client.query<unknown[]>({ text: SESSIONS, rowMode: 'array' }))
    let asked = ask()
    let isReplaced = false
    const { promise: tooLong, reject } = Promise.withResolvers<never>()
    const timers = [
      afterInput(patienceMs, () => {
        isReplaced = control.heardAt < askedAt
        if (isReplaced) control.drop()
      }),
      afterInput(patienceMs + timeoutMs - CONTROL_MS, () =>
        reject(new Error(`no answer within ${timeoutMs} ms`)),
      ),
    ]
    try {
      const { rows } = await Promise.race([asked.answer, tooLong]).catch((error: unknown) => {
        if (isAnswer(error)) throw error
        asked.giveUp()
        asked = ask()
        return Promise.race([asked.answer, tooLong])
      })
      if (isReplaced) {
        // The server lives: that connection was slow, or it was lost, and others with it.
        this.#controlTimeout.gaveUp()
        this.#lostSince = Math.max(this.#lostSince, askedAt)
      }
      return rows
    } finally {
      for (const cancel of timers) cancel()
      asked.giveUp()
    }
  }

  async #listenAt(client: pg.Client): Promise<void> {
    client.on('notification', ({ channel }) => {
      // During a statement a pooler passes on what comes to the session that it has lent by chance.
      this.isNotifying ||= !this.#control.isBusy
      this.#channels.get(channel)?.()
    })
    for (const channel of this.#channels.keys())
      await client.query(`listen "${channel}"`).catch((error: unknown) => {
        if (!isAnswer(error)) throw error
      })
  }

  #errorOf(error: unknown): CarillonError {
    return databaseError(error, this.name, this.#isServing)
  }
}

/** A timer that lets answers come first which arrived while this thread was busy. Returns what cancels it. */
function afterInput(ms: number, act: () => void): () => void {
  let next: NodeJS.Immediate | undefined
  const timer = setTimeout(() => {
    next = setImmediate(act)
  }, ms)
  return () => {
    clearTimeout(timer)
    clearImmediate(next)
  }
}

/** By the process that serves it; behind a pooler, which gives another number, by the words. */
function isWorking({ client, text, since }: Session, rows: readonly Row[]): boolean {
  const { processID } = client as unknown as { readonly processID?: number | null }
  const own = rows.find(([pid]) => pid === processID)
  if (own !== undefined) return own[1] === true
  const ms = performance.now() - since
  return rows.some(
    ([, isActive, query, workedMs]) =>
      isActive === true && query === text.slice(0, TEXT_SHOWN) && Number(workedMs) > ms - SAME_MS,
  )
}

function bytesOf(values: Values): number {
  let bytes = 0
  for (const value of values) if (typeof value === 'object') bytes += value.length
  return bytes
}

const BYTEA_OID = 17
const HEADER_BYTES = 20

/**
 * A value for a parameter of type `bytea[]`, in its binary form: the driver writes a list as text, which is twice as long and
 * takes both sides more time.
 */
export function byteaArray(items: readonly Uint8Array[]): Buffer {
  let bytes = HEADER_BYTES
  for (const item of items) bytes += 4 + item.length
  const out = Buffer.allocUnsafe(bytes)
  // One dimension, no nulls; its length, and the number of its first item.
  const header = [items.length === 0 ? 0 : 1, 0, BYTEA_OID, items.length, 1]
  for (const [i, word] of header.entries()) out.writeInt32BE(word, 4 * i)
  if (items.length === 0) return out.subarray(0, 12)
  let at = HEADER_BYTES
  for (const item of items) {
    out.writeInt32BE(item.length, at)
    out.set(item, at + 4)
    at += 4 + item.length
  }
  return out
}

/** data_corrupted, index_corrupted */
const CORRUPT = new Set(['XX001', 'XX002'])
const DISK_FULL = '53100'
const TOO_MANY_CONNECTIONS = '53300'
const NO_SPACE = /no space left on device|disk quota exceeded/i

/** Refusals that end a start, as they won't pass, by the beginning of their code. */
const SETTINGS: ReadonlyArray<readonly [prefix: string, code: ErrorCode]> = [
  ['28', 'STORE_UNREACHABLE'], // no login
  ['3D', 'STORE_FAILED'], // no such database
  ['3F', 'STORE_FAILED'], // no such schema
  ['42', 'STORE_FAILED'], // no right, no such table
  ['0A', 'STORE_FAILED'], // what this server can't do
]
/** Poolers have one code for all that they say, and the driver has none. */
const SETTINGS_TEXT =
  /authentication failed|no such (?:database|user)|(?:tenant|user|database)\b.* (?:not found|does not exist)|^SASL|certificate|support SSL/i

/**
 * An error of PostgreSQL, of a pooler in front of it, or of the connection to it, as an error of ours
 * (adapters/stores/databases/database-server.ts). The codes: https://www.postgresql.org/docs/current/errcodes-appendix.html.
 * `isServing`: the server has carried out a write of this node.
 */
export function databaseError(error: unknown, name: string, isServing: boolean): CarillonError {
  if (error instanceof CarillonError) return error
  const { code, message } = reasonOf(error)
  const text = `Storage error at ${name}: ${message}`
  const options = { cause: error }
  if (CORRUPT.has(code)) return new CarillonError('STORE_CORRUPT', text, options)
  if (code === DISK_FULL || NO_SPACE.test(message)) return new CarillonError('STORE_FULL', text, options)
  const setting = isSqlState(code) ? SETTINGS.find(([prefix]) => code.startsWith(prefix)) : undefined
  if (!isServing && (setting !== undefined || SETTINGS_TEXT.test(message)))
    return new StartRefusal(setting?.[1] ?? 'STORE_UNREACHABLE', text, options)
  return new CarillonError('STORE_UNREACHABLE', text, options)
}

/** The server itself has refused something: it lives. */
function isAnswer(error: unknown): boolean {
  return isSqlState(reasonOf(error).code)
}

function isSqlState(code: string): boolean {
  return /^[0-9A-Z]{5}$/.test(code) && !/^E[A-Z]+$/.test(code)
}

/** Of several addresses that were tried, the first says why. */
function reasonOf(error: unknown): { readonly code: string; readonly message: string } {
  const first = error instanceof AggregateError && error.message === '' ? error.errors[0] : error
  const { code = '', message = String(first) } = first as { code?: string; message?: string }
  return { code: String(code), message }
}

/** Rejects with UNSUPPORTED where it is not installed. `what`: 'the store'. */
export async function postgresDriver(what: string): Promise<typeof pg> {
  const { default: driver } = await import('pg').catch((cause: unknown) => {
    const message = `Using PostgreSQL as ${what} needs the package pg. Install it with: ${installCommand('pg')}`
    throw new CarillonError('UNSUPPORTED', message, { cause })
  })
  return driver
}
