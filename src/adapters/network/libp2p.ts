/**
 * libp2p, behind a small interface: encrypted connections over TCP (Noise), each with a few streams (yamux).
 * Other files decide which peers are admitted, what is dialled and what is sent. It takes long to load: that happens with
 * the first network only.
 *
 * Properties of libp2p 3 that this code depends on:
 * - Its own limits would refuse a mesh (the sixth dial a second from one address) or, when full, close connections of
 *   members: they are set out of reach, and strangers are limited here (handshake-limits.ts), from the first byte on.
 * - Its peer store remembers each peer for an hour: this one remembers none.
 * - An exception in a listener of its events is an uncaught one: these listeners throw nothing that a peer can cause.
 * - An idle socket is closed after two minutes unless that is turned off; TCP's keepalive finds dead ones.
 * - `abort` resets the socket, and may lose what was written just before: `close` does not.
 */

import { yamux } from '@chainsafe/libp2p-yamux'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import { tcp } from '@libp2p/tcp'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import type { Random } from '../../ports/random.ts'
import type { Endpoint } from './addresses.ts'
import { type StrangerLimitOptions, StrangerLimits } from './handshake-limits.ts'
import { gatherWrites, noiseWithoutThrows, updateWindowRarely } from './libp2p-tuning.ts'
import { GOSSIP_PROTOCOL, type GossipConnection, type GossipStream, GossipTopics } from './pubsub.ts'

/** Why a link ended: by the peer or the network between, by silence, or by this side. */
export type LinkEnd = 'reset' | 'timeout' | 'closed'

interface ByteStreamEvents {
  data(bytes: Uint8Array): void
  /** It accepts data again. */
  drain(): void
  /** Called once, whichever side closed it. */
  closed(): void
}

/** One stream of a link. Bytes arrive in order, or the stream closes. */
export interface ByteStream {
  /** Data waits to be written: more would take memory and delay the other streams. */
  readonly isFull: boolean
  /** Data that arrived before is kept until then, within the stream's window. */
  listen(events: ByteStreamEvents): void
  /** The stream owns the bytes from now on. Without effect once it is closed. */
  send(bytes: Uint8Array): void
  close(): void
}

interface LinkEvents {
  /** The peer has opened a stream. */
  stream(protocol: string, stream: ByteStream): void
  /** Called once. */
  closed(why: LinkEnd): void
}

/** An encrypted connection with a peer that has proven its id. */
export interface EncryptedLink {
  readonly peer: string
  /** The peer's endpoint. */
  readonly remote: Endpoint
  /** Events begin in the next turn. */
  listen(events: LinkEvents): void
  open(protocol: string, signal: AbortSignal): Promise<ByteStream>
  /** The peer is admitted: the limits for strangers no longer apply. */
  admit(): void
  /** This is the one link with its peer: topics go over it until it ends. */
  carryTopics(): void
  /** Ends it after all data is sent, or after the time limit. */
  close(): Promise<void>
  /** Ends it at once. */
  abort(): void
}

interface WireOptions extends StrangerLimitOptions {
  /** 32 secret bytes: the peer id follows from them. */
  readonly seed: Uint8Array
  /** The protocols of streams that a peer may open. */
  readonly protocols: readonly string[]
  /** False for a client, which takes no part in topics. */
  readonly hasTopics: boolean
  readonly random: Random
  /** For encryption and multiplexing of a new connection, ms. */
  readonly upgradeMs: number
  /** Most unacknowledged bytes of one stream on the wire. */
  readonly windowBytesMax: number
  /** An idle socket is probed after this time, each second up to ten times; ms. */
  readonly keepAliveMs: number
  readonly closeMs: number
}

/** Why there is no link; `self` if this node itself answered. */
type LinkFailure = 'refused' | 'unreachable' | 'timeout' | 'rejected' | 'self'

