/** Validates the mesh options of a node or client, and applies their defaults. */

import {
  checkJoinAddress,
  DATABASE,
  hasExplicitPort,
  isLocal,
  LOOPBACK,
} from '../../adapters/network/addresses.ts'
import type { JoinSettings } from '../../adapters/network/mesh-access.ts'
import { checkSecret, parseMeshAccess, SECRET_LENGTH_MIN } from '../../adapters/network/mesh-secret.ts'
import type { MeshSettings } from '../../adapters/threads/thread-data.ts'
import { CarillonError } from '../../errors.ts'
import { invalid } from '../../model/task/options/schema.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { Handlers } from '../types.ts'
import type { CreateNodeOptions, MeshOptions } from './options.ts'

/** Options that have no meaning without `listen` or `join`. */
const MESH_ONLY_OPTIONS = ['mesh', 'advertise', 'network', 'slots'] as const
/**
 * The minimum for `mesh.forgetAfter`, the downtime after which a member is removed. A smaller value was probably meant
 * as seconds rather than milliseconds.
 */
const FORGET_AFTER_MS_MIN = 60_000
export const TOKEN_PREFIX = 'crl1.'

/** Returns undefined for a standalone node. Throws INVALID for invalid options. */
export function meshSettings(options: CreateNodeOptions<Handlers>): MeshSettings | undefined {
  const { join = [], mesh = {}, network = 'lan' } = options
  const advertise = options.advertise?.trim()
  // A node that joins only nodes on the same host listens on the loopback interface by default.
  const joinsLocally = join.length > 0 && join.every(each => isLocal(each.trim()))
  const listen = options.listen?.trim() ?? (joinsLocally ? LOOPBACK : undefined)
  if (listen === undefined && join.length === 0) {
    const unusedOption = MESH_ONLY_OPTIONS.find(option => options[option] !== undefined)
    if (unusedOption === undefined) return undefined
    throw new CarillonError(
      'INVALID',
      `${unusedOption} requires listen. Set the address at which other nodes reach this node, like listen: '0.0.0.0:7400'.`,
      { field: 'listen' },
    )
  }
  if (options.slots !== undefined && options.dataDir === undefined && options.store === undefined)
    throw invalid(
      'slots',
      options.slots,
      "this option to be omitted with store: 'memory', because slots is the number of nodes that share a data directory or a database",
    )
  // Other nodes must be able to connect, so that they can forward requests for this node's ranges.
  if (listen === undefined)
    throw new CarillonError(
      'INVALID',
      "join requires listen, so that other nodes can connect to this node. Set listen: '0.0.0.0:7400', or use createClient() if this process should not store tasks.",
      { field: 'listen' },
    )
  if (listen === DATABASE) checkDatabaseOnly(options)
  const entry = parseJoinSettings(join, mesh)
  if (options.store !== undefined && join.length === 0 && mesh.expect !== undefined)
    throw invalid(
      'mesh.expect',
      mesh.expect,
      'this option to be omitted, because nodes that share a database create the mesh automatically',
    )
  return {
    listen,
    advertise,
    // Fall back to a free port if the default port is in use. Never do so with an explicit port or an advertised
    // address, because other nodes rely on those.
    movesPort: !hasExplicitPort(listen) && advertise === undefined,
    ...entry,
    previousName: mesh.previousName,
    expect: mesh.expect,
    // One replica is enough on a shared database, because another node can take over a dead node's tasks there.
    replicas: mesh.replicas ?? (options.store !== undefined && join.length === 0 ? 1 : 3),
    schedulers: schedulersOf(options),
    ownership: mesh.ownership,
    partitions: mesh.partitions,
    zone: mesh.zone ?? '',
    weight: mesh.weight ?? 1,
    forgetAfterMs: forgetAfterMsOf(mesh),
    profile: network,
  }
}

/** Returns undefined without a database, and Infinity if every node must hold a slot. */
function schedulersOf({
  store,
  slots,
  join = [],
  mesh = {},
}: CreateNodeOptions<Handlers>): number | undefined {
  const { schedulers, replicas = 1 } = mesh
  const hasStandbys = store !== undefined && slots === undefined && join.length === 0 && replicas === 1
  if (schedulers !== undefined && !hasStandbys)
    throw invalid(
      'mesh.schedulers',
      schedulers,
      'this option only together with store, and without join, slots or more than one replica. In other meshes, every node is a scheduler',
    )
  if (store === undefined) return undefined
  return hasStandbys ? (schedulers ?? 1) : Number.POSITIVE_INFINITY
}

function forgetAfterMsOf({ forgetAfter }: MeshOptions): number | undefined {
  if (forgetAfter === undefined) return undefined
  const ms = parseDuration(forgetAfter, 'mesh.forgetAfter')
  if (ms >= FORGET_AFTER_MS_MIN) return ms
  throw invalid(
    'mesh.forgetAfter',
    forgetAfter,
    "at least 1 minute, like '10m'. Choose a duration longer than any network partition",
  )
}

