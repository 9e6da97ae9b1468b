/**
 * The trace of a simulation: a hash of all events in order (timers, frames, writes, handlers, faults), and the latest
 * events as text. If two runs of a seed have different hashes, some code is bypassing the simulated ports.
 */

import { closeSync, openSync, writeSync } from 'node:fs'
import type { VirtualClock } from './virtual-clock.ts'

/** Number of recent lines retained for a failure report. */
const LINES_MAX = 120

export interface TraceNote {
  readonly at: number
  readonly text: string
}

interface Line extends TraceNote {
  readonly wall: number
}

/**
 * Formats a trace line with its monotonic and wall-clock times. This happens on demand, because most lines are never
 * read.
 */
function formatLine({ at, wall, text }: Line): string {
  return `${at.toFixed(3).padStart(12)} ${new Date(wall).toISOString()} ${text}`
}

export class Trace {
  readonly #clock: VirtualClock
  #hashLow = 0x811c9dc5
  #hashHigh = 0x01000193
  #recentLines: Line[] = []
  readonly #file: number | undefined
  readonly verbose: boolean
  readonly #keepsNotes: boolean
  readonly notes: TraceNote[] = []
  events = 0

  constructor(
    clock: VirtualClock,
    options: {
      readonly file?: string | undefined
      readonly verbose?: boolean
      /** Whether to retain all notes instead of only the latest. */
      readonly keepsNotes?: boolean
    },
  ) {
    this.#clock = clock
    this.#file = options.file === undefined ? undefined : openSync(options.file, 'w')
    this.verbose = options.verbose === true
    this.#keepsNotes = options.keepsNotes === true
  }

  /** Adds an event to the hash without logging it. */
  mark(kind: number, value: number): void {
    this.events++
    this.#hashNumber(kind)
    this.#hashNumber(this.#clock.monotonic() * 1000)
    this.#hashNumber(value)
  }

  markBytes(kind: number, bytes: Uint8Array): void {
    this.mark(kind, bytes.length)
    let at = 0
    for (; at + 4 <= bytes.length; at += 4)
      this.#hashInt32(
        (bytes[at] as number) |
          ((bytes[at + 1] as number) << 8) |
          ((bytes[at + 2] as number) << 16) |
          ((bytes[at + 3] as number) << 24),
      )
    for (; at < bytes.length; at++) this.#hashInt32(bytes[at] as number)
  }

  /** Adds an event to the hash, and logs its text for failure reports. */
  note(text: string): void {
    this.mark(1, text.length)
    for (let i = 0; i < text.length; i++) this.#hashInt32(text.charCodeAt(i))
    const line = { at: this.#clock.monotonic(), wall: this.#clock.now(), text }
    if (this.#keepsNotes) this.notes.push({ at: line.at, text })
    if (this.#recentLines.push(line) > LINES_MAX * 2) this.#recentLines = this.#recentLines.slice(-LINES_MAX)
    if (this.#file !== undefined) writeSync(this.#file, `${formatLine(line)}\n`)
    if (this.verbose) process.stdout.write(`${formatLine(line)}\n`)
  }

  get latest(): readonly string[] {
    return this.#recentLines.slice(-LINES_MAX).map(formatLine)
  }

  get hash(): string {
    return (
      (this.#hashHigh >>> 0).toString(16).padStart(8, '0') +
      (this.#hashLow >>> 0).toString(16).padStart(8, '0')
    )
  }

  close(): void {
    if (this.#file !== undefined) closeSync(this.#file)
  }

  #hashNumber(value: number): void {
    const whole = Math.floor(value)
    this.#hashInt32(whole | 0)
    this.#hashInt32((whole / 2 ** 32) | 0)
  }

  /**
   * Updates the low half of the hash with FNV-1a, and the high half with a rotating variant. This is fast, and makes
   * collisions unlikely.
   */
  #hashInt32(value: number): void {
    this.#hashLow = Math.imul(this.#hashLow ^ value, 0x01000193)
    this.#hashHigh = Math.imul((this.#hashHigh << 5) ^ (this.#hashHigh >>> 27) ^ value, 0x9e3779b1)
  }
}

/** A trace for simulations whose hash is never compared. It skips the contents of frames and writes. */
export class UnhashedTrace extends Trace {
  override markBytes(kind: number, bytes: Uint8Array): void {
    this.mark(kind, bytes.length)
  }
}

export const TRACE_EVENT_KIND = {
  note: 1,
  timer: 2,
  write: 3,
  frameIn: 4,
  frameOut: 5,
  read: 6,
  connection: 7,
} as const
