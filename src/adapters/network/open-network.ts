/**
 * Opens the network of this process's engine or client: its key and the mesh's secret come from where its tasks are kept, or from
 * the options. libp2p is loaded here only, so that a node without a mesh does not pay for it.
 */

import { CarillonError } from '../../errors.ts'
import type { Network } from '../../ports/network.ts'
import type { SharedDatabase } from '../stores/databases/shared-database.ts'
import { SystemClock } from '../system/system-clock.ts'
import { SystemRandom } from '../system/system-random.ts'
import {
  DATABASE,
  type Endpoint,
  endpointText,
  type Finder,
  isLocal,
  isMdns,
  type Lan,
  OTHERS_IN_DATABASE,
  parseAddress,
  resolve,
} from './addresses.ts'
import { type Credentials, freshNodeKey } from './credentials.ts'
import { readToken } from './join-token.ts'
import { freshSecret, type MeshAccess } from './mesh-secret.ts'

/** How a node or a client joins the mesh. */
export interface EntrySettings {
  readonly join: readonly string[]
  /** A join token, instead of a secret and addresses. */
  readonly token: string | undefined
  /** The mesh's name. Undefined: that of the token or kept with the tasks, or `carillon`. */
  readonly name: string | undefined
  /** The newest first. Undefined: those that are kept with the tasks, or a new one. */
  readonly secrets: readonly string[] | undefined
}

export interface NetworkSettings extends EntrySettings {
  /** Undefined: it dials, and can't be dialled. */
  readonly listen: string | undefined
  readonly advertise: string | undefined
  /** Listens at another port if that of `listen` is taken. */
  readonly movesPort: boolean
  /** How many nodes found the mesh together. */
  readonly expect: number | undefined
}

export interface OpenedNetwork {
  readonly network: Network
  /** The address it listens at, with the actual port; undefined before it does. */
  listensAt(): string | undefined
  /**
   * Whether this node may found a mesh by itself although it has `join` addresses: it holds the port by which all nodes of
   * its host find each other, or others wait for it at their database. Undefined: never, as other nodes may be elsewhere.
   */
  readonly foundsAlone: (() => boolean) | undefined
  /** Addresses to stay connected to. None: the node founds a mesh. */
  readonly join: readonly string[]
  /** As given; undefined where the database has a mesh. */
  readonly expect: number | undefined
  /**
   * A token for one joining node, valid for ttlMs (undefined: ten minutes). Throws CONFLICT while this node has no secret
   * itself.
   */
  readonly makeToken: (ttlMs: number | undefined) => string
}

const NAME = 'carillon'

/** The place of a node's credentials: where its tasks are. A client, and a node in memory, keep none. */
export interface NetworkKeeping {
  readonly credentials?: Credentials | undefined
  /** Given where the node's store is in a database. */
  readonly database?: SharedDatabase | undefined
  /** The store belongs to a mesh already. */
  readonly isOfMesh?: boolean | undefined
}

/**
 * Makes a network that is not started; the store must be open. Rejects with INVALID for invalid settings, with the store's
 * errors if the credentials can't be read or written. `refused` is told of each refused
 * connection: this node's by another (`byThem`), or another's by this one.
 */
