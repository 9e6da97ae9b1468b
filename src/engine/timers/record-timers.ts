/**
 * Timers for task records. They wake the engine when a record is due.
 *
 * Each precision class has its own timing wheel. On an idle engine, every timer fires on time. Under load, a timer may
 * be delayed by up to half of its precision, so that one wake-up handles many records. Frequent low-precision timers
 * fire once per second, whatever the load (grouping.ts). The engine sleeps for at most a second and then reads the wall
 * clock, so it detects a clock jump within that time.
 */

import { wholeSecondWithin } from '../../lib/time/earliest-timer.ts'
import { type PayloadWeigher, timerWeightOf } from '../../model/task/payload-weight.ts'
import { PRECISION_MS, type Precision } from '../../model/task/policy/policy.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { EventsPerSecond, endOfSecond, isGroupable } from './grouping.ts'
import { TimingWheel } from './timing-wheel.ts'

export interface RecordTimersOptions {
  /** The longest sleep, at most a second. A higher value means fewer idle wake-ups, but slower detection of clock jumps. */
  readonly sleepMsMax: number
  /** The maximum number of records handled between checks of `sliceMs`. */
  readonly sliceMax: number
  /** The timers yield to other work after running for this long. */
  readonly sliceMs: number
  /** From this many low-precision timers per second, those timers are grouped. */
  readonly groupedFromRate: number
}

interface RecordTimersHost<R extends Run> {
  /** Called when a record's timer fires. The record is no longer armed. */
  due(record: TaskRecord<R>, now: number): void
  /** Called after the records of one wake-up have been handled. */
  onWakeEnd(now: number): void
  clockJumped(byMs: number): void
  /** Returns true if the handler has limits. Its tasks are not grouped, because a group could fill its queue. */
  hasLimits?(handler: string): boolean
  readonly weigh?: PayloadWeigher | undefined
}

const PRECISION_CLASSES: readonly Precision[] = ['high', 'normal', 'low']
const LOW_WHEEL = PRECISION_CLASSES.indexOf('low')
/** Under full load, a timer may be delayed by this fraction of its precision. */
const TIMER_SLACK_FRACTION = 0.5
/** Timers are not delayed below this engine utilization. The delay grows to its maximum at FULL_SLACK_UTILIZATION. */
const SLACK_START_UTILIZATION = 0.5
const FULL_SLACK_UTILIZATION = 0.9
const BUSY_WINDOW_MS = 250
/**
 * The multiplier that packs a timer handle and the index of its wheel into one number: `record.timer = handle *
 * WHEEL_INDEX_RADIX + wheelIndex`.
 */
const WHEEL_INDEX_RADIX = 4

export class RecordTimers<R extends Run> {
  readonly #clock: Clock
  readonly #options: RecordTimersOptions
  readonly #host: RecordTimersHost<R>
  readonly wall: WallClock
  readonly #wheels: readonly TimingWheel<TaskRecord<R>>[]
  readonly #utilization: Utilization
  readonly #lowFires = new EventsPerSecond()
  /** The low-precision timers wait for this whole second of the monotonic clock. Undefined if they do not wait. */
  #lowHeldUntil: number | undefined
  #timer: Timer | undefined
  #wakeAt = Number.POSITIVE_INFINITY
  #stopped = true
  wakeUps = 0
  /** How much the weight of the armed records exceeds their number. */
  extraWeight = 0

  constructor(ports: { clock: Clock }, options: RecordTimersOptions, host: RecordTimersHost<R>) {
    this.#clock = ports.clock
    this.#options = options
    this.#host = host
    this.wall = new WallClock(ports.clock)
    const now = this.wall.now()
    this.#wheels = PRECISION_CLASSES.map(() => new TimingWheel<TaskRecord<R>>(now))
    this.#utilization = new Utilization(ports.clock.monotonic())
  }

  get armed(): number {
    return this.#wheels.reduce((sum, wheel) => sum + wheel.size, 0)
  }

  /** When the first armed record is due, epoch ms, or a little before; Infinity if none is armed. */
  get nextDueAt(): number {
    return this.#wheels.reduce((first, wheel) => Math.min(first, wheel.nextDue()), Number.POSITIVE_INFINITY)
  }

