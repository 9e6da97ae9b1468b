/**
 * Routes each call about a task to the owner of the task's range, so that any node can accept any call. A batch is
 * split by range without re-encoding, and gets its response when all parts have settled.
 *
 * - A call is resent unchanged after NOT_OWNER or a lost link. The receiver deduplicates it. Retries end at a deadline,
 *   except for calls that wait for a result. Those calls end only if the owner lacks the task's data for that long.
 * - While ranges move between reachable members, the deadline is extended and NOT_DURABLE is retried too.
 * - No deadline ends while a live owner is loading its tasks, or waiting for a slow commit to a shared database.
 * - If an earlier try may have succeeded, the caller never gets an error that implies that nothing changed. For
 *   example, a full store could reject the retry of a change that has already taken effect.
 * - Calls from other nodes are never forwarded again (engine/requests/request-router.ts), which prevents loops.
 * - One client's calls about the same task stay in order (client-order.ts).
 * - When a client disconnects, its retries stop and its waits are cancelled on all nodes.
 *
 * Pending calls are limited in total and per link. Further calls are rejected with TOO_MANY.
 */

import { CarillonError, isCarillonError, isTransientStoreError } from '../../../errors.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { delaysOnlyCall } from '../../../model/wire/busy-owner-error.ts'
import type { TaskRequest } from '../../../model/wire/calls.ts'
import { StoredRejectionError } from '../../../model/wire/stored-rejection-error.ts'
import type { Clock } from '../../../ports/clock.ts'
import { isRetryableRejection, RejectedRounds } from '../../requests/call-order.ts'
import { isMissingDataError } from '../../requests/merge-responses.ts'
import type { Client, RequestRouter, TaskBatch } from '../../requests/request-router.ts'
import type { Responder } from '../../requests/results.ts'
import type { ScheduleResults } from '../../requests/schedule.ts'
import { isUndecided } from '../../runs/commit-log.ts'
import { ClientCalls, findBlockingChange } from './client-order.ts'
import {
  CallLimits,
  type CallLimitsOptions,
  type CallPart,
  ForwardedCall,
  mayHaveChanged,
  timeoutError,
} from './forwarded-calls.ts'
import type { LinkResponder, PeerLink } from './links.ts'
import {
  type OwnerLookupParts,
  OwnerRedirects,
  type RetryBackoffOptions,
  WaitingCalls,
  type WaitingCallsHost,
} from './owner-lookup.ts'

export interface ForwarderOptions extends CallLimitsOptions, RetryBackoffOptions {}

interface ForwarderParts extends OwnerLookupParts {
  readonly clock: Clock
  readonly rangeOf: (id: string) => number
  readonly router: Pick<RequestRouter, 'scheduleHere' | 'callHere'>
  /** Returns why the mesh rejects this node, or undefined if no rejection is known. */
  readonly rejection: () => string | undefined
  /** Returns true if members are changing, and enough of them are reachable to serve the range. */
  readonly isRebalancing: (range: number) => boolean
  /** Returns true if the rejection means only that the range's owner needs more time. */
  readonly isOwnerBusy: (rejection: CarillonError) => boolean
  /** Returns true if the node is a live member, and shares a healthy database with this node. */
  readonly isWorking: (node: string) => boolean
  /** Called periodically while a call with some answered parts waits for a slow owner. */
  readonly partlyAnswered?: (() => void) | undefined
  /** Describes the range's unreachable replicas for an error message, if there are any. */
  readonly away?: ((range: number) => string | undefined) | undefined
  /** Set if calls reach other nodes through a database (ports/network.ts). */
  readonly databaseOutage?: (() => Error | undefined) | undefined
  /** Cancels a call that is waiting on this node. */
  readonly forgetHere: (responder: Responder) => void
}

/**
 * Each round has this many numbers on the wire, and each gateway client's session uses its own. An owner thus tells their calls
 * apart, and one process's call never overtakes another's rejection.
 */
