/**
 * The record timers: records are armed here, and the engine wakes up when they are due. Their host decides what happens then.
 *
 * There is a wheel for each precision class. On an idle engine each class is served on its instant; on a busy one a class may
 * wait up to half of what its users granted, so that one wake-up serves many records. A class so makes work cheaper under load,
 * and costs no lateness otherwise. A sleep is at most a second, and the clock is read at its end, so a jump of the wall clock is
 * noticed within that time.
 */

import { wholeSecondWithin } from '../../lib/earliest-timer.ts'
import { PRECISION_MS, type Precision } from '../../model/task/policy.ts'
import type { Run, TaskRecord } from '../../model/task/record.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { TimingWheel } from './timing-wheel.ts'

export interface RecordTimersOptions {
  /** Longest sleep, ms. More: fewer wake-ups when idle, later notice of a clock jump. */
  readonly sleepMsMax: number
  /** Most records handled before the engine does other work. */
  readonly sliceMax: number
  /** A slice also ends after this time, ms. */
  readonly sliceMs: number
}

interface RecordTimersHost<R extends Run> {
  /** The record's instant has come; it is no longer armed. */
  due(record: TaskRecord<R>, now: number): void
  /** The records of one wake-up were handled. */
  slept(now: number): void
  clockJumped(byMs: number): void
}

const CLASSES: readonly Precision[] = ['high', 'normal', 'low']
/** The share of its grant that a class may wait under full load. */
const SLACK_SHARE = 0.5
/** Below this share of busy time no class waits; from BUSY_FULL on each waits in full. */
const BUSY_FROM = 0.5
const BUSY_FULL = 0.9
const BUSY_WINDOW_MS = 250
/** A record's timer is its wheel's handle and the index of the wheel, as one number. */
const WHEELS = 4

export class RecordTimers<R extends Run> {
  readonly #clock: Clock
  readonly #options: RecordTimersOptions
  readonly #host: RecordTimersHost<R>
  readonly wall: WallClock
  readonly #wheels: readonly TimingWheel<TaskRecord<R>>[]
  readonly #busy: BusyShare
  #timer: Timer | undefined
  #wakeAt = Number.POSITIVE_INFINITY
  #stopped = true
  wakeUps = 0

  constructor(ports: { clock: Clock }, options: RecordTimersOptions, host: RecordTimersHost<R>) {
    this.#clock = ports.clock
    this.#options = options
    this.#host = host
    this.wall = new WallClock(ports.clock)
    const now = this.wall.now()
    this.#wheels = CLASSES.map(() => new TimingWheel<TaskRecord<R>>(now))
    this.#busy = new BusyShare(ports.clock.monotonic())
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
    this.#sleep()
  }

  stop(): void {
    this.#stopped = true
    this.#timer?.cancel()
    this.#timer = undefined
  }

