/**
 * Detects poison runs, which crash the process that executes them. A run's latest error records that its process died,
 * and an at-least-once run also stores a `CRASH_MARK`.
 *
 * Such a run is retried in quarantine (quarantine.ts), and is marked just before it goes to its worker. If the process
 * dies again, the run was the only suspect and fails as poison. A crash does not count if the attempt completed a
 * workflow step first.
 */

import { truncateMiddle } from '../../lib/text.ts'
import { CRASH_MARK } from '../../model/task/compatibility-codec.ts'
import { LOOP_NOTE_PREFIX } from '../../model/task/steps/notes.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { errorText } from '../../model/wire/worker-protocol.ts'
import type { LiveRun } from './live-run.ts'

/** A run may lose this many attempts to crashes, even if its retry policy allows fewer attempts. */
export const LOST_ATTEMPTS_MAX = 5

const ATTEMPT_LOST_CODE = 'ATTEMPT_LOST'
const QUARANTINE_ERROR_NAME = 'BegunAlone'

const QUARANTINED_BODY = encodeErrorBody({
  name: QUARANTINE_ERROR_NAME,
  message:
    'A process crashed and may have been executing this run. The affected runs were restarted one at a time to find the cause.',
  code: ATTEMPT_LOST_CODE,
})

/**
 * Sets or clears the flag that the run is executing in isolation after a crash. If the process crashes again while the
 * flag is set, this run is blamed.
 */
export function setCrashMark(run: LiveRun, isQuarantined: boolean): void {
  if (run.isFenced) return
  run.fence = isQuarantined ? CRASH_MARK.isolated : CRASH_MARK.none
  if (isQuarantined) run.body = QUARANTINED_BODY
}

/** Encodes the error for an attempt whose outcome is unknown. */
export function lostError(why: string): Uint8Array {
  return encodeErrorBody({
    name: 'AttemptLost',
    message: truncateMiddle(why, CAUSE_BYTES_MAX),
    code: ATTEMPT_LOST_CODE,
  })
}

export const WORKER_DISCONNECTED_TEXT = 'the worker disconnected while this attempt was running'

/** Returns true if the latest attempt was lost to a disconnect, which is no evidence of a crash. */
export function wasDisconnected({ body }: LiveRun): boolean {
  return Buffer.compare(body, lostError(WORKER_DISCONNECTED_TEXT)) === 0
}

/** Returns true if the next crash would be blamed on the run. */
export function hasCrashMark({ isFenced, fence }: LiveRun): boolean {
  return !isFenced && fence === CRASH_MARK.isolated
}

/** Returns true if the outcome of the run's latest attempt is unknown. */
export function wasLost({ body }: LiveRun): boolean {
  return body.length > 0 && lostErrorName(body) !== undefined
}

/**
 * Whether the run's latest attempt was lost while it ran in isolation after an earlier crash. An attempt that was
 * merely requeued does not count. It still has the placeholder error written at its start.
 */
export function wasLostInQuarantine(run: LiveRun): boolean {
  if (!hasCrashMark(run) || run.body.length === 0) return false
  const name = lostErrorName(run.body)
  return name !== undefined && name !== QUARANTINE_ERROR_NAME
}

/**
 * Returns true if the latest attempt completed a step, which shows that the run does not always crash at the same
 * point.
 */
export function madeProgress({ steps, startedAt }: LiveRun): boolean {
  for (const { kind, key, state, at } of steps?.values() ?? [])
    if (
      state === 'done' &&
      at >= startedAt &&
      (kind !== 'begin' || key.startsWith(LOOP_NOTE_PREFIX)) &&
      kind !== 'message' &&
      kind !== 'child'
    )
      return true
  return false
}

/** Marks the run as poison, so that it is not retried, and returns its error. */
export function markAsPoison(run: LiveRun, id: string): Uint8Array {
  run.fence = CRASH_MARK.poison
  const { message: why } = JSON.parse(Buffer.from(run.body).toString()) as WireError
  const message = `Two workers crashed while executing this run, so it is not retried automatically. Fix the handler, then call retry("${id}"). Last crash: ${truncateMiddle(why, POISON_CAUSE_BYTES_MAX)}`
  return encodeErrorBody({ name: 'SetAside', message, code: ATTEMPT_LOST_CODE })
}

export function isPoison({ isFenced, fence }: LiveRun): boolean {
  return !isFenced && fence === CRASH_MARK.poison
}

/**
 * Returns how long to isolate a run whose process crashed after `ranMs`. A poison run tends to crash after about the
 * same time in each attempt. Long runs get a short fixed period, because other quarantined runs would wait too long.
 */
export function quarantineMs(ranMs: number): number {
  return ranMs > LONG_RUN_MS
    ? LONG_RUN_QUARANTINE_MS
    : QUARANTINE_MS_MIN + Math.max(0, ranMs) * QUARANTINE_FACTOR
}

const QUARANTINE_MS_MIN = 250
const QUARANTINE_FACTOR = 1.5
const LONG_RUN_MS = 20_000
const LONG_RUN_QUARANTINE_MS = 3000

function encodeErrorBody(error: WireError): Uint8Array {
  return Buffer.from(errorText(error))
}

/** Returns the name of an ATTEMPT_LOST error, or undefined if the body is a result or any other error. */
function lostErrorName(body: Uint8Array): string | undefined {
  const text = Buffer.from(body.buffer, body.byteOffset, body.length)
  // Avoid parsing the results and errors of handlers, which may be large.
  if (body.length > LOST_ERROR_BYTES_MAX || !text.includes(`"${ATTEMPT_LOST_CODE}"`)) return undefined
  try {
    const { name, code } = JSON.parse(text.toString()) as Partial<WireError>
    return code === ATTEMPT_LOST_CODE ? name : undefined
  } catch {
    return undefined
  }
}

const LOST_ERROR_BYTES_MAX = 1024
/** The cause of a crash is truncated, because it can contain arbitrary output from user code. */
const CAUSE_BYTES_MAX = 800
const POISON_CAUSE_BYTES_MAX = 300
