/**
 * Parses node addresses and resolves them to endpoints.
 *
 * An address is `host:port`, `[v6]:port`, or just a host with the default port. A DNS name can resolve to several
 * machines and can change, so it is resolved repeatedly. Two keywords enable discovery:
 *
 *     local, local:PORT   a well-known loopback port on this machine (rendezvous.ts)
 *     mdns                mesh members that announce themselves on the LAN (lan.ts)
 *
 * The pseudo-address `OTHERS_IN_DATABASE` resolves to the other nodes that share this node's database.
 */

import { lookup } from 'node:dns/promises'
import { isIP, isIPv6 } from 'node:net'
import { CarillonError } from '../../errors.ts'
import { redactUrl } from '../../lib/redact.ts'
import { portOfSlot } from '../stores/slots.ts'

/** A socket's address: an IP address and a port. */
export interface Endpoint {
  readonly host: string
  readonly port: number
}

const DEFAULT_PORT = 7400
const EXPECTED_FORMAT =
  "host and port, like '10.0.0.2:7400', '[fd00::2]:7400' or 'node-1.example:7400'. The port defaults to 7400"
/** Maximum number of IP addresses to try for one DNS name. */
const IPS_PER_HOSTNAME_MAX = 64

const LOCAL = 'local'
const MDNS = 'mdns'
/**
 * A `join` address that stands for all other nodes that use this node's database. The value is a readable phrase
 * because error messages include it.
 */
export const OTHERS_IN_DATABASE = 'another node that uses the same database'
/** The `listen` value of a node that communicates only through the database. */
export const DATABASE = 'database'
/** The host of a node that is reachable only from its own machine. */
export const LOOPBACK = '127.0.0.1'

/** Parses an address without resolving its host name. Throws INVALID for the option `field`. */
export function parseAddress(text: string, field: string): Endpoint {
  if (text.includes('@'))
    throw invalid(field, `${JSON.stringify(redactUrl(text).slice(0, 100))}. Expected ${EXPECTED_FORMAT}`)
  rejectScopedIPv6(text, field)
  const [, six, host = six, digits = String(DEFAULT_PORT)] =
    /^(?:\[([0-9a-fA-F:.]+)\]|([^\s:[\]/]+))(?::(\d{1,5}))?$/.exec(text) ?? []
  const bare = isIPv6(text) ? text : undefined
  const found = bare ?? host
  const port = bare === undefined ? Number(digits) : DEFAULT_PORT
  if (found === undefined || port > 65_535 || (six !== undefined && !isIPv6(six))) {
    throw invalid(field, `${JSON.stringify(text.slice(0, 100))}. Expected ${EXPECTED_FORMAT}`)
  }
  return { host: found, port }
}

/**
 * Rejects link-local and scoped IPv6 addresses. They depend on a local interface name, so they cannot be shared with
 * other nodes.
 */