const CLIENT_SLOTS = 2 ** 16

export class Forwarder {
  readonly #parts: ForwarderParts
  readonly #options: ForwarderOptions
  readonly #clients = new Map<Client, ClientCalls>()
  readonly #owners: OwnerRedirects
  readonly #limits: CallLimits
  readonly #waiting: WaitingCalls
  /** The parts that their owner cannot execute yet, although it accepts other calls. New calls do not queue behind them. */
  readonly #delayed: WaitingCalls
  /** Keeps locally executed calls in order after a rejection. */
  readonly #rejectedRounds = new RejectedRounds()
  /**
   * A counter that is sent with each call and incremented after a rejection. Receivers use it to keep later
   * calls from overtaking the rejected call (engine/requests/call-order.ts).
   */
  #round = 0
  #clientCount = 0
  /** The queue of parts that no longer wait for an earlier change and need routing. */
  readonly #unblocked: CallPart[] = []
  /** A task ID in each range that `checkOwner` has come across. */
  readonly #probeIds = new Map<number, string>()
  /** The number of retries so far. */
  retryCount = 0
  /** Called when a call that has a deadline is sent to another node. */
  onForwarded: ((node: string, part: CallPart) => void) | undefined

  constructor(parts: ForwarderParts, options: ForwarderOptions) {
    this.#parts = parts
    this.#options = options
    this.#owners = new OwnerRedirects(parts)
    this.#limits = new CallLimits({ ...parts, expired: calls => this.#expire(calls) }, options)
    const host: WaitingCallsHost = {
      probe: ({ call, range, indexes }, onResult) =>
        this.#probeOwner(range, call.taskId(indexes[0] as number), onResult),
      route: part => this.#route([part]),
    }
    this.#waiting = new WaitingCalls(parts.clock, options, host)
    this.#delayed = new WaitingCalls(parts.clock, options, host)
  }

