/**
 * Implements the Network port over TCP, with Noise encryption and one stream per channel. Only nodes that know the mesh
 * secret become peers. libp2p provides just the connections. Membership and gossip are in src/protocols/membership.
 *
 * libp2p.ts creates links, and dialler.ts decides when to dial. connector.ts and admission.ts authenticate peers.
 * duplicate-connections.ts picks one connection per peer. peer-connection.ts and channel-stream.ts transfer frames.
 */

import { CarillonError, InvariantError, invariant } from '../../errors.ts'
import { hexOf } from '../../lib/bytes.ts'
import { wholeSecondWithin } from '../../lib/time/earliest-timer.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { DisconnectReason, Network, NetworkChannel, NetworkEvents, Topics } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import {
  createAddressLookup,
  type Endpoint,
  endpointText,
  isLocal,
  isMdns,
  localEndpoint,
  parseAddress,
  resolve,
} from './addresses.ts'
import type { RejectionReason, TokenClaim } from './admission-messages.ts'
import type { ChannelLimits } from './channel-stream.ts'
import { ADMISSION_PROTOCOL, Connector, protocolOf } from './connector.ts'
import { type DialHost, Dialler, type DialResult, type EndpointDial } from './dialler.ts'
import { DuplicateConnections } from './duplicate-connections.ts'
import { checkUniqueProcess } from './duplicate-processes.ts'
import {
  type JoinToken,
  readToken,
  TOKEN_ID_BYTES,
  TOKEN_TTL_MS,
  tokenIdFor,
  tokenKey,
  UsedTokens,
  writeToken,
} from './join-token.ts'
import { LeaseCheck } from './lease-check.ts'
import { createLinkTransport, type LinkTransport, listenError } from './libp2p.ts'
import { deriveMeshKeys, type MeshKeys } from './mesh-secret.ts'
import {
  CREDIT_BYTES,
  FRAME_BYTES_MAX,
  KEEP_ALIVE_MS,
  type Libp2pNetworkOptions,
  NETWORK_LIMITS,
  type NetworkLimits,
  UNAUTHENTICATED_BYTES_MAX,
  WINDOW_BYTES_MAX,
} from './options.ts'
import { hostToBind, OwnAddresses } from './own-addresses.ts'
import { CHANNELS_BY_PRIORITY, PeerConnection, type PeerConnectionHost } from './peer-connection.ts'
import { RejectionReporter } from './rejection-reporter.ts'
import { Rendezvous } from './rendezvous.ts'
import { WriteBatcher } from './write-batcher.ts'

interface NetworkPorts {
  readonly clock: Clock
  readonly random: Random
}

/**
 * Interval between checks for silent peers. A gap of more than twice this interval means that this process was
 * suspended.
 */
const SILENCE_CHECK_INTERVAL_MS = 1000
/** Interval between checks for changed interface addresses. */
const ADDRESS_CHECK_INTERVAL_MS = 5000

export class Libp2pNetwork implements Network {
  readonly self: string
  readonly frameBytesMax: Readonly<Record<NetworkChannel, number>>
  readonly #ports: NetworkPorts
  readonly #options: Libp2pNetworkOptions
  readonly #limits: NetworkLimits
  readonly #transport: LinkTransport
  readonly #requestedEndpoint: Endpoint | undefined
  readonly #connector: Connector
  readonly #rejections: RejectionReporter
  readonly #usedTokens: UsedTokens
  readonly #connections: DuplicateConnections<PeerConnection>
  /** Undefined once the token has been redeemed. */
  #token: JoinToken | undefined
  #keys: MeshKeys | undefined
  /** Undefined if the network does not listen, or if `advertise` gives the addresses. */
  #ownAddresses: OwnAddresses | undefined
  #addressesReadAt = 0
  #listensAt: Endpoint | undefined
  #state: 'new' | 'up' | 'over' = 'new'
  #events: NetworkEvents | undefined
  #stopped: Promise<void> | undefined
  #silenceTimer: Timer | undefined
  readonly #diallers = new Map<string, Dialler>()
  readonly #dialHost: DialHost
  /** The dials to notify when a connection is lost, by peer ID. */
  readonly #dialsByConnectedPeer = new Map<string, Set<EndpointDial>>()
  readonly #dialPermits: Semaphore
  readonly #writes: WriteBatcher
  readonly #rendezvous: Rendezvous | undefined

