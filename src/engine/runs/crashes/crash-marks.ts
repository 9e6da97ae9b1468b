/**
 * The stored evidence that a run crashes its process, and the rule that updates the evidence after a lost attempt.
 *
 *   cleared --lost--> suspect --lost--> quarantined --starts alone--> isolated --process dies--> poison
 *
 * A run that crashes its process after more than a minute is cleared before each crash. It is therefore also quarantined
 * for its last attempt before the limit for lost attempts, and that isolation lasts as long as the run needs.
 *
 * An attempt that survives long enough returns the run to `cleared` (crash-recovery.ts). The crash mark is a field of
 * the run's latest error, so any result or error from the handler erases it.
 */

import { truncateMiddle } from '../../../lib/text.ts'
import { POISON_FENCE } from '../../../model/task/compatibility-codec.ts'
import { NO_BYTES, type Run } from '../../../model/task/record.ts'
import { LOOP_NOTE_PREFIX, NOTE, noteOf } from '../../../model/task/steps/notes.ts'
import type { WireError } from '../../../model/wire/frame.ts'

/** How long a restarted attempt stays a suspect, and how long a node must be free of crashes before it isolates a run. */
export const SUSPICION_MS = 60_000

/**
 * - `cleared`: the next loss counts as a first crash.
 * - `suspect`: the run restarts together with other runs. The next loss quarantines it.
 * - `quarantined`: the run waits for isolation. If it has started without isolation, a loss is not counted.
 * - `isolated`: the run is the only suspect that is executing, so it is blamed if its process dies.
 */
export type CrashStage = 'cleared' | 'suspect' | 'quarantined' | 'isolated'

export interface CrashMark {
  readonly stage: CrashStage
  /** The number of attempts lost since the handler last returned, threw or completed a step. */
  readonly losses: number
  /** How many of these attempts ended with the death of a dedicated thread or process. */
  readonly workerDeaths: number
  /** The durations of the two longest lost attempts, longest first. They include any downtime. */
  readonly longestMs?: readonly number[] | undefined
  /** How long an isolated attempt must survive. */
  readonly isolationMs?: number | undefined
  /** Set once an isolation has carried no blame, because another slow suspect's attempt was still running. */
  readonly wasSpared?: true | undefined
  /** When the run began to wait in quarantine, in epoch ms. */
  readonly waitingSince?: number
  /** Set if an isolated attempt was lost. The run is poison if this process has died. */
  readonly lostIn?: LostProcess | undefined
}

/** The start ID of a mesh member that may only be unreachable, or `true` for a process that counts as dead. */
export type LostProcess = string | true

export interface AttemptLoss {
  /** The cause, for users. */
  readonly why: string
  /** The process that had the attempt, if it is known. */
  readonly process: LostProcess | undefined
  /** True if a dedicated thread or process died. Such a worker executes one run at a time. */
  readonly hasWorkerDied?: boolean
}

export type MarkedError = WireError & { readonly crashMark?: CrashMark }

const NO_CRASHES: CrashMark = { stage: 'cleared', losses: 0, workerDeaths: 0 }
const WORKER_DEATHS_MAX = 3
/** An attempt that has outlasted the lost attempts shows that the run did not cause them. One loss keeps the error visible. */
const OUTLASTED_LOSSES: Partial<CrashMark> = {
  losses: 1,
  longestMs: undefined,
  isolationMs: undefined,
  wasSpared: undefined,
}

export function markAfterSurvival(mark: CrashMark): CrashMark {
  return { ...mark, ...(isSlowSuspect(mark) && OUTLASTED_LOSSES), stage: 'cleared' }
}

