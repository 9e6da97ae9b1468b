/**
 * Addresses as people write them, and the machines that they lead to.
 *
 * An address is `host:port`, `[v6]:port`, or the host alone, for the default port. A name may stand for several
 * machines, and for others later: it is resolved again at each attempt. Two words stand for any node that is found:
 *
 *     local, local:PORT   the well-known port of this machine's loopback (rendezvous.ts)
 *     mdns                members of the mesh on the LAN, as they announce themselves (lan.ts)
 *
 * Nodes whose stores are in one database find each other there, without an address: `OTHERS_IN_DATABASE` stands for
 * them.
 */

import { lookup } from 'node:dns/promises'
import { isIP, isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { CarillonError } from '../../errors.ts'
import { redactUrl } from '../../lib/redact.ts'

/** A socket's address: an IP address and a port. */
export interface Endpoint {
  readonly host: string
  readonly port: number
}

const DEFAULT_PORT = 7400
const ALLOWED =
  "host and port, like '10.0.0.2:7400', '[fd00::2]:7400' or 'node-1.example:7400'. The port defaults to 7400"
/** Most addresses of one name that are tried. */
const RESOLVED_MAX = 64

const LOCAL = 'local'
const MDNS = 'mdns'
/** No address that anybody could write; messages show it. */
export const OTHERS_IN_DATABASE = 'another node that uses the same database'
/** `listen` of a node that others reach through the database alone. */
export const DATABASE = 'database'
/** The host of a node that only its own machine can find. */
export const LOOPBACK = '127.0.0.1'

/** The host may be a name. Throws INVALID for `field`. */
export function parseAddress(text: string, field: string): Endpoint {
  if (text.includes('@'))
    throw invalid(field, `${JSON.stringify(redactUrl(text).slice(0, 100))}. Expected ${ALLOWED}`)
  checkScope(text, field)
  const [, six, host = six, digits = String(DEFAULT_PORT)] =
    /^(?:\[([0-9a-fA-F:.]+)\]|([^\s:[\]/]+))(?::(\d{1,5}))?$/.exec(text) ?? []
  const bare = isIPv6(text) ? text : undefined
  const found = bare ?? host
  const port = bare === undefined ? Number(digits) : DEFAULT_PORT
  if (found === undefined || port > 65_535 || (six !== undefined && !isIPv6(six))) {
    throw invalid(field, `${JSON.stringify(text.slice(0, 100))}. Expected ${ALLOWED}`)
  }
  return { host: found, port }
}

/**
 * A link-local address means another machine on each link, and needs an interface name that only its own machine knows: a
 * mesh can't pass such addresses on.
 */
function checkScope(text: string, field: string): void {
  const isOfOneLink = /^\[?fe[89ab][0-9a-f]:/i.test(text)
  if (!isOfOneLink && !/^\[?[0-9a-f:.]*:[0-9a-f:.]*%/i.test(text)) return
  throw invalid(
    field,
    `${JSON.stringify(text.slice(0, 100))}, ${isOfOneLink ? 'a link-local address (fe80::)' : 'an address with an interface name (%)'}. Expected an address that other machines can reach, like '10.0.0.2:7400' or '[fd00::2]:7400'. To listen on all interfaces, use '[::]:7400'`,
  )
}

function endpointOf(address: string): Endpoint | undefined {
  try {
    return parseAddress(address, 'address')
  } catch {
    return undefined
  }
}

/** False for a host alone, which gets the default port. Takes an address that parseAddress accepts. */
export function namesPort(text: string): boolean {
  return !isIPv6(text) && /:\d+$/.test(text)
}

export function endpointText({ host, port }: Endpoint): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

export function isMdns(address: string): boolean {
  return address === MDNS
}

export function isLocal(address: string): boolean {
  return localEndpoint(address) !== undefined
}

/** The well-known port that the address names; undefined for one that is not `local`. */
export function localEndpoint(address: string): Endpoint | undefined {
  const endpoint = endpointOf(address)
  return endpoint?.host === LOCAL ? { host: LOOPBACK, port: endpoint.port } : undefined
}

const URL_OF_DATABASE = /^(postgres(ql)?|rediss?|mongodb(\+srv)?|cassandra|etcds?):\/\//i
/** Without the URL, which may have a password. */
const WITHOUT_ADDRESS =
  "a database URL. Expected the address of a node. Nodes with listen: 'database' have no address. Use their HTTP API (createHttpClient from carillon/http, or `--url` in the CLI), or start a node with this URL as its `store` and listen: 'database'"

/** Throws INVALID for an address that can't be joined at. */
export function checkJoinAddress(address: string, field: string): void {
  if (URL_OF_DATABASE.test(address)) throw invalid(field, WITHOUT_ADDRESS)
  const { host, port } = parseAddress(address, field)
  const shown = JSON.stringify(address)
  if (port === 0) throw invalid(field, `${shown}. Expected the port that the node listens on, not 0`)
  if (host === MDNS && !isMdns(address))
    throw invalid(field, `${shown}. Expected "mdns" without a port, because each node announces its own port`)
}

function invalid(field: string, rest: string): CarillonError {
  return new CarillonError('INVALID', `${field} is ${rest}.`, { field })
}

/** All endpoints of an address at the moment; none if the name is unknown. */
export async function resolve(address: Endpoint): Promise<Endpoint[]> {
  const { host, port } = address
  if (isIP(host) !== 0) return [address]
  try {
    const found = await lookup(host, { all: true, order: 'verbatim' })
    const hosts = new Set(found.map(each => each.address))
    return [...hosts].slice(0, RESOLVED_MAX).map(each => ({ host: each, port }))
  } catch {
    return []
  }
}

/** Addresses at which others can dial an endpoint of this machine. For `0.0.0.0` and `::` those of its interfaces. */
export function dialable({ host, port }: Endpoint): string[] {
  const isAny = host === '0.0.0.0' || isAnyV6(host)
  if (!isAny) return [endpointText({ host, port })]
  const own = Object.values(networkInterfaces())
    .flatMap(addresses => addresses ?? [])
    .filter(({ internal, address }) => !internal && !/^(?:fe80:|169\.254\.)/i.test(address))
    .filter(({ family }) => family === 'IPv4' || isAnyV6(host))
    .map(({ address }) => address)
  const hosts = own.length > 0 ? own : [isAnyV6(host) ? '::1' : '127.0.0.1']
  return [...new Set(hosts)].map(each => endpointText({ host: each, port }))
}

function isAnyV6(host: string): boolean {
  return isIPv6(host) && /^[0:]+$/.test(host)
}

/** Knows where members of the mesh are. */
export interface Finder {
  find(): Promise<FoundEndpoints>
}

/** Finds the nodes of one database. */
export interface DatabaseFinder extends Finder {
  /** Members are dialled only where the database has them: their other addresses are those of the nodes that it is a copy of. */
  readonly isOnlyWay: boolean
}

/** Finds members of the mesh on the LAN, and tells them of this node. */
export interface Lan extends Finder {
  /** `listensAt` undefined: this node can't be dialled, and does not announce itself. */
  start(listensAt: Endpoint | undefined): void
  /** The known endpoints. Before the first answer has come it waits for that. */
  find(): Promise<FoundEndpoints>
  stop(): Promise<void>
}

export interface FoundEndpoints {
  readonly endpoints: readonly Endpoint[]
  /** False: other machines may not have had the time to answer. */
  readonly isWhole: boolean
}

/** How to find the machines of an address. */
export interface AddressLookup {
  find(): Promise<FoundEndpoints>
  /** The result never changes. */
  readonly isFixed: boolean
  /** The longest wait between two dials of one machine, ms. */
  readonly backoffMsMax: number
}

/** How often a dead machine is dialled. */
const BACKOFF_MS_MAX = 5000
/** A refused dial of the loopback costs nothing, and new nodes rely on it: see `foundingAloneMs`. */
const LOCAL_BACKOFF_MS_MAX = 1000
/** Those who have just started tell their addresses a moment later. */
const DATABASE_BACKOFF_MS_MAX = 1000

const NOBODY: FoundEndpoints = { endpoints: [], isWhole: true }

/** How to find the machines of a `join` address. Never throws: an invalid address has no machines. */
export function lookupOf(
  address: string,
  { lan, database }: { readonly lan?: Finder | undefined; readonly database?: DatabaseFinder | undefined },
): AddressLookup {
  const always = (found: FoundEndpoints): AddressLookup => ({
    find: async () => found,
    isFixed: true,
    backoffMsMax: BACKOFF_MS_MAX,
  })
  if (isMdns(address) || address === OTHERS_IN_DATABASE) {
    const finder = isMdns(address) ? lan : database
    const find = async (): Promise<FoundEndpoints> => finder?.find() ?? NOBODY
    return { find, isFixed: false, backoffMsMax: isMdns(address) ? BACKOFF_MS_MAX : DATABASE_BACKOFF_MS_MAX }
  }
  const rendezvous = localEndpoint(address)
  if (rendezvous !== undefined)
    return { ...always({ endpoints: [rendezvous], isWhole: true }), backoffMsMax: LOCAL_BACKOFF_MS_MAX }
  const endpoint = endpointOf(address)
  if (endpoint === undefined) return { ...always(NOBODY), isFixed: false }
  const find = async (): Promise<FoundEndpoints> => ({ endpoints: await resolve(endpoint), isWhole: true })
  if (database?.isOnlyWay === true)
    return {
      find: () => both(find(), database.find()),
      isFixed: false,
      backoffMsMax: DATABASE_BACKOFF_MS_MAX,
    }
  return { find, isFixed: isIP(endpoint.host) !== 0, backoffMsMax: BACKOFF_MS_MAX }
}

async function both(one: Promise<FoundEndpoints>, other: Promise<FoundEndpoints>): Promise<FoundEndpoints> {
  const [{ endpoints }, known] = await Promise.all([one, other])
  const isKnown = ({ host, port }: Endpoint): boolean =>
    known.endpoints.some(each => each.host === host && each.port === port)
  return { endpoints: endpoints.filter(isKnown), isWhole: known.isWhole }
}
