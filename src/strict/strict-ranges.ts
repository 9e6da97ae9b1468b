/**
 * Strict ranges: the part of this node in the epochs (strict/epochs.ts). It acts for the strict tasks of a range while it owns the range,
 * holds its epoch, and has all that was committed under earlier ones. Until then they wait, and calls about them are refused, to be asked
 * again.
 *
 * A strict change counts once it has its copies, and a mark above it was accepted within the tenure in which it was written: the epochs of
 * the range that this node has held in a row. What it wrote before another node held one may contradict what that node has committed. One
 * question marks all that has its copies by then, of all ranges.
 *
 * Invariant: an effect that can't be taken back (a handler is entered, a caller is told) comes after the mark. Noticed by: the judge of
 * strict tasks in the simulator.
 */

import { CarillonError } from '../errors.ts'
import { EarliestTimer } from '../lib/earliest-timer.ts'
import type { Clock } from '../ports/clock.ts'
import type { VersionVector } from '../replication/version-vector.ts'
import type { Dot } from '../task/versions.ts'
import type { EpochService } from './epoch-client.ts'
import type { EpochAnswer, EpochStep, Marks } from './epochs.ts'

interface StrictRangesParts {
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  /** The start id of this node, which holds its epochs. */
  readonly holder: string
  readonly nameOf: (actor: number) => string
  readonly service: Pick<EpochService, 'ask' | 'group'>
  readonly owns: (range: number) => boolean
  /** What this store has of the range. */
  readonly applied: (range: number) => VersionVector
  /** This node may act for the strict tasks of these ranges from now on. */
  readonly ready: (ranges: readonly number[]) => void
  /** Stores whose loss keeps the group from deciding; empty: none is known. */
  readonly missed: () => readonly string[]
  /** Others may have taken their place: a store that is no member of the group hears of that only by asking. */
  readonly askForVoters: () => void
  readonly requestTurnEnd: () => void
}

/** `asked`: for the epoch. `lacking`: it is held, and something that was committed is not here yet. */
interface StrictRange {
  state: 'none' | 'asked' | 'lacking' | 'held'
  epoch: number
  /** The first and the last of the epochs that this node has held in a row, most lately; 0: it has held none. */
  heldFrom: number
  heldTo: number
  needs: Marks
  /** No sooner it is asked for again, monotonic ms. */
  againAt: number
}

/** Changes of one range, and what `tenureOf` said when they were written. */
export interface StrictChanges {
  readonly dots: readonly Dot[]
  readonly tenure: number
}

interface Waiting extends StrictChanges {
  readonly range: number
  readonly call: WaitingCall
}

interface Look {
  readonly range: number
  readonly until: number
  readonly done: (isHeld: boolean) => void
}

interface WaitingCall {
  left: number
  readonly until: number
  readonly done: (error: CarillonError | undefined) => void
}

/** Questions of marks that are under way at once. More: shorter waits, more entries. */
const UNDER_WAY_MAX = 2
/**
 * After another node has taken the epoch of a range that this one owns by its view, ms: they must not take turns at it. One that was cut off
 * has heard by then who lives, and does not take attempts that go on for lost.
 */
const AGAIN_MS = 2000
/** The group has so long to confirm an epoch, ms: an election fits into it. */
const LOOK_MS = 3000

export class StrictRanges {
  readonly #parts: StrictRangesParts
  readonly #ranges = new Map<number, StrictRange>()
  readonly #wanted = new Set<number>()
  /** Ranges in the state `lacking`: each turn looks at these only. */
  readonly #lacking = new Set<number>()
  #waiting: Waiting[] = []
  #underWay = 0
  /** In the order in which their time ends. */
  readonly #calls = new Set<WaitingCall>()
  /** Questions whether an epoch is still held, in the order in which their time ends. */
  readonly #looks = new Set<Look>()
  #isLooking = false
  readonly #earliestTimer: EarliestTimer
  /** Somebody in the mesh has strict tasks, as far as is known here. */
  isInUse = false
  #isStopped = false

  constructor(parts: StrictRangesParts) {
    this.#parts = parts
    this.#earliestTimer = new EarliestTimer(parts.clock, () => this.#tick())
  }