  /**
   * Creates a network without starting it. Rejects with INVALID for an invalid option. Deriving the mesh key takes
   * about 100 ms.
   */
  static async open(ports: NetworkPorts, options: Libp2pNetworkOptions): Promise<Libp2pNetwork> {
    const token = options.token === undefined ? undefined : readToken(options.token)
    const listen = options.listen === undefined ? undefined : await listenEndpoint(options.listen)
    for (const address of advertisedAddresses(options)) checkAdvertised(address)
    const hasSecret = (options.mesh?.secrets.length ?? 0) > 0
    if (!hasSecret && token === undefined) {
      throw new CarillonError(
        'INVALID',
        'mesh.secret is missing. Set mesh.secret, or pass a join token in `join`.',
        {
          field: 'mesh.secret',
        },
      )
    }
    const keys = options.mesh !== undefined && hasSecret ? await deriveMeshKeys(options.mesh) : undefined
    const limits = { ...NETWORK_LIMITS, ...options.limits }
    const wire = await createLinkTransport({
      random: ports.random,
      hasTopics: options.listen !== undefined,
      seed: options.key,
      protocols: [ADMISSION_PROTOCOL, ...CHANNELS_BY_PRIORITY.map(protocolOf)],
      strangersMax: limits.strangersMax,
      strangerBytesMax: UNAUTHENTICATED_BYTES_MAX,
      inboundMax: limits.inboundMax,
      upgradeMs: Math.min(limits.dialMs, limits.admissionMs),
      windowBytesMax: WINDOW_BYTES_MAX,
      keepAliveMs: KEEP_ALIVE_MS,
      closeMs: limits.closeMs,
    })
    return new Libp2pNetwork(ports, options, { wire, listen, keys, token, limits })
  }

