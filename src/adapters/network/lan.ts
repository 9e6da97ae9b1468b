/**
 * Discovers mesh members on the LAN through multicast DNS (`join: 'mdns'`). Each node queries for peers and announces
 * its own port as a DNS-SD service (RFC 6763):
 *
 *     <tag>._sub._carillon._tcp.local   PTR   <instance>._carillon._tcp.local
 *     <instance>._carillon._tcp.local   SRV   port
 *
 * The tag is a hash of the mesh name, and the instance is a random ID chosen at startup. An eavesdropper learns node
 * endpoints and which nodes share a mesh name, and can confirm a guessed name. The tag excludes the secret to prevent
 * offline guessing. A forged response only causes a wasted dial.
 *
 * Invariants
 * - N1 A response supplies only a port, and the host is the packet's source. A sender cannot direct dials to another
 *   machine.
 * - N2 At most ENDPOINTS_MAX endpoints are stored, and ENDPOINTS_PER_HOST_MAX per host. More are ignored until some
 *   expire.
 * - N3 This node multicasts at most one response per RESPONSE_INTERVAL_MS, regardless of the number of queries.
 */

import type { Clock, Timer } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import { type Endpoint, endpointText, type FoundEndpoints, type LanDiscovery } from './addresses.ts'
import { hashOf } from './mesh-secret.ts'
import type { Multicast, MulticastEvents } from './multicast.ts'

/** Maximum number of discovered endpoints that are remembered. */
const ENDPOINTS_MAX = 64
const ENDPOINTS_PER_HOST_MAX = 16
/** Maximum number of records read from each section of a packet. Carillon's packets have two records. */
const RECORDS_PER_SECTION_MAX = 32
/** The first query is repeated, because packets from a machine that has just booted are often lost. */
const INITIAL_QUERY_DELAYS_MS = [0, 300, 1000] as const
/** Time after startup by which all nodes on the LAN should have responded. */
const INITIAL_DISCOVERY_MS = 1500
const QUERY_INTERVAL_MS = 20_000
const RESPONSE_INTERVAL_MS = 500
/** Maximum random delay of a response, so that nodes do not respond simultaneously. */
const JITTER_MS = 100
/** An endpoint expires after its node has missed three queries. */
const TTL_S = 75

const SERVICE = '_carillon._tcp.local'
const INSTANCE_NAME_PATTERN = /^[0-9a-f]{16}\._carillon\._tcp\.local$/i

interface LanPorts {
  readonly clock: Clock
  readonly random: Random
  readonly multicast: (events: MulticastEvents) => Pick<Multicast, 'look' | 'query' | 'respond' | 'stop'>
}

interface LanOptions {
  /** The mesh name. */
  readonly name: string
  /** Logs a warning for the operator. */
  readonly warn: (line: string) => void
}

interface DiscoveredPeer {
  readonly endpoint: Endpoint
  readonly instance: string
  /** Expiry time in monotonic milliseconds. */
  readonly until: number
}

export class MdnsLan implements LanDiscovery {
  readonly #ports: LanPorts
  readonly #meshServiceName: string
  readonly #instance: string
  readonly #multicast: ReturnType<LanPorts['multicast']>
  readonly #discoveredPeers = new Map<string, DiscoveredPeer>()
  readonly #timers = new Set<Timer>()
  #listensAt: Endpoint | undefined
  #state: 'new' | 'up' | 'over' = 'new'
  #isDiscoveryDone = false
  #responseTimer: Timer | undefined
  #respondedAt = Number.NEGATIVE_INFINITY
  #discoveryWaiters: (() => void)[] = []

