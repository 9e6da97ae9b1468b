/**
 * A monotonic clock that includes the time during which the machine was suspended. Linux's monotonic clock excludes
 * that time, so no deadline would expire during a suspension.
 *
 * A suspension shows as a jump of both the wall clock and the uptime relative to the system's monotonic clock. If only
 * the wall clock jumped, it was adjusted. Reading the uptime is expensive, so it happens only after a wall clock jump.
 *
 * If the uptime is unavailable, every jump counts as a suspension. A false positive only causes a brief ownership
 * check, whereas a missed suspension could repeat tasks that other nodes have run.
 *
 * A suspension is undetectable if it stops all clocks, as can happen in a paused virtual machine.
 */

/** The machine's clocks, ms. */
interface MachineClocks {
  /** The wall clock, which may be set. */
  wall(): number
  /** The system's monotonic clock, which may stop while the machine is suspended. */
  running(): number
  /**
   * The uptime, which includes suspensions and cannot be adjusted. It may have one-second resolution. Returns undefined
   * if unavailable.
   */
  uptime(): number | undefined
}

/**
 * The smallest wall clock jump that is checked for a machine suspension. A shorter suspension is harmless, because
 * other nodes take several seconds to take over this node's tasks.
 */
const CLOCK_JUMP_THRESHOLD_MS = 1000
/** The possible error of an uptime in whole seconds. */
const UPTIME_RESOLUTION_MS = 1000
/**
 * Subtracted from each suspension to allow for rounding. Overestimating would put this clock ahead of the wall clock
 * and start tasks early.
 */
const WALL_RESOLUTION_MS = 1

export class MonotonicClock {
  readonly #clocks: MachineClocks
  /**
   * The wall clock minus the system's monotonic clock, at the last reading. A change in this difference reveals a jump.
   */
  #wallClockOffset: number
  /** The uptime minus the running clock at construction. */
  readonly #uptimeOffset: number | undefined
  #suspendedMs = 0

  constructor(clocks: MachineClocks) {
    this.#clocks = clocks
    const running = clocks.running()
    this.#wallClockOffset = clocks.wall() - running
    const uptime = clocks.uptime()
    this.#uptimeOffset = uptime === undefined ? undefined : uptime - running
  }

  /** Returns the time in ms. The value never decreases. */
  now(): number {
    const running = this.#clocks.running()
    const offset = this.#clocks.wall() - running
    const jumpMs = offset - this.#wallClockOffset
    this.#wallClockOffset = offset
    if (jumpMs >= CLOCK_JUMP_THRESHOLD_MS)
      this.#suspendedMs += Math.max(0, this.suspendedMsIn(jumpMs, running) - WALL_RESOLUTION_MS)
    return running + this.#suspendedMs
  }

  /** A cheaper `now()` that skips suspension detection. Valid in the same event-loop turn as a `now()` call. */
  nowUnchecked(): number {
    return this.#clocks.running() + this.#suspendedMs
  }

  /** Returns the part of a wall clock jump that was caused by a suspension. */
  suspendedMsIn(jumpMs: number, running: number): number {
    const uptime = this.#clocks.uptime()
    if (uptime === undefined || this.#uptimeOffset === undefined) return jumpMs
    const grownMs = uptime - running - this.#uptimeOffset - this.#suspendedMs
    return grownMs > UPTIME_RESOLUTION_MS ? Math.min(grownMs, jumpMs) : 0
  }
}
