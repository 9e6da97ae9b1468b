/**
 * Decides when a relay must replace a direct link, and when that link has recovered. See docs/internals/relay.md.
 *
 * Invariant L6: a link is abandoned only if its peer responds steadily through a relay, but not directly. A slow node
 * delays both paths, so it keeps its links.
 */

import type { Clock, Timer } from '../../ports/clock.ts'
import type { MessageOfType } from './messages.ts'
import { RELAYS_PER_ROUND } from './path-finder.ts'

const ROUND_MS = 250
/** A slower pong counts as lost. */
const ROUND_TRIP_MS_MAX = 1000
/** A check fails once one relay has returned this many consecutive pongs. */
const FAILURE_ROUNDS = 8
/** A check ends without a result after this many rounds. */
const CHECK_ROUNDS_MAX = 40
/** A link that delivers this much during a check is only busy. Only whole frames count. */
const BUSY_BYTES = 16 * 1024
/** A trial succeeds after this many consecutive pongs. */
const RECOVERY_ROUNDS = 40
/** TCP turns a lost packet into a delay of at least this length. */
const RETRANSMISSION_MS_MIN = 200
/** The time for a response to a replication frame. */
const RESPONSE_MS = 750

interface LinkMonitorHost {
  /** Returns the neighbours that may act as relays to the node. */
  relaysTo(node: string): readonly string[]
  /** `via` is the node itself for a direct ping. */
  ping(via: string, node: string, round: number, sentAt: number): void
  failed(node: string, via: string): void
  /** Called for each further pong until the host ends the trial. */
  recovered(node: string): void
}

interface Link {
  receivedBytes: number
  /** When the first replication frame since the last received frame was sent, in monotonic ms. */
  unansweredSince?: number | undefined
  silenceTimer?: Timer | undefined
  test?: LinkTest | undefined
}

/** A `check` tests a link that is in use. A `trial` tests a new connection on an abandoned link. */
interface LinkTest {
  readonly kind: 'check' | 'trial'
  readonly beganAt: number
  /** The consecutive pongs on each path, by the path's first hop. */
  readonly streaks: Map<string, { readonly round: number; readonly length: number }>
  round: number
  /** Starts at an arbitrary value, so that successive checks try different relays. */
  nextRelay: number
  fastestMs: number
  /** The bytes that the link had delivered in both directions at the first pong. */
  initialBytes?: number
  timer?: Timer
}

export class LinkMonitor {
  readonly #clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly #host: LinkMonitorHost
  readonly #links = new Map<string, Link>()

  constructor(clock: Pick<Clock, 'monotonic' | 'setTimer'>, host: LinkMonitorHost) {
    this.#clock = clock
    this.#host = host
  }

  add(node: string): void {
    this.#links.set(node, { receivedBytes: 0 })
  }

  delete(node: string): void {
    this.end(node)
    this.#links.get(node)?.silenceTimer?.cancel()
    this.#links.delete(node)
  }

  stop(): void {
    for (const node of this.#links.keys()) this.delete(node)
  }

  receivedBytes(node: string): number {
    return this.#links.get(node)?.receivedBytes ?? 0
  }

  received(node: string, byteCount: number): void {
    const link = this.#links.get(node)
    if (link === undefined) return
    link.receivedBytes += byteCount
    link.silenceTimer?.cancel()
    link.silenceTimer = link.unansweredSince = undefined
  }

  /** The first unanswered frame may itself be a response, so only a later one leads to a check. */
  sentReplicationFrame(node: string): void {
    const link = this.#links.get(node)
    if (link === undefined || link.silenceTimer !== undefined) return
    const now = this.#clock.monotonic()
    link.unansweredSince ??= now
    if (now - link.unansweredSince < RESPONSE_MS) return
    link.silenceTimer = this.#clock.setTimer(RESPONSE_MS, () => this.begin('check', node))
  }

  /** Does nothing if the link is already being tested. */
  begin(kind: LinkTest['kind'], node: string): void {
    const link = this.#links.get(node)
    if (link === undefined || link.test !== undefined) return
    if (kind === 'check' && this.#host.relaysTo(node).length === 0) return
    const beganAt = Math.floor(this.#clock.monotonic())
    link.test = {
      kind,
      beganAt,
      streaks: new Map(),
      round: 0,
      nextRelay: beganAt,
      fastestMs: ROUND_TRIP_MS_MAX,
    }
    this.#sendRound(node, link.test)
  }

  end(node: string): void {
    const link = this.#links.get(node)
    if (link === undefined) return
    link.test?.timer?.cancel()
    link.test = undefined
  }

  onPong(via: string, { from, round, sentAt, receivedBytes }: MessageOfType<'pong'>): void {
    const test = this.#links.get(from)?.test
    if (test === undefined || sentAt < test.beganAt) return
    const tookMs = this.#clock.monotonic() - sentAt
    if (test.kind === 'trial') {
      test.fastestMs = Math.min(test.fastestMs, tookMs)
      if (tookMs - test.fastestMs >= RETRANSMISSION_MS_MIN) return
      if (extendStreak(test, via, round) >= RECOVERY_ROUNDS) this.#host.recovered(from)
      return
    }
    const bytes = receivedBytes + this.receivedBytes(from)
    test.initialBytes ??= bytes
    if (via === from || bytes - test.initialBytes >= BUSY_BYTES) this.end(from)
    else if (tookMs <= ROUND_TRIP_MS_MAX && extendStreak(test, via, round) >= FAILURE_ROUNDS)
      this.#host.failed(from, via)
  }

  #sendRound(node: string, test: LinkTest): void {
    const round = ++test.round
    if (test.kind === 'check' && round > CHECK_ROUNDS_MAX) return this.end(node)
    // A working link ends the check in its first round, without involving other nodes.
    const relays = test.kind === 'check' && round > 1 ? this.#chooseRelays(node, test) : []
    for (const via of [node, ...relays])
      this.#host.ping(via, node, round, Math.floor(this.#clock.monotonic()))
    test.timer = this.#clock.setTimer(ROUND_MS, () => this.#sendRound(node, test))
  }

  /** Keeps the relays that respond, and tries the others round-robin. */
  #chooseRelays(node: string, test: LinkTest): ReadonlySet<string> {
    const { streaks, round } = test
    const all = this.#host.relaysTo(node)
    const oldestRound = Math.max(1, round - ROUND_TRIP_MS_MAX / ROUND_MS)
    const responding = all.filter(via => (streaks.get(via)?.round ?? 0) >= oldestRound)
    const chosen = new Set(responding.slice(0, RELAYS_PER_ROUND))
    while (chosen.size < Math.min(RELAYS_PER_ROUND, all.length))
      chosen.add(all[test.nextRelay++ % all.length] as string)
    return chosen
  }
}

/** Returns the number of consecutive pongs on the path. */
function extendStreak({ streaks }: LinkTest, via: string, round: number): number {
  const last = streaks.get(via) ?? { round: 0, length: 0 }
  if (round <= last.round) return last.length
  const length = round === last.round + 1 ? last.length + 1 : 1
  streaks.set(via, { round, length })
  return length
}