  constructor(ports: LanPorts, { name, warn }: LanOptions) {
    this.#ports = ports
    this.#meshServiceName = `${tagOf(name)}._sub.${SERVICE}`
    this.#instance = `${Buffer.from(ports.random.bytes(8)).toString('hex')}.${SERVICE}`
    this.#multicast = ports.multicast({
      query: packet => this.#onQuery(packet),
      response: (packet, from) => this.#onResponse(packet, from),
      failed: (address, why) =>
        warn(
          `mDNS discovery does not work on ${address} (${why}). Allow multicast to 224.0.0.251, port 5353, or list node addresses in \`join\`.`,
        ),
    })
  }

  start(listensAt: Endpoint | undefined): void {
    this.#state = 'up'
    this.#listensAt = listensAt
    for (const ms of INITIAL_QUERY_DELAYS_MS) this.#runAfter(ms, () => this.#sendQuery())
    this.#runAfter(INITIAL_DISCOVERY_MS, () => {
      this.#isDiscoveryDone = true
      this.#wake()
    })
    this.#runAfter(QUERY_INTERVAL_MS, () => this.#queryPeriodically())
    this.#scheduleResponse()
  }

  async find(): Promise<FoundEndpoints> {
    if (!this.#isDiscoveryDone && this.#livePeers().length === 0 && this.#state !== 'over')
      await new Promise<void>(resolve => this.#discoveryWaiters.push(resolve))
    return { endpoints: this.#livePeers().map(({ endpoint }) => endpoint), isWhole: this.#isDiscoveryDone }
  }

  /** Announces that this node stops, so that others no longer dial it. */
  async stop(): Promise<void> {
    if (this.#state === 'up') this.#announce(0)
    this.#state = 'over'
    for (const timer of this.#timers) timer.cancel()
    this.#responseTimer?.cancel()
    this.#wake()
    await this.#multicast.stop()
  }

  #sendQuery(): void {
    this.#multicast.look()
    this.#multicast.query({ questions: [{ name: this.#meshServiceName, type: 'PTR' }] })
  }

  #queryPeriodically(): void {
    this.#sendQuery()
    this.#runAfter(QUERY_INTERVAL_MS * (0.9 + this.#ports.random.float() * 0.2), () =>
      this.#queryPeriodically(),
    )
  }

  #onQuery(packet: unknown): void {
    const questions = recordsOf(packet, 'questions')
    if (
      questions.some(
        ({ name, type }) => dnsNameEquals(name, this.#meshServiceName) && (type === 'PTR' || type === 'ANY'),
      )
    )
      this.#scheduleResponse()
  }

  #scheduleResponse(): void {
    if (this.#state !== 'up' || this.#listensAt === undefined || this.#responseTimer !== undefined) return
    const { clock, random } = this.#ports
    const notBefore = this.#respondedAt + RESPONSE_INTERVAL_MS - clock.monotonic()
    this.#responseTimer = clock.setTimer(Math.max(0, notBefore) + random.float() * JITTER_MS, () => {
      this.#responseTimer = undefined
      this.#respondedAt = clock.monotonic()
      this.#announce(TTL_S)
    })
  }

  #announce(ttl: number): void {
    const at = this.#listensAt
    if (at === undefined) return
    const pointer = { name: this.#meshServiceName, type: 'PTR', ttl, data: this.#instance }
    const target = this.#instance.replace(`.${SERVICE}`, '.local')
    const service = { name: this.#instance, type: 'SRV', ttl, data: { port: at.port, target } }
    this.#multicast.respond(address =>
      isReachableAt(at, address) ? { answers: [pointer], additionals: [service] } : undefined,
    )
  }

  #onResponse(packet: unknown, host: string): void {
    if (this.#state !== 'up') return
    const records = [...recordsOf(packet, 'answers'), ...recordsOf(packet, 'additionals')]
    for (const { name, type, data, ttl } of records) {
      if (type !== 'PTR' || !dnsNameEquals(name, this.#meshServiceName) || typeof data !== 'string') continue
      if (!INSTANCE_NAME_PATTERN.test(data) || dnsNameEquals(data, this.#instance)) continue
      const service = records.find(each => each.type === 'SRV' && dnsNameEquals(each.name, data))
      const { port } = (service?.data ?? {}) as { port?: unknown }
      if (typeof port !== 'number' || !Number.isInteger(port) || port < 1 || port > 65_535) continue
      this.#recordEndpoint({ host, port }, data.toLowerCase(), ttl)
    }
  }

  #recordEndpoint(endpoint: Endpoint, instance: string, ttl: unknown): void {
    const key = endpointText(endpoint)
    const seconds = typeof ttl === 'number' && ttl >= 0 ? Math.min(ttl, TTL_S) : TTL_S
    const known = this.#discoveredPeers.get(key)
    if (seconds === 0) {
      // A new node at this endpoint may have announced itself before the goodbye of the old one arrived.
      if (known?.instance === instance) this.#discoveredPeers.delete(key)
      return
    }
    const others = this.#livePeers()
    const isFull =
      others.length >= ENDPOINTS_MAX ||
      others.filter(each => each.endpoint.host === endpoint.host).length >= ENDPOINTS_PER_HOST_MAX
    if (known === undefined && isFull) return
    const until = this.#ports.clock.monotonic() + seconds * 1000
    this.#discoveredPeers.set(key, { endpoint, instance, until })
    this.#wake()
  }

  #livePeers(): DiscoveredPeer[] {
    const now = this.#ports.clock.monotonic()
    for (const [key, { until }] of this.#discoveredPeers) if (until <= now) this.#discoveredPeers.delete(key)
    return [...this.#discoveredPeers.values()]
  }

  #wake(): void {
    for (const resolve of this.#discoveryWaiters.splice(0)) resolve()
  }

  #runAfter(ms: number, act: () => void): void {
    const timer = this.#ports.clock.setTimer(ms, () => {
      this.#timers.delete(timer)
      if (this.#state === 'up') act()
    })
    this.#timers.add(timer)
  }
}

/** Hashes the mesh name into the DNS label under which the mesh's nodes announce themselves. */
export function tagOf(name: string): string {
  return Buffer.from(hashOf('carillon mdns', Buffer.from(name)))
    .toString('hex')
    .slice(0, 32)
}

/** Whether a node that listens at the endpoint can be dialled at this interface address. */
function isReachableAt({ host }: Endpoint, address: string): boolean {
  return host === address || host === '0.0.0.0' || /^[0:]+$/.test(host)
}

interface UnvalidatedDnsRecord {
  readonly name?: unknown
  readonly type?: unknown
  readonly ttl?: unknown
  readonly data?: unknown
}

function recordsOf(
  packet: unknown,
  section: 'questions' | 'answers' | 'additionals',
): UnvalidatedDnsRecord[] {
  const list: unknown = (packet as Record<string, unknown> | null | undefined)?.[section]
  if (!Array.isArray(list)) return []
  return list.slice(0, RECORDS_PER_SECTION_MAX).filter(each => typeof each === 'object' && each !== null)
}

function dnsNameEquals(name: unknown, wanted: string): boolean {
  return typeof name === 'string' && name.toLowerCase() === wanted.toLowerCase()
}