export interface Wire {
  readonly self: string
  readonly topics: GossipTopics
  start(inbound: (link: EncryptedLink) => void): Promise<void>
  /** Listens at a further endpoint. Resolves with the port; the text of the error has the system's code. */
  listen(endpoint: Endpoint): Promise<number>
  /** The caller ends a link that it does not use. */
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

/** Out of reach: the limits are Carillon's own. */
const UNBOUNDED = 1_000_000
const MAX_STREAMS = 8
/** Yamux's minimum, in bytes. */
const FIRST_WINDOW_BYTES = 256 * 1024
/** Each ping tells yamux the round trip time, which sets its windows: the first one is enough. */
const PING_MS = 3_600_000

export async function createWire(options: WireOptions): Promise<Wire> {
  const strangers = new StrangerLimits(options)
  const socketOptions = { keepAlive: true, keepAliveInitialDelay: options.keepAliveMs, noDelay: true }
  // `::` means all addresses, IPv4 too, as everywhere else; libp2p passes the option on, but does not declare it.
  const listenOptions = { ...socketOptions, ipv6Only: false }
  const privateKey = await generateKeyPairFromSeed('Ed25519', options.seed)
  const logger = { forComponent: () => SILENT }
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
        gatherWrites(raw)
        return !strangers.enter(raw)
      },
      denyOutboundEncryptedConnection: (_, raw) => {
        gatherWrites(raw)
        strangers.watch(raw)
        return false
      },
    },
    datastore: forgetful(),
    services: { transports: ({ transportManager }) => transportManager },
    logger,
  })
  const topics = new GossipTopics({ peerId: node.peerId, privateKey, logger }, options.random)
  return new Libp2pWire(node, strangers, topics, options)
}

class Libp2pWire implements Wire {
  readonly self: string
  readonly #node: Libp2pNode
  readonly #strangers: StrangerLimits
  readonly #options: WireOptions
  readonly topics: GossipTopics
  readonly #links = new Map<Libp2pConnection, Libp2pLink>()

