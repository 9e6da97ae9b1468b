/**
 * Wraps libp2p in a small interface for links: TCP connections with Noise encryption and yamux streams. Other files
 * handle admission, dialling policy and framing. libp2p is slow to load, so it is imported only when a network is
 * opened.
 *
 * This code works around the following behaviour of libp2p 3:
 * - Its limits reject the sixth dial per second from one address and can evict members. They are effectively disabled,
 *   and handshake-limits.ts limits unauthenticated peers instead.
 * - Its peer store retains each peer for an hour, so it gets a datastore that stores nothing.
 * - Exceptions in event listeners are uncaught, so peer input must never make a listener throw.
 * - It closes idle sockets after two minutes. That is disabled, and TCP keepalive detects dead sockets.
 * - `abort` resets the socket and may lose recent writes, whereas `close` flushes them.
 */

import { yamux } from '@chainsafe/libp2p-yamux'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import { tcp } from '@libp2p/tcp'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import type { Random } from '../../ports/random.ts'
import type { Endpoint } from './addresses.ts'
import { type HandshakeLimitOptions, HandshakeLimits } from './handshake-limits.ts'
import { coalesceWrites, localHostOf, noiseWithoutThrows, throttleWindowUpdates } from './libp2p-tuning.ts'
import { GOSSIP_PROTOCOL, type GossipConnection, type GossipStream, GossipTopics } from './pubsub.ts'

/** Why a link ended: the peer or the network reset it, it timed out, or this side closed it. */
export type LinkCloseReason = 'reset' | 'timeout' | 'closed'

interface ByteStreamEvents {
  data(bytes: Uint8Array): void
  /** Called when a full stream accepts data again. */
  drain(): void
  /** Called once when either side closes the stream. */
  closed(): void
}

/** One stream of a link. Bytes arrive in order, or the stream closes. */
export interface ByteStream {
  /** Whether the write buffer is full. Further writes would use memory and delay the other streams. */
  readonly isFull: boolean
  /** Starts delivering events. Earlier data is buffered, up to the stream's window size. */
  listen(events: ByteStreamEvents): void
  /** Sends the bytes and takes ownership of the buffer. Does nothing if the stream is closed. */
  send(bytes: Uint8Array): void
  close(): void
}

interface LinkEvents {
  /** The peer has opened a stream. */
  stream(protocol: string, stream: ByteStream): void
  /** Called once when the link closes. */
  closed(why: LinkCloseReason): void
}

/** An encrypted connection with a peer that has proven its id. */
export interface EncryptedLink {
  readonly peer: string
  /** The peer's endpoint. */
  readonly remote: Endpoint
  /** This node's IP address on the link. */
  readonly localHost: string
  /** Registers the link's event handlers. They are never called synchronously from this method. */
  listen(events: LinkEvents): void
  open(protocol: string, signal: AbortSignal): Promise<ByteStream>
  /** Lifts the handshake limits after the peer is admitted. */
  admit(): void
  /** Routes the peer's publish/subscribe traffic over this link until it closes. */
  carryTopics(): void
  /** Closes the link after pending data is sent or the close timeout expires. */
  close(): Promise<void>
  /** Closes the link immediately. */
  abort(): void
}

interface LinkTransportOptions extends HandshakeLimitOptions {
  /** The 32-byte seed of the private key, which determines the peer ID. */
  readonly seed: Uint8Array
  /** The protocols of streams that a peer may open. */
  readonly protocols: readonly string[]
  /** Whether to enable publish/subscribe. Clients do not use it. */
  readonly hasTopics: boolean
  readonly random: Random
  /** Timeout for negotiating encryption and multiplexing on a new connection. */
  readonly upgradeMs: number
  /** Maximum unacknowledged bytes per stream. */
  readonly windowBytesMax: number
  /** Idle time before TCP keepalive starts. It then sends up to ten probes, one per second. */
  readonly keepAliveMs: number
  readonly closeMs: number
}

