/**
 * Clock skews: how far the wall clocks of other nodes are from this one's, and whether this one's is wrong. Each linked
 * node is asked for its time now and then, which is held against the middle of the question; so a skew is wrong by half the round
 * trip at most. A skew is remembered while its node is away.
 *
 * Invariant: nothing begins by a clock that was not held against the others' since this process started, or since somebody set it:
 * a wrong one would begin what is due in an hour. That holds a start up for `PATIENCE_MS` at most.
 */

import type { CallAnswers } from '../../../model/wire/calls.ts'
import { parseJson } from '../../../model/wire/frame.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { PeerLink } from './links.ts'

export interface ClockSkewsParts {
  readonly clock: Clock
  readonly links: () => Iterable<PeerLink>
  /** This node's clock was set: until `isCompared` nothing is to be begun by it. */
  readonly wasSet: () => void
  /** This node's clock is wrong by so much (ahead: more than 0), or right again. */
  readonly judged: (wrongByMs: number | undefined) => void
  /** The offset that turns this node's clock into that of the majority, ms. It is 0 unless the clock is wrong. */
  readonly corrected?: (byMs: number) => void
  /** The response also carries the node's capabilities, name, voters and freeze state. */
  readonly answered: (node: string, answer: Partial<CallAnswers['clock']>) => void
  /** Something that only an answer tells is waited for. */
  readonly isMissing: () => boolean
}

interface Skew {
  readonly ms: number
  /** By how much it may be wrong. */
  readonly doubtMs: number
  /** The node has not answered since this node's clock was set. */
  readonly isAssumed?: boolean
  /** The node reports that a majority agrees with its clock. */
  readonly isConfirmed: boolean
}

export interface ClockSkewsOptions {
  /** Between two questions to each node, ms. */
  readonly skewMs: number
  /** A smaller step of this node's clock is seen when the others are asked again, ms; default 1000. */
  readonly clockStepMsMin?: number
}

const STEP_MS_MIN = 1000
/** The longest wait for the answers. */
const PATIENCE_MS = 2000
/** The timers read the clock each second: what begins sooner after a step may go by the time before it. */
const READ_MS = 1100
const AGAIN_MS = 50
const AGAIN_MS_MAX = 2000

export class ClockSkews {
  readonly #parts: ClockSkewsParts
  readonly #options: ClockSkewsOptions
  readonly #byNode = new Map<string, Skew>()
  /** They are asked, and have not answered yet, since it has to be compared. */
  readonly #asked = new Set<string>()
  /** Since when the clock has to be compared, monotonic ms; undefined: there was nobody to compare it with. */
  #since: number | undefined
  #isCompared = false
  /** It was compared before. */
  #hasBegun = false
  /** A node has answered since. */
  #hasAnswer = false
  #isWrong = false
  #isStopped = false
  /** The wall clock less the monotonic one. */
  #offset: number
  #timer: Timer | undefined
  #again: Timer | undefined

  constructor(parts: ClockSkewsParts, options: ClockSkewsOptions) {
    this.#parts = parts
    this.#options = options
    this.#offset = parts.clock.now() - parts.clock.monotonic()
    this.#arm()
  }

  /** Their clock less this one's, as far as that is certain, ms; undefined: not measured. */
  of(node: string): number | undefined {
    const skew = this.#byNode.get(node)
    return skew === undefined ? undefined : Math.round(certainMs(skew))
  }