/** Nodes that communicate only through their database need that database, and have no network addresses. */
function checkDatabaseOnly({ store, join, advertise }: CreateNodeOptions<Handlers>): void {
  if (store === undefined)
    throw new CarillonError(
      'INVALID',
      `listen: '${DATABASE}' requires store. Set store to the database's URL.`,
      { field: 'store' },
    )
  for (const [field, value] of Object.entries({ join, advertise }))
    if (value !== undefined)
      throw invalid(
        field,
        value,
        `this option to be omitted with listen: '${DATABASE}', because the nodes find each other through the database`,
      )
}

/** Returns the settings for joining a mesh: either addresses and a secret, or a join token. Throws INVALID. */
export function parseJoinSettings(
  written: readonly string[],
  mesh: Pick<MeshOptions, 'name' | 'secret'>,
): JoinSettings {
  // An address or token from a file or a variable may end with a line break.
  const join = written.map(each => each.trim())
  const secrets = secretsOf(mesh)
  const token = findJoinToken(join)
  if (token !== undefined) {
    const secret = secrets === undefined ? meshSecretIn(process.env) : undefined
    return {
      join: [],
      token,
      name: mesh.name,
      secrets,
      environmentSecrets: secret ? secretsOf({ secret }) : undefined,
    }
  }
  for (const [i, address] of join.entries()) checkJoinAddress(address, `join[${i}]`)
  if (new Set(join.filter(isLocal)).size > 1)
    throw invalid('join', join, 'local or local:PORT to appear only once in the list')
  return { join: [...new Set(join)], token, name: mesh.name, secrets }
}

/** Returns the `mesh.secret` option that CARILLON_SECRET and CARILLON_PREVIOUS_SECRET stand for. Throws INVALID. */
export function meshSecretIn(env: Readonly<Record<string, string | undefined>>): MeshOptions['secret'] {
  const { CARILLON_SECRET: current, CARILLON_PREVIOUS_SECRET: previous } = env
  if (!previous) return current || undefined
  const fail = (message: string): never => {
    throw new CarillonError('INVALID', message, { field: 'mesh.secret' })
  }
  if (!current)
    return fail(
      'CARILLON_PREVIOUS_SECRET is set without CARILLON_SECRET. Set CARILLON_SECRET to the new mesh secret.',
    )
  const secrets = [
    singleSecret(current, 'CARILLON_SECRET'),
    singleSecret(previous, 'CARILLON_PREVIOUS_SECRET'),
  ]
  // Saving such a list would lose the old secret, which the other nodes may still require.
  if (secrets[0] === secrets[1])
    fail(
      'CARILLON_PREVIOUS_SECRET has the same secret as CARILLON_SECRET. Set it to the old mesh secret, or unset it.',
    )
  return secrets
}

/** Returns the secret in a variable without its line break, or the newest secret of a MESH_SECRET file. */
function singleSecret(text: string, variable: string): string {
  const secret = parseSecretFile(text)?.[0] ?? text
  checkSecret(secret, variable)
  return withAndWithoutLineEnd(secret).at(-1) ?? secret
}

/**
 * Returns undefined if the secret in the data directory should be used. An explicitly undefined or empty secret is an
 * error, because it probably comes from an unset environment variable.
 */
function secretsOf(mesh: object): readonly string[] | undefined {
  const { secret } = mesh as { secret?: string | readonly string[] }
  if (secret === undefined && !('secret' in mesh)) return undefined
  if (secret === undefined || secret.length === 0)
    throw invalid(
      'mesh.secret',
      secret,
      'a string of at least 16 characters, the same on all nodes. If the value comes from an environment variable, check that the variable is set',
    )
  return typeof secret === 'string' ? (parseSecretFile(secret) ?? withAndWithoutLineEnd(secret)) : secret
}

/** A secret from a file or a variable may end with a line break on this node and not on others, so both forms are accepted. */
function withAndWithoutLineEnd(secret: string): readonly string[] {
  const bare = secret.replace(/[\r\n]+$/, '')
  return bare === secret || bare.length < SECRET_LENGTH_MIN ? [secret] : [secret, bare]
}

/** Extracts the secrets if the string is the full content of a MESH_SECRET file. */
function parseSecretFile(text: string): readonly string[] | undefined {
  if (!text.startsWith('{"mesh":')) return undefined
  try {
    return parseMeshAccess(text).secrets
  } catch {
    throw invalid(
      'mesh.secret',
      'an incomplete MESH_SECRET file',
      'the full contents of the file, or one secret from the file',
    )
  }
}

function findJoinToken(join: readonly string[]): string | undefined {
  const token = join.find(each => each.startsWith(TOKEN_PREFIX))
  if (token === undefined) return undefined
  if (join.length > 1)
    throw invalid(
      'join',
      'a join token and other entries',
      'only the join token, which already contains the address of a node',
    )
  return token
}
