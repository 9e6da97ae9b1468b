/**
 * Connects an application thread or a handler's worker to one engine at a time, called the gateway. The gateway client passes
 * messages on unchanged and retains each request until the response arrives. After a failover, it resends the pending
 * requests in order. This is safe because engines deduplicate changes by request ID. Every call gets exactly one response.
 *
 * Running attempts survive the loss of their gateway or owner (proxied-runs.ts). While an attempt is detached, the
 * gateway client polls the task's owner to learn whether the run was cancelled or retried elsewhere.
 */

import { CarillonError, InvariantError, invariant } from '../../errors.ts'
import { ByteReader, ByteWriter, CorruptBytes } from '../../lib/bytes.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { CallRequest } from '../../model/wire/calls.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import {
  JSON_BYTES_MAX,
  MESSAGE,
  readOwnedRanges,
  wireError,
  writeOwnedRanges,
} from '../../model/wire/frame.ts'
import { ABORT_REASONS, type Hello, SHUTDOWN_HANDLE } from '../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { DETACHED_RETENTION_MS } from '../dispatch/remote/kept-attempts.ts'
import { type ClientInbox, Deferral } from './deferral.ts'
import { GatewayCheck } from './gateway-check.ts'
import {
  CLIENT_TRANSITIONS,
  GATEWAY_TRANSITIONS,
  type GatewayClientState,
  type GatewayState,
} from './gateway-client-states.ts'
import { type GatewayResponse, GatewaySession } from './gateway-session.ts'
import { HeldPermits } from './held-permits.ts'
import { OutcomeConfirmation } from './outcome-confirmation.ts'
import { type PendingRequest, PendingRequests } from './pending-requests.ts'
import { type ClientAttempt, ProxiedRuns } from './proxied-runs.ts'
import { RejectionAcks } from './rejection-acks.ts'
import { SilenceWatch } from './silence-watch.ts'
import { type AppMessage, AppOutbox, readAppMessage, statusOf } from './user-channel.ts'

export interface GatewayClientOptions {
  /** How long a call waits without a gateway, in ms. A higher value hides longer outages but delays errors. */
  readonly callDeadlineMs: number
  /** Limits on the number and size of pending requests. Further requests are rejected with TOO_MANY. */
  readonly unansweredMax: number
  readonly unansweredBytesMax: number
  /** How long a closing client waits for the gateway to acknowledge its last messages, in ms. */
  readonly farewellMs: number
  /** Once sessions have kept ending for this long, an older call is rejected, because it may be what ends them. */
  readonly resendMsMax?: number
  /** Whether permits outlive their session. Nodes support that only for sessions through a database. */
  readonly keepsPermits?: boolean
}

/** A new session with an engine. */
export interface Gateway {
  readonly node: string
  readonly channel: WorkerChannel
  /** True if the engine runs in this process. */
  readonly isHosted?: true
  /** Returns when the connection's latest stall ended, in monotonic ms. Omitted if stalls cannot be detected. */
  readonly stallEndedAt?: () => number
}

export interface GatewayClientHost {
  readonly inbox?: ClientInbox | undefined
  /** Opens a session with the next gateway, if one is available. */
  open(): Gateway | undefined
  /** Sends the session's first call, whose response proves that the gateway works. */
  greet(session: GatewaySession): void
  /** Called when a session has ended. `isBroken` means that the connection cannot be used again. */
  failed(node: string, why: string, isBroken: boolean): void
  /** Describes this process in its registration. */
  processIdentity?(): string
  /** Whether a different gateway is available. */
  hasOther(node: string): boolean
  /** Whether the gateway is stopping for a successor. It then does not wait to store the outcomes that it receives. */
  isHandingOver?(node: string): boolean
  /** Whether an engine has started, but has not loaded its tasks yet. */
  isEngineLoading?(): boolean
  /** Returns the error for calls that have waited too long for a gateway. */
  unavailableError(waitedMs: number): CarillonError
  /** Returns an error while it is known that no call can reach a gateway. */
  outage?(): CarillonError | undefined
  /** True during a database outage, even if an engine in this process answers the calls. */
  isDatabaseDown?(): boolean
  /** Returns undefined unless this process answers the call itself. */
  answer?(request: CallRequest): Promise<object> | undefined
  /** Turns the gateway's status into the status of this process. */
  ownStatus?(status: StatusView): StatusView
  /** Called when a gateway has responded for the first time. */
  connected?(): void
  /** Called when the application closes the gateway client. The gateway client keeps working until the returned function returns true. */
  closing?(graceMs: number): () => boolean
  /** Called before the `close` call is answered. The answer waits for the returned promise. */
  closed?(): Promise<void>
  /** The number of gateway clients in this process, which share the memory for retained outcomes. */
  clientCount?(): number
  stopped(): void
}