/** Why a dial failed. `self` means that this node dialled itself. */
type LinkFailure = 'refused' | 'unreachable' | 'timeout' | 'rejected' | 'self'

export interface LinkTransport {
  readonly self: string
  readonly topics: GossipTopics
  start(inbound: (link: EncryptedLink) => void): Promise<void>
  /** Adds a listener and resolves to its port. On failure, the error message contains the system error code. */
  listen(endpoint: Endpoint): Promise<number>
  /** Opens a link. The caller must close the link even if it goes unused. */
  dial(endpoint: Endpoint, signal: AbortSignal): Promise<EncryptedLink | LinkFailure>
  stop(): Promise<void>
}

type Libp2pNode = Awaited<ReturnType<typeof createLibp2p<{ transports: Transports }>>>
type Libp2pConnection = Awaited<ReturnType<Libp2pNode['dial']>>
type Stream = Awaited<ReturnType<Libp2pConnection['newStream']>>
type Libp2pOptions = NonNullable<Parameters<typeof createLibp2p>[0]>
/** libp2p's transport manager: it can listen at more addresses while it runs. */
interface Transports {
  listen(addresses: Multiaddr[]): Promise<void>
  getListeners(): {
    getAddrs(): Multiaddr[]
    dispatchEvent(event: Event): boolean
  }[]
}

/** The local IP address of each connection, by the `timeline` that its raw and upgraded forms share. */
type LocalHosts = WeakMap<object, string>

/** Effectively disables libp2p's limits, because Carillon enforces its own. */
const UNBOUNDED = 1_000_000
const MAX_STREAMS = 8
/** The smallest window that yamux allows. */
const FIRST_WINDOW_BYTES = 256 * 1024
/** yamux pings to measure the round-trip time for window sizing. The first measurement is enough. */
const PING_MS = 3_600_000

export async function createLinkTransport(options: LinkTransportOptions): Promise<LinkTransport> {
  const handshakeLimits = new HandshakeLimits(options)
  const socketOptions = { keepAlive: true, keepAliveInitialDelay: options.keepAliveMs, noDelay: true }
  // Make `::` accept IPv4 too. libp2p forwards `ipv6Only` to Node, although its types omit the option.
  const listenOptions = { ...socketOptions, ipv6Only: false }
  const privateKey = await generateKeyPairFromSeed('Ed25519', options.seed)
  const logger = { forComponent: () => SILENT_LOGGER }
  const localHosts: LocalHosts = new WeakMap()
  const prepare = (raw: { readonly timeline: object }): void => {
    coalesceWrites(raw)
    localHosts.set(raw.timeline, unmapIPv4Address(localHostOf(raw)))
  }
  const node = await createLibp2p<{ transports: Transports }>({
    start: false,
    privateKey,
    transports: [
      tcp({
        inboundSocketInactivityTimeout: 0,
        outboundSocketInactivityTimeout: 0,
        dialOpts: socketOptions,
        listenOpts: listenOptions,
      }),
    ],
    connectionEncrypters: [noiseWithoutThrows()],
    streamMuxers: [
      yamux({
        maxInboundStreams: MAX_STREAMS,
        maxOutboundStreams: MAX_STREAMS,
        maxEarlyStreams: MAX_STREAMS,
        keepAliveInterval: PING_MS,
        streamOptions: {
          initialStreamWindowSize: FIRST_WINDOW_BYTES,
          maxStreamWindowSize: Math.max(FIRST_WINDOW_BYTES, options.windowBytesMax),
        },
      }),
    ],
    connectionManager: {
      maxConnections: UNBOUNDED,
      maxIncomingPendingConnections: UNBOUNDED,
      inboundConnectionThreshold: UNBOUNDED,
      maxParallelDials: UNBOUNDED,
      maxDialQueueLength: UNBOUNDED,
      inboundUpgradeTimeout: options.upgradeMs,
      inboundStreamProtocolNegotiationTimeout: options.upgradeMs,
      outboundStreamProtocolNegotiationTimeout: options.upgradeMs,
      connectionCloseTimeout: options.closeMs,
    },
    connectionMonitor: { enabled: false },
    connectionGater: {
      denyDialMultiaddr: () => false,
      denyInboundConnection: raw => {
        prepare(raw)
        return !handshakeLimits.tryAccept(raw)
      },
      denyOutboundEncryptedConnection: (_, raw) => {
        prepare(raw)
        handshakeLimits.limitBytes(raw)
        return false
      },
    },
    datastore: nullDatastore(),
    services: { transports: ({ transportManager }) => transportManager },
    logger,
  })
  const topics = new GossipTopics({ peerId: node.peerId, privateKey, logger }, options.random)
  return new Libp2pTransport(node, { handshakeLimits, localHosts }, topics, options)
}

