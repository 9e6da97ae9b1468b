/** Connects a client to a mesh over the network. It finds and probes the gateways for gateway-client.ts. */

import { CarillonError, type ErrorCode } from '../../errors.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import { unsupportedVersionText } from '../../model/wire/capabilities.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Network, NetworkEvents } from '../../ports/network.ts'
import type { Random } from '../../ports/random.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { PeerChannels } from '../mesh/peers/channels.ts'
import { queryVersion } from '../mesh/peers/version-query.ts'
import { type Gateway, GatewayClient, type GatewayClientOptions } from './gateway-client.ts'
import type { GatewaySession } from './gateway-session.ts'
import { Gateways, type GatewaysOptions } from './gateways.ts'

export interface ClientOptions extends GatewaysOptions, GatewayClientOptions {
  /**
   * The interval between liveness probes, in ms. A lower value detects half-open connections sooner but adds idle
   * traffic.
   */
  readonly probeMs: number
  /**
   * How long a gateway may stay silent after a probe, in ms. Too low a value mistakes a slow gateway for a dead one.
   */
  readonly silenceMs: number
  /** The interval between refreshes of the node addresses, in ms. */
  readonly peersMs: number
}

export interface ClientPorts {
  readonly clock: Clock
  readonly random: Random
  readonly network: Network
  /** Receives a line when the client has no gateway, and when it has one again. */
  readonly log?: ((line: string) => void) | undefined
}

export class ClientProxy {
  readonly #clock: Clock
  readonly #network: Network
  readonly #options: ClientOptions
  readonly #channels: PeerChannels
  readonly #gateways: Gateways
  readonly #client: GatewayClient
  /** The addresses of the connected nodes whose version query has failed, by node. Each probe repeats the query. */
  readonly #uncheckedNodes = new Map<string, string | undefined>()
  #peersRefreshedAt = Number.NEGATIVE_INFINITY
  #checkedAt = 0
  /** When the gateway's frames last arrived, and when they last resumed after a stall, in monotonic ms. */
  #frameReceivedAt = 0
  #stallEndedAt = Number.NEGATIVE_INFINITY
  #isStopped = false
  readonly #log: ClientPorts['log']
  #hasReportedOutage = false
  #probeTimer: Timer | undefined
  #firstConnection:
    | { readonly resolve: () => void; readonly reject: (error: CarillonError) => void }
    | undefined
  /** The most recent handshake rejection. */
  #rejection: CarillonError | undefined
  /** Resolves when the proxy has stopped for any reason. */
  readonly stopped: Promise<void>
  #resolveStopped!: () => void