/** The approximate frame size for resent requests. */
const FRAME_BYTES = 1024 * 1024
/** These errors mean that the gateway is stopping or has lost its store. The next gateway gets the call. */
const GATEWAY_GONE_CODES: ReadonlySet<string> = new Set(['CLOSED', 'ENGINE_STOPPED', 'STORE_LOCKED'])
/** An outcome that was sent this shortly before its session ended may not have been stored. */
const OUTCOME_AT_RISK_MS = 2000
/** How long a closing gateway client gives a new gateway to ask for those outcomes. */
const RECONCILIATION_MS = 1000
/** A call that has seen this many working sessions end is rejected too, because it may end each of them late. */
const LONG_SESSIONS_MAX = 3

export class GatewayClient {
  readonly #clock: Clock
  readonly #options: GatewayClientOptions
  readonly #host: GatewayClientHost
  /** Distinguishes the registrations of one process's workers. */
  readonly #registrationSuffix: string
  readonly #pendingRequests: PendingRequests
  readonly #runs: ProxiedRuns
  readonly #confirmation: OutcomeConfirmation
  readonly #permits = new HeldPermits()
  readonly #rejectionAcks = new RejectionAcks()
  /** The pending `schedule` requests that neither a gateway nor the inbox has seen. */
  readonly #unsentRequests = new Set<number>()
  #inboxWriteCount = 0
  readonly #deferral: Deferral | undefined
  readonly #silence: SilenceWatch | undefined
  #sessionCount = 0
  #state: GatewayClientState = 'open'
  #gatewayState: GatewayState = 'none'
  #appChannel: WorkerChannel | undefined
  readonly #outbox = new AppOutbox()
  #session: GatewaySession | undefined
  #hello: Hello | undefined
  /** When a working gateway was last lost unexpectedly, in monotonic ms. */
  #gatewayLostAt = Number.NEGATIVE_INFINITY
  /** When the latest sessions that lasted for `resendMsMax` ended, newest first, in monotonic ms. */
  #longSessionEnds: number[] = []
  #isHosted = false
  #acceptsRuns = true
  /** The session that may still deliver runs that were dispatched before the gateway client began to close. */
  #sessionWithRunsInTransit: GatewaySession | undefined
  #hasOutcomesAtRisk = false
  #respondedAt = 0
  #outageSeenAt = Number.NEGATIVE_INFINITY
  #closeCall: number | undefined
  #closeUntil = 0
  #mayClose: () => boolean = () => true
  #deadline: Timer | undefined
  #closeTimer: Timer | undefined
  #farewellTimer: Timer | undefined