  /** False: strict tasks of the range wait; the epoch is asked for if this node owns the range. */
  isHeld(range: number): boolean {
    const known = this.#ranges.get(range)
    if (known?.state === 'held') return true
    if (this.#parts.owns(range)) this.#want(range)
    return false
  }

  get waitsForVoters(): boolean {
    return this.#wanted.size > 0 && this.#parts.missed().length > 0
  }

  /** Of a range that is held. */
  epochOf(range: number): number {
    return this.#ranges.get(range)?.epoch ?? 0
  }

  /** Names the latest tenure, also while the range is not held: it goes on if nobody else takes an epoch. */
  tenureOf(range: number): number {
    return this.#ranges.get(range)?.heldFrom ?? 0
  }

  /** A run was claimed under this epoch. If it is a later one than this node's, that is over: its view may be the last to show it. */
  noticeEpoch(range: number, epoch: number): void {
    if (this.#ranges.get(range)?.state === 'held') this.#lost(range, epoch)
  }

  refusal(range: number): CarillonError | undefined {
    if (this.isHeld(range)) return undefined
    return new CarillonError('NOT_OWNER', `strict tasks wait: ${this.#why(range)}`)
  }

  #why(range: number): string {
    const known = this.#ranges.get(range)
    if (known?.state === 'lacking')
      return 'the node that took the task over lacks something that was committed, and the stores that have it are away'
    const missed = this.#parts.missed()
    if (missed.length === 0) return 'the stores are agreeing on who acts for the task'
    return `most of the stores that decide about them have to be there, and ${missed.join(', ')} can't be reached`
  }

  changed(acquired: readonly number[], released: ReadonlySet<number>): void {
    for (const range of released) {
      const known = this.#ranges.get(range)
      if (known !== undefined) known.state = 'none'
      this.#wanted.delete(range)
    }
    if (this.isInUse || this.#parts.service.group.isUsed) for (const range of acquired) this.#want(range)
  }

  #want(range: number): void {
    let known = this.#ranges.get(range)
    if (known === undefined) {
      const againAt = Number.NEGATIVE_INFINITY
      known = { state: 'none', epoch: 0, heldFrom: 0, heldTo: 0, needs: new Map(), againAt }
      this.#ranges.set(range, known)
    }
    if (known.state !== 'none' || this.#wanted.has(range)) return
    this.#wanted.add(range)
    this.#parts.requestTurnEnd()
  }

  /** Calls back once the changes, which have their copies, count; with an error if that takes too long, or another node has acted. */
  commit(
    changes: ReadonlyMap<number, StrictChanges>,
    patienceMs: number,
    done: (error: CarillonError | undefined) => void,
  ): void {
    // The node ends: nobody can be told.
    if (this.#isStopped) return
    const call = { left: changes.size, until: this.#parts.clock.monotonic() + patienceMs, done }
    this.#calls.add(call)
    for (const [range, { dots, tenure }] of changes) {
      this.isHeld(range)
      this.#waiting.push({ range, dots, tenure, call })
    }
    this.#earliestTimer.by(call.until)
    this.#parts.requestTurnEnd()
  }

  /** Whether this node still holds the epoch, as the stores of the group say from now on. False if they say nothing in time, too. */
  look(range: number, done: (isHeld: boolean) => void): void {
    if (!this.isHeld(range)) return done(false)
    const look = { range, until: this.#parts.clock.monotonic() + LOOK_MS, done }
    this.#looks.add(look)
    this.#earliestTimer.by(look.until)
    this.#parts.requestTurnEnd()
  }

  /** The end of a turn. */
  flush(): void {
    if (this.#isStopped) return
    this.#look()
    this.#acquire()
    this.#mark()
    this.#confirm()
  }

  stop(): void {
    this.#isStopped = true
    this.#earliestTimer.cancel()
  }

  /** What was lacking may have come. */
  #look(): void {
    const ready: number[] = []
    for (const range of this.#lacking) {
      const known = this.#ranges.get(range) as StrictRange
      if (known.state === 'lacking' && !this.#has(range, known.needs)) continue
      this.#lacking.delete(range)
      // The range was released meanwhile.
      if (known.state !== 'lacking') continue
      known.state = 'held'
      if (known.heldTo === 0 || known.epoch > known.heldTo + 1) known.heldFrom = known.epoch
      known.heldTo = known.epoch
      ready.push(range)
    }
    if (ready.length > 0) this.#parts.ready(ready)
  }

  #has(range: number, needs: Marks): boolean {
    if (needs.size === 0) return true
    const applied = this.#parts.applied(range)
    let left = needs.size
    for (const actor of applied.actors) {
      const n = needs.get(this.#parts.nameOf(actor))
      if (n === undefined) continue
      if (applied.cleanOf(actor) < n) return false
      left--
    }
    return left === 0
  }

  /**
   * While most of those who decide are away by the view of this node it asks for nothing. It may be the one that was cut off: once it can
   * ask again its view is still old for a moment, and it would begin what others are at.
   */
  #acquire(): void {
    if (this.#wanted.size === 0) return
    if (this.waitsForVoters) return this.#parts.askForVoters()
    const { clock, holder, service } = this.#parts
    const now = clock.monotonic()
    const steps: EpochStep[] = []
    for (const range of this.#wanted) {
      const known = this.#ranges.get(range) as StrictRange
      if (known.againAt > now) {
        this.#earliestTimer.by(known.againAt)
        continue
      }
      this.#wanted.delete(range)
      known.state = 'asked'
      steps.push({ kind: 'acquire', range, after: known.epoch, holder })
    }
    if (steps.length === 0) return
    service.ask(steps, answers => {
      this.isInUse = true
      for (const answer of answers) this.#acquired(answer)
      this.#parts.requestTurnEnd()
    })
  }

  #acquired({ range, ok, epoch, marks }: EpochAnswer): void {
    const known = this.#ranges.get(range) as StrictRange
    if (known.state !== 'asked') return
    known.epoch = epoch
    known.state = ok ? 'lacking' : 'none'
    known.needs = marks
    // The epoch was another one than was known here; or this node owns the range no longer.
    if (!this.#parts.owns(range)) known.state = 'none'
    else if (ok) this.#lacking.add(range)
    else this.#want(range)
  }

  #mark(): void {
    if (this.#underWay >= UNDER_WAY_MAX || this.#waiting.length === 0) return
    const now: Waiting[] = []
    const later: Waiting[] = []
    const outdated: Waiting[] = []
    const marks = new Map<number, Map<string, number>>()
    for (const each of this.#waiting) {
      if (this.#ranges.get(each.range)?.state !== 'held') {
        later.push(each)
        continue
      }
      if (each.tenure !== this.tenureOf(each.range)) {
        outdated.push(each)
        continue
      }
      now.push(each)
      const known = marks.get(each.range) ?? new Map<string, number>()
      marks.set(each.range, known)
      for (const { actor, n } of each.dots) {
        const name = this.#parts.nameOf(actor)
        if (n > (known.get(name) ?? 0)) known.set(name, n)
      }
    }
    this.#waiting = later
    for (const { call } of outdated) this.#settle(call, takenOver())
    if (outdated.length > 0) this.#parts.requestTurnEnd()
    if (now.length === 0) return
    const steps: EpochStep[] = []
    for (const [range, each] of marks)
      steps.push({ kind: 'commit', range, epoch: this.epochOf(range), marks: each })
    this.#underWay++
    this.#parts.service.ask(steps, answers => {
      this.#underWay--
      const lost = new Set<number>()
      for (const { range, ok, epoch } of answers) {
        if (ok) continue
        lost.add(range)
        this.#lost(range, epoch)
      }
      for (const { range, call } of now) this.#settle(call, lost.has(range) ? takenOver() : undefined)
      this.#parts.requestTurnEnd()
    })
  }

  /** One question at a time: in a cut they would pile up. */
  #confirm(): void {
    if (this.#isLooking || this.#looks.size === 0) return
    const epochs = new Map([...this.#looks].map(({ range }) => [range, this.epochOf(range)]))
    const looks = [...this.#looks]
    this.#isLooking = true
    const steps = Array.from(epochs, ([range, epoch]): EpochStep => ({ kind: 'look', range, epoch }))
    this.#parts.service.ask(steps, answers => {
      this.#isLooking = false
      for (const { ok, range, epoch } of answers) if (!ok) this.#lost(range, epoch)
      const held = new Set(answers.flatMap(({ ok, range }) => (ok ? range : [])))
      for (const look of looks) if (this.#looks.delete(look)) look.done(held.has(look.range))
      this.#parts.requestTurnEnd()
    })
  }

  #settle(call: WaitingCall, error: CarillonError | undefined): void {
    if (error === undefined && --call.left > 0) return
    if (this.#calls.delete(call)) call.done(error)
  }

  /** Another node has taken the epoch. */
  #lost(range: number, epoch: number): void {
    const known = this.#ranges.get(range) as StrictRange
    if (known.epoch >= epoch) return
    known.state = 'none'
    known.epoch = epoch
    known.againAt = this.#parts.clock.monotonic() + AGAIN_MS
    if (this.#parts.owns(range)) this.#want(range)
  }

  #tick(): void {
    const now = this.#parts.clock.monotonic()
    for (const call of this.#calls) {
      if (call.until > now) {
        this.#earliestTimer.by(call.until)
        break
      }
      this.#calls.delete(call)
      call.done(this.#notInTime())
    }
    this.#waiting = this.#waiting.filter(({ call }) => this.#calls.has(call))
    for (const look of this.#looks) {
      if (look.until > now) {
        this.#earliestTimer.by(look.until)
        break
      }
      this.#looks.delete(look)
      look.done(false)
    }
    this.#parts.requestTurnEnd()
  }

  #notInTime(): CarillonError {
    const missed = this.#parts.missed()
    const who = missed.length === 0 ? '' : ` (${missed.join(', ')} can't be reached)`
    return new CarillonError(
      'NOT_DURABLE',
      `written, but the stores that decide about strict tasks have not confirmed it in time${who}: it may last or be lost; repeat the call with the same id or key to know`,
    )
  }
}

function takenOver(): CarillonError {
  return new CarillonError('NOT_OWNER', 'another node acts for the strict tasks of this range: ask again')
}
