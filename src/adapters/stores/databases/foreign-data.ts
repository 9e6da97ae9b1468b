/** Read-only access to other schedulers' data in Redis and PostgreSQL, for importing tasks. */

import { CarillonError, isCarillonError } from '../../../errors.ts'
import { redact } from '../../../lib/redact.ts'
import { databaseName } from './database-server.ts'

export interface RedisReader {
  /** Whether the server is one of several shards of a cluster. `keys` then finds only the keys of this shard. */
  isShard(): Promise<boolean>
  /** The number of members of a sorted set. */
  count(key: string): Promise<number>
  keys(pattern: string): Promise<string[]>
  hash(key: string): Promise<Record<string, string>>
  list(key: string): Promise<string[]>
  scores(key: string): Promise<{ readonly value: string; readonly score: number }[]>
}

export interface PostgresReader {
  /** The rows as JSON, with whatever columns the table has; undefined if there is no such table. */
  rows(schema: string, table: string, where?: string): Promise<Record<string, unknown>[] | undefined>
}

/** Receives the reader and the database URL without its password. */
type ReaderCallback<Reader> = (reader: Reader, name: string) => Promise<void>

const CONNECT_MS = 10_000
const RESPONSE_TIMEOUT_MS = 120_000
const INSUFFICIENT_PRIVILEGE = '42501'

export async function readRedis(url: string, use: ReaderCallback<RedisReader>): Promise<void> {
  checkUrl(url, /^rediss?:$/, 'redis://HOST:6379')
  const { redisDriver } = await import('./redis/server.ts')
  const { createClient } = await redisDriver('the source')
  const socket = {
    connectTimeout: CONNECT_MS,
    socketTimeout: RESPONSE_TIMEOUT_MS,
    reconnectStrategy: false,
  } as const
  const wrapErrors = createErrorWrapper(url)
  const client = await wrapErrors(async () => createClient({ url, socket }))
  // Ignore the event, because pending commands reject with the same error.
  client.on('error', () => undefined)
  try {
    await wrapErrors(() => client.connect())
    const keys = async (pattern: string): Promise<string[]> => {
      const found = new Set<string>()
      for await (const some of client.scanIterator({ MATCH: pattern, COUNT: 1000 }))
        for (const key of some) found.add(key)
      return [...found]
    }
    const isShard = async (): Promise<boolean> => {
      // Try three ways to detect Redis Cluster, because the account may be denied any of them: CLUSTER NODES, HELLO,
      // and a multi-key command that a cluster rejects.
      const reply = (...words: string[]): Promise<string> =>
        client.sendCommand(words).then(value => JSON.stringify(value), String)
      const nodes = await reply('CLUSTER', 'NODES')
      if (nodes.includes('myself')) return !/myself[^\\]* 0-16383/.test(nodes)
      const mode = /"mode"[:,]"(\w+)"/.exec(await reply('HELLO'))?.[1]
      return mode === undefined
        ? /CROSSSLOT|CLUSTERDOWN/.test(await reply('EXISTS', 'a', 'b'))
        : mode === 'cluster'
    }
    const reader: RedisReader = {
      isShard,
      count: key => wrapErrors(() => client.zCard(key)),
      keys: pattern => wrapErrors(() => keys(pattern)),
      hash: key => wrapErrors(() => client.hGetAll(key)),
      list: key => wrapErrors(() => client.lRange(key, 0, -1)),
      scores: key => wrapErrors(() => client.zRangeWithScores(key, 0, -1)),
    }
    await use(reader, databaseName(url))
  } finally {
    if (client.isOpen) client.destroy()
  }
}

/** Reads all tables from one snapshot. `parse` decodes the JSON of a row. */
export async function readPostgres(
  url: string,
  parse: (json: string) => unknown,
  use: ReaderCallback<PostgresReader>,
): Promise<void> {
  checkUrl(url, /^postgres(?:ql)?:$/, 'postgres://USER@HOST/DATABASE')
  const { driverUrlOf, postgresDriver } = await import('./postgres/database.ts')
  const { Client } = await postgresDriver('the source')
  const wrapErrors = createErrorWrapper(url)
  const limits = { connectionTimeoutMillis: CONNECT_MS, query_timeout: RESPONSE_TIMEOUT_MS }
  const client = await wrapErrors(async () => new Client({ connectionString: driverUrlOf(url), ...limits }))
  client.on('error', () => undefined)
  try {
    await wrapErrors(() => client.connect())
    await wrapErrors(() => client.query('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY'))
    // With this setting, a query that row-level security would filter fails instead of returning fewer rows.
    await wrapErrors(() => client.query('SET LOCAL row_security = off'))
    const rows: PostgresReader['rows'] = (schema, table, where = 'true') =>
      wrapErrors(async () => {
        const name = `${client.escapeIdentifier(schema)}.${client.escapeIdentifier(table)}`
        const known = await client.query('SELECT to_regclass($1) AS found', [name])
        if (known.rows[0].found === null) return undefined
        const result = await client.query(`SELECT row_to_json(t)::text AS row FROM ${name} t WHERE ${where}`)
        return result.rows.map(({ row }) => parse(row) as Record<string, unknown>)
      })
    await use({ rows }, databaseName(url))
  } finally {
    await client.end()
  }
}

function checkUrl(url: string, protocol: RegExp, example: string): void {
  if (!protocol.test(URL.parse(url)?.protocol ?? ''))
    throw new CarillonError('INVALID', `The import source must be a URL such as ${example}`)
}

/** Adds the database name to driver errors. The original error is not kept as `cause`, because it may quote the URL's secrets. */
function createErrorWrapper(url: string): <T>(request: () => Promise<T>) => Promise<T> {
  return request =>
    request().catch((cause: unknown) => {
      if (isCarillonError(cause)) throw cause
      const { message, code } = cause as NodeJS.ErrnoException
      const advice =
        code === INSUFFICIENT_PRIVILEGE
          ? '. Connect as the owner of the tables, or as a role with SELECT and BYPASSRLS'
          : ''
      throw new CarillonError(
        'UNREACHABLE',
        `Cannot read ${databaseName(url)}: ${redact(message || String(code))}${advice}`,
      )
    })
}