  private constructor(
    ports: NetworkPorts,
    options: Libp2pNetworkOptions,
    parts: {
      readonly wire: LinkTransport
      readonly listen: Endpoint | undefined
      readonly keys: MeshKeys | undefined
      readonly token: JoinToken | undefined
      readonly limits: NetworkLimits
    },
  ) {
    this.#ports = ports
    this.#options = options
    this.#limits = parts.limits
    this.#transport = parts.wire
    this.#requestedEndpoint = parts.listen
    this.#keys = parts.keys
    this.#token = parts.token
    this.self = parts.wire.self
    this.frameBytesMax = options.frameBytesMax ?? FRAME_BYTES_MAX
    const creditBytes = options.creditBytes ?? CREDIT_BYTES
    for (const channel of CHANNELS_BY_PRIORITY) {
      const isEnough = creditBytes[channel] >= 2 * this.frameBytesMax[channel]
      if (!isEnough)
        throw new InvariantError(
          `the flow control credit of the ${channel} channel (${creditBytes[channel]} bytes) is less than two frames`,
        )
    }
    this.#dialPermits = new Semaphore(parts.limits.dialsMax)
    this.#writes = new WriteBatcher(ports.clock)
    this.#usedTokens = new UsedTokens(options.usedTokens)
    this.#rejections = new RejectionReporter(ports.clock, rejection => options.refused?.(rejection))
    this.#rendezvous = this.#makeRendezvous()
    const leaseCheck = options.leases && new LeaseCheck(options.leases)
    this.#connections = new DuplicateConnections(leaseCheck?.startId ?? hexOf(ports.random.bytes(8)))
    const connectionHost = this.#connectionHost(creditBytes)
    // In a database, the lease decides which process has a node ID. Clients follow the members' decision.
    const rejectsClones = leaseCheck === undefined && options.listen !== undefined
    this.#connector = new Connector(ports, parts.limits, {
      self: this.self,
      keys: () => this.#keys,
      token: () => this.#token,
      useToken: (claim, peer) => this.#useToken(claim, peer),
      gotSecrets: secrets => this.#adoptSecrets(secrets),
      proven: (link, id, address) =>
        this.#onAuthenticated(new PeerConnection(link, { id, address }, ports.clock, connectionHost)),
      hello: peer => this.#connections.hello(peer),
      checkUnique: async (peer, theirs) =>
        rejectsClones
          ? checkUniqueProcess(this.#connections.current(peer), theirs, ports.clock, parts.limits)
          : theirs && leaseCheck?.check(theirs.startId),
      expectsHello: ({ startId }) => leaseCheck?.hasSameOrigin(startId) === true,
      decide: (connection, theirs) => {
        connection.theirs = theirs
        if (connection.state === 'over' || !this.#connections.becomesCurrent(connection)) return false
        this.#activate(connection)
        return true
      },
      activate: connection => this.#activate(connection),
      discard: connection => this.#discard(connection),
      isConnected: peer => this.#connections.current(peer) !== undefined,
      onRejected: facts =>
        this.#rejections.add({ ...facts, mesh: this.#keys?.name ?? this.#token?.mesh ?? '' }),
    })
    this.#dialHost = {
      ...ports,
      lookup: address => createAddressLookup(address, options),
      dial: (endpoint, address, signal) => this.#dial(endpoint, address, signal),
      attached: (peer, dial) => this.#registerConnectedDial(peer, dial),
      failed: (address, why) => this.#events?.dialFailed(address, why),
    }
  }

  get topics(): Topics {
    return this.#transport.topics
  }

  get addresses(): readonly string[] {
    if (this.#listensAt === undefined) return []
    return this.#ownAddresses?.current ?? advertisedAddresses(this.#options)
  }

  /** The bound endpoint with its actual port, or undefined if the network is not listening yet. */
  get listensAt(): Endpoint | undefined {
    return this.#listensAt
  }

  /** Rejects with LISTEN_FAILED if it can't listen at the address. */
  async start(events: NetworkEvents): Promise<void> {
    if (this.#state !== 'new')
      throw new InvariantError(`the network was started twice (its state is ${this.#state})`)
    this.#state = 'up'
    this.#events = events
    await this.#usedTokens.load(this.#ports.clock.now())
    try {
      await this.#transport.start(link => this.#connector.accept(link))
      if (this.#requestedEndpoint !== undefined) await this.#listenAt(this.#requestedEndpoint)
    } catch (error) {
      this.#state = 'over'
      this.#events = undefined
      await this.#transport.stop().catch(() => undefined)
      throw error
    }
    this.#options.lan?.start(this.#listensAt)
    this.#scheduleSilenceCheck(this.#ports.clock.monotonic())
  }

  /** Whether this node holds the well-known port for local discovery (see rendezvous.ts). */
  get isAtRendezvous(): boolean {
    return this.#rendezvous?.isHeld === true
  }

  connect(address: string): void {
    invariant(this.#state !== 'new', 'connect() was called before the network was started')
    if (this.#state !== 'up' || this.#diallers.has(address)) return
    this.#diallers.set(address, new Dialler(this.#dialHost, address))
  }

  forget(address: string): void {
    this.#diallers.get(address)?.cancel()
    this.#diallers.delete(address)
  }

  isFirstContactPending(address: string): boolean {
    return this.#diallers.get(address)?.isSought === true
  }

  disconnect(peer: string): void {
    const connection = this.#connections.current(peer)
    if (connection === undefined) return
    const wasUp = connection.state === 'up'
    this.#connections.delete(connection)
    void connection.finish()
    queueMicrotask(() => {
      if (wasUp) this.#events?.disconnected(peer, 'closed')
      this.#notifyDiallers(connection)
    })
  }

  send(peer: string, channel: NetworkChannel, frame: Uint8Array): boolean {
    const max = this.frameBytesMax[channel]
    if (frame.length < 1 || frame.length > max)
      throw new InvariantError(
        `a frame on the ${channel} channel has ${frame.length} bytes (expected 1 to ${max})`,
      )
    return this.#connections.current(peer)?.send(channel, frame) ?? false
  }

  /** Flushes queued frames, with a short timeout, and stops the network. */
  stop(): Promise<void> {
    this.#stopped ??= this.#stop()
    return this.#stopped
  }

  /**
   * Issues a join token that admits one node within `ttlMs` (ten minutes by default). `addresses` overrides the
   * addresses that the joining node dials. Throws CONFLICT if this node has no secret yet.
   */
  makeToken(
    options: {
      readonly addresses?: readonly string[]
      readonly ttlMs?: number
      readonly meshId?: string | undefined
    } = {},
  ): string {
    const { addresses = this.addresses, ttlMs = TOKEN_TTL_MS } = options
    const key = this.#keys?.keys[0]
    if (this.#keys === undefined || key === undefined) {
      throw new CarillonError(
        'CONFLICT',
        'Cannot create a join token, because this node has not joined the mesh yet. Create the token on a member.',
      )
    }
    const id = tokenIdFor(options.meshId ?? '', this.#ports.random.bytes(TOKEN_ID_BYTES))
    const expiresAt = this.#ports.clock.now() + Math.max(0, Math.round(ttlMs))
    const { name: mesh } = this.#keys
    return writeToken({
      id,
      expiresAt,
      mesh,
      issuer: this.self,
      addresses,
      key: tokenKey(key, id, expiresAt),
    })
  }

  async #listenAt(wanted: Endpoint): Promise<void> {
    const port = await this.#transport.listen(wanted).catch((error: unknown) => {
      const why = listenError(error)
      if (why === 'EADDRINUSE' && this.#options.movesPort === true)
        return this.#transport.listen({ ...wanted, port: 0 })
      throw new CarillonError(
        'LISTEN_FAILED',
        `Cannot listen on ${endpointText(wanted)}: ${why}. Choose another address, or stop the process that is using it.`,
        { cause: error },
      )
    })
    this.#listensAt = { ...wanted, port }
    if (advertisedAddresses(this.#options).length === 0)
      this.#ownAddresses = new OwnAddresses(this.#listensAt)
  }

  /**
   * Creates the helper that claims this host's local discovery port. Returns undefined if local discovery is off or
   * this node does not listen.
   */
  #makeRendezvous(): Rendezvous | undefined {
    const { local, listen } = this.#options
    const endpoint = local === undefined ? undefined : localEndpoint(local)
    if (local === undefined || endpoint === undefined || listen === undefined) return undefined
    return new Rendezvous(local, endpoint, {
      listen: at => this.#transport.listen(at),
      warn: line => this.#rejections.addUnreachable(local, line),
    })
  }

  async #stop(): Promise<void> {
    const wasUp = this.#state === 'up'
    this.#state = 'over'
    this.#events = undefined
    this.#silenceTimer?.cancel()
    this.#writes.stop()
    for (const dialler of this.#diallers.values()) dialler.cancel()
    this.#diallers.clear()
    this.#dialsByConnectedPeer.clear()
    if (!wasUp) return
    const lanStopped = this.#options.lan?.stop()
    await Promise.all([lanStopped, ...this.#connections.all.map(connection => connection.finish())])
    await this.#transport.stop()
  }

  async #dial(endpoint: Endpoint, address: string, signal: AbortSignal): Promise<DialResult> {
    await this.#dialPermits.acquire()
    try {
      if (signal.aborted || this.#state !== 'up') return { kind: 'later' }
      const result = await this.#connector.dial(this.#transport, endpoint, address, signal)
      const isCancelled = signal.aborted || this.#state !== 'up'
      return isCancelled || address !== this.#options.local || this.#rendezvous === undefined
        ? result
        : await this.#rendezvous.onDialResult(result)
    } finally {
      this.#dialPermits.release()
    }
  }

  #onAuthenticated(connection: PeerConnection): PeerConnection {
    if (this.#state === 'up') this.#connections.add(connection)
    else void connection.finish()
    return connection
  }

  #activate(connection: PeerConnection): void {
    if (connection.state !== 'proven') return
    const old = this.#connections.makeCurrent(connection)
    connection.open(this.#limits.admissionMs)
    if (old !== undefined) old.fail('reset')
  }

  #discard(connection: PeerConnection): void {
    this.#connections.delete(connection)
    void connection.finish()
  }

  #registerConnectedDial(peer: string, dial: EndpointDial): void {
    if (this.#connections.current(peer) === undefined) {
      dial.ended(0)
      return
    }
    const dials = this.#dialsByConnectedPeer.get(peer)
    if (dials === undefined) this.#dialsByConnectedPeer.set(peer, new Set([dial]))
    else dials.add(dial)
  }

  /** Notifies the peer's diallers of a lost connection, unless another connection has replaced it. */
  #notifyDiallers(connection: PeerConnection): void {
    const { peer, upAt } = connection
    if (this.#connections.current(peer) !== undefined) return
    const dials = this.#dialsByConnectedPeer.get(peer)
    this.#dialsByConnectedPeer.delete(peer)
    const uptimeMs = upAt === 0 ? 0 : this.#ports.clock.monotonic() - upAt
    for (const dial of dials ?? []) dial.ended(uptimeMs)
  }

  #connectionHost(creditBytes: Readonly<Record<NetworkChannel, number>>): PeerConnectionHost {
    const limits = (channel: NetworkChannel): ChannelLimits => ({
      frameBytesMax: this.frameBytesMax[channel],
      creditBytes: creditBytes[channel],
    })
    return {
      limits: {
        liveness: limits('liveness'),
        replication: limits('replication'),
        bulk: limits('bulk'),
        calls: limits('calls'),
      },
      writes: this.#writes,
      onUp: connection => {
        const { link } = connection
        link.carryTopics()
        this.#ownAddresses?.connected(link.localHost, link.remote.host)
        this.#events?.connected(connection.peer, connection.address)
      },
      frame: (connection, channel, frame) => this.#events?.frame(connection.peer, channel, frame),
      drained: (connection, channel) => this.#events?.drained(connection.peer, channel),
      lost: (connection, why) => this.#onConnectionLost(connection, why),
    }
  }

  #onConnectionLost(connection: PeerConnection, why: DisconnectReason): void {
    this.#connections.delete(connection)
    if (connection.upAt !== 0) this.#events?.disconnected(connection.peer, why)
    this.#notifyDiallers(connection)
  }

  async #useToken(claim: TokenClaim, peer: string): Promise<RejectionReason | undefined> {
    const now = this.#ports.clock.now()
    if (claim.expiresAt <= now) return 'token expired'
    return (await this.#usedTokens.use(claim, peer, now)) ? undefined : 'token used'
  }

  async #adoptSecrets(secrets: readonly string[]): Promise<void> {
    const token = this.#token
    if (token === undefined) return
    const mesh = { name: token.mesh, secrets }
    this.#keys = await deriveMeshKeys(mesh)
    this.#token = undefined
    this.#options.gotSecret?.(mesh)
  }

  #scheduleSilenceCheck(before: number): void {
    this.#silenceTimer = this.#ports.clock.setTimer(
      wholeSecondWithin(SILENCE_CHECK_INTERVAL_MS, before) - before,
      () => {
        const now = this.#ports.clock.monotonic()
        const wasSuspended = now - before > 2 * SILENCE_CHECK_INTERVAL_MS
        for (const connection of [...this.#connections.currents]) {
          if (wasSuspended) connection.resetSilence(now)
          else connection.checkSilence(now, this.#limits.silenceMs)
        }
        if (now - this.#addressesReadAt >= ADDRESS_CHECK_INTERVAL_MS) {
          this.#addressesReadAt = now
          this.#ownAddresses?.refresh()
        }
        if (this.#state === 'up') this.#scheduleSilenceCheck(now)
      },
    )
  }
}

function advertisedAddresses({ advertise }: Libp2pNetworkOptions): readonly string[] {
  return advertise === undefined ? [] : typeof advertise === 'string' ? [advertise] : advertise
}

/** Throws INVALID if the address is malformed or is a discovery keyword. */
function checkAdvertised(address: string): void {
  parseAddress(address, 'advertise')
  if (!isLocal(address) && !isMdns(address)) return
  const why =
    'Expected the address at which other nodes can reach this node. Discovery methods such as mdns belong in `join`.'
  throw new CarillonError('INVALID', `advertise is ${JSON.stringify(address)}. ${why}`, {
    field: 'advertise',
  })
}

async function listenEndpoint(text: string): Promise<Endpoint> {
  const [endpoint] = await resolve(parseAddress(text, 'listen'))
  if (endpoint !== undefined) return { ...endpoint, host: hostToBind(endpoint.host) }
  throw new CarillonError(
    'INVALID',
    `listen is ${JSON.stringify(text)}, but that host name cannot be resolved. Check the name, or use an IP address.`,
    {
      field: 'listen',
    },
  )
}

/** A FIFO semaphore that admits `count` callers at a time. */
class Semaphore {
  #freePermits: number
  readonly #waiting: (() => void)[] = []

  constructor(count: number) {
    this.#freePermits = count
  }

  acquire(): Promise<void> {
    if (this.#freePermits > 0) {
      this.#freePermits--
      return Promise.resolve()
    }
    return new Promise(resolve => this.#waiting.push(resolve))
  }

  release(): void {
    const next = this.#waiting.shift()
    if (next === undefined) this.#freePermits++
    else next()
  }
}
