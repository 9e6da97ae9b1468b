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
import type { CallAnswers, EngineEvent } from '../../../model/wire/calls.ts'
import {
  JSON_BYTES_MAX,
  MESSAGE,
  readOwnedRanges,
  wireError,
  writeOwnedRanges,
} from '../../../model/wire/frame.ts'
import { ABORT_REASONS, type Hello, LEAVES } from '../../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { Network, NetworkEvents } from '../../../ports/network.ts'
import type { Random } from '../../../ports/random.ts'
import type { WorkerChannel } from '../../../ports/worker-channel.ts'
import { PeerChannels } from '../peers/channels.ts'
import { type GatewayAnswer, GatewaySession } from './gateway-session.ts'
import { Gateways, type GatewaysOptions } from './gateways.ts'
import { type ClientAttempt, ProxiedRuns } from './proxied-runs.ts'
import { Unanswered } from './unanswered.ts'
import { readUserMessage, type UserMessage, UserOutbox } from './user-channel.ts'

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
const UNCLAIMED_MS = 1000
/** The maximum number of concurrent queries about detached attempts. */
const QUESTIONS_MAX = 1000

export class ClientProxy {
  readonly #clock: Clock
  readonly #network: Network
  readonly #options: ClientOptions
  readonly #channels: PeerChannels
  readonly #gateways: Gateways
  readonly #unanswered: Unanswered
  readonly #runs: ProxiedRuns
  /** Detached attempts with an owner query in flight. */
  readonly #questioned = new Set<ClientAttempt>()
  #sessions = 0
  #state: 'new' | 'open' | 'closing' | 'farewell' | 'ended' | 'over' = 'new'
  #user: WorkerChannel | undefined
  readonly #outbox = new UserOutbox()
  #session: GatewaySession | undefined
  /** Whether the gateway has signaled that it is shutting down. */
  #isLeaving = false
  #hello: Hello | undefined
  /** When a working gateway was last lost unexpectedly, in monotonic ms. */
  #lostAt = Number.NEGATIVE_INFINITY
  #peersAt = Number.NEGATIVE_INFINITY
  #lookedAt = 0
  #closeCall = 0
  #tick: Timer | undefined
  #deadline: Timer | undefined
  #end: Timer | undefined
  #first: { readonly resolve: () => void; readonly reject: (error: CarillonError) => void } | undefined
  /** The most recent handshake rejection. */
  #refusal: CarillonError | undefined
  /** Resolves when the proxy has stopped for any reason. */
  readonly stopped: Promise<void>
  #resolveStopped!: () => void