  /** The number of calls that await a response. */
  get pending(): number {
    let pending = 0
    for (const { byNumber } of this.#clients.values()) pending += byNumber.size
    return pending
  }

  /** The pending calls, except those that may wait indefinitely. */
  get callsWithDeadline(): readonly ForwardedCall[] {
    return [...this.#clients.values()].flatMap(({ byNumber }) =>
      [...byNumber.values()].filter(({ hasNoDeadline }) => !hasNoDeadline),
    )
  }

  schedule(client: Client, number: number, definitions: readonly Definition[], mark: number): void {
    this.#route(this.#accept(client, number, { method: 'schedule', definitions, mark }))
  }

  call(client: Client, number: number, request: TaskRequest): void {
    this.#route(this.#accept(client, number, request))
  }

  /** Rejects a call that must not be routed. */
  reject(client: Client, number: number, request: TaskBatch | TaskRequest, error: CarillonError): void {
    for (const part of this.#accept(client, number, request)) this.#reject(part, error)
  }

  /**
   * Lets later calls pass a rejected call that the client will not resend. If the call was deferred, the changes up to
   * `earlyUpTo` are rejected instead. They were made before its row was stored, so the inbox's gate has not ordered them.
   */
  confirmRejection(client: Client, number: number, earlyUpTo: number): void {
    const calls = this.#clients.get(client)
    const call = calls?.unconfirmed.get(number)
    if (calls === undefined || call === undefined) return
    calls.unconfirmed.delete(number)
    const rejected = call.parts.filter(({ rejection }) => rejection !== undefined)
    for (const part of earlyUpTo === 0 ? [] : rejected)
      for (const later of calls.changesAfter(part))
        later.followsDeferredCall ||= later.call.number <= earlyUpTo
    for (const part of rejected) this.#endRejection(part)
    for (const part of rejected) this.#onSettled(part)
  }

  /** Cancels a client's wait for a result. */
  forget(client: Client, number: number): void {
    const call = this.#clients.get(client)?.byNumber.get(number)
    if (call?.hasNoDeadline === true) this.#end([call])
  }

  gone(client: Client): void {
    const calls = this.#clients.get(client)
    this.#clients.delete(client)
    if (calls !== undefined) this.#end([...calls.byNumber.values()])
  }

  /** Returns the node to which a call about the range would be sent now. */
  ownerOf(range: number): string | undefined {
    return this.#owners.reachableOwner(range)
  }

  /**
   * Asks the range's presumed owner whether another node owns the range, and corrects `ownerOf` later. Only replicas know
   * that the first replica is still copying the range, or has handed it over.
   */
  checkOwner(range: number): void {
    for (let n = 0; !this.#probeIds.has(range); n++)
      this.#probeIds.set(this.#parts.rangeOf(`probe-${n}`), `probe-${n}`)
    this.#probeOwner(range, this.#probeIds.get(range) as string, () => undefined)
  }

  /** Clears the cached owners and retries the queued calls, because ownership may have changed. */
  viewChanged(): void {
    this.#owners.clear()
    this.retryNow()
  }

  /** Retries the queued calls. Called when this node gains ranges or a link opens. */
  retryNow(): void {
    // An owner does not remember the rejections that it sent on an earlier link.
    if ([...this.#clients.values()].some(({ unconfirmed }) => unconfirmed.size > 0)) this.#round++
    this.#waiting.retryNow()
    this.#delayed.retryNow()
  }

  stop(): void {
    for (const client of [...this.#clients.keys()]) this.gone(client)
    this.#limits.stop()
    this.#waiting.stop()
    this.#delayed.stop()
  }

  // --- routing

  /** Returns the parts of a new call, or none if the call was rejected. */
  #accept(client: Client, number: number, request: TaskBatch | TaskRequest): readonly CallPart[] {
    const calls = this.#clients.get(client) ?? new ClientCalls(this.#slotFor(client))
    this.#clients.set(client, calls)
    const same = calls.byNumber.get(number)
    if (same !== undefined) this.#end([same])
    const call = new ForwardedCall(client, number, request, this.#parts.rangeOf)
    const full = call.hasNoDeadline ? this.#limits.add(call) : undefined
    if (full !== undefined) {
      client.refuse(number, full)
      return []
    }
    calls.add(call)
    return call.parts
  }

  #slotFor({ resendsUpTo }: Client): number {
    return resendsUpTo === undefined ? 0 : 1 + (this.#clientCount++ % (CLIENT_SLOTS - 1))
  }

  /** Sends parts of one call to their owners, and queues the parts that cannot be sent yet. */
  #route(parts: readonly CallPart[]): void {
    const byNode = new Map<string, CallPart[]>()
    for (const part of parts) {
      if (part.isSettled) continue
      if (part.followsDeferredCall) {
        this.#reject(part, overtakesDeferredError(part))
        continue
      }
      part.blocker = undefined
      const node = this.#waiting.has(part.range) ? undefined : this.#owners.reachableOwner(part.range)
      const before = node === undefined ? undefined : findBlockingChange(part, node, this.#round)
      if (node === undefined || before !== undefined) this.#enqueue(part, before)
      else {
        const together = byNode.get(node)
        if (together === undefined) byNode.set(node, [part])
        else together.push(part)
      }
    }
    for (const [node, together] of byNode) this.#send(node, together)
  }

  /** Queues a part behind the change `before`, or else until a node accepts calls for its range. */
  #enqueue(part: CallPart, before?: CallPart, why?: string, queue = this.#waiting): void {
    const full = this.#limits.add(part.call)
    if (full !== undefined) this.#rejectAtLimit(part, full)
    else if (before === undefined) queue.add(part, why)
    else {
      before.followers.push(part)
      part.blocker = before.isSettled ? before.call : (before.blocker ?? before.call)
    }
  }

  /** A call that ran on this node first is counted only when it is retried. The limit's error would hide that try. */
  #rejectAtLimit(part: CallPart, error: CarillonError): void {
    const message =
      'The call may or may not have taken effect, and too many calls are waiting to repeat it now. Retry with the same key or requestId.'
    this.#reject(
      part,
      mayHaveChanged(part) ? new CarillonError('NOT_DURABLE', message, { cause: error }) : error,
    )
  }

  #send(node: string, parts: readonly CallPart[]): void {
    const { self, link, router, forgetHere } = this.#parts
    const { call } = parts[0] as CallPart
    const { request } = call
    const peer = node === self ? undefined : (link(node) as PeerLink)
    if (peer !== undefined) {
      const error = peer.isFull ? linkFullError(node) : this.#limits.add(call)
      // A limit is reached. Queue a call that was accepted earlier instead of rejecting it. It may already have
      // executed, and TOO_MANY would imply that it has not.
      if (error !== undefined && call.items > 0)
        for (const part of parts) this.#enqueue(part, undefined, `: ${error.message}`)
      else if (error !== undefined) for (const part of parts) this.#rejectAtLimit(part, error)
      if (error !== undefined) return
    }
    const sentAt = this.#parts.clock.monotonic()
    const at = { node, round: this.#round, sentAt, forget: (): void => undefined }
    for (const part of parts) part.inFlight = at
    if (peer !== undefined && !call.hasNoDeadline) this.onForwarded?.(node, parts[0] as CallPart)
    const responder = this.#responder(parts, at)
    const isResend = call.isChange && parts.some(part => part.isResend && part.positions.length > 0)
    if (isResend) peer?.announceResend()
    const number = at.round * CLIENT_SLOTS + (this.#clients.get(call.client)?.slot ?? 0)
    const round = this.#rejectedRounds.at(number, isResend)
    if (request.method === 'schedule') {
      const definitions: Definition[] = []
      for (const { indexes } of parts)
        for (let i = 0; i < indexes.length; i++)
          definitions.push(request.definitions[indexes[i] as number] as Definition)
      if (peer === undefined) router.scheduleHere(definitions, request.mark, responder, round)
      else peer.schedule(definitions, request.mark, responder, number)
    } else if (peer === undefined) {
      at.forget = () => forgetHere(responder)
      router.callHere(responder, 0, request, round)
    } else {
      const linkCall = peer.call(request, responder, number)
      at.forget = () => peer.forget(linkCall)
    }
    for (const part of parts) this.#routeFollowers(part)
  }

  /** Routes the parts that waited for this part, which is now in flight or settled. */
  #routeFollowers({ followers }: CallPart): void {
    if (followers.length === 0) return
    const isOutermost = this.#unblocked.length === 0
    for (const part of followers.splice(0)) this.#unblocked.push(part)
    // Only the outermost call drains the queue, because a long chain of followers would overflow the stack.
    if (!isOutermost) return
    for (const part of this.#unblocked) this.#route([part])
    this.#unblocked.length = 0
  }

  /**
   * Probes the range's owner by reading a task. Any response other than a retryable rejection means that the owner
   * accepts calls. So does the response that the owner may lack this task.
   */
  #probeOwner(range: number, id: string, onResult: (why: string | undefined) => void): void {
    const node = this.#owners.reachableOwner(range)
    if (node === this.#parts.self) return onResult(undefined)
    const link = node === undefined ? undefined : this.#parts.link(node)
    if (link === undefined || link.isFull) return
    const refused = (error: CarillonError): void => {
      const isRefused = isRetryableRejection(error) && !isMissingDataError(error, link.node)
      if (isRefused) this.#owners.recordRejection(range, link.node, error.owner)
      onResult(isRefused ? lastResponseText(link.node, error) : undefined)
    }
    const responder = { answered: () => onResult(undefined), refused, lost: () => undefined }
    link.call({ method: 'task', id }, responder, this.#round * CLIENT_SLOTS)
  }

  // --- responses

  #responder(
    parts: readonly CallPart[],
    { node, round }: { node: string; round: number },
  ): Required<LinkResponder> & Responder {
    const [first] = parts as [CallPart]
    const advanceRound = (error: unknown): void => {
      if (isRetryableRejection(error)) this.#round = Math.max(this.#round, round + 1)
    }
    const answered = (json: string): void => {
      first.call.resolvePart(first, json)
      this.#onSettled(first)
    }
    const refused = (error: CarillonError): void => {
      advanceRound(error)
      const now = this.#parts.clock.monotonic()
      const since = first.missingData?.since ?? now
      first.missingData = isMissingDataError(error, node) ? { error, since } : undefined
      const isOverdue = first.missingData !== undefined && now - since >= this.#options.callDeadlineMs
      if (isOverdue && first.call.hasNoDeadline) return this.#reject(first, error)
      // The run's result has not reached a write quorum. Retry to learn the final result.
      const isOpen = first.call.hasNoDeadline && error.code === 'NOT_DURABLE'
      if (isOpen || this.#shouldRetry(first, error)) this.#retry(new Map([[first, error]]), node)
      else this.#reject(first, error)
    }
    return {
      scheduled: (results, copies) => {
        const isPlain = results.every(result => result === undefined)
        if (!isPlain) for (const result of results) advanceRound(result)
        this.#onScheduled(parts, node, isPlain ? [] : results, copies)
      },
      answered,
      answer: (_, answer) => answered(JSON.stringify(answer)),
      refused,
      refuse: (_, error) =>
        refused(isCarillonError(error) ? error : new CarillonError('ENGINE_STOPPED', String(error))),
      lost: () => this.#retry(new Map(parts.map(part => [part, undefined])), node),
    }
  }

  #onScheduled(parts: readonly CallPart[], node: string, results: ScheduleResults, copies: number): void {
    const refused = new Map<CallPart, CarillonError>()
    const answered: Array<readonly [CallPart, ScheduleResults]> = []
    let from = 0
    for (const part of parts) {
      const own = results.slice(from, from + part.indexes.length)
      from += part.indexes.length
      const rejection = own.find(result => this.#shouldRetry(part, result))
      if (isCarillonError(rejection)) {
        refused.set(part, rejection)
        part.isResend ||= own.some(result => isCarillonError(result) && !isRetryableRejection(result))
      } else answered.push([part, own])
    }
    this.#retry(refused, node)
    for (const [part, own] of answered) {
      part.call.scheduled(part, own, copies)
      this.#onSettled(part)
    }
    const { call } = parts[0] as CallPart
    if (call.pendingParts === 0) call.release()
  }

  #shouldRetry(part: CallPart, result: unknown): boolean {
    if (result instanceof StoredRejectionError) return false
    if (isRetryableRejection(result) || isOutcomeUnknown(part, result)) return true
    return isCarillonError(result, 'NOT_DURABLE') && this.#parts.isRebalancing(part.range)
  }

  /**
   * Retries parts that were rejected, or lost if the error is undefined. A redirect to another owner is followed
   * immediately.
   */
  #retry(parts: ReadonlyMap<CallPart, CarillonError | undefined>, node: string): void {
    const redirected: CallPart[] = []
    for (const [part, error] of parts) {
      if (part.isSettled) continue
      this.retryCount++
      // In the same round, the retry would seem to overtake the rejections of later calls.
      if (error !== undefined && part.inFlight?.round === this.#round) this.#round++
      part.inFlight = undefined
      part.isResend ||= !isRetryableRejection(error)
      if (error === undefined) part.missingData = undefined
      else if (this.#parts.isOwnerBusy(error)) this.#limits.ownerIsBusy(part.range)
      if (error === undefined || isUndecided(error) || error.code === 'NOT_DURABLE')
        part.unresponsiveNode = node
      const isRedirected = this.#owners.recordRejection(part.range, node, error?.owner)
      // Follow only the first redirect immediately, because two nodes may redirect to each other.
      if (isRedirected && part.tries === 0) redirected.push(part)
      else {
        const queue = delaysOnlyCall(error) ? this.#delayed : this.#waiting
        this.#enqueue(part, undefined, error && lastResponseText(node, error), queue)
      }
      part.tries++
    }
    this.#route(redirected)
  }

  // --- completion

  #reject(part: CallPart, error: CarillonError): void {
    part.call.rejectPart(part, error)
    this.#onSettled(part)
  }

  #expire(calls: readonly ForwardedCall[]): void {
    const outage = this.#limits.outageError()
    for (const call of calls) {
      // Share one error among parts with the same reason, because a batch can have thousands of parts.
      const errors = new Map<string | undefined, CarillonError>()
      const waitedMs = this.#options.callDeadlineMs + call.extendedMs
      for (const part of call.parts) {
        if (part.isSettled) continue
        part.unresponsiveNode = part.inFlight?.node ?? part.unresponsiveNode
        const why =
          this.#describeMissingLink(part.range) ??
          this.#waiting.why(part.range) ??
          this.#delayed.why(part.range)
        const reason = part.unresponsiveNode ?? why
        const error = errors.get(reason) ?? timeoutError(part, why, waitedMs, this.#parts.rejection())
        errors.set(reason, error)
        call.rejectPart(part, outage ?? (mayHaveChanged(part) ? error : (part.missingData?.error ?? error)))
      }
    }
    this.#end(calls)
  }

  #describeMissingLink(range: number): string | undefined {
    const { self, nodeFor, link, away } = this.#parts
    const node = nodeFor(range)
    if (node === undefined) {
      const why = away?.(range)
      return why && `: ${why}`
    }
    if (node === self || link(node) !== undefined) return undefined
    return `. Node ${node} is responsible for the task, but is not connected to this node.`
  }

  /**
   * Cleans up finished or cancelled calls. All calls are dropped first, so that settling one cannot cause another to be
   * sent.
   */
  #end(calls: readonly ForwardedCall[]): void {
    for (const call of calls) call.drop()
    for (const { parts, hasNoDeadline } of calls) {
      for (const part of parts) {
        if (hasNoDeadline) part.inFlight?.forget()
        this.#onSettled(part)
      }
    }
  }

  #onSettled(part: CallPart): void {
    const { call } = part
    part.inFlight = undefined
    if (call.client.resendsUpTo === undefined) this.#endRejection(part)
    this.#waiting.remove(part)
    this.#delayed.remove(part)
    this.#clients.get(call.client)?.settled(part)
    if (call.pendingParts === 0) this.#limits.remove(call)
    this.#routeFollowers(part)
  }

  /** Ends the round of a rejection that the caller has received. The owner then need not store it with later calls. */
  #endRejection(part: CallPart): void {
    if (part.rejection?.lastTry?.round === this.#round) this.#round++
    part.rejection = undefined
  }
}

function overtakesDeferredError(part: CallPart): CarillonError {
  const why = 'An earlier call about the same task or FIFO queue was deferred, and must take effect first.'
  return mayHaveChanged(part)
    ? new CarillonError('NOT_DURABLE', `${why} This call may or may not have taken effect.`)
    : new CarillonError('NOT_OWNER', `${why} Retry the call.`)
}

/** Whether a transient rejection leaves the outcome unknown, because an earlier unanswered try may have succeeded. */
function isOutcomeUnknown(part: CallPart, rejection: unknown): boolean {
  return mayHaveChanged(part) && isTransientStoreError(rejection)
}

function lastResponseText(node: string, error: CarillonError): string {
  return `. The last response came from node ${node}: ${error.message}`
}

function linkFullError(node: string): CarillonError {
  return new CarillonError(
    'TOO_MANY',
    `Too many calls are in flight to node ${node}, which is responsible for the task. Await earlier calls first.`,
  )
}
