/** Checks that a Redis server is a primary, has all of Carillon's keys, stores them durably and has free memory. */

import { CarillonError, isCarillonError } from '../../../../errors.ts'
import type { Space } from '../../../../ports/store.ts'
import { type DatabaseStoreOptions, UNLIMITED_SPACE } from '../database-store.ts'
import { replyToMap } from './replies.ts'
import type { Server } from './server.ts'
import { CLUSTER_ADVICE, SENTINEL_URL_EXAMPLE } from './url.ts'

/** The fields of the server's INFO reply. */
type Info = ReadonlyMap<string, string>

/** Each slot has its own hash tag. This many tags are enough to reach every shard of an evenly split cluster. */
const CLUSTER_SLOTS_CHECKED = 64

export async function spaceOf(server: Server): Promise<Space> {
  const memory = await infoOf(server, ['memory'])
  const totalBytes = Number(memory.get('maxmemory') ?? 0)
  if (totalBytes === 0) return UNLIMITED_SPACE
  return { freeBytes: Math.max(0, totalBytes - Number(memory.get('used_memory'))), totalBytes }
}

/**
 * Returns the function that rejects an unsuitable server at startup. A new primary with unsafe settings only causes a
 * warning, because stopping would discard the writes that only this process can restore.
 */
export function serverCheck(server: Server): (options: DatabaseStoreOptions) => Promise<void> {
  let checked: DatabaseStoreOptions | undefined
  server.afterFailover(async () => {
    if (checked === undefined) return
    try {
      await checkDurability(server, await infoOf(server), checked.isLax)
    } catch (error) {
      if (!isCarillonError(error, 'UNSUPPORTED')) throw error
      checked.tell(
        `${error.message} The setting is on the new primary ${server.primary}. This process continues, but no node can start or take over until the setting is fixed.`,
      )
    }
  })
  return async options => {
    server.warn = options.tell
    const info = await infoOf(server)
    checkRole(server, info)
    if (info.get('cluster_enabled') === '1') await checkCluster(server, options.tell)
    await checkDurability(server, info, options.isLax)
    checked = options
  }
}

function checkRole(server: Server, info: Info): void {
  // Valkey has another name for the field.
  if ((info.get('redis_mode') ?? info.get('server_mode')) === 'sentinel')
    throw new CarillonError(
      'INVALID',
      `store: ${server.name} is a sentinel, which stores no data. Use a URL like ${SENTINEL_URL_EXAMPLE}.`,
      { field: 'store' },
    )
  if (info.get('role') !== 'slave') return
  // The error is transient, because the same name or the sentinels may soon lead to a new primary.
  server.reconnect()
  const advice =
    server.primary === ''
      ? `Use the address of the primary, or a URL like ${SENTINEL_URL_EXAMPLE}`
      : `The sentinels name ${server.primary} as the primary, so a failover may be in progress`
  throw new CarillonError(
    'STORE_UNREACHABLE',
    `Storage error at ${server.name}: the server is a read-only replica of ${info.get('master_host')}:${info.get('master_port')}. ${advice}.`,
  )
}

/** Accepts a cluster with one shard. The check reads keys, because the ACL need not allow the CLUSTER command. */
async function checkCluster(server: Server, tell: (line: string) => void): Promise<void> {
  /** Resolves to undefined if the key belongs to another shard. */
  const exists = (owner: number | 'mesh'): Promise<number | undefined> =>
    server.command<number>('EXISTS', [server.key(owner, 'holder')]).catch((error: Error) => {
      if (/\bMOVED\b/.test(error.message)) return undefined
      if (!/\bCLUSTERDOWN\b/.test(error.message)) throw error
      throw new CarillonError(
        'STORE_UNREACHABLE',
        `${error.message}. The server is in cluster mode. Assign all hash slots to it, or set cluster-enabled to no.`,
      )
    })
  const slots = Array.from({ length: CLUSTER_SLOTS_CHECKED }, (_, at) => at + 1)
  const found = await Promise.all(['mesh' as const, ...slots].map(exists))
  if (!found.includes(undefined)) return
  const problem = `The database ${server.name} is one of several shards. ${CLUSTER_ADVICE}.`
  // A standalone node has worked here so far if its two hash tags happen to belong to this shard.
  const [mesh, firstSlot] = found
  if (mesh === undefined || firstSlot !== 1)
    throw new CarillonError('UNSUPPORTED', problem, { field: 'store' })
  tell(`${problem} The existing tasks are on this shard, but moving a hash slot would make them unreachable.`)
}

async function checkDurability(server: Server, info: Info, isLax: boolean): Promise<void> {
  const reject = (why: string): never => {
    throw new CarillonError('UNSUPPORTED', `The database ${server.name} could lose tasks: ${why}.`, {
      field: 'store',
    })
  }
  // Check for an append-only file first. Some hosted services cannot enable it, so advice about other settings would
  // waste the operator's time.
  if (info.get('aof_enabled') !== '1')
    reject(
      'it has no append-only file (AOF). Set appendonly to yes. If the service does not offer AOF, as with Amazon ElastiCache, ' +
        'Carillon cannot store tasks there: use a Redis with AOF, another database such as PostgreSQL, or a data directory',
    )
  const policy = info.get('maxmemory_policy') ?? 'noeviction'
  if (policy !== 'noeviction' && info.get('maxmemory') !== '0')
    reject(`it evicts keys when its memory is full. Set maxmemory-policy to noeviction (it is ${policy})`)

  const sync = await settingOf(server, 'appendfsync')
  if (sync === 'no')
    reject(`it never syncs its append-only file to disk. Set appendfsync to ${isLax ? 'everysec' : 'always'}`)
  if (sync === 'everysec' && !isLax)
    reject(
      `it syncs its append-only file only once a second. Set appendfsync to always (it is ${sync}), or accept the risk with durability: 'interval'`,
    )
  if ((await settingOf(server, 'no-appendfsync-on-rewrite')) === 'yes')
    reject('it does not sync while rewriting its append-only file. Set no-appendfsync-on-rewrite to no')
}

/** Returns a warning if the server hides whether it syncs its writes. Many hosted servers do, so they are not rejected. */
export async function hiddenSyncWarning(server: Server): Promise<string | undefined> {
  if ((await settingOf(server, 'appendfsync')) !== undefined) return undefined
  return `Cannot check whether ${server.name} syncs its writes, because it rejects CONFIG GET. Make sure that appendfsync is always, and that no-appendfsync-on-rewrite is no.`
}

/** Returns a server setting, or undefined if CONFIG is forbidden. */
async function settingOf(server: Server, name: string): Promise<string | undefined> {
  const response = await server.tryCommand<unknown>('CONFIG', ['GET', name])
  return response === undefined ? undefined : replyToMap(response).get(name)
}

async function infoOf(server: Server, sections: readonly string[] = []): Promise<Info> {
  const text = String(await server.command<Buffer>('INFO', sections))
  return new Map(
    text.split(/\r?\n/).map(line => [line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 1)]),
  )
}
