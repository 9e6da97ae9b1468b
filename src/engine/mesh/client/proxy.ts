/**
 * The proxy that connects a client's application thread to one node at a time, called the gateway. It relays messages
 * unchanged and retains each request until the response arrives. After a failover, it resends the pending requests in
 * order. This is safe because nodes deduplicate changes by request ID. Every call gets exactly one response.
 *
 * Running attempts survive the loss of their gateway or owner (proxied-runs.ts). While an attempt is detached, the
 * proxy polls the task's owner to learn whether the run was cancelled or retried elsewhere.
 */

import { CarillonError, type ErrorCode } from '../../../errors.ts'
import { ByteReader, ByteWriter, CorruptBytes } from '../../../lib/bytes.ts'
import { runIdOf } from '../../../model/task/ids.ts'
import { handlerOf } from '../../../model/task/policy-text.ts'
import type { CallResponses, EngineEvent } from '../../../model/wire/calls.ts'
import {
  JSON_BYTES_MAX,
  MESSAGE,
  readOwnedRanges,
  wireError,
  writeOwnedRanges,
} from '../../../model/wire/frame.ts'
import { ABORT_REASONS, type Hello, SHUTDOWN_HANDLE } from '../../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { Network, NetworkEvents } from '../../../ports/network.ts'
import type { Random } from '../../../ports/random.ts'
import type { WorkerChannel } from '../../../ports/worker-channel.ts'
import { PeerChannels } from '../peers/channels.ts'
import { type GatewayResponse, GatewaySession } from './gateway-session.ts'
import { Gateways, type GatewaysOptions } from './gateways.ts'
import { PendingRequests } from './pending-requests.ts'
import { type ClientAttempt, ProxiedRuns } from './proxied-runs.ts'
import { type AppMessage, AppOutbox, readAppMessage } from './user-channel.ts'

export interface ClientOptions extends GatewaysOptions {
  /** How long a call waits without a gateway, in ms. A higher value hides longer outages but delays errors. */
  readonly callDeadlineMs: number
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
  /** Limits on the number and size of pending requests. Further requests are rejected with TOO_MANY. */
  readonly unansweredMax: number
  readonly unansweredBytesMax: number
  /** How long a closing client waits for the gateway to acknowledge its last messages, in ms. */
  readonly farewellMs: number
}

export interface ClientPorts {
  readonly clock: Clock
  readonly random: Random
  readonly network: Network
}

/** The approximate frame size for resent requests. */
const FRAME_BYTES = 1024 * 1024
/** How long an attempt is detached before its owner is polled. Most attempts are resumed sooner. */
const OWNER_QUERY_DELAY_MS = 1000
/** The maximum number of concurrent queries about detached attempts. */
const OWNER_QUERIES_MAX = 1000