class Libp2pTransport implements LinkTransport {
  readonly self: string
  readonly #node: Libp2pNode
  readonly #handshakeLimits: HandshakeLimits
  readonly #localHosts: LocalHosts
  readonly #options: LinkTransportOptions
  readonly topics: GossipTopics
  readonly #links = new Map<Libp2pConnection, Libp2pLink>()

  constructor(
    node: Libp2pNode,
    { handshakeLimits, localHosts }: { handshakeLimits: HandshakeLimits; localHosts: LocalHosts },
    topics: GossipTopics,
    options: LinkTransportOptions,
  ) {
    this.self = node.peerId.toString()
    this.topics = topics
    this.#node = node
    this.#handshakeLimits = handshakeLimits
    this.#localHosts = localHosts
    this.#options = options
  }

  async start(inbound: (link: EncryptedLink) => void): Promise<void> {
    const opened = (raw: Stream, connection: Libp2pConnection): void => {
      const stream = new Libp2pStream(raw)
      const link = this.#links.get(connection)
      if (link === undefined) stream.close()
      else link.opened(raw.protocol, stream)
    }
    for (const protocol of this.#options.protocols) await this.#node.handle(protocol, opened)
    if (this.#options.hasTopics)
      await this.#node.handle(GOSSIP_PROTOCOL, (stream, connection) =>
        this.topics.opened(stream as GossipStream, connection as GossipConnection),
      )
    this.#node.addEventListener('connection:open', ({ detail: connection }) => {
      const link = this.#createLink(connection)
      if (connection.direction === 'inbound') inbound(link)
    })
    await this.#node.start()
  }

  async listen(endpoint: Endpoint): Promise<number> {
    const { transports } = this.#node.services
    const before = new Set(transports.getListeners())
    try {
      await transports.listen([multiaddr(multiaddrText(endpoint))])
    } catch (error) {
      // Remove the failed listener. Otherwise libp2p leaks one listener per attempt.
      for (const listener of transports.getListeners())
        if (listener.getAddrs().length === 0) listener.dispatchEvent(new Event('close'))
      throw error
    }
    const listener = transports.getListeners().find(each => !before.has(each))
    const parts = listener?.getAddrs()[0]?.getComponents() ?? []
    const port = parts.find(({ name }) => name === 'tcp')?.value
    return port === undefined ? endpoint.port : Number(port)
  }

  async dial(endpoint: Endpoint, signal: AbortSignal): Promise<EncryptedLink | LinkFailure> {
    try {
      // The peer ID is unknown until the connection is up. `force` prevents libp2p from reusing an existing connection.
      const connection = await this.#node.dial(multiaddr(multiaddrText(endpoint)), { signal, force: true })
      return this.#links.get(connection) ?? 'rejected'
    } catch (error) {
      return signal.aborted ? 'timeout' : classifyDialError(error)
    }
  }

  async stop(): Promise<void> {
    await this.topics.stop()
    await this.#node.stop()
  }

  #createLink(connection: Libp2pConnection): Libp2pLink {
    const localHost = this.#localHosts.get(connection.timeline) ?? ''
    const link = new Libp2pLink(
      connection,
      localHost,
      this.#handshakeLimits,
      this.topics,
      this.#options.closeMs,
    )
    this.#links.set(connection, link)
    connection.addEventListener('close', ({ error }) => {
      this.#links.delete(connection)
      this.topics.disconnected(connection as GossipConnection)
      link.ended(error)
    })
    return link
  }
}