  constructor(ports: ClientPorts, options: ClientOptions, join: readonly string[]) {
    this.#clock = ports.clock
    this.#network = ports.network
    this.#options = options
    this.#gateways = new Gateways(ports, options, join)
    this.#unanswered = new Unanswered({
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
    this.#lookedAt = this.#clock.monotonic()
    const first = new Promise<void>((resolve, reject) => {
      this.#first = { resolve, reject }
    })
    const timer = this.#clock.setTimer(waitMs, () =>
      this.#first?.reject(this.#refusal ?? this.#notConnected(waitMs)),
    )
    this.#gateways.dial()
    this.#again()
    try {
      await first
    } catch (error) {
      await this.stop()
      throw error
    } finally {
      timer.cancel()
      this.#first = undefined
    }
  }

  /** Connects the application thread. */
  attach(channel: WorkerChannel): void {
    this.#user = channel
    channel.start({ frame: bytes => this.#userFrame(bytes), closed: () => void this.stop() })
    this.#flush()
  }

  /** Records and reports why a node rejected the handshake. */
  refused(code: string, line: string): void {
    this.#refusal = new CarillonError(code as ErrorCode, line)
    this.#outbox.event({ type: 'refused', code, line })
    this.#flush()
  }

  /** The current gateway, once it has responded. */
  get gateway(): string | undefined {
    return this.#session?.isProven === true ? this.#session.node : undefined
  }

  /** Stops immediately, without responding to pending calls. Safe to call twice. */
  stop(): Promise<void> {
    if (this.#state === 'over') return this.stopped
    this.#state = 'over'
    for (const timer of [this.#tick, this.#deadline, this.#end]) timer?.cancel()
    this.#first?.reject(new CarillonError('CLOSED', 'The client was closed.'))
    const session = this.#session
    this.#session = undefined
    session?.close()
    this.#user?.close()
    this.#network.stop().then(this.#resolveStopped, this.#resolveStopped)
    return this.stopped
  }

  // --- the network

  readonly #events: NetworkEvents = {
    connected: (node, address) => {
      if (!this.#gateways.connected(node, address)) return
      this.#channels.connected(node)
      this.#choose()
      this.#flush()
    },
    disconnected: (node, why) => {
      // Remove the node before its session closes, so that failover cannot choose it again.
      this.#gateways.disconnected(node, why)
      this.#channels.disconnected(node)
    },
    dialFailed: (address, why) => {
      this.#gateways.dialFailed(address, why)
      if (this.#refusal !== undefined && this.#gateways.areClosed) this.#first?.reject(this.#refusal)
    },
    frame: (node, plane, frame) => {
      if (plane !== 'calls') return
      // A fragment of a long frame also proves that the gateway is alive.
      if (this.#session?.node === node) this.#session.heardAt = this.#clock.monotonic()
      this.#channels.frame(node, frame)
    },
    drained: (node, plane) => {
      if (plane === 'calls') this.#channels.drained(node)
    },
  }

  // --- the gateway

  #choose(): void {
    while (this.#session === undefined && !this.#isDone) {
      const node = this.#gateways.choose()
      if (node === undefined) break
      const channel = this.#channels.open(node, 'client')
      if (channel === undefined) this.#gateways.failed(node, 'connection lost')
      else this.#begin(node, channel)
    }
    this.#armDeadline()
  }

  get #isDone(): boolean {
    return this.#state === 'ended' || this.#state === 'over'
  }

  #begin(node: string, channel: WorkerChannel): void {
    const now = this.#clock.monotonic()
    const session = new GatewaySession(node, channel, this.#sessionHost, now)
    this.#session = session
    this.#sessions++
    this.#isLeaving = false
    this.#askPeers(session)
    this.#sendHello()
    for (const { bytes } of this.#unanswered) {
      session.out.bytes(bytes)
      if (session.out.position >= FRAME_BYTES) session.flush()
      // The session closes if the resent messages overflow its buffer.
      if (this.#session !== session) return
    }
  }

  readonly #sessionHost = {
    answered: (answer: GatewayAnswer): void => this.#answered(answer),
    proven: (): void => {
      this.#first?.resolve()
      this.#armDeadline()
    },
    work: (session: GatewaySession, type: number, reader: ByteReader): void => {
      const at = this.#outbox.out.position
      try {
        this.#work(session, type, reader)
      } catch (error) {
        // A partly written message must not reach the application thread.
        this.#outbox.out.truncate(at)
        throw error
      }
    },
    heard: (session: GatewaySession): void => {
      if (this.#isLeaving && this.#session === session) this.#lost(session, 'the node is closing')
      this.#flush()
    },
    ended: (session: GatewaySession, isBroken: boolean): void => {
      if (this.#session !== session) return
      this.#lost(
        session,
        isBroken ? 'the node sent an invalid message' : 'the node ended the session',
        isBroken,
      )
      this.#flush()
    },
  }

  /** Switches to another gateway. With `drop`, also closes the connection. */
  #lost(session: GatewaySession, why: string, drop = false): void {
    this.#session = undefined
    // A graceful gateway shutdown does not restart the call deadlines, because the next gateway takes over immediately.
    if (session.isProven && !this.#isLeaving) this.#lostAt = this.#clock.monotonic()
    this.#runs.lost()
    this.#questioned.clear()
    if (drop) this.#gateways.drop(session.node, why)
    else this.#gateways.failed(session.node, why)
    session.close()
    if (this.#state === 'farewell') this.#ended()
    else this.#choose()
  }

  #askPeers(session: GatewaySession): void {
    const now = this.#clock.monotonic()
    this.#peersAt = now
    session.ask({ method: 'peers' }, now, answer => {
      const { addresses } = (answer ?? {}) as Partial<CallAnswers['peers']>
      if (Array.isArray(addresses) && addresses.every(each => typeof each === 'string'))
        this.#gateways.told(addresses)
    })
  }

  /** Runs every `probeMs` to probe the gateway or find a new one. */
  #look(): void {
    const now = this.#clock.monotonic()
    const { probeMs, silenceMs, peersMs } = this.#options
    // If this thread was suspended, the gateway's responses may be waiting unread.
    const wasAsleep = now - this.#lookedAt > 2 * probeMs
    this.#lookedAt = now
    this.#gateways.dial()
    const session = this.#session
    if (session === undefined) this.#choose()
    else if (wasAsleep) session.heardAt = now
    else if (session.silentSince === undefined) {
      if (now - this.#peersAt >= peersMs) this.#askPeers(session)
      // This is the cheapest probe, because call 0 does not exist.
      else session.ask({ method: 'forget', call: 0 }, now)
    } else if (now - session.silentSince >= silenceMs)
      this.#lost(session, 'the node stopped responding', true)
    this.#lookAtLeft(now)
    this.#flush()
    this.#again()
  }

  #lookAtLeft(now: number): void {
    const session = this.#session?.isProven === true ? this.#session : undefined
    this.#runs.expire(session?.openedAt ?? now)
    if (session === undefined) return
    for (const attempt of this.#runs.left) {
      if (this.#questioned.size >= QUESTIONS_MAX || now - attempt.since < UNCLAIMED_MS) return
      // A cleanup attempt does not know the ID of its own task.
      if (!attempt.isCleanUp && !this.#questioned.has(attempt)) this.#askOwner(session, attempt)
    }
  }

  #askOwner(session: GatewaySession, left: ClientAttempt): void {
    const { taskId, life, firstLife, scheduledAt, attempt, fence } = left
    const id = runIdOf(taskId, life, firstLife, scheduledAt)
    this.#questioned.add(left)
    session.ask({ method: 'owned', id, attempt, fence }, undefined, answer => {
      this.#questioned.delete(left)
      if ((answer as CallAnswers['owned'] | undefined)?.owned !== false) return
      session.ask({ method: 'end', id }, undefined, end => {
        const { state } = (end as CallAnswers['end'] | undefined)?.run ?? {}
        // Require a second denial. A new owner also denies an attempt whose start was not journaled, until it takes
        // over the run.
        if (state === undefined && !left.wasDenied) left.wasDenied = true
        else this.#runs.giveUp(left, state === 'cancelled' ? 'cancelled' : 'elsewhere')
      })
    })
  }

  #again(): void {
    if (this.#state === 'over') return
    this.#tick = this.#clock.setTimer(this.#options.probeMs, () => this.#look())
  }

  // --- from the gateway to the application thread

  #answered({ call, kind, count, codes, bytes }: GatewayAnswer): void {
    const message = this.#unanswered.get(call)
    // The call has already been settled.
    if (message === undefined) return
    if (message.kind !== kind || message.count !== count)
      throw new CorruptBytes(`the response to call ${call} does not match the request`)
    // The gateway did not execute the call, so keep it for the next gateway.
    if (codes.includes('CLOSED') || codes.includes('ENGINE_STOPPED')) {
      this.#isLeaving = true
      return
    }
    this.#unanswered.settle(call)
    this.#outbox.out.bytes(bytes)
  }

  #work(session: GatewaySession, type: number, reader: ByteReader): void {
    if (this.#runs.fromGateway(type, reader, session.out)) return
    if (type === MESSAGE.abort) this.#aborted(session, reader)
    else if (type === MESSAGE.near) writeOwnedRanges(this.#outbox.out, readOwnedRanges(reader))
    else if (type === MESSAGE.event) this.#event(reader.utf8(JSON_BYTES_MAX))
    else throw new CorruptBytes(`unknown message ${type}`)
  }

  #aborted(session: GatewaySession, reader: ByteReader): void {
    const handle = reader.varuint()
    const reason = ABORT_REASONS[reader.u8()]
    if (reason === undefined) throw new CorruptBytes('unknown abort reason')
    if (handle !== LEAVES) this.#runs.aborted(handle, reason)
    // If there is no other gateway, stay with the closing one, which still accepts outcomes.
    else if (this.#gateways.hasOther(session.node)) this.#isLeaving = true
  }

  #event(text: string): void {
    const { type } = JSON.parse(text) as EngineEvent
    // Hide the gateway's lifecycle events, which the application would mistake for the client's own.
    if (type === 'stopped') this.#isLeaving = true
    if (type === 'stopped' || type === 'started') return
    this.#outbox.event(text)
  }

  // --- from the application thread to the gateway

  #userFrame(bytes: Uint8Array): void {
    if (this.#state === 'over') return
    try {
      const reader = new ByteReader(bytes)
      while (reader.remaining > 0) this.#userMessage(reader)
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

  #userMessage(reader: ByteReader): void {
    const message = readUserMessage(reader)
    if (message.type === 'ask') this.#ask(message)
    else if (message.type === 'forget') this.#forget(message)
    else if (message.type === 'close') this.#close(message)
    else if (message.type === 'hello') {
      this.#hello = message.hello
      this.#sendHello()
    } else {
      const out = this.#session?.out ?? new ByteWriter()
      if (!this.#runs.fromWorker(message.report, reader, out))
        throw new CorruptBytes(`unknown message ${message.report}`)
    }
  }

  #ask(message: UserMessage & { readonly type: 'ask' }): void {
    const { type: _, ...asked } = message
    if (this.#unanswered.add({ ...asked, since: this.#clock.monotonic() })) {
      this.#session?.out.bytes(asked.bytes)
      return
    }
    const { size, bytes } = this.#unanswered
    const why = `Too many requests are waiting for a response (${size} requests, ${bytes} bytes). Await earlier calls first.`
    this.#outbox.refuse(asked, new CarillonError('TOO_MANY', why))
  }

  /** Cancels a pending call. */
  #forget({ call, of }: UserMessage & { readonly type: 'forget' }): void {
    this.#unanswered.settle(of)
    this.#session?.ask({ method: 'forget', call: of }, this.#clock.monotonic())
    this.#outbox.answer(call, {})
  }

  #sendHello(): void {
    const session = this.#session
    const hello = this.#hello
    if (session === undefined || hello === undefined) return
    this.#runs.isHelloDue = false
    const { worker, handlers } = hello
    const names = handlers.map(({ name }) => name)
    // Detached attempts use worker capacity that the gateway does not know about, so advertise less.
    const left = new Map<string, number>()
    let leftCount = 0
    for (const { handler, outcome } of this.#runs.left) {
      if (outcome !== undefined) continue
      const name = handlerOf(names[handler] ?? '')
      left.set(name, (left.get(name) ?? 0) + 1)
      leftCount++
    }
    const less = (window: number, taken = 0): number =>
      this.#state === 'open' ? Math.max(0, window - taken) : 0
    const hasSeat = names.length > 0 && (this.#state === 'open' || this.#state === 'closing')
    const seat = {
      worker,
      session: this.#sessions,
      handlers: names,
      left: leftCount > 0 ? [...left.keys()] : undefined,
    }
    const known: Hello = {
      ...hello,
      window: less(hello.window, leftCount),
      handlers: handlers.map(each => ({
        ...each,
        window: less(each.window, left.get(handlerOf(each.name))),
      })),
      running: this.#runs.remotesOf(hello.running),
      seats: hasSeat ? [seat] : undefined,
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
    if (this.#user !== undefined) this.#outbox.flush(this.#user)
  }

  // --- no gateway

  /** Sets the timer that rejects pending calls while there is no gateway. */
  #armDeadline(): void {
    this.#deadline?.cancel()
    this.#deadline = undefined
    const oldest = this.#unanswered.oldestSince
    if (oldest === undefined || this.gateway !== undefined || this.#isDone) return
    const at = Math.max(oldest, this.#lostAt) + this.#options.callDeadlineMs
    // Wait at least 1 ms, because rounding can make the timer due before the call has expired.
    this.#deadline = this.#clock.setTimer(Math.max(1, at - this.#clock.monotonic()), () => this.#expire())
  }

  #expire(): void {
    const { callDeadlineMs } = this.#options
    const until = this.#clock.monotonic() - callDeadlineMs
    if (this.#lostAt <= until) {
      const expired = this.#unanswered.expire(until)
      if (expired.length > 0) {
        const error = this.#notConnected(callDeadlineMs)
        for (const message of expired) this.#outbox.refuse(message, error)
      }
    }
    this.#flush()
  }

  #notConnected(waitedMs: number): CarillonError {
    return new CarillonError(
      'NOT_CONNECTED',
      `No node of the mesh responded for ${waitedMs} ms. Tried ${this.#gateways.text}. ` +
        'Check that a node is running and reachable, then try again. Calls in flight may have taken effect.',
    )
  }

  // --- shutdown

  /** Stops accepting runs, waits up to `graceMs` for running attempts, and then performs the closing handshake. */
  #close({ call, graceMs }: UserMessage & { readonly type: 'close' }): void {
    if (this.#state !== 'open') return this.#outbox.answer(call, {})
    this.#state = 'closing'
    this.#closeCall = call
    this.#sendHello()
    this.#end = this.#clock.setTimer(graceMs, () => {
      this.#farewell()
      this.#flush()
    })
  }

  #closeIfDone(): void {
    if (this.#state !== 'closing') return
    if (this.#runs.size === 0 && this.#unanswered.countWithDeadline === 0) this.#farewell()
  }

  #farewell(): void {
    if (this.#state !== 'closing') return
    this.#state = 'farewell'
    this.#end?.cancel()
    const session = this.#session
    // Return unfinished attempts, so that the gateway can dispatch them to other workers.
    this.#runs.close(session?.out ?? new ByteWriter())
    // This `hello` omits the client registration, so that no owner waits for this client.
    this.#sendHello()
    if (session === undefined || !session.isProven) return this.#ended()
    const { farewellMs } = this.#options
    this.#end = this.#clock.setTimer(farewellMs, () => this.#ended())
    session.ask({ method: 'forget', call: 0 }, this.#clock.monotonic(), () => this.#ended())
  }

  #ended(): void {
    if (this.#state !== 'farewell') return
    this.#state = 'ended'
    this.#end?.cancel()
    this.#outbox.answer(this.#closeCall, {})
    this.#flush()
    // Let the response reach the application thread before its channel closes.
    this.#clock.defer(() => void this.stop())
  }
}