/** Returns the crash mark of a run whose attempt was just lost. From `isolateAt` losses on, the run is quarantined. */
export function markAfterLoss(
  run: Run & { isFenced: boolean },
  loss: AttemptLoss,
  now: number,
  isolateAt: number,
): CrashMark {
  const { stage, ...before } = madeProgress(run) ? NO_CRASHES : crashMarkOf(run)
  const losses = before.losses + (stage === 'quarantined' ? 0 : 1)
  const workerDeaths = before.workerDeaths + (loss.hasWorkerDied === true ? 1 : 0)
  // A dedicated worker already isolates its run, so the run needs no quarantine.
  if (loss.hasWorkerDied === true) {
    // An exactly-once run has its own limit (lifecycle/retries.ts).
    const isAtLimit = !run.isFenced && workerDeaths >= WORKER_DEATHS_MAX
    return { stage: 'cleared', losses, workerDeaths, lostIn: isAtLimit || undefined }
  }
  const ranMs = Math.max(0, Math.round(now - run.startedAt))
  const longestMs = [ranMs, ...(before.longestMs ?? [])].sort((a, b) => b - a).slice(0, 2)
  const isLastChance = losses >= isolateAt
  if (stage === 'cleared' && !isLastChance) return { stage: 'suspect', losses, workerDeaths, longestMs }
  const slowMs = isLastChance ? crashWindowOf(longestMs).toMs : 0
  return {
    stage: 'quarantined',
    losses,
    workerDeaths,
    longestMs,
    wasSpared: before.wasSpared,
    isolationMs: Math.max(before.isolationMs ?? 0, isolationMsAfter(ranMs), slowMs),
    lostIn: stage === 'isolated' ? loss.process : undefined,
  }
}

/** A poison run tends to crash after about the same time in each attempt. `ranMs` includes any downtime. */
export function isolationMsAfter(ranMs: number): number {
  return Math.min(SUSPICION_MS, crashWindowOf([Math.max(0, ranMs)]).toMs)
}

/**
 * Returns when an attempt would crash if the run caused its earlier losses, in ms since the attempt's start. The longest
 * of several lost attempts is ignored, so that one long downtime does not count.
 */
export function crashWindowOf(longestMs: readonly number[]): { fromMs: number; toMs: number } {
  const ranMs = longestMs.at(-1) ?? 0
  return { fromMs: ranMs / 2, toMs: Math.ceil(ISOLATION_MS_MIN + ranMs * ISOLATION_FACTOR) }
}

/** Returns true if the run is suspected of crashing its process after a long time. */
export function isSlowSuspect({ isolationMs = 0 }: Pick<CrashMark, 'isolationMs'>): boolean {
  return isolationMs > SUSPICION_MS
}

const ISOLATION_MS_MIN = 1000
const ISOLATION_FACTOR = 1.5

/**
 * Returns true if the latest attempt completed a step, which shows that the run does not always crash at the same
 * point.
 */