  constructor(clock: Clock, options: GatewayClientOptions, host: GatewayClientHost, registrationSuffix = '') {
    this.#clock = clock
    this.#options = options
    this.#host = host
    this.#registrationSuffix = registrationSuffix
    this.#pendingRequests = new PendingRequests({
      countMax: options.unansweredMax,
      bytesMax: options.unansweredBytesMax,
    })
    this.#runs = new ProxiedRuns(clock, this.#outbox.out, attempt => this.#killIfStuck(attempt))
    this.#confirmation = new OutcomeConfirmation(clock, {
      runs: this.#runs,
      responseMs: options.farewellMs,
      registration: () => ({
        worker: `${this.#hello?.worker}${registrationSuffix}`,
        session: this.#sessionCount,
      }),
      changed: () => this.flush(),
    })
    this.#deferral = host.inbox && this.#createDeferral(host.inbox)
    this.#silence = host.inbox && this.#createSilenceWatch()
  }

  /** Connects the application thread. */
  attach(channel: WorkerChannel): void {
    this.#appChannel = channel
    channel.start({ frame: bytes => this.#onAppFrame(bytes), closed: () => this.stop() })
    this.flush()
  }

  /** Connects a handler's worker. If the worker dies, the gateway client outlives it until an engine has learned of that. */
  attachWorker(channel: WorkerChannel): void {
    this.#appChannel = channel
    channel.start({ frame: bytes => this.#onAppFrame(bytes), closed: death => this.#onWorkerEnded(death) })
    this.flush()
  }

  /** Sends an event to the application thread. */
  emit(event: EngineEvent): void {
    this.#outbox.event(event)
    this.flush()
  }

  /** The number of attempts that are running or have an unsent outcome. */
  get runningCount(): number {
    return this.#runs.size
  }

  /** Returns true while an owner may lack one of the gateway client's outcomes. Call `flush` afterwards. */
  awaitsConfirmation(): boolean {
    if (!this.#runs.hasSentOutcomeWithin(DETACHED_RETENTION_MS)) return false
    if (this.#awaitsReconciliation) return true
    const session = this.#host.outage?.() === undefined ? this.#session : undefined
    return session !== undefined && this.#confirmation.isPending(session)
  }

  /** Asks for no further runs. */
  refuseRuns(): void {
    if (!this.#acceptsRuns) return
    this.#acceptsRuns = false
    this.#sendHello()
    this.#session?.flush()
  }

  get session(): GatewaySession | undefined {
    return this.#session
  }

  /** The current gateway, once it has responded. */
  get gateway(): string | undefined {
    return this.#session?.hasResponded === true ? this.#session.node : undefined
  }

  /** Stops immediately, without responding to pending calls. Safe to call twice. */
  stop(): void {
    if (this.#state === 'stopped') return
    this.#enter('stopped')
    for (const timer of [this.#deadline, this.#closeTimer, this.#farewellTimer]) timer?.cancel()
    this.#confirmation.stop()
    this.#deferral?.stop()
    this.#silence?.stop()
    this.#takeSession()?.close()
    this.#appChannel?.close()
    this.#host.stopped()
  }

  #enter(state: GatewayClientState): void {
    invariant(
      CLIENT_TRANSITIONS[this.#state].includes(state),
      `a gateway client went from "${this.#state}" to "${state}"`,
    )
    this.#state = state
  }

  #enterGateway(state: GatewayState): void {
    invariant(
      GATEWAY_TRANSITIONS[this.#gatewayState].includes(state),
      `a gateway client's gateway went from "${this.#gatewayState}" to "${state}"`,
    )
    this.#gatewayState = state
  }

  // --- the gateway

  /** Opens a session, unless the gateway client has one. Call `flush` afterwards. */
  chooseGateway(): void {
    while (this.#session === undefined && !this.#isDone) {
      const gateway = this.#host.open()
      if (gateway === undefined) break
      this.#openSession(gateway)
    }
    this.#armDeadline()
  }

  /** Leaves a working gateway. The runs that are in transit arrive first, so that no claimed run is lost. */
  switchGateway(): void {
    const session = this.#session
    if (session === undefined || this.#gatewayState !== 'active' || this.#state !== 'open') return
    this.#enterGateway('switching')
    this.#sendHello()
    session.ping(this.#clock.monotonic(), () => {
      if (this.#gatewayState !== 'switching') return
      // The other gateway may have begun to close in the meantime.
      if (this.#host.hasOther(session.node)) return this.#leaveGateway()
      this.#enterGateway('active')
      this.#sendHello()
    })
  }

  /** Ends the session after the current frame. */
  #leaveGateway(): void {
    if (this.#gatewayState === 'active' || this.#gatewayState === 'switching') this.#enterGateway('leaving')
  }

  #takeSession(): GatewaySession | undefined {
    const session = this.#session
    if (session !== undefined) this.#enterGateway('none')
    this.#session = undefined
    this.#silence?.reset()
    return session
  }

  get #isDone(): boolean {
    return this.#state === 'closed' || this.#state === 'stopped'
  }

  #openSession({ node, channel, isHosted, stallEndedAt }: Gateway): void {
    const now = this.#clock.monotonic()
    const session = new GatewaySession(node, channel, this.#sessionHost, now)
    this.#session = session
    this.#sessionCount++
    this.#unsentRequests.clear()
    this.#deferral?.takeUnsent()
    this.#enterGateway('active')
    this.#isHosted = isHosted === true
    this.#runs.gatewayCheck = this.#isHosted
      ? undefined
      : new GatewayCheck(this.#clock, session, stallEndedAt)
    this.#host.greet(session)
    this.#rejectionAcks.begin(session)
    this.#sendHello()
    this.#permits.claimIn(session)
    this.#silence?.watch()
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
      this.#respondedAt = this.#clock.monotonic()
      if (this.#hasOutcomesAtRisk) this.#clock.setTimer(RECONCILIATION_MS + 1, () => this.flush())
      this.#host.connected?.()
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
      this.#runs.gatewayCheck?.frameReceived()
      this.#silence?.reset()
      const isLeaving = (): boolean => this.#gatewayState === 'leaving' && this.#session === session
      if (isLeaving() && this.#runs.returnWithheld(session.out)) session.flush()
      // The flush can end the session.
      if (isLeaving()) this.failOver(session, 'the node is closing')
      this.flush()
    },
    ended: (session: GatewaySession, isBroken: boolean): void => {
      if (this.#session !== session) return
      this.failOver(
        session,
        isBroken ? 'the node sent an invalid message' : 'the node ended the session',
        isBroken,
      )
      this.flush()
    },
  }

  /** Switches to another gateway. With `drop`, also closes the connection. */
  failOver(session: GatewaySession, why: string, drop = false): void {
    this.#hasOutcomesAtRisk =
      this.#awaitsReconciliation || this.#runs.hasSentOutcomeWithin(OUTCOME_AT_RISK_MS)
    // A graceful gateway shutdown does not restart the call deadlines, because the next gateway takes over immediately.
    if (session.hasResponded && this.#gatewayState !== 'leaving')
      this.#gatewayLostAt = this.#clock.monotonic()
    this.#takeSession()
    this.#runs.onSessionLost()
    this.#limitResends(session)
    this.#host.failed(session.node, why, drop)
    session.close()
    if (
      this.#state === 'handshake' &&
      this.#hasOutcomesAtRisk &&
      this.#clock.monotonic() < this.#closeUntil
    ) {
      this.#farewellTimer?.cancel()
      this.#enter('closing')
    }
    if (this.#state === 'handshake') this.#finishClose()
    else this.chooseGateway()
  }

  /** Call this every few seconds. */
  checkDetachedAttempts(now: number): void {
    const session = this.#session?.hasResponded === true ? this.#session : undefined
    // During an outage, a sent outcome only waits in the network's queue.
    if (this.#host.isDatabaseDown?.() === true) this.#outageSeenAt = now
    const { kept } = this.#runs
    // An engine that is still loading would deny an attempt whose start was not journaled.
    if (this.#host.isEngineLoading?.() === true) kept.engineLoadingAt = now
    kept.expire(Math.max(session?.openedAt ?? now, this.#outageSeenAt))
    kept.retentionShare = 1 / (this.#host.clientCount?.() ?? 1)
    if (session !== undefined && kept.engineLoadingAt < now)
      kept.queryOwners((request, then) => {
        this.#rejectionAcks.sendTo(session)
        session.sendInternalCall(request, undefined, then)
      })
  }

  // --- from the gateway to the application thread

  #onResponse({ call, kind, count, codes, bytes }: GatewayResponse): void {
    const message = this.#pendingRequests.get(call)
    const isRejected = codes.length > 0
    // The call has already been settled.
    if (message === undefined)
      return this.#rejectionAcks.answered(call, isRejected, this.#deferral?.release(call) === false)
    if (message.kind !== kind || message.count !== count)
      throw new CorruptBytes(`the response to call ${call} does not match the request`)
    // The gateway did not execute the call, so keep it for the next gateway.
    if (codes.some(code => GATEWAY_GONE_CODES.has(code))) return this.#leaveGateway()
    // Until its row is stored, a call still precedes the later requests at the next gateway.
    const isStoring = this.#deferral?.release(call) === false
    this.#rejectionAcks.answered(call, isRejected, isStoring)
    if (isStoring) return
    this.#pendingRequests.settle(call)
    if (message.hasNoDeadline) this.#permits.settled(call, codes[0])
    if (message.isStatus === true && codes.length === 0 && this.#host.ownStatus !== undefined)
      this.#outbox.answer(call, { status: this.#host.ownStatus(statusOf(bytes)) })
    else this.#outbox.out.bytes(bytes)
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
    if (handle !== SHUTDOWN_HANDLE) this.#runs.aborted(handle, reason, session.out)
    // If there is no other gateway, stay with the closing one, which still accepts outcomes.
    else if (this.#host.hasOther(session.node)) this.#leaveGateway()
  }

  #onEvent(text: string): void {
    const { type } = JSON.parse(text) as EngineEvent
    // Hide the gateway's lifecycle events, which the application would mistake for the client's own.
    if (type === 'stopped') this.#leaveGateway()
    if (type === 'stopped' || type === 'started' || type === 'drained') return
    if (this.#appChannel?.admitEvent?.(type, text.length) !== false) this.#outbox.event(text)
  }

  // --- from the application thread to the gateway

  #onAppFrame(bytes: Uint8Array): void {
    if (this.#state === 'stopped') return
    try {
      const reader = new ByteReader(bytes)
      while (reader.remaining > 0) this.#onAppMessage(reader)
    } catch (error) {
      if (!(error instanceof CorruptBytes) && !(error instanceof SyntaxError)) throw error
      // This library wrote the frame, so corruption is a bug and later frames cannot be trusted.
      this.#outbox.event({ type: 'stopped', error: wireError(error) })
      this.flush()
      this.stop()
      return
    }
    this.flush()
  }

  #onAppMessage(reader: ByteReader): void {
    const message = readAppMessage(reader)
    if (message.type === 'ask') this.#sendRequest(message)
    else if (message.type === 'forget') this.#cancelCall(message)
    else if (message.type === 'close') this.#onCloseCall(message)
    else if (message.type === 'hello') {
      this.#hello = message.hello
      this.#sendHello()
    } else {
      const out = this.#session?.out ?? new ByteWriter()
      if (!this.#runs.fromWorker(message.report, reader, out))
        throw new CorruptBytes(`unknown message type ${message.report}`)
    }
  }

  #sendRequest(request: AppMessage & { readonly type: 'ask' }): void {
    const { call, kind, count, hasNoDeadline, isLongPoll = false, bytes, decoded } = request
    const answer = decoded && this.#host.answer?.(decoded)
    if (answer !== undefined)
      return void answer
        .then(
          response => this.#outbox.answer(call, response),
          (error: CarillonError) => this.#outbox.reject(request, error),
        )
        .then(() => this.flush())
    if (decoded !== undefined) this.#trackPermit(call, decoded)
    // A session can outlast an outage. A permit whose end was rejected would then stay occupied.
    const outage = hasNoDeadline || decoded?.method === 'end-permit' ? undefined : this.#host.outage?.()
    if (outage !== undefined) return this.#outbox.reject(request, outage)
    const { inbox } = this.#host
    const isDeferrable = request.isDeferrable === true && inbox !== undefined
    const isWithheld = isDeferrable && this.#deferral?.isImmediate === true
    // A plain task needs no deferral while the schedulers would not execute deferred calls.
    const usesDeferral = isDeferrable && inbox.acceptsCalls
    if (!usesDeferral && this.#prefersInbox && this.#storeInInbox(request, false)) return
    const isStatus = decoded?.method === 'status'
    const since = this.#clock.monotonic()
    const pending = { call, kind, count, hasNoDeadline, isLongPoll, bytes, isStatus, since }
    if (this.#pendingRequests.add(pending)) {
      this.#rejectionAcks.requested(call)
      if (!isWithheld) this.#write(pending, decoded)
      if (kind === 'schedule') this.#silence?.watch()
      if (isDeferrable) this.#deferral?.add(pending, decoded, !isWithheld)
      if (!usesDeferral && this.#session === undefined && inbox !== undefined && kind === 'schedule')
        this.#unsentRequests.add(call)
      return
    }
    const { size, bytes: pendingBytes } = this.#pendingRequests
    const why = `Too many requests are waiting for a response (${size} requests, ${pendingBytes} bytes). Await earlier calls first.`
    this.#outbox.reject(request, new CarillonError('TOO_MANY', why))
  }

  #write({ call, bytes }: PendingRequest, decoded: CallRequest | undefined): void {
    const session = this.#session
    this.#rejectionAcks.sendTo(session)
    for (const earlier of this.#deferral?.takeUnsent() ?? []) session?.out.bytes(earlier.bytes)
    // The gateway knows the run under its own handle.
    if (decoded?.method === 'take-permit' && decoded.startsRun !== undefined)
      session?.writeCall(call, { ...decoded, startsRun: this.#runs.remoteHandlesOf([decoded.startsRun])[0] })
    else session?.out.bytes(bytes)
  }

  #trackPermit(call: number, request: CallRequest): void {
    if (this.#options.keepsPermits !== true) return
    const { size } = this.#permits.limits
    this.#permits.requested(call, request)
    if (this.#permits.limits.size > size) this.#sendHello()
  }

  /** Cancels a pending call. */
  #cancelCall({ call, of }: AppMessage & { readonly type: 'forget' }): void {
    this.#pendingRequests.settle(of)
    this.#deferral?.release(of)
    this.#permits.settled(of, 'ABORTED')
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
    for (const { handler, outcome } of this.#runs.kept.detached) {
      if (outcome !== undefined) continue
      const name = handlerOf(names[handler] ?? '')
      detached.set(name, (detached.get(name) ?? 0) + 1)
      detachedCount++
    }
    const freeWindow = (window: number, taken = 0): number =>
      this.#state === 'open' && this.#acceptsRuns && this.#gatewayState !== 'switching'
        ? Math.max(0, window - taken)
        : 0
    const limits = this.#permits.limits.size > 0 ? [...this.#permits.limits] : undefined
    const isRegistered =
      (names.length > 0 || limits !== undefined) && (this.#state === 'open' || this.#state === 'closing')
    const registration = {
      worker: worker + this.#registrationSuffix,
      isHosted: this.#isHosted || undefined,
      processIdentity: this.#host.processIdentity?.(),
      limits,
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
      // A `started` message can be lost on its way, so the engine must not rely on it.
      tellsStarts: undefined,
      graceMs: undefined,
      seats: isRegistered ? [registration] : undefined,
    }
    session.out.u8(MESSAGE.hello)
    session.out.utf8(JSON.stringify(known))
  }

  /** Sends the buffered messages to the gateway and the application thread. */
  flush(): void {
    if (this.#state === 'stopped') return
    this.#closeIfDone()
    if (this.#runs.isHelloDue) this.#sendHello()
    // If no request waits, the acknowledgements travel with the next one.
    if (this.#pendingRequests.size > 0) this.#rejectionAcks.sendTo(this.#session)
    this.#session?.flush()
    this.#armDeadline()
    if (this.#appChannel !== undefined) this.#outbox.flush(this.#appChannel)
  }

  // --- no gateway

  /** Sets the timer that rejects pending calls while there is no gateway. */
  #armDeadline(): void {
    this.#deadline?.cancel()
    this.#deadline = undefined
    if (this.gateway !== undefined || this.#isDone) return
    const oldest = this.#pendingRequests.oldestSince
    if (oldest === undefined) return
    const at = Math.max(oldest, this.#gatewayLostAt) + this.#options.callDeadlineMs
    // Wait at least 1 ms, because rounding can make the timer due before the call has expired.
    this.#deadline = this.#clock.setTimer(Math.max(1, at - this.#clock.monotonic()), () => this.#expire())
  }

  #expire(): void {
    const { callDeadlineMs } = this.#options
    if (this.#gatewayLostAt <= this.#clock.monotonic() - callDeadlineMs) this.#rejectOlderThan(callDeadlineMs)
    this.flush()
  }

  /** The time for which a call has waited in a working session does not count, because the call did not end that session. */
  #limitResends(ended: GatewaySession): void {
    const { resendMsMax, callDeadlineMs } = this.#options
    if (resendMsMax === undefined) return
    const now = this.#clock.monotonic()
    if (ended.hasResponded && now - ended.openedAt >= resendMsMax)
      this.#longSessionEnds = [now, ...this.#longSessionEnds].slice(0, LONG_SESSIONS_MAX)
    const [latest = Number.NEGATIVE_INFINITY] = this.#longSessionEnds
    const oldest = this.#longSessionEnds[LONG_SESSIONS_MAX - 1]
    if (now - latest >= resendMsMax) this.#rejectOlderThan(Math.max(resendMsMax, callDeadlineMs))
    else if (oldest !== undefined) this.#rejectOlderThan(now - oldest)
  }

  #rejectOlderThan(ms: number): void {
    const expired = this.#pendingRequests.expire(this.#clock.monotonic() - ms)
    if (expired.length === 0) return
    const error = this.#host.unavailableError(ms)
    if (expired.some(({ call }) => this.#deferral?.willStore(call))) this.#deferral?.deferWaiting()
    for (const message of expired) {
      if (this.#deferral?.release(message.call) === false) continue
      if (!this.#storeInInbox(message, !this.#unsentRequests.delete(message.call)))
        this.#outbox.reject(message, error)
    }
  }

  // --- the inbox

  #createDeferral(inbox: ClientInbox): Deferral {
    return new Deferral(this.#clock, inbox, {
      session: () => this.#session,
      processName: () => this.#hello?.worker ?? '',
      unavailableError: waitedMs => this.#host.unavailableError(waitedMs),
      settle: (request, wasSent, error) => {
        this.#pendingRequests.settle(request.call)
        if (wasSent && this.#session !== undefined) this.#rejectionAcks.deferred(request.call)
        if (error === undefined) this.#outbox.deferred(request.call)
        else this.#outbox.reject(request, error)
        this.flush()
      },
    })
  }

  #createSilenceWatch(): SilenceWatch {
    return new SilenceWatch(this.#clock, {
      isWaiting: () => this.#session !== undefined && this.#pendingRequests.hasSchedule,
      ping: () => {
        this.#session?.ping(undefined)
        this.flush()
      },
      becameSilent: () => this.useInbox(),
    })
  }

  get #prefersInbox(): boolean {
    return this.#host.inbox?.isPreferred === true || this.#silence?.isSilent === true
  }

  /** Moves waiting tasks to the inbox, once it is preferred. */
  useInbox(): void {
    this.#deferral?.update()
    if (!this.#prefersInbox) return
    for (const call of this.#unsentRequests) {
      const request = this.#pendingRequests.get(call)
      if (request !== undefined && this.#storeInInbox(request, false)) this.#pendingRequests.settle(call)
    }
    this.#unsentRequests.clear()
    if (this.#host.inbox?.isOnlyOption !== true && this.#silence?.isSilent !== true) return
    for (const request of this.#pendingRequests)
      if (this.#storeInInbox(request, true)) this.#pendingRequests.settle(request.call)
  }

  /** Returns true if the inbox has taken the request. No gateway may receive the request afterwards. */
  #storeInInbox(request: Omit<PendingRequest, 'since'>, wasSent: boolean): boolean {
    if (request.kind !== 'schedule' || this.#deferral?.willStore(request.call) === true) return false
    const stored = this.#host.inbox?.store(request.bytes, wasSent)
    if (stored === undefined) return false
    this.#deferral?.release(request.call)
    this.#inboxWriteCount++
    void stored
      .then(
        () => this.#outbox.created(request),
        (error: CarillonError) => this.#outbox.reject(request, error),
      )
      .then(() => {
        if (this.#pendingRequests.get(request.call) !== undefined)
          throw new InvariantError(`call ${request.call} went to the inbox, but still waits for a scheduler`)
        this.#inboxWriteCount--
        this.flush()
      })
    return true
  }

  /** Rejects the pending calls that have a deadline. */
  rejectPending(error: CarillonError): void {
    for (const message of this.#pendingRequests.expire(Number.POSITIVE_INFINITY))
      if (this.#deferral?.release(message.call) !== false) this.#outbox.reject(message, error)
  }

  // --- a handler's worker

  /** Only this process can kill the worker, so the gateway client enforces the worker's grace period instead of the engine. */
  #killIfStuck(attempt: ClientAttempt): void {
    const graceMs = this.#hello?.graceMs
    if (graceMs === undefined) return
    this.#clock.setTimer(graceMs, () => {
      if (this.#runs.abortedNumbers.has(attempt.number)) this.#onWorkerEnded(undefined)
    })
  }

  #onWorkerEnded(death: string | undefined): void {
    const channel = this.#appChannel
    if (channel === undefined || this.#isDone) return
    this.#appChannel = undefined
    channel.close()
    for (const { call } of [...this.#pendingRequests]) this.#pendingRequests.settle(call)
    this.#permits.releaseIn(this.#session)
    this.#runs.workerEnded(this.#session?.out ?? new ByteWriter(), {
      death,
      reportsStarts: this.#hello?.tellsStarts === true,
    })
    this.close(this.#options.callDeadlineMs)
  }

  // --- shutdown

  /** Stops accepting runs, waits up to `graceMs` for running attempts, and then performs the closing handshake. */
  close(graceMs: number): void {
    if (this.#hello?.handsOver === true) this.#runs.announceShutdown()
    this.#beginClose(graceMs)
    this.flush()
  }

  #onCloseCall({ call, graceMs }: AppMessage & { readonly type: 'close' }): void {
    if (this.#state !== 'open') return this.#outbox.answer(call, {})
    this.#closeCall = call
    this.#mayClose = this.#host.closing?.(graceMs) ?? this.#mayClose
    this.#beginClose(graceMs)
  }

  #beginClose(graceMs: number): void {
    if (this.#state !== 'open') return
    this.#enter('closing')
    this.#closeUntil = this.#clock.monotonic() + graceMs
    this.#sendHello()
    this.#awaitRunsInTransit()
    this.#closeTimer = this.#clock.setTimer(graceMs, () => {
      this.#closeUntil = Number.NEGATIVE_INFINITY
      this.#startClosingHandshake()
      this.flush()
    })
  }

  /** A run that arrived after the closing handshake would count as lost, although it never started. */
  #awaitRunsInTransit(): void {
    if ((this.#hello?.handlers.length ?? 0) === 0) return
    const timer = this.#session && this.#clock.setTimer(this.#options.farewellMs, () => arrived())
    const arrived = (): void => {
      timer?.cancel()
      this.#sessionWithRunsInTransit = undefined
      this.#clock.defer(() => this.flush())
    }
    this.#sessionWithRunsInTransit = this.#session
    this.#session?.ping(undefined, arrived)
  }

  #closeIfDone(): void {
    if (this.#session !== undefined && this.#session === this.#sessionWithRunsInTransit) return
    if (this.#state !== 'closing' || this.#runs.size > 0 || this.#awaitsReconciliation) return
    if (this.awaitsConfirmation()) return
    const isStoring = this.#inboxWriteCount > 0 || this.#deferral?.isStoring === true
    if (!this.#pendingRequests.hasAwaited && !isStoring && this.#mayClose()) this.#startClosingHandshake()
  }

  /** Whether the next gateway may still need outcomes that the previous one did not store. */
  get #awaitsReconciliation(): boolean {
    if (this.gateway !== undefined && this.#clock.monotonic() - this.#respondedAt >= RECONCILIATION_MS)
      this.#hasOutcomesAtRisk = false
    return this.#hasOutcomesAtRisk
  }

  #startClosingHandshake(): void {
    if (this.#state !== 'closing') return
    this.#enter('handshake')
    const session = this.#session
    // Return unfinished attempts, so that the gateway can dispatch them to other workers.
    this.#runs.close(session?.out ?? new ByteWriter())
    this.#permits.releaseIn(session)
    // This `hello` omits the client registration, so that no owner waits for this client.
    this.#sendHello()
    if (session === undefined || !session.hasResponded) return this.#finishClose()
    this.#farewellTimer = this.#clock.setTimer(this.#options.farewellMs, () => this.#finishClose())
    session.ping(this.#clock.monotonic(), () => {
      // The failover keeps the gateway client open if the successor may need its outcomes.
      if (this.#host.isHandingOver?.(session.node) === true) this.#leaveGateway()
      else this.#finishClose()
    })
  }

  #finishClose(): void {
    if (this.#state !== 'handshake') return
    this.#enter('closed')
    const respond = (): void => {
      if (this.#closeCall !== undefined) this.#outbox.answer(this.#closeCall, {})
      this.flush()
      // Let the response reach the application thread before its channel closes.
      this.#clock.defer(() => this.stop())
    }
    if (this.#host.closed === undefined) respond()
    else void this.#host.closed().then(respond)
  }
}