  constructor(ports: ClientPorts, options: ClientOptions, join: readonly string[]) {
    this.#clock = ports.clock
    this.#network = ports.network
    this.#log = ports.log
    this.#options = options
    this.#gateways = new Gateways(ports, options, join)
    this.#client = new GatewayClient(ports.clock, options, {
      open: () => this.#openGateway(),
      greet: session => this.#refreshPeers(session),
      failed: (node, why, isBroken) =>
        isBroken ? this.#gateways.drop(node, why) : this.#gateways.failed(node, why),
      hasOther: node => this.#gateways.hasOther(node),
      unavailableError: waitedMs => this.#notConnectedError(waitedMs),
      connected: () => this.#onConnected(),
      stopped: () => this.#onStopped(),
    })
    // A client does not accept incoming sessions.
    this.#channels = new PeerChannels(ports.network, { opened: (_node, _kind, channel) => channel.close() })
    this.stopped = new Promise(resolve => {
      this.#resolveStopped = resolve
    })
  }

  /**
   * Resolves when a gateway responds. After `waitMs`, stops the proxy and rejects with the last handshake rejection or
   * NOT_CONNECTED. Rejects early if every address rejects the handshake.
   */
  async start(waitMs: number): Promise<void> {
    await this.#network.start(this.#events)
    this.#checkedAt = this.#clock.monotonic()
    const first = new Promise<void>((resolve, reject) => {
      this.#firstConnection = { resolve, reject }
    })
    const timer = this.#clock.setTimer(waitMs, () =>
      this.#firstConnection?.reject(this.#rejection ?? this.#notConnectedError(waitMs)),
    )
    this.#gateways.dial()
    this.#scheduleCheck()
    try {
      await first
    } catch (error) {
      await this.stop()
      throw error
    } finally {
      timer.cancel()
      this.#firstConnection = undefined
    }
  }

  /** Connects the application thread. */
  attach(channel: WorkerChannel): void {
    this.#client.attach(channel)
  }

  /** Records and reports why a node rejected the handshake. */
  refused(code: string, line: string): void {
    this.#rejection = new CarillonError(code as ErrorCode, line)
    this.#client.emit({ type: 'refused', code, line })
  }

  /** The current gateway, once it has responded. */
  get gateway(): string | undefined {
    return this.#client.gateway
  }

  /** Stops immediately, without responding to pending calls. Safe to call twice. */
  stop(): Promise<void> {
    this.#client.stop()
    return this.stopped
  }

  #onConnected(): void {
    if (this.#hasReportedOutage && this.#firstConnection === undefined)
      this.#log?.('Reconnected to the mesh.')
    this.#hasReportedOutage = false
    this.#firstConnection?.resolve()
  }

  #reportOutage(): void {
    if (this.#hasReportedOutage || this.#client.session !== undefined) return
    this.#hasReportedOutage = true
    this.#log?.(`Cannot reach the mesh, and will keep trying. Tried ${this.#gateways.text}.`)
  }

  #onStopped(): void {
    this.#isStopped = true
    this.#probeTimer?.cancel()
    this.#firstConnection?.reject(new CarillonError('CLOSED', 'The client was closed.'))
    this.#network.stop().then(this.#resolveStopped, this.#resolveStopped)
  }

  // --- the network

  readonly #events: NetworkEvents = {
    connected: (node, address) => {
      this.#channels.connected(node)
      this.#checkVersion(node, address)
    },
    disconnected: (node, why) => {
      // Remove the node before its session closes, so that failover cannot choose it again.
      this.#gateways.disconnected(node, why)
      this.#channels.disconnected(node)
    },
    dialFailed: (address, why) => {
      this.#gateways.dialFailed(address, why)
      if (this.#rejection !== undefined && this.#gateways.haveAllRejected)
        this.#firstConnection?.reject(this.#rejection)
    },
    frame: (node, channel, frame) => {
      if (channel !== 'calls') return
      // A fragment of a long frame also proves that the gateway is alive.
      if (this.#client.session?.node === node) this.#onGatewayFrame(this.#client.session)
      this.#channels.frame(node, frame)
    },
    drained: (node, channel) => {
      if (channel === 'calls') this.#channels.drained(node)
    },
  }

  // --- the gateway

  #openGateway(): Gateway | undefined {
    for (let node = this.#gateways.choose(); node !== undefined; node = this.#gateways.choose()) {
      const channel = this.#channels.open(node, 'client')
      if (channel !== undefined) {
        this.#frameReceivedAt = this.#clock.monotonic()
        return { node, channel, stallEndedAt: () => this.#stallEndedAt }
      }
      this.#gateways.failed(node, 'connection lost')
    }
    return undefined
  }

  /** The gateway responds to every probe, so a gap of two probe intervals is a stall. */
  #onGatewayFrame(session: GatewaySession): void {
    const now = this.#clock.monotonic()
    if (now - this.#frameReceivedAt > 2 * this.#options.probeMs) this.#stallEndedAt = now
    this.#frameReceivedAt = now
    session.lastReceivedAt = now
  }

  /**
   * A node can become the gateway only after it has reported a supported version. The connection to an older node stays open,
   * so that the client notices the node's restart.
   */
  #checkVersion(node: string, address: string | undefined): void {
    this.#uncheckedNodes.delete(node)
    const channel = this.#channels.open(node, 'client')
    if (channel === undefined) return
    queryVersion(channel, support => {
      if (support === 'unknown') this.#uncheckedNodes.set(node, address)
      else if (support === 'unsupported') this.#rejectVersion(address)
      else if (this.#gateways.connected(node, address)) {
        this.#client.chooseGateway()
        this.#client.flush()
      } else this.#channels.disconnected(node)
    })
  }

  #rejectVersion(address: string | undefined): void {
    const reason = unsupportedVersionText('The connected node')
    this.#gateways.unusable(address, reason)
    this.refused('OTHER_VERSION', `${reason}.`)
    this.#firstConnection?.reject(this.#rejection as CarillonError)
  }

  #refreshPeers(session: GatewaySession): void {
    const now = this.#clock.monotonic()
    this.#peersRefreshedAt = now
    session.sendInternalCall({ method: 'peers' }, now, answer => {
      const { addresses } = (answer ?? {}) as Partial<CallResponses['peers']>
      if (Array.isArray(addresses) && addresses.every(each => typeof each === 'string'))
        this.#gateways.setDiscovered(addresses)
    })
  }

  /** Runs every `probeMs` to probe the gateway or find a new one. */
  #checkGateway(): void {
    const now = this.#clock.monotonic()
    const { probeMs, silenceMs, peersMs } = this.#options
    // If this thread was suspended, the gateway's responses may be waiting unread.
    const wasSuspended = now - this.#checkedAt > 2 * probeMs
    this.#checkedAt = now
    this.#gateways.dial()
    for (const [node, address] of [...this.#uncheckedNodes]) this.#checkVersion(node, address)
    const session = this.#client.session
    if (session === undefined) this.#client.chooseGateway()
    else if (wasSuspended) session.lastReceivedAt = now
    else if (session.silentSince === undefined) {
      if (now - this.#peersRefreshedAt >= peersMs) this.#refreshPeers(session)
      else session.ping(now)
    } else if (now - session.silentSince >= silenceMs)
      this.#client.failOver(session, 'the node stopped responding', true)
    this.#reportOutage()
    this.#client.checkDetachedAttempts(now)
    this.#client.flush()
    this.#scheduleCheck()
  }

  #scheduleCheck(): void {
    if (this.#isStopped) return
    this.#probeTimer = this.#clock.setTimer(this.#options.probeMs, () => this.#checkGateway())
  }

  #notConnectedError(waitedMs: number): CarillonError {
    return new CarillonError(
      'NOT_CONNECTED',
      `No node of the mesh responded for ${waitedMs} ms. Tried ${this.#gateways.text}. ` +
        'Check that a node is running and reachable, then try again. Calls in flight may have taken effect.',
    )
  }
}