export function madeProgress({ steps, startedAt }: Run): boolean {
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

// --- Storage

const ATTEMPT_LOST_CODE = 'ATTEMPT_LOST'
const LOST_ERROR_PREFIX = Buffer.from('{"name":"AttemptLost",')
/** A handler's error has its message before its code, so a workflow that rethrows a child's error does not match. */
const POISON_ERROR_PREFIX = Buffer.from(`{"name":"SetAside","code":"${ATTEMPT_LOST_CODE}",`)
/** The same error with another key order, which a worker preserves, says that the run's rollback has followed. */
const ROLLED_BACK_POISON_PREFIX = Buffer.from(`{"code":"${ATTEMPT_LOST_CODE}","name":"SetAside",`)
const LOST_IN_ISOLATION =
  'The run has reached its limit for lost attempts, and was isolated in its last attempt.'
/** The cause of a crash is truncated, because it can contain arbitrary output from user code. */
const CAUSE_BYTES_MAX = 800
const POISON_CAUSE_BYTES_MAX = 300

export function crashMarkOf(run: Run): CrashMark {
  const mark = lostErrorOf(run)?.crashMark
  if (mark === undefined) return NO_CRASHES
  const hasSurvived = run.state === 'running' && noteOf(run.steps, NOTE.survived) === run.fence
  return hasSurvived ? markAfterSurvival(mark) : mark
}

/** Changes the run's crash mark. The caller journals the run. */
export function updateCrashMark(run: Run, change: Partial<CrashMark>): void {
  const error = lostErrorOf(run)
  const mark = { ...crashMarkOf(run), ...change }
  if (mark.stage !== 'cleared' || mark.losses > 0)
    run.body = lostError(error?.message ?? 'a process crashed while this run was due', mark)
  else if (error !== undefined) run.body = NO_BYTES
}

/** Ends the suspicion against a run whose attempt has survived. The run keeps its count of lost attempts. */
export function clearSuspicion(run: Run): void {
  updateCrashMark(run, { stage: 'cleared', lostIn: undefined })
}

export function eraseCrashMark(run: Run): void {
  updateCrashMark(run, NO_CRASHES)
}

/** Returns true if the run has been lost twice in quick succession or too often, and no attempt has survived since. */
export function isQuarantined(run: Run): boolean {
  const { stage } = crashMarkOf(run)
  return stage === 'quarantined' || stage === 'isolated'
}

/** Encodes the error for an attempt whose outcome is unknown. */
export function lostError(why: string, crashMark?: CrashMark): Uint8Array {
  const message = truncateMiddle(why, CAUSE_BYTES_MAX)
  return Buffer.from(JSON.stringify({ name: 'AttemptLost', message, code: ATTEMPT_LOST_CODE, crashMark }))
}

/** Returns the error that users see. A run that was only due during a crash has no error. */
export function withoutCrashMark(stored: MarkedError | undefined): WireError | undefined {
  if (stored?.crashMark === undefined) return stored
  const { crashMark, ...error } = stored
  return crashMark.losses === 0 ? undefined : error
}

/** Marks the run as poison, and returns its error. */
export function markAsPoison(run: Run & { isFenced: boolean }, id: string): Uint8Array {
  if (!run.isFenced) run.fence = POISON_FENCE
  const why = truncateMiddle(lostErrorOf(run)?.message ?? '', POISON_CAUSE_BYTES_MAX)
  const message = `The process that executed this run crashed repeatedly, even when the run was isolated, so the run is not retried automatically. Fix the handler, then call retry("${id}"). Last crash: ${why}`
  return Buffer.from(JSON.stringify({ name: 'SetAside', code: ATTEMPT_LOST_CODE, message }))
}

/** Removes the poison mark from a run that is about to be rolled back. Returns the error with which the run will fail. */
export function unmarkForRollback(run: Run & { isFenced: boolean }, error: Uint8Array): Uint8Array {
  if (!run.isFenced) run.fence = 0
  return Buffer.concat([ROLLED_BACK_POISON_PREFIX, error.subarray(POISON_ERROR_PREFIX.length)])
}

/**
 * Returns true if the run has failed as poison without a rollback, or is about to fail as poison with `error`. An
 * exactly-once run is recognized by its error, because its `fence` holds a fencing token.
 */
export function isPoison(
  run: Pick<Run, 'state' | 'body' | 'fence'> & { isFenced: boolean },
  error: Uint8Array = run.state === 'failed' ? run.body : NO_BYTES,
): boolean {
  return run.isFenced ? startsWith(error, POISON_ERROR_PREFIX) : run.fence === POISON_FENCE
}

/** Returns the error of a run that was isolated when it reached the limit for lost attempts. */
export function lostInIsolationError(why: string): Uint8Array {
  return lostError(`${LOST_IN_ISOLATION} Last cause: ${truncateMiddle(why, POISON_CAUSE_BYTES_MAX)}`)
}

/** Returns true if the run has failed as poison or with `lostInIsolationError()`. */
export function hasFailedInIsolation(run: Run & { isFenced: boolean }): boolean {
  return (
    isPoison(run) ||
    (run.state === 'failed' && startsWith(run.body, ROLLED_BACK_POISON_PREFIX)) ||
    (run.state === 'failed' && lostErrorOf(run)?.message.startsWith(LOST_IN_ISOLATION) === true)
  )
}

function startsWith(bytes: Uint8Array, prefix: Buffer): boolean {
  return bytes.length >= prefix.length && prefix.compare(bytes, 0, prefix.length) === 0
}

function lostErrorOf({ body }: Run): MarkedError | undefined {
  // Avoid parsing the results and errors of handlers, which may be large.
  if (!startsWith(body, LOST_ERROR_PREFIX)) return undefined
  try {
    return JSON.parse(Buffer.from(body).toString()) as MarkedError
  } catch {
    return undefined
  }
}
