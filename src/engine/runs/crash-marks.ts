/**
 * Crash marks: a run's latest error records that its process died. An at-least-once run also stores a `CRASH_MARK`.
 *
 * Such a run begins alone (quarantine.ts), and is marked just before it goes to its worker. If it is lost again, two processes have died under it, the
 * second while no other suspect had begun there: it is set aside. A death after it has done a step does not count.
 */

import { bothEnds } from '../../lib/text.ts'
import { CRASH_MARK } from '../../model/task/compatibility-codec.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { errorText } from '../../model/wire/worker-protocol.ts'
import type { LiveRun } from './live-run.ts'

/** Most attempts that may be lost with their processes, if the policy of the task allows fewer. */
export const LOST_MAX = 5

const CODE = 'ATTEMPT_LOST'
const ALONE = 'BegunAlone'

const ALONE_BODY = bodyOf({
  name: ALONE,
  message:
    'A process crashed and may have been executing this run. The affected runs were restarted one at a time to find the cause.',
  code: CODE,
})

/** Marks the run as begun alone, or as like any other. */
export function mark(run: LiveRun, isAlone: boolean): void {
  if (run.isFenced) return
  run.fence = isAlone ? CRASH_MARK.isolated : CRASH_MARK.none
  if (isAlone) run.body = ALONE_BODY
}

/** The error of a run of which it is not known how its latest attempt ended. */
export function lostError(why: string): Uint8Array {
  return bodyOf({ name: 'AttemptLost', message: bothEnds(why, WHY_BYTES_MAX), code: CODE })
}

export const DISCONNECTED = 'the worker disconnected while this attempt was running'

/** The latest attempt was lost with a connection, so it is no evidence of a crash. */
export function wasDisconnected({ body }: LiveRun): boolean {
  return Buffer.compare(body, lostError(DISCONNECTED)) === 0
}

/** The next crash counts against the run. */
export function isMarked({ isFenced, fence }: LiveRun): boolean {
  return !isFenced && fence === CRASH_MARK.isolated
}

/** It is not known how its latest attempt ended. */
export function wasLost({ body }: LiveRun): boolean {
  return body.length > 0 && nameOf(body) !== undefined
}

/** The same, and the attempt had begun alone. One that was given back has the error of its start still. */
export function wasLostAlone(run: LiveRun): boolean {
  if (!isMarked(run) || run.body.length === 0) return false
  const name = nameOf(run.body)
  return name !== undefined && name !== ALONE
}

/** Its latest attempt has done a step: so it is not what kills each process at the same point. */
export function gotFurther({ steps, startedAt }: LiveRun): boolean {
  for (const { kind, state, at } of steps?.values() ?? [])
    if (state === 'done' && at >= startedAt && kind !== 'begin' && kind !== 'message' && kind !== 'child')
      return true
  return false
}

/** Marks a run that is not begun again; returns its error. */
export function setAside(run: LiveRun, id: string): Uint8Array {
  run.fence = CRASH_MARK.poison
  const { message: why } = JSON.parse(Buffer.from(run.body).toString()) as WireError
  const message = `Two workers crashed while executing this run, so it is not retried automatically. Fix the handler, then call retry("${id}"). Last crash: ${bothEnds(why, ASIDE_WHY_BYTES_MAX)}`
  return bodyOf({ name: 'SetAside', message, code: CODE })
}

export function isSetAside({ isFenced, fence }: LiveRun): boolean {
  return !isFenced && fence === CRASH_MARK.poison
}

/**
 * How long a run is kept apart from others, ms, if its process died when it had run for `ranMs`: a run that kills its process does so
 * after about as long each time. After a long one others would wait too long.
 */
export function quarantineMs(ranMs: number): number {
  return ranMs > LONG_MS ? LONG_TRIAL_MS : TRIAL_MS_MIN + Math.max(0, ranMs) * TRIAL_SHARE
}

const TRIAL_MS_MIN = 250
const TRIAL_SHARE = 1.5
const LONG_MS = 20_000
const LONG_TRIAL_MS = 3000

function bodyOf(error: WireError): Uint8Array {
  return Buffer.from(errorText(error))
}

/** Undefined: another error, or a result. */
function nameOf(body: Uint8Array): string | undefined {
  const text = Buffer.from(body.buffer, body.byteOffset, body.length)
  // Results and errors of handlers may be large, and are not read.
  if (body.length > BYTES_MAX || !text.includes(`"${CODE}"`)) return undefined
  try {
    const { name, code } = JSON.parse(text.toString()) as Partial<WireError>
    return code === CODE ? name : undefined
  } catch {
    return undefined
  }
}

const BYTES_MAX = 1024
/** How a worker died is text of users. */
const WHY_BYTES_MAX = 800
const ASIDE_WHY_BYTES_MAX = 300