  /** The wall clock, epoch ms. A step back is noticed at once, because runs would otherwise start early and new calls would look too old. */
  now(): number {
    const now = this.wall.now()
    if (now - this.#clock.now() <= GRAIN_MS) return now
    this.clockChanged()
    return this.wall.now()
  }

  /** Reads the clock without waiting for the next wake-up. */
  clockChanged(): void {
    this.#readClock()
    this.#sleep()
  }

  /** Reads the wall clock without waiting for the next wake-up. */
  wakeNow(): void {
    if (!this.#stopped) this.#wake()
  }

  /** Arms the record for an instant, and disarms it for any other. */
  arm(record: TaskRecord<R>, at: number): void {
    if (record.timer >= 0) this.disarm(record)
    const index = CLASSES.indexOf(record.definition.policy.precision)
    const handle = (this.#wheels[index] as TimingWheel<TaskRecord<R>>).add(at, record)
    record.timer = handle * WHEELS + index
    if (at < this.#wakeAt) this.#sleep()
  }

  disarm(record: TaskRecord<R>): void {
    if (record.timer < 0) return
    const index = record.timer % WHEELS
    ;(this.#wheels[index] as TimingWheel<TaskRecord<R>>).cancel((record.timer - index) / WHEELS)
    record.timer = -1
  }

  /** The engine worked from `from` to now, monotonic ms: the classes wait according to its load. */
  worked(from: number): void {
    this.#busy.add(from, this.#clock.monotonic())
  }

  /** Sets the timer for the next instant to serve. */
  #sleep(): void {
    if (this.#stopped) return
    const now = this.wall.now()
    const load = Math.min(1, Math.max(0, (this.#busy.share - BUSY_FROM) / (BUSY_FULL - BUSY_FROM)))
    const monotonic = this.#clock.monotonic()
    let wakeAt = now + wholeSecondWithin(this.#options.sleepMsMax, monotonic) - monotonic
    for (const [i, wheel] of this.#wheels.entries()) {
      if (wheel.size === 0) continue
      const slack = PRECISION_MS[CLASSES[i] as Precision] * SLACK_SHARE * load
      wakeAt = Math.min(wakeAt, wheel.nextDue() + slack)
    }
    this.#timer?.cancel()
    this.#wakeAt = wakeAt
    this.#timer = this.#clock.setTimer(Math.max(0, wakeAt - now), () => this.#wake())
  }

  #wake(): void {
    // A record that was armed earlier in this turn, or in the slice before, has set another one, which would go on waking beside the next.
    this.#timer?.cancel()
    this.#timer = undefined
    this.wakeUps++
    this.#readClock()
    const from = this.#clock.monotonic()
    const more = this.#serve(from)
    this.#host.slept(this.wall.now())
    this.worked(from)
    if (more && !this.#stopped) {
      this.#wakeAt = Number.NEGATIVE_INFINITY // a slice is coming: arm() need not set a timer
      this.#clock.defer(() => this.#wake())
    } else {
      this.#sleep()
    }
  }

  #readClock(): void {
    const jump = this.wall.read()
    if (jump === 0) return
    for (const wheel of this.#wheels) wheel.rebase(this.wall.now())
    this.#host.clockJumped(jump)
  }

  /** True if more records are due than one slice may handle. */
  #serve(from: number): boolean {
    const { sliceMax, sliceMs } = this.#options
    const due: TaskRecord<R>[] = []
    for (const wheel of this.#wheels) {
      for (;;) {
        due.length = 0
        const now = this.wall.now()
        const count = wheel.advance(now, due, Math.min(256, sliceMax))
        for (const record of due) {
          record.timer = -1
          this.#host.due(record, now)
        }
        if (count < Math.min(256, sliceMax)) break
        if (this.#clock.monotonic() - from > sliceMs) return true
      }
    }
    return false
  }
}

/** The share of time spent working, over windows of BUSY_WINDOW_MS. */
class BusyShare {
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

// --- The wall clock as the timers see it: the monotonic clock plus an offset that is re-read at every wake-up (at
// least each second). Between two readings time runs evenly and with fractions; a step of the system's clock shows as
// a jump and nothing else.
//
// now() is never ahead of the system's clock at its millisecond, so what is due by it is due for the handler too.

/** A reading that differs by more than this is a jump worth telling, ms. */
const JUMP_MS = 1000
/** The system's clock shows whole milliseconds: readings differ by up to one without any change. */
const GRAIN_MS = 1.5

export class WallClock {
  readonly #clock: Clock
  #offset: number

  constructor(clock: Clock) {
    this.#clock = clock
    this.#offset = clock.now() - clock.monotonic()
  }

  /** Epoch ms with a fraction. */
  now(): number {
    return this.#clock.monotonic() + this.#offset
  }

  /** Reads the system's clock again; returns by how much it jumped, ms, or 0. */
  read(): number {
    const offset = this.#clock.now() - this.#clock.monotonic()
    const change = offset - this.#offset
    // A later reading within the same millisecond is the truer one: the offset only loses what was cut off.
    if (change > 0 || change < -GRAIN_MS) this.#offset = offset
    return Math.abs(change) > JUMP_MS ? change : 0
  }
}