  /** This clock belongs to a majority of at least three known clocks. The last measurement of an unreachable node counts. */
  get isConfirmed(): boolean {
    const others = [...this.#byNode.values()]
    const agreeing = others.filter(skew => Math.abs(certainMs(skew)) < RIGHT_MS)
    return others.length >= 2 && agreeing.length * 2 >= others.length
  }

  /** Whether this node's clock was held against those of the others; there may be none, or none that answers. */
  isCompared(): boolean {
    if (this.#isCompared || this.#since === undefined) return true
    const waitedMs = this.#parts.clock.monotonic() - this.#since
    const isSoon = this.#hasBegun && waitedMs < READ_MS
    if (isSoon || (waitedMs < PATIENCE_MS && !this.#isClear)) return false
    this.#isCompared = true
    this.#hasBegun = true
    if (this.#hasAnswer) this.#judge()
    return true
  }

  /** More than half of all that are known agree with this clock; or all have answered, and they are three at least. */
  get #isClear(): boolean {
    const nodes = new Set([...this.#byNode.keys(), ...this.#asked])
    let near = 1
    for (const [node, { ms }] of this.#byNode) if (!this.#asked.has(node) && Math.abs(ms) < WRONG_MS) near++
    return near > (nodes.size + 1) / 2 || (this.#asked.size === 0 && (nodes.size > 1 || this.#hasBegun))
  }

  opened(link: PeerLink): void {
    this.#since ??= this.#parts.clock.monotonic()
    this.#ask(link)
  }

  /** To be called before anything is done that goes by the clock: somebody may have set it. */
  look(): void {
    const { clock } = this.#parts
    const offset = clock.now() - clock.monotonic()
    const stepMs = offset - this.#offset
    this.#offset = offset
    if (Math.abs(stepMs) >= (this.#options.clockStepMsMin ?? STEP_MS_MIN)) this.wasSet(stepMs)
  }

  /** This node's clock shows so much more than before. */
  wasSet(stepMs: number): void {
    const { clock, links, wasSet } = this.#parts
    if (this.#byNode.size === 0) return
    // A node that answers no more is thought to have kept its time.
    for (const [node, skew] of this.#byNode)
      this.#byNode.set(node, { ...skew, ms: skew.ms - stepMs, isAssumed: true })
    this.#correct()
    // Often set, it is compared all the same.
    if (this.#isCompared) this.#since = clock.monotonic()
    this.#isCompared = false
    this.#hasAnswer = false
    for (const link of links()) this.#ask(link)
    wasSet()
  }

  /** Asks soon, and then less and less often, for as long as something is missing. */
  askWhileMissing(afterMs = AGAIN_MS): void {
    const { clock, isMissing, links } = this.#parts
    if (this.#isStopped || this.#again !== undefined || !isMissing()) return
    this.#again = clock.setTimer(afterMs, () => {
      this.#again = undefined
      if (isMissing()) for (const link of links()) this.#ask(link)
      this.askWhileMissing(Math.min(2 * afterMs, AGAIN_MS_MAX))
    })
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
    this.#again?.cancel()
  }

  #arm(): void {
    this.#timer = this.#parts.clock.setTimer(this.#options.skewMs, () => {
      for (const link of this.#parts.links()) this.#ask(link)
      this.#arm()
    })
  }

  #ask(link: PeerLink): void {
    if (link.isFull) return
    const { clock } = this.#parts
    const from = clock.monotonic()
    if (!this.#isCompared) this.#asked.add(link.node)
    const without = (): void => void this.#asked.delete(link.node)
    link.call(
      { method: 'clock' },
      {
        answered: json => {
          const answer = parseJson(json) as Partial<CallAnswers['clock']>
          this.#parts.answered(link.node, answer)
          const { now } = answer
          const doubtMs = (clock.monotonic() - from) / 2
          without()
          if (typeof now !== 'number') return
          this.#byNode.set(link.node, {
            ms: now - (clock.now() - doubtMs),
            doubtMs,
            isConfirmed: answer.isConfirmed === true,
          })
          this.#hasAnswer = true
          if (this.#isCompared) this.#judge()
          else this.isCompared()
        },
        refused: without,
        lost: without,
      },
    )
  }

  /** A node that has restarted while most others are down knows only one other clock. That clock wins the tie if it is confirmed. */
  #votes(): Skew[] {
    const all = [...this.#byNode.values()]
    return all.length === 1 && all[0]?.isConfirmed === true ? [...all, ...all] : all
  }

  /** Nodes that no longer answer must not override a step of the clock that the answering nodes have made too. */
  #correct(): void {
    const all = this.#votes()
    const measured = all.filter(({ isAssumed }) => isAssumed !== true)
    const agreeing = measured.filter(skew => Math.abs(certainMs(skew)) < RIGHT_MS)
    const isOverruled = this.#isWrong && agreeing.length * 2 <= measured.length
    this.#parts.corrected?.(isOverruled ? Math.round(majoritySkew(all.map(({ ms }) => ms))) : 0)
  }

  #judge(): void {
    const skews = this.#votes().map(certainMs)
    const was = this.#isWrong
    this.#isWrong = isWrong(skews, was)
    this.#correct()
    if (this.#isWrong !== was) this.#parts.judged(this.#isWrong ? -majoritySkew(skews) : undefined)
  }
}

/** The part of a difference that is no matter of how long the question took. */
function certainMs({ ms, doubtMs }: Skew): number {
  const certain = Math.max(0, Math.abs(ms) - doubtMs)
  return ms < 0 && certain > 0 ? -certain : certain
}

// --- Which clock is wrong. No node knows the right time, so each holds its own against those of all others that it has met: it is
// wrong if more than half of all, its own included, are off from it to the same side, beyond a bound. Of two that differ, or of two
// halves, nobody can tell which is right, and none is held for wrong.
//
// Two nodes never both trust themselves while they are further apart than twice the bound and others agree with one of them.

/** So far off a clock is wrong, ms. Less: nodes whose clocks are set anew now and then hand their ranges over for nothing. */
export const WRONG_MS = 5000
/** It is right again when it is as near as that, so that one at the bound does not go to and fro. */
export const RIGHT_MS = 2500

/** How far the clocks of most are ahead of this one, ms: 0 where there is no majority. `skews`: each of the others less this one. */
export function majoritySkew(skews: Iterable<number>): number {
  const all = [0, ...skews].sort((a, b) => a - b)
  const low = all[Math.floor((all.length - 1) / 2)] as number
  const high = all[Math.floor(all.length / 2)] as number
  if (low > 0) return low
  return high < 0 ? high : 0
}

/** Whether this node's clock is wrong, as it `was` or was not before. */
export function isWrong(skews: Iterable<number>, was: boolean): boolean {
  return Math.abs(majoritySkew(skews)) >= (was ? RIGHT_MS : WRONG_MS)
}

/** The code under which it is told. */
export const WRONG_CLOCK = 'CLOCK_WRONG'

export function wrongClockLine(name: string, byMs: number): string {
  const by = `${Math.round(Math.abs(byMs) / 1000)} s ${byMs > 0 ? 'ahead of' : 'behind'}`
  return `the clock of node ${name} is ${by} the majority of nodes. Other nodes schedule its tasks until the clock is corrected`
}
