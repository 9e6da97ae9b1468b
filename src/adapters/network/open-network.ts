/**
 * Opens the network for an engine or a client. The node key and mesh secret come from storage or from the options.
 * libp2p is imported lazily here, so a standalone node never loads it.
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
  isLocal,
  isMdns,
  type LanDiscovery,
  OTHERS_IN_DATABASE,
  type PeerFinder,
  parseAddress,
  resolve,
} from './addresses.ts'
import { type Credentials, generateNodeKey } from './credentials.ts'
import { readToken } from './join-token.ts'
import { chooseMeshAccess, type JoinSettings } from './mesh-access.ts'

export interface NetworkSettings extends JoinSettings {
  /** The address to listen on. If undefined, the network makes only outbound connections. */
  readonly listen: string | undefined
  readonly advertise: string | undefined
  /** Whether to fall back to a free port if the `listen` port is in use. */
  readonly movesPort: boolean
  /** The number of nodes that bootstrap the mesh together. */
  readonly expect: number | undefined
}

export interface OpenedNetwork {
  readonly network: Network
  /** Returns the bound address with its actual port, or undefined if the network is not listening yet. */
  listensAt(): string | undefined
  /**
   * Returns whether this node may bootstrap a mesh by itself despite having `join` addresses. It may if it holds the
   * local rendezvous port, or if other nodes of its database are waiting for it. If undefined, it never may, because a
   * mesh could exist elsewhere.
   */
  readonly foundsAlone: (() => boolean) | undefined
  /** Addresses to stay connected to. If the list is empty, the node bootstraps a mesh. */
  readonly join: readonly string[]
  /** The `expect` option, or undefined if the database already contains a mesh. */
  readonly expect: number | undefined
  /**
   * Issues a single-use join token that is valid for `ttlMs` (ten minutes by default). Throws CONFLICT if this node has
   * no secret yet. The token also lists `standbyAddresses`, because a standby can inherit this node's key.
   */
  readonly makeToken: (
    ttlMs: number | undefined,
    meshId: string | undefined,
    standbyAddresses?: readonly string[],
  ) => string
}

/** The persistent storage available to the network. In-memory nodes and most clients have none. */
export interface NetworkStorage {
  readonly credentials?: Credentials | undefined
  /** Set if the node's store is in a database. */
  readonly database?: SharedDatabase | undefined
  /** Set if the store already belongs to a mesh. */
  readonly meshId?: string | undefined
}

/**
 * Creates a network without starting it. The store must be open. Rejects with INVALID for invalid settings, or with a
 * store error if the credentials cannot be read or written. The callback reports rejected connections, with `byThem`
 * set if the peer rejected this node.
 */
export async function openNetwork(
  settings: NetworkSettings,
  { credentials, database, meshId }: NetworkStorage,
  refused: (code: string, line: string, byThem?: boolean, peer?: string) => void,
): Promise<OpenedNetwork> {
  const { listen, advertise, movesPort } = settings
  if ((await database?.addresses())?.some(address => address.startsWith(`${DATABASE}:`)) === true)
    throw new CarillonError(
      'CONFLICT',
      `The other nodes communicate through the database, and all nodes must use the same transport. Start this node with listen: '${DATABASE}' too, or stop the other nodes first.`,
      { field: 'listen' },
    )
  const isFounded = (await database?.isBootstrapped()) === true
  const {
    access: mesh,
    remedy,
    fallsBackToToken,
  } = await chooseMeshAccess(settings, credentials, database !== undefined, meshId)
  const token = mesh === undefined || fallsBackToToken === true ? settings.token : undefined
  const key = (await credentials?.nodeKey()) ?? generateNodeKey()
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
          ? await createLanDiscovery(mesh.name, line => refused('UNREACHABLE', line))
          : undefined,
      database: database && { ...createDatabaseFinder(database), isOnlyWay },
      leases: await database?.leases(),
      usedTokens: credentials?.usedTokens,
      refused: ({ code, line, byThem, peer }) =>
        refused(
          code,
          code === 'SECRET_DIFFERS' && byThem && remedy ? `${line}. ${remedy}` : line,
          byThem,
          peer,
        ),
      gotSecret: access =>
        void credentials?.keep(access).catch(error => refused('STORE_FAILED', String(error))),
    },
  )
  // Take the addresses to dial from the join token if there is one, even if the token was redeemed on an earlier start.
  const given = settings.token === undefined ? settings.join : readToken(settings.token).addresses
  const isLocalOnly = settings.expect === undefined && given.every(isLocal)
  const isAwaited = database?.trackBootstrapWaiters()
  const entry = isFounded
    ? // A new member joins only its database's mesh and ignores other `join` addresses.
      {
        join: [OTHERS_IN_DATABASE, ...(meshId === undefined ? [] : given)],
        expect: undefined,
        foundsAlone: undefined,
      }
    : {
        join: given,
        expect: settings.expect,
        foundsAlone: isAwaited ?? (isLocalOnly ? () => network.isAtRendezvous : undefined),
      }
  return {
    network,
    listensAt: () => network.listensAt && endpointText(network.listensAt),
    ...entry,
    makeToken: (ttlMs, joinedMeshId, standbyAddresses = []) =>
      network.makeToken({
        meshId: joinedMeshId,
        addresses: [...network.addresses, ...standbyAddresses],
        ...(ttlMs !== undefined && { ttlMs }),
      }),
  }
}

/** Discovers peers through the database. Reuses the last result while the database is unreachable. */
function createDatabaseFinder(database: SharedDatabase): PeerFinder {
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
async function createLanDiscovery(name: string, warn: (line: string) => void): Promise<LanDiscovery> {
  const [{ MdnsLan }, { Multicast }] = await Promise.all([import('./lan.ts'), import('./multicast.ts')])
  const ports = { clock: new SystemClock(), random: new SystemRandom() }
  return new MdnsLan({ ...ports, multicast: events => new Multicast(events) }, { name, warn })
}