  constructor(node: Libp2pNode, strangers: StrangerLimits, topics: GossipTopics, options: WireOptions) {
    this.self = node.peerId.toString()
    this.topics = topics
    this.#node = node
    this.#strangers = strangers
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
      const link = this.#link(connection)
      if (connection.direction === 'inbound') inbound(link)
    })
    await this.#node.start()
  }

  async listen(endpoint: Endpoint): Promise<number> {
    const { transports } = this.#node.services
    const before = new Set(transports.getListeners())
    try {
      await transports.listen([multiaddr(textOf(endpoint))])
    } catch (error) {
      // libp2p would keep the failed listener, and one more for each further attempt.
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
      // The address has no peer id: it is known once the connection is up. `force`: an existing connection is not reused.
      const connection = await this.#node.dial(multiaddr(textOf(endpoint)), { signal, force: true })
      return this.#links.get(connection) ?? 'rejected'
    } catch (error) {
      return signal.aborted ? 'timeout' : failureOf(error)
    }
  }

  async stop(): Promise<void> {
    await this.topics.stop()
    await this.#node.stop()
  }

  #link(connection: Libp2pConnection): Libp2pLink {
    const link = new Libp2pLink(connection, this.#strangers, this.topics, this.#options.closeMs)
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
  readonly #connection: Libp2pConnection
  readonly #strangers: StrangerLimits
  readonly #topics: GossipTopics
  readonly #closeMs: number
  #events: LinkEvents | undefined
  /** Streams that were opened before `listen`; yamux limits their number. */
  #early: [string, ByteStream][] = []
  #end: LinkEnd | undefined
  #isOurs = false

  constructor(
    connection: Libp2pConnection,
    strangers: StrangerLimits,
    topics: GossipTopics,
    closeMs: number,
  ) {
    this.peer = connection.remotePeer.toString()
    const parts = connection.remoteAddr.getComponents()
    const value = (...names: string[]): string => parts.find(({ name }) => names.includes(name))?.value ?? ''
    this.remote = { host: unmapped(value('ip4', 'ip6')), port: Number(value('tcp')) }
    this.#connection = connection
    this.#strangers = strangers
    this.#topics = topics
    this.#closeMs = closeMs
  }

  listen(events: LinkEvents): void {
    this.#events = events
    queueMicrotask(() => {
      for (const [protocol, stream] of this.#early.splice(0)) events.stream(protocol, stream)
      if (this.#end !== undefined) this.#tellEnd(this.#end)
    })
  }

  async open(protocol: string, signal: AbortSignal): Promise<ByteStream> {
    return new Libp2pStream(await this.#connection.newStream([protocol], { signal }))
  }

  admit(): void {
    this.#strangers.admit(this.#connection)
  }

  carryTopics(): void {
    this.#topics.connected(this.#connection as GossipConnection)
  }

  async close(): Promise<void> {
    this.#isOurs = true
    try {
      await this.#connection.close({ signal: AbortSignal.timeout(this.#closeMs) })
    } catch {
      this.abort()
    }
  }

  abort(): void {
    this.#isOurs = true
    this.#connection.abort(new Error('this node closed the connection'))
  }

  opened(protocol: string, stream: ByteStream): void {
    if (this.#events === undefined) this.#early.push([protocol, stream])
    else this.#events.stream(protocol, stream)
  }

  ended(error: unknown): void {
    this.#end ??= this.#isOurs ? 'closed' : isTimeout(error) ? 'timeout' : 'reset'
    if (this.#events !== undefined) this.#tellEnd(this.#end)
  }

  #tellEnd(why: LinkEnd): void {
    const events = this.#events
    this.#events = { stream: (_, stream) => stream.close(), closed: () => {} }
    events?.closed(why)
  }
}

class Libp2pStream implements ByteStream {
  readonly #raw: Stream

  constructor(raw: Stream) {
    this.#raw = raw
    updateWindowRarely(raw)
  }

  get isFull(): boolean {
    return this.#raw.writableNeedsDrain
  }

  listen(events: ByteStreamEvents): void {
    const raw = this.#raw
    let isOver = false
    const over = (): void => {
      if (isOver) return
      isOver = true
      events.closed()
    }
    // Data before the close: a closed stream may still hold some.
    raw.addEventListener('message', ({ data }) => {
      if (isOver) return
      if (data instanceof Uint8Array) events.data(data)
      else for (const part of data) events.data(part)
    })
    raw.addEventListener('drain', () => {
      if (!isOver) events.drain()
    })
    raw.addEventListener('close', over)
    raw.addEventListener('remoteCloseWrite', over)
    if (raw.status !== 'open' || raw.remoteWriteStatus !== 'writable') setImmediate(over)
  }

  send(bytes: Uint8Array): void {
    if (this.#raw.writeStatus !== 'writable') return
    try {
      this.#raw.send(bytes)
    } catch {
      // Closed by that, which was reported.
    }
  }

  close(): void {
    // Waits until all data is sent; the end of the link ends the wait.
    this.#raw.close().catch(() => {})
  }
}

function textOf({ host, port }: Endpoint): string {
  return `/${host.includes(':') ? 'ip6' : 'ip4'}/${host}/tcp/${port}`
}

/** An IPv4 address without the IPv6 prefix that a dual-stack socket gives it. */
function unmapped(host: string): string {
  const [, high, low] = /^::ffff:([0-9a-f]{1,4}):([0-9a-f]{1,4})$/i.exec(host) ?? []
  if (high === undefined || low === undefined) return host.replace(/^::ffff:(?=\d+\.)/i, '')
  const [a, b] = [Number.parseInt(high, 16), Number.parseInt(low, 16)]
  return [a >> 8, a & 255, b >> 8, b & 255].join('.')
}

const UNREACHABLE = new Set([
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

function failureOf(error: unknown): LinkFailure {
  const { name, code, message } = error as { name?: unknown; code?: unknown; message?: unknown }
  if (name === 'InvalidPeerIdError' && String(message).includes('self')) return 'self'
  if (code === 'ECONNREFUSED') return 'refused'
  if (isTimeout(error)) return 'timeout'
  if (typeof code === 'string' && UNREACHABLE.has(code)) return 'unreachable'
  // A machine answered: it closed the connection, or is no Carillon node.
  return 'rejected'
}

function isTimeout(error: unknown): boolean {
  const { name, code } = (error ?? {}) as { name?: unknown; code?: unknown }
  return code === 'ETIMEDOUT' || name === 'TimeoutError' || name === 'AbortError'
}

/** The system's error code in the text of a failed listen, or its first line. */
export function listenError(error: unknown): string {
  const text = error instanceof Error ? error.message : String(error)
  const [code = text.split('\n')[0] as string] = /\bE[A-Z]{4,}\b/.exec(text) ?? []
  return code
}

type Libp2pLog = ReturnType<NonNullable<Libp2pOptions['logger']>['forComponent']>
const nothing = (): void => {}
const SILENT: Libp2pLog = Object.assign(() => {}, {
  enabled: false,
  error: nothing,
  trace: nothing,
  newScope: (): Libp2pLog => SILENT,
})

/** A data store that keeps nothing, so that past peers don't add up. */
function forgetful(): NonNullable<Libp2pOptions['datastore']> {
  const notFound = (): never => {
    throw Object.assign(new Error('nothing is kept'), { name: 'NotFoundError' })
  }
  const none = function* (): Generator<never> {}
  const store = {
    put: (key: unknown) => key,
    get: notFound,
    has: () => false,
    delete: nothing,
    putMany: none,
    getMany: none,
    deleteMany: none,
    batch: () => ({ put: nothing, delete: nothing, commit: async () => {} }),
    query: none,
    queryKeys: none,
  }
  return store as unknown as NonNullable<Libp2pOptions['datastore']>
}