function rejectScopedIPv6(text: string, field: string): void {
  const isLinkLocal = /^\[?fe[89ab][0-9a-f]:/i.test(text)
  if (!isLinkLocal && !/^\[?[0-9a-f:.]*:[0-9a-f:.]*%/i.test(text)) return
  throw invalid(
    field,
    `${JSON.stringify(text.slice(0, 100))}, ${isLinkLocal ? 'a link-local address (fe80::)' : 'an address with an interface name (%)'}. Expected an address that other machines can reach, like '10.0.0.2:7400' or '[fd00::2]:7400'. To listen on all interfaces, use '[::]:7400'`,
  )
}

function tryParseAddress(address: string): Endpoint | undefined {
  try {
    return parseAddress(address, 'address')
  } catch {
    return undefined
  }
}

/** Returns whether a valid address includes an explicit port. */
export function hasExplicitPort(text: string): boolean {
  return !isIPv6(text) && /:\d+$/.test(text)
}

export function endpointText({ host, port }: Endpoint): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

/** Returns the address with the port of a slot. `field` names the address in errors. */
export function addressOfSlot(field: string, address: string | undefined, slot = 1): string | undefined {
  if (address === undefined) return undefined
  const { host, port } = parseAddress(address, field)
  return endpointText({ host, port: portOfSlot(port, slot) })
}

export function isMdns(address: string): boolean {
  return address === MDNS
}

export function isLocal(address: string): boolean {
  return localEndpoint(address) !== undefined
}

/** Returns the loopback endpoint for a `local` address, or undefined for any other address. */
export function localEndpoint(address: string): Endpoint | undefined {
  const endpoint = tryParseAddress(address)
  return endpoint?.host === LOCAL ? { host: LOOPBACK, port: endpoint.port } : undefined
}

const DATABASE_URL_PATTERN =
  /^(postgres(ql)?|rediss?(\+\w+)?|mongodb(\+srv)?|cassandra|etcds?|zookeeper):\/\//i
/** The error text for a database URL in `join`. It omits the URL, which may contain a password. */
const DATABASE_URL_HINT =
  "a database URL. Expected the address of a node. Nodes with listen: 'database' have no address. Use their HTTP API (createHttpClient from carillon/http, or `--url` in the CLI), or start a node with this URL as its `store` and listen: 'database'"

/** Throws INVALID if the address is not a valid `join` target. */
export function checkJoinAddress(address: string, field: string): void {
  if (DATABASE_URL_PATTERN.test(address)) throw invalid(field, DATABASE_URL_HINT)
  const { host, port } = parseAddress(address, field)
  const shown = JSON.stringify(address)
  if (port === 0) throw invalid(field, `${shown}. Expected the port that the node listens on, not 0`)
  if (host === MDNS && !isMdns(address))
    throw invalid(field, `${shown}. Expected "mdns" without a port, because each node announces its own port`)
}

function invalid(field: string, rest: string): CarillonError {
  return new CarillonError('INVALID', `${field} is ${rest}.`, { field })
}

/** Resolves an address through DNS. Returns an empty array if the lookup fails. */
export async function resolve(address: Endpoint): Promise<Endpoint[]> {
  const { host, port } = address
  if (isIP(host) !== 0) return [address]
  try {
    const found = await lookup(host, { all: true, order: 'verbatim' })
    const hosts = new Set(found.map(each => each.address))
    return [...hosts].slice(0, IPS_PER_HOSTNAME_MAX).map(each => ({ host: each, port }))
  } catch {
    return []
  }
}

/** Discovers the endpoints of mesh members. */
export interface PeerFinder {
  find(): Promise<FoundEndpoints>
}

/** Discovers the nodes that share a database. */
export interface DatabaseFinder extends PeerFinder {
  /**
   * Whether to dial only addresses that the database lists. In a copied database, any other stored address belongs to
   * the original deployment.
   */
  readonly isOnlyWay: boolean
}

/** Discovers mesh members on the LAN and announces this node to them. */
export interface LanDiscovery extends PeerFinder {
  /** Starts discovery. If `listensAt` is undefined, this node does not announce itself. */
  start(listensAt: Endpoint | undefined): void
  /** Returns the known endpoints. Just after startup, waits briefly for the first response. */
  find(): Promise<FoundEndpoints>
  stop(): Promise<void>
}

export interface FoundEndpoints {
  readonly endpoints: readonly Endpoint[]
  /** Whether discovery is complete. If false, more machines may still respond. */
  readonly isWhole: boolean
}

/** Resolves one address to endpoints. */
export interface AddressLookup {
  find(): Promise<FoundEndpoints>
  /** Whether `find` always returns the same result. */
  readonly isFixed: boolean
  /** Maximum delay between dials of one endpoint. */
  readonly backoffMsMax: number
}

/** Maximum delay between dials of an unreachable machine. */
const BACKOFF_MS_MAX = 5000
/**
 * Maximum delay between dials of the local discovery port. It is short, because a failed dial is how a node learns that
 * the port's holder has died and that it must take over the port.
 */
const LOCAL_BACKOFF_MS_MAX = 1000
/**
 * Maximum delay between dials of nodes that are found through the database. It is short, because a node publishes its
 * address soon after it starts.
 */
const DATABASE_BACKOFF_MS_MAX = 1000

const NO_ENDPOINTS: FoundEndpoints = { endpoints: [], isWhole: true }

/** Creates the lookup for a `join` address. Never throws: an invalid address resolves to no endpoints. */
export function createAddressLookup(
  address: string,
  {
    lan,
    database,
  }: { readonly lan?: PeerFinder | undefined; readonly database?: DatabaseFinder | undefined },
): AddressLookup {
  const always = (found: FoundEndpoints): AddressLookup => ({
    find: async () => found,
    isFixed: true,
    backoffMsMax: BACKOFF_MS_MAX,
  })
  if (isMdns(address) || address === OTHERS_IN_DATABASE) {
    const finder = isMdns(address) ? lan : database
    const find = async (): Promise<FoundEndpoints> => finder?.find() ?? NO_ENDPOINTS
    return { find, isFixed: false, backoffMsMax: isMdns(address) ? BACKOFF_MS_MAX : DATABASE_BACKOFF_MS_MAX }
  }
  const rendezvous = localEndpoint(address)
  if (rendezvous !== undefined)
    return { ...always({ endpoints: [rendezvous], isWhole: true }), backoffMsMax: LOCAL_BACKOFF_MS_MAX }
  const endpoint = tryParseAddress(address)
  if (endpoint === undefined) return { ...always(NO_ENDPOINTS), isFixed: false }
  const find = async (): Promise<FoundEndpoints> => ({ endpoints: await resolve(endpoint), isWhole: true })
  if (database?.isOnlyWay === true)
    return {
      find: () => intersectEndpoints(find(), database.find()),
      isFixed: false,
      backoffMsMax: DATABASE_BACKOFF_MS_MAX,
    }
  return { find, isFixed: isIP(endpoint.host) !== 0, backoffMsMax: BACKOFF_MS_MAX }
}

async function intersectEndpoints(
  one: Promise<FoundEndpoints>,
  other: Promise<FoundEndpoints>,
): Promise<FoundEndpoints> {
  const [{ endpoints }, known] = await Promise.all([one, other])
  const isKnown = ({ host, port }: Endpoint): boolean =>
    known.endpoints.some(each => each.host === host && each.port === port)
  return { endpoints: endpoints.filter(isKnown), isWhole: known.isWhole }
}