  start(): void {
    this.#stopped = false
    this.#readClock()
    this.#scheduleWake()
  }

  stop(): void {
    this.#stopped = true
    this.#timer?.cancel()
    this.#timer = undefined
  }

  /**
   * Returns the wall clock in epoch ms. A jump is detected immediately. After a backward jump, runs would otherwise
   * start early. After a forward jump or a suspend, a new schedule would otherwise begin in the past.
   */
  now(): number {
    const now = this.wall.now()
    const aheadMs = now - this.#clock.now()
    if (aheadMs < CLOCK_RESOLUTION_MS && aheadMs >= -CLOCK_TOLERANCE_MS) return now
    this.clockChanged()
    return this.wall.now()
  }

  /** Reads the clock without waiting for the next wake-up. */
  clockChanged(): void {
    this.#readClock()
    this.#scheduleWake()
  }

  /** Reads the wall clock and fires the due timers immediately. */
  wakeNow(): void {
    if (!this.#stopped) this.#wake()
  }

  /** Sets the record's timer to `at`, replacing any existing timer. */
  arm(record: TaskRecord<R>, at: number): void {
    if (record.timer >= 0) this.disarm(record)
    const index = PRECISION_CLASSES.indexOf(this.#precisionOf(record))
    const handle = (this.#wheels[index] as TimingWheel<TaskRecord<R>>).add(at, record)
    record.timer = handle * WHEEL_INDEX_RADIX + index
    const { weigh } = this.#host
    if (weigh !== undefined) this.#setExtraWeight(record, timerWeightOf(record.definition, weigh) - 1)
    if (at < this.#wakeAt && !this.#isHeld(index)) this.#scheduleWake()
  }

  #precisionOf(record: TaskRecord<R>): Precision {
    const { policy, name } = record.definition
    if (policy.precision !== 'low') return policy.precision
    return isGroupable(record) && this.#host.hasLimits?.(name) !== true ? 'low' : 'normal'
  }

  disarm(record: TaskRecord<R>): void {
    if (record.timer < 0) return
    const index = record.timer % WHEEL_INDEX_RADIX
    ;(this.#wheels[index] as TimingWheel<TaskRecord<R>>).cancel((record.timer - index) / WHEEL_INDEX_RADIX)
    record.timer = -1
    this.#setExtraWeight(record, 0)
  }

  #setExtraWeight(record: TaskRecord<R>, extra: number): void {
    this.extraWeight += extra - record.timerExtraWeight
    record.timerExtraWeight = extra
  }

  /**
   * Records that the engine was busy from `from` (monotonic ms) until now. The load determines how long timers may be
   * delayed.
   */
  recordBusyTime(from: number): void {
    this.#utilization.add(from, this.#clock.monotonic())
  }

  /** A held wheel needs no wake-up of its own, because the engine wakes up at every whole second. */
  #isHeld(wheelIndex: number): boolean {
    return wheelIndex === LOW_WHEEL && this.#lowHeldUntil !== undefined
  }

  /** Schedules the next wake-up. */
  #scheduleWake(): void {
    if (this.#stopped) return
    const now = this.wall.now()
    const load = Math.min(
      1,
      Math.max(
        0,
        (this.#utilization.share - SLACK_START_UTILIZATION) /
          (FULL_SLACK_UTILIZATION - SLACK_START_UTILIZATION),
      ),
    )
    const monotonic = this.#clock.monotonic()
    let wakeAt = now + wholeSecondWithin(this.#options.sleepMsMax, monotonic) - monotonic
    for (const [i, wheel] of this.#wheels.entries()) {
      if (wheel.size === 0 || this.#isHeld(i)) continue
      const slack = PRECISION_MS[PRECISION_CLASSES[i] as Precision] * TIMER_SLACK_FRACTION * load
      wakeAt = Math.min(wakeAt, wheel.nextDue() + slack)
    }
    this.#timer?.cancel()
    this.#wakeAt = wakeAt
    this.#timer = this.#clock.setTimer(Math.max(0, wakeAt - now), () => this.#wake())
  }

  /** True if the event loop has to continue, so that due timers can fire. */
  get isWakeDue(): boolean {
    return this.#wakeAt <= this.wall.now()
  }

  #wake(): void {
    // Cancel any timer that `arm` has set in the meantime. It would otherwise start a second wake-up loop.
    this.#timer?.cancel()
    this.#timer = undefined
    this.wakeUps++
    this.#readClock()
    const from = this.#clock.monotonic()
    const more = this.#fireDue(from)
    this.#host.onWakeEnd(this.wall.now())
    this.recordBusyTime(from)
    if (more && !this.#stopped) {
      this.#wakeAt = Number.NEGATIVE_INFINITY // A wake-up is queued, so arm() need not set a timer.
      this.#clock.defer(() => this.#wake())
    } else {
      this.#scheduleWake()
    }
  }

  #readClock(): void {
    const jump = this.wall.read()
    if (jump === 0) return
    for (const wheel of this.#wheels) wheel.rebase(this.wall.now())
    this.#host.clockJumped(jump)
  }

  /** Fires the due timers. Returns true if the time slice ended before all had fired. */
  #fireDue(from: number): boolean {
    const { sliceMax, sliceMs, groupedFromRate } = this.#options
    const due: TaskRecord<R>[] = []
    if (this.#lowHeldUntil !== endOfSecond(from)) this.#lowHeldUntil = undefined
    for (const [i, wheel] of this.#wheels.entries()) {
      if (this.#isHeld(i)) continue
      for (;;) {
        due.length = 0
        const now = this.wall.now()
        const count = wheel.advance(now, due, Math.min(256, sliceMax))
        const handles = due.map(record => record.timer)
        for (let at = 0; at < count; at++) {
          const record = due[at] as TaskRecord<R>
          // An earlier record of this batch may have caused this timer to be cleared or replaced.
          if (record.timer !== handles[at]) continue
          record.timer = -1
          this.#setExtraWeight(record, 0)
          this.#host.due(record, now)
        }
        if (i === LOW_WHEEL) this.#lowFires.add(count, from)
        if (count < Math.min(256, sliceMax)) break
        if (this.#clock.monotonic() - from > sliceMs) return true
      }
    }
    if (this.#lowFires.rate >= groupedFromRate) this.#lowHeldUntil = endOfSecond(from)
    return false
  }
}

/** The share of time spent working, over windows of BUSY_WINDOW_MS. */
class Utilization {
  share = 0
  #windowFrom: number
  #busyMs = 0

  constructor(now: number) {
    this.#windowFrom = now
  }

  add(from: number, to: number): void {
    this.#busyMs += to - from
    const window = to - this.#windowFrom
    if (window < BUSY_WINDOW_MS) return
    this.share = Math.min(1, this.#busyMs / window)
    this.#windowFrom = to
    this.#busyMs = 0
  }
}

// --- The timers' wall clock: the monotonic clock plus an offset that is refreshed at every wake-up. Between refreshes,
// it advances smoothly with sub-millisecond precision.
//
// now() is never ahead of the system clock, so a handler never sees its run start early.

/** A larger change of the offset is reported as a clock jump. */
const JUMP_THRESHOLD_MS = 1000
/** The system clock has whole milliseconds, so the measured offset can vary by this much without a real change. */
const CLOCK_TOLERANCE_MS = 1.5
/** A time that is this far ahead of a later reading of the system clock proves that the system clock was set back. */
const CLOCK_RESOLUTION_MS = 1

export class WallClock {
  readonly #clock: Clock
  #offset: number

  constructor(clock: Clock) {
    this.#clock = clock
    this.#offset = clock.now() - clock.monotonic()
  }

  /** Returns fractional epoch milliseconds. */
  now(): number {
    return this.#clock.monotonic() + this.#offset
  }

  /** Refreshes the offset from the system clock. Returns the size of a clock jump in ms, or 0. */
  read(): number {
    const expected = this.now()
    const system = this.#clock.now()
    const offset = system - this.#clock.monotonic()
    const change = offset - this.#offset
    const wasSetBack = expected - system >= CLOCK_RESOLUTION_MS
    // Truncation to milliseconds only lowers the measured offset, so the higher reading is more accurate.
    if (change <= 0 && !wasSetBack) return 0
    this.#offset = offset
    return Math.abs(change) > JUMP_THRESHOLD_MS ? change : 0
  }
}