export async function openNetwork(
  settings: NetworkSettings,
  { credentials, database, isOfMesh }: NetworkKeeping,
  refused: (code: string, line: string, byThem?: boolean, peer?: string) => void,
): Promise<OpenedNetwork> {
  const { listen, advertise, movesPort } = settings
  if ((await database?.addresses())?.some(address => address.startsWith(`${DATABASE}:`)) === true)
    throw new CarillonError(
      'CONFLICT',
      `The other nodes communicate through the database, and all nodes must use the same transport. Start this node with listen: '${DATABASE}' too, or stop the other nodes first.`,
      { field: 'listen' },
    )
  const isFounded = (await database?.isFounded()) === true
  const known = settings.secrets === undefined ? await credentials?.access() : undefined
  const token = known === undefined ? settings.token : undefined
  const mesh = known ?? (token === undefined ? await accessOf(settings, credentials) : undefined)
  const key = (await credentials?.nodeKey()) ?? freshNodeKey()
  const isOnlyWay = settings.join.length === 0 && (await database?.isCopy()) === true
  const { Libp2pNetwork } = await import('./libp2p-network.ts')
  const network = await Libp2pNetwork.open(
    { clock: new SystemClock(), random: new SystemRandom() },
    {
      key,
      mesh,
      token,
      listen,
      advertise,
      movesPort,
      local: settings.join.find(isLocal),
      lan:
        mesh !== undefined && settings.join.some(isMdns)
          ? await lanOf(mesh.name, line => refused('UNREACHABLE', line))
          : undefined,
      database: database && { ...finderIn(database), isOnlyWay },
      usedTokens: credentials?.usedTokens,
      refused: ({ code, line, byThem, peer }) => refused(code, line, byThem, peer),
      gotSecret: access =>
        void credentials?.keep(access).catch(error => refused('STORE_FAILED', String(error))),
    },
  )
  // A used token still has the addresses of its issuer.
  const given = settings.token === undefined ? settings.join : readToken(settings.token).addresses
  const isOfHost = settings.expect === undefined && given.every(isLocal)
  const isAwaited = database?.awaitedMesh()
  const entry = isFounded
    ? // A new store goes to the mesh of its database only, whichever others there are.
      {
        join: [OTHERS_IN_DATABASE, ...(isOfMesh === true ? given : [])],
        expect: undefined,
        foundsAlone: undefined,
      }
    : {
        join: given,
        expect: settings.expect,
        foundsAlone: isAwaited ?? (isOfHost ? () => network.isAtRendezvous : undefined),
      }
  return {
    network,
    listensAt: () => network.listensAt && endpointText(network.listensAt),
    ...entry,
    makeToken: ttlMs => network.makeToken(ttlMs === undefined ? {} : { ttlMs }),
  }
}

/** While the database is away, the others are where they were. */
function finderIn(database: SharedDatabase): Finder {
  let endpoints: readonly Endpoint[] = []
  const find = async (): Promise<readonly Endpoint[]> => {
    const addresses = await database.addresses()
    return (await Promise.all(addresses.map(each => resolve(parseAddress(each, 'address'))))).flat()
  }
  return {
    find: async () => {
      endpoints = await find().catch(() => endpoints)
      return { endpoints, isWhole: true }
    },
  }
}

/** The multicast code is loaded only if `join` names mdns. */
async function lanOf(name: string, tell: (line: string) => void): Promise<Lan> {
  const [{ MdnsLan }, { Multicast }] = await Promise.all([import('./lan.ts'), import('./multicast.ts')])
  const ports = { clock: new SystemClock(), random: new SystemRandom() }
  return new MdnsLan({ ...ports, multicast: events => new Multicast(events) }, { name, tell })
}

/** The given secrets; a node that starts a mesh without any makes one. */
async function accessOf(
  settings: NetworkSettings,
  credentials: Credentials | undefined,
): Promise<MeshAccess> {
  const { name = NAME, secrets, join } = settings
  if (secrets !== undefined) return { name, secrets }
  if (join.length > 0) {
    const what = join.some(each => isLocal(each) || isMdns(each))
      ? 'Set the same mesh.secret on all nodes (generate it with `openssl rand -base64 32`)'
      : 'Set mesh.secret (see the file MESH_SECRET on a member)'
    throw new CarillonError(
      'INVALID',
      `join is set without a secret. ${what}, or join with a token (run \`carillon token\` on a member).`,
      { field: 'mesh.secret' },
    )
  }
  const access = { name, secrets: [freshSecret()] }
  return (await credentials?.keep(access)) ?? access
}