class Libp2pLink implements EncryptedLink {
  readonly peer: string
  readonly remote: Endpoint
  readonly localHost: string
  readonly #connection: Libp2pConnection
  readonly #handshakeLimits: HandshakeLimits
  readonly #topics: GossipTopics
  readonly #closeMs: number
  #events: LinkEvents | undefined
  /** Streams that were opened before `listen`; yamux limits their number. */
  #earlyStreams: [string, ByteStream][] = []
  #closeReason: LinkCloseReason | undefined
  #isClosedLocally = false

  constructor(
    connection: Libp2pConnection,
    localHost: string,
    handshakeLimits: HandshakeLimits,
    topics: GossipTopics,
    closeMs: number,
  ) {
    this.peer = connection.remotePeer.toString()
    const parts = connection.remoteAddr.getComponents()
    const value = (...names: string[]): string => parts.find(({ name }) => names.includes(name))?.value ?? ''
    this.remote = { host: unmapIPv4Address(value('ip4', 'ip6')), port: Number(value('tcp')) }
    this.localHost = localHost
    this.#connection = connection
    this.#handshakeLimits = handshakeLimits
    this.#topics = topics
    this.#closeMs = closeMs
  }

  listen(events: LinkEvents): void {
    this.#events = events
    queueMicrotask(() => {
      for (const [protocol, stream] of this.#earlyStreams.splice(0)) events.stream(protocol, stream)
      if (this.#closeReason !== undefined) this.#emitClosed(this.#closeReason)
    })
  }

  async open(protocol: string, signal: AbortSignal): Promise<ByteStream> {
    return new Libp2pStream(await this.#connection.newStream([protocol], { signal }))
  }

  admit(): void {
    this.#handshakeLimits.admit(this.#connection)
  }

  carryTopics(): void {
    this.#topics.connected(this.#connection as GossipConnection)
  }

  async close(): Promise<void> {
    this.#isClosedLocally = true
    try {
      await this.#connection.close({ signal: AbortSignal.timeout(this.#closeMs) })
    } catch {
      this.abort()
    }
  }

  abort(): void {
    this.#isClosedLocally = true
    this.#connection.abort(new Error('this node closed the connection'))
  }

  opened(protocol: string, stream: ByteStream): void {
    if (this.#events === undefined) this.#earlyStreams.push([protocol, stream])
    else this.#events.stream(protocol, stream)
  }

  ended(error: unknown): void {
    this.#closeReason ??= this.#isClosedLocally ? 'closed' : isTimeout(error) ? 'timeout' : 'reset'
    if (this.#events !== undefined) this.#emitClosed(this.#closeReason)
  }

  #emitClosed(why: LinkCloseReason): void {
    const events = this.#events
    this.#events = { stream: (_, stream) => stream.close(), closed: () => {} }
    events?.closed(why)
  }
}

class Libp2pStream implements ByteStream {
  readonly #raw: Stream

  constructor(raw: Stream) {
    this.#raw = raw
    throttleWindowUpdates(raw)
  }

  get isFull(): boolean {
    return this.#raw.writableNeedsDrain
  }

  listen(events: ByteStreamEvents): void {
    const raw = this.#raw
    let isClosed = false
    const onClose = (): void => {
      if (isClosed) return
      isClosed = true
      events.closed()
    }
    // Subscribe to data before checking for a close, because a closed stream may still have buffered data.
    raw.addEventListener('message', ({ data }) => {
      if (isClosed) return
      if (data instanceof Uint8Array) events.data(data)
      else for (const part of data) events.data(part)
    })
    raw.addEventListener('drain', () => {
      if (!isClosed) events.drain()
    })
    raw.addEventListener('close', onClose)
    raw.addEventListener('remoteCloseWrite', onClose)
    if (raw.status !== 'open' || raw.remoteWriteStatus !== 'writable') setImmediate(onClose)
  }

  send(bytes: Uint8Array): void {
    if (this.#raw.writeStatus !== 'writable') return
    try {
      this.#raw.send(bytes)
    } catch {
      // A failed send closes the stream, and the close event reports that.
    }
  }

  close(): void {
    // `close` waits until all data is sent or the link ends.
    this.#raw.close().catch(() => {})
  }
}

function multiaddrText({ host, port }: Endpoint): string {
  return `/${host.includes(':') ? 'ip6' : 'ip4'}/${host}/tcp/${port}`
}

/** An IPv4 address without the IPv6 prefix that a dual-stack socket gives it. */
function unmapIPv4Address(host: string): string {
  const [, high, low] = /^::ffff:([0-9a-f]{1,4}):([0-9a-f]{1,4})$/i.exec(host) ?? []
  if (high === undefined || low === undefined) return host.replace(/^::ffff:(?=\d+\.)/i, '')
  const [a, b] = [Number.parseInt(high, 16), Number.parseInt(low, 16)]
  return [a >> 8, a & 255, b >> 8, b & 255].join('.')
}

const UNREACHABLE_ERROR_CODES = new Set([
  'EHOSTUNREACH',
  'ENETUNREACH',
  'EHOSTDOWN',
  'ENETDOWN',
  'EADDRNOTAVAIL',
  'EAFNOSUPPORT',
  'EINVAL',
  'EACCES',
  'EPERM',
  'EMFILE',
  'ENFILE',
])

function classifyDialError(error: unknown): LinkFailure {
  const { name, code, message } = error as { name?: unknown; code?: unknown; message?: unknown }
  if (name === 'InvalidPeerIdError' && String(message).includes('self')) return 'self'
  if (code === 'ECONNREFUSED') return 'refused'
  if (isTimeout(error)) return 'timeout'
  if (typeof code === 'string' && UNREACHABLE_ERROR_CODES.has(code)) return 'unreachable'
  // The machine is reachable, but it closed the connection or is not a Carillon node.
  return 'rejected'
}

function isTimeout(error: unknown): boolean {
  const { name, code } = (error ?? {}) as { name?: unknown; code?: unknown }
  return code === 'ETIMEDOUT' || name === 'TimeoutError' || name === 'AbortError'
}

/** Extracts the system error code from a listen error. Falls back to the first line of the message. */
export function listenError(error: unknown): string {
  const text = error instanceof Error ? error.message : String(error)
  const [code = text.split('\n')[0] as string] = /\bE[A-Z]{4,}\b/.exec(text) ?? []
  return code
}

type Libp2pLog = ReturnType<NonNullable<Libp2pOptions['logger']>['forComponent']>
const noop = (): void => {}
const SILENT_LOGGER: Libp2pLog = Object.assign(() => {}, {
  enabled: false,
  error: noop,
  trace: noop,
  newScope: (): Libp2pLog => SILENT_LOGGER,
})

/** Creates a datastore that discards everything, so that records of past peers do not accumulate. */
function nullDatastore(): NonNullable<Libp2pOptions['datastore']> {
  const notFound = (): never => {
    throw Object.assign(new Error('nothing is kept'), { name: 'NotFoundError' })
  }
  const none = function* (): Generator<never> {}
  const store = {
    put: (key: unknown) => key,
    get: notFound,
    has: () => false,
    delete: noop,
    putMany: none,
    getMany: none,
    deleteMany: none,
    batch: () => ({ put: noop, delete: noop, commit: async () => {} }),
    query: none,
    queryKeys: none,
  }
  return store as unknown as NonNullable<Libp2pOptions['datastore']>
}