export class ClientProxy {
  readonly #clock: Clock
  readonly #network: Network
  readonly #options: ClientOptions
  readonly #channels: PeerChannels
  readonly #gateways: Gateways
  readonly #pendingRequests: PendingRequests
  readonly #runs: ProxiedRuns
  /** Detached attempts with an owner query in flight. */
  readonly #queriedAttempts = new Set<ClientAttempt>()
  #sessionCount = 0
  #state: 'new' | 'open' | 'closing' | 'farewell' | 'ended' | 'over' = 'new'
  #appChannel: WorkerChannel | undefined
  readonly #outbox = new AppOutbox()
  #session: GatewaySession | undefined
  /** Whether the gateway has signaled that it is shutting down. */
  #isGatewayClosing = false
  #hello: Hello | undefined
  /** When a working gateway was last lost unexpectedly, in monotonic ms. */
  #gatewayLostAt = Number.NEGATIVE_INFINITY
  #peersRefreshedAt = Number.NEGATIVE_INFINITY
  #checkedAt = 0
  #closeCall = 0
  #probeTimer: Timer | undefined
  #deadline: Timer | undefined
  #closeTimer: Timer | undefined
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
    this.#options = options
    this.#gateways = new Gateways(ports, options, join)
    this.#pendingRequests = new PendingRequests({
      countMax: options.unansweredMax,
      bytesMax: options.unansweredBytesMax,
    })
    this.#runs = new ProxiedRuns(ports.clock, this.#outbox.out)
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
    this.#state = 'open'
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
    this.#appChannel = channel
    channel.start({ frame: bytes => this.#onAppFrame(bytes), closed: () => void this.stop() })
    this.#flush()
  }

  /** Records and reports why a node rejected the handshake. */
  refused(code: string, line: string): void {
    this.#rejection = new CarillonError(code as ErrorCode, line)
    this.#outbox.event({ type: 'refused', code, line })
    this.#flush()
  }

  /** The current gateway, once it has responded. */
  get gateway(): string | undefined {
    return this.#session?.hasResponded === true ? this.#session.node : undefined
  }

  /** Stops immediately, without responding to pending calls. Safe to call twice. */
  stop(): Promise<void> {
    if (this.#state === 'over') return this.stopped
    this.#state = 'over'
    for (const timer of [this.#probeTimer, this.#deadline, this.#closeTimer]) timer?.cancel()
    this.#firstConnection?.reject(new CarillonError('CLOSED', 'The client was closed.'))
    const session = this.#session
    this.#session = undefined
    session?.close()
    this.#appChannel?.close()
    this.#network.stop().then(this.#resolveStopped, this.#resolveStopped)
    return this.stopped
  }

  // --- the network

  readonly #events: NetworkEvents = {
    connected: (node, address) => {
      if (!this.#gateways.connected(node, address)) return
      this.#channels.connected(node)
      this.#chooseGateway()
      this.#flush()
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
      if (this.#session?.node === node) this.#session.lastReceivedAt = this.#clock.monotonic()
      this.#channels.frame(node, frame)
    },
    drained: (node, channel) => {
      if (channel === 'calls') this.#channels.drained(node)
    },
  }

  // --- the gateway

  #chooseGateway(): void {
    while (this.#session === undefined && !this.#isDone) {
      const node = this.#gateways.choose()
      if (node === undefined) break
      const channel = this.#channels.open(node, 'client')
      if (channel === undefined) this.#gateways.failed(node, 'connection lost')
      else this.#openSession(node, channel)
    }
    this.#armDeadline()
  }

  get #isDone(): boolean {
    return this.#state === 'ended' || this.#state === 'over'
  }

  #openSession(node: string, channel: WorkerChannel): void {
    const now = this.#clock.monotonic()
    const session = new GatewaySession(node, channel, this.#sessionHost, now)
    this.#session = session
    this.#sessionCount++
    this.#isGatewayClosing = false
    this.#refreshPeers(session)
    this.#sendHello()
    for (const { bytes } of this.#pendingRequests) {
      session.out.bytes(bytes)
      if (session.out.position >= FRAME_BYTES) session.flush()
      // The session closes if the resent messages overflow its buffer.
      if (this.#session !== session) return
    }
  }

  readonly #sessionHost = {
    answered: (answer: GatewayResponse): void => this.#onResponse(answer),
    proven: (): void => {
      this.#firstConnection?.resolve()
      this.#armDeadline()
    },
    work: (session: GatewaySession, type: number, reader: ByteReader): void => {
      const at = this.#outbox.out.position
      try {
        this.#onWorkerMessage(session, type, reader)
      } catch (error) {
        // A partly written message must not reach the application thread.
        this.#outbox.out.truncate(at)
        throw error
      }
    },
    frameReceived: (session: GatewaySession): void => {
      if (this.#isGatewayClosing && this.#session === session) this.#failOver(session, 'the node is closing')
      this.#flush()
    },
    ended: (session: GatewaySession, isBroken: boolean): void => {
      if (this.#session !== session) return
      this.#failOver(
        session,
        isBroken ? 'the node sent an invalid message' : 'the node ended the session',
        isBroken,
      )
      this.#flush()
    },
  }

  /** Switches to another gateway. With `drop`, also closes the connection. */
  #failOver(session: GatewaySession, why: string, drop = false): void {
    this.#session = undefined
    // A graceful gateway shutdown does not restart the call deadlines, because the next gateway takes over immediately.
    if (session.hasResponded && !this.#isGatewayClosing) this.#gatewayLostAt = this.#clock.monotonic()
    this.#runs.onSessionLost()
    this.#queriedAttempts.clear()
    if (drop) this.#gateways.drop(session.node, why)
    else this.#gateways.failed(session.node, why)
    session.close()
    if (this.#state === 'farewell') this.#finishClose()
    else this.#chooseGateway()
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
    const session = this.#session
    if (session === undefined) this.#chooseGateway()
    else if (wasSuspended) session.lastReceivedAt = now
    else if (session.silentSince === undefined) {
      if (now - this.#peersRefreshedAt >= peersMs) this.#refreshPeers(session)
      // Ping the gateway by cancelling call 0. No such call exists, so this is the cheapest request that gets a
      // response.
      else session.sendInternalCall({ method: 'forget', call: 0 }, now)
    } else if (now - session.silentSince >= silenceMs)
      this.#failOver(session, 'the node stopped responding', true)
    this.#checkDetachedAttempts(now)
    this.#flush()
    this.#scheduleCheck()
  }

  #checkDetachedAttempts(now: number): void {
    const session = this.#session?.hasResponded === true ? this.#session : undefined
    this.#runs.expire(session?.openedAt ?? now)
    if (session === undefined) return
    for (const attempt of this.#runs.detached) {
      if (this.#queriedAttempts.size >= OWNER_QUERIES_MAX || now - attempt.since < OWNER_QUERY_DELAY_MS)
        return
      // Ask the task's owner whether the attempt is still wanted. Skip workflow cleanup attempts, whose task ID the
      // client does not know.
      if (!attempt.isCleanUp && !this.#queriedAttempts.has(attempt)) this.#queryOwner(session, attempt)
    }
  }

  #queryOwner(session: GatewaySession, detached: ClientAttempt): void {
    const { taskId, life, firstLife, scheduledAt, attempt, fence } = detached
    const id = runIdOf(taskId, life, firstLife, scheduledAt)
    this.#queriedAttempts.add(detached)
    session.sendInternalCall({ method: 'owned', id, attempt, fence }, undefined, answer => {
      this.#queriedAttempts.delete(detached)
      if ((answer as CallResponses['owned'] | undefined)?.owned !== false) return
      session.sendInternalCall({ method: 'end', id }, undefined, end => {
        const { state } = (end as CallResponses['end'] | undefined)?.run ?? {}
        // The owner does not recognize the attempt, but the run has not ended. Abandon the attempt only if this happens
        // twice, because a new owner may not have taken over the run yet.
        if (state === undefined && !detached.wasDenied) detached.wasDenied = true
        else this.#runs.abandon(detached, state === 'cancelled' ? 'cancelled' : 'elsewhere')
      })
    })
  }

  #scheduleCheck(): void {
    if (this.#state === 'over') return
    this.#probeTimer = this.#clock.setTimer(this.#options.probeMs, () => this.#checkGateway())
  }

  // --- from the gateway to the application thread

  #onResponse({ call, kind, count, codes, bytes }: GatewayResponse): void {
    const message = this.#pendingRequests.get(call)
    // The call has already been settled.
    if (message === undefined) return
    if (message.kind !== kind || message.count !== count)
      throw new CorruptBytes(`the response to call ${call} does not match the request`)
    // The gateway did not execute the call, so keep it for the next gateway.
    if (codes.includes('CLOSED') || codes.includes('ENGINE_STOPPED')) {
      this.#isGatewayClosing = true
      return
    }
    this.#pendingRequests.settle(call)
    this.#outbox.out.bytes(bytes)
  }

  #onWorkerMessage(session: GatewaySession, type: number, reader: ByteReader): void {
    if (this.#runs.fromGateway(type, reader, session.out)) return
    if (type === MESSAGE.abort) this.#onAbort(session, reader)
    else if (type === MESSAGE.near) writeOwnedRanges(this.#outbox.out, readOwnedRanges(reader))
    else if (type === MESSAGE.event) this.#onEvent(reader.utf8(JSON_BYTES_MAX))
    else throw new CorruptBytes(`unknown message type ${type}`)
  }

  #onAbort(session: GatewaySession, reader: ByteReader): void {
    const handle = reader.varuint()
    const reason = ABORT_REASONS[reader.u8()]
    if (reason === undefined)
      throw new CorruptBytes(`unknown abort reason for the attempt with handle ${handle}`)
    if (handle !== SHUTDOWN_HANDLE) this.#runs.aborted(handle, reason)
    // If there is no other gateway, stay with the closing one, which still accepts outcomes.
    else if (this.#gateways.hasOther(session.node)) this.#isGatewayClosing = true
  }

  #onEvent(text: string): void {
    const { type } = JSON.parse(text) as EngineEvent
    // Hide the gateway's lifecycle events, which the application would mistake for the client's own.
    if (type === 'stopped') this.#isGatewayClosing = true
    if (type === 'stopped' || type === 'started') return
    this.#outbox.event(text)
  }

  // --- from the application thread to the gateway

  #onAppFrame(bytes: Uint8Array): void {
    if (this.#state === 'over') return
    try {
      const reader = new ByteReader(bytes)
      while (reader.remaining > 0) this.#onAppMessage(reader)
    } catch (error) {
      if (!(error instanceof CorruptBytes) && !(error instanceof SyntaxError)) throw error
      // This library wrote the frame, so corruption is a bug and later frames cannot be trusted.
      this.#outbox.event({ type: 'stopped', error: wireError(error) })
      this.#flush()
      void this.stop()
      return
    }
    this.#flush()
  }

  #onAppMessage(reader: ByteReader): void {
    const message = readAppMessage(reader)
    if (message.type === 'ask') this.#sendRequest(message)
    else if (message.type === 'forget') this.#cancelCall(message)
    else if (message.type === 'close') this.#close(message)
    else if (message.type === 'hello') {
      this.#hello = message.hello
      this.#sendHello()
    } else {
      const out = this.#session?.out ?? new ByteWriter()
      if (!this.#runs.fromWorker(message.report, reader, out))
        throw new CorruptBytes(`unknown message type ${message.report}`)
    }
  }

  #sendRequest(message: AppMessage & { readonly type: 'ask' }): void {
    const { type: _, ...request } = message
    if (this.#pendingRequests.add({ ...request, since: this.#clock.monotonic() })) {
      this.#session?.out.bytes(request.bytes)
      return
    }
    const { size, bytes } = this.#pendingRequests
    const why = `Too many requests are waiting for a response (${size} requests, ${bytes} bytes). Await earlier calls first.`
    this.#outbox.reject(request, new CarillonError('TOO_MANY', why))
  }

  /** Cancels a pending call. */
  #cancelCall({ call, of }: AppMessage & { readonly type: 'forget' }): void {
    this.#pendingRequests.settle(of)
    this.#session?.sendInternalCall({ method: 'forget', call: of }, this.#clock.monotonic())
    this.#outbox.answer(call, {})
  }

  #sendHello(): void {
    const session = this.#session
    const hello = this.#hello
    if (session === undefined || hello === undefined) return
    this.#runs.isHelloDue = false
    const { worker, handlers } = hello
    const names = handlers.map(({ name }) => name)
    // Subtract the attempts left over from a lost gateway or owner from the advertised capacity. They still occupy the
    // worker, but this gateway does not count them.
    const detached = new Map<string, number>()
    let detachedCount = 0
    for (const { handler, outcome } of this.#runs.detached) {
      if (outcome !== undefined) continue
      const name = handlerOf(names[handler] ?? '')
      detached.set(name, (detached.get(name) ?? 0) + 1)
      detachedCount++
    }
    const freeWindow = (window: number, taken = 0): number =>
      this.#state === 'open' ? Math.max(0, window - taken) : 0
    const isRegistered = names.length > 0 && (this.#state === 'open' || this.#state === 'closing')
    const registration = {
      worker,
      session: this.#sessionCount,
      handlers: names,
      left: detachedCount > 0 ? [...detached.keys()] : undefined,
    }
    const known: Hello = {
      ...hello,
      window: freeWindow(hello.window, detachedCount),
      handlers: handlers.map(each => ({
        ...each,
        window: freeWindow(each.window, detached.get(handlerOf(each.name))),
      })),
      running: this.#runs.remoteHandlesOf(hello.running),
      seats: isRegistered ? [registration] : undefined,
    }
    session.out.u8(MESSAGE.hello)
    session.out.utf8(JSON.stringify(known))
  }

  /** Sends the buffered messages to the gateway and the application thread. */
  #flush(): void {
    this.#closeIfDone()
    if (this.#runs.isHelloDue) this.#sendHello()
    this.#session?.flush()
    this.#armDeadline()
    if (this.#appChannel !== undefined) this.#outbox.flush(this.#appChannel)
  }

  // --- no gateway

  /** Sets the timer that rejects pending calls while there is no gateway. */
  #armDeadline(): void {
    this.#deadline?.cancel()
    this.#deadline = undefined
    const oldest = this.#pendingRequests.oldestSince
    if (oldest === undefined || this.gateway !== undefined || this.#isDone) return
    const at = Math.max(oldest, this.#gatewayLostAt) + this.#options.callDeadlineMs
    // Wait at least 1 ms, because rounding can make the timer due before the call has expired.
    this.#deadline = this.#clock.setTimer(Math.max(1, at - this.#clock.monotonic()), () => this.#expire())
  }

  #expire(): void {
    const { callDeadlineMs } = this.#options
    const until = this.#clock.monotonic() - callDeadlineMs
    if (this.#gatewayLostAt <= until) {
      const expired = this.#pendingRequests.expire(until)
      if (expired.length > 0) {
        const error = this.#notConnectedError(callDeadlineMs)
        for (const message of expired) this.#outbox.reject(message, error)
      }
    }
    this.#flush()
  }

  #notConnectedError(waitedMs: number): CarillonError {
    return new CarillonError(
      'NOT_CONNECTED',
      `No node of the mesh responded for ${waitedMs} ms. Tried ${this.#gateways.text}. ` +
        'Check that a node is running and reachable, then try again. Calls in flight may have taken effect.',
    )
  }

  // --- shutdown

  /** Stops accepting runs, waits up to `graceMs` for running attempts, and then performs the closing handshake. */
  #close({ call, graceMs }: AppMessage & { readonly type: 'close' }): void {
    if (this.#state !== 'open') return this.#outbox.answer(call, {})
    this.#state = 'closing'
    this.#closeCall = call
    this.#sendHello()
    this.#closeTimer = this.#clock.setTimer(graceMs, () => {
      this.#startClosingHandshake()
      this.#flush()
    })
  }

  #closeIfDone(): void {
    if (this.#state !== 'closing') return
    if (this.#runs.size === 0 && this.#pendingRequests.countWithDeadline === 0) this.#startClosingHandshake()
  }

  #startClosingHandshake(): void {
    if (this.#state !== 'closing') return
    this.#state = 'farewell'
    this.#closeTimer?.cancel()
    const session = this.#session
    // Return unfinished attempts, so that the gateway can dispatch them to other workers.
    this.#runs.close(session?.out ?? new ByteWriter())
    // This `hello` omits the client registration, so that no owner waits for this client.
    this.#sendHello()
    if (session === undefined || !session.hasResponded) return this.#finishClose()
    const { farewellMs } = this.#options
    this.#closeTimer = this.#clock.setTimer(farewellMs, () => this.#finishClose())
    session.sendInternalCall({ method: 'forget', call: 0 }, this.#clock.monotonic(), () =>
      this.#finishClose(),
    )
  }

  #finishClose(): void {
    if (this.#state !== 'farewell') return
    this.#state = 'ended'
    this.#closeTimer?.cancel()
    this.#outbox.answer(this.#closeCall, {})
    this.#flush()
    // Let the response reach the application thread before its channel closes.
    this.#clock.defer(() => void this.stop())
  }
}
