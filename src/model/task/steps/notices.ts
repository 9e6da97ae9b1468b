/**
 * A notice is an internal message from one task to another, which may be in a different range. Each notice is a small
 * hidden task. It is committed atomically with the event that it reports, and is delivered like a follow-up. A notice
 * never reaches a worker. The owner of the target range applies and deletes it in one commit.
 */

import { ByteWriter, toBase64, utf8Of } from '../../../lib/bytes.ts'
import { NOTICE_ID_SEPARATOR } from '../../../lib/hash.ts'
import { DEFINITION_BYTES_MAX, type Definition, type ParentRun, writeDefinition } from '../definition.ts'
import { callerIdOfRun, hashText } from '../ids/derived-ids.ts'
import type { Skip } from '../schedule/schedule.ts'

/**
 * The reserved handler names of notices. recordKind() recognizes them by their leading slash.
 *
 * - `child`: a child task has ended.
 * - `cancel`: the parent no longer waits for the task.
 * - `sweep`: the result chunks of a run can be deleted.
 * - `inherit`: restores a user's change that a merge discarded (inheritance.ts).
 * - `inquiry`: a parent asks a child to resend its outcome.
 */
const NOTICE_NAMES = {
  child: '/child',
  cancel: '/cancel',
  sweep: '/sweep',
  inherit: '/inherit',
  inquiry: '/inquiry',
} as const

export interface ChildNotice {
  readonly parent: ParentRun
  /** The id of the child task. Older releases omit this field. */
  readonly id?: string
  readonly ok: boolean
  /** The result or error as JSON. Absent if the result is `undefined`. */
  readonly body?: string | undefined
  /**
   * The result or error itself, if the escapes in `body` would make the notice too large. It takes the place of `ok`
   * and `body`, which then hold an error for releases that do not know this field.
   */
  readonly unescaped?: { readonly ok: boolean; readonly value: unknown }
  /** Set if the child has failed permanently and can be retried manually. */
  readonly isDead?: true
  /** The retry round of the failure. Absent means 0. */
  readonly round?: number
  /** If the parent workflow retried this child task, the step key under which the parent now expects the outcome. */
  readonly retriedAs?: string | undefined
  /** Set if the notice responds to an inquiry, in which case the parent may already have this outcome. */
  readonly isAnswer?: true
}

/** A user's change that a merge discarded. */
export type LostUserAction =
  /** The task differs from its action log. `state` gives each difference its own notice ID. */
  | { readonly kind: 'check'; readonly state: string }
  // Only releases up to 0.4.0 write the next three kinds.
  | { readonly kind: 'cancel'; readonly hlc?: number }
  | { readonly kind: 'pause'; readonly paused: boolean; readonly hlc: number }
  | { readonly kind: 'skips'; readonly skips: readonly Skip[] }
  | { readonly kind: 'trigger'; readonly instant: number }
  | { readonly kind: 'message'; readonly key: string; readonly json: string }

export type TaskRequest = Pick<Definition, 'caller' | 'requestNumber'>

export interface InheritanceNotice extends ChildNotice {
  readonly inheritance: LostUserAction
  /** For a trigger, a definition in base64 that can execute the run if the task has finished. */
  readonly definition?: string
  /** Replaces `definition` if the payload is too large for base64. The payload is then the last value in the notice's JSON. */
  readonly large?: { readonly head: string; readonly payloadBytes: number }
}

/** The largest definition that fits into a notice as base64, with room for the other fields. */
const BASE64_DEFINITION_BYTES_MAX = DEFINITION_BYTES_MAX * 0.7

export function isInheritanceNotice({ name }: Pick<Definition, 'name'>): boolean {
  return name === NOTICE_NAMES.inherit
}

/** Encodes an `inherit` notice. */
export function encodeInheritanceNotice(
  task: string,
  life: number,
  inheritance: LostUserAction,
  now: number,
  embedded?: Definition,
): Uint8Array {
  const notice: InheritanceNotice = { parent: { task, life, instant: -1, child: '' }, ok: false, inheritance }
  const write = (content: InheritanceNotice): Uint8Array =>
    writeNotice('inherit', task, JSON.stringify(notice), now, content)
  if (embedded === undefined) return write(notice)
  const { source, start, end, payloadStart, payload } = embedded
  if (end - start <= BASE64_DEFINITION_BYTES_MAX)
    return write({ ...notice, definition: toBase64(source.subarray(start, end)) })
  const large = { head: toBase64(source.subarray(start, payloadStart)), payloadBytes: payload.length }
  const unclosed = write({ ...notice, large }).subarray(0, -1)
  const bytes = new Uint8Array(
    Buffer.concat([unclosed, Buffer.from(',"payload":'), payload, Buffer.from('}')]),
  )
  return bytes.length <= DEFINITION_BYTES_MAX ? bytes : write(notice)
}

/** Decodes an `inherit` notice. A large definition is returned in `definition` too. */
export function decodeInheritanceNotice({ payload }: Definition): InheritanceNotice {
  const notice = JSON.parse(utf8Of(payload)) as InheritanceNotice
  if (notice.large === undefined) return notice
  const { head, payloadBytes } = notice.large
  const bytes = Buffer.concat([Buffer.from(head, 'base64'), payload.subarray(-payloadBytes - 1, -1)])
  return { ...notice, definition: toBase64(bytes) }
}

export interface InquiryNotice extends ChildNotice {
  readonly inquirer: ParentRun
  /** The id of the failed child, if the target is a request to retry that child. */
  readonly again?: string | undefined
  /** Set if the request to retry `again` was sent earlier. If a merge has discarded that retry, it is repeated. */
  readonly repeatsRetry?: true | undefined
  /** Version 0.4.0 sets this field instead of `repeatsRetry`, and addresses the failed child itself. */
  readonly retryRound?: number
}

export function isOutcomeInquiry({ name }: Pick<Definition, 'name'>): boolean {
  return name === NOTICE_NAMES.inquiry
}

/**
 * Builds the notice that asks a child task to resend its outcome, or nothing if the task has no parent. Concurrent
 * generations of an at-least-once parent share their children, and a child reports only once. A generation that finds
 * its child already created must therefore ask for the outcome.
 */
export function outcomeInquiriesFor({ id, extras }: Definition, now: number): Uint8Array[] {
  const inquirer = extras?.parent
  if (inquirer === undefined) return []
  const notice: InquiryNotice = { ...emptyNoticeTo(id), inquirer, again: extras?.again }
  return [writeNotice('inquiry', id, `${id} inquiry ${inquirer.life}`, now, notice)]
}

/** Builds the notice with which a waiting parent asks a finished child again (engine/runs/steps/family-check.ts). */
export function encodeRepeatedInquiry(
  id: string,
  again: string | undefined,
  inquirer: ParentRun,
  now: number,
): Uint8Array {
  const repeatsRetry = again === undefined ? undefined : true
  const notice: InquiryNotice = { ...emptyNoticeTo(id), inquirer, again, repeatsRetry }
  return writeNotice('inquiry', id, `${id} inquiry ${inquirer.life} ${Math.floor(now)}`, now, notice)
}

/** Returns a child outcome for a nonexistent run of the task. */
function emptyNoticeTo(task: string): ChildNotice {
  return { parent: { task, life: -1, instant: -1, child: '' }, ok: false }
}

export function isCancelNotice({ name }: Pick<Definition, 'name'>): boolean {
  return name === NOTICE_NAMES.cancel
}

export interface ChunkDeletionNotice extends ChildNotice {
  /** If true, the deletion waits for the end of a partition, because a late rollback would replay the results. */
  readonly awaitsLateSteps?: boolean
}

export function isChunkDeletionNotice({ name }: Pick<Definition, 'name'>): boolean {
  return name === NOTICE_NAMES.sweep
}

/**
 * Encodes a notice that deletes the run's result chunks at time `at`. `run.child` is the id of the run's cleanup task.
 */
export function encodeChunkDeletionNotice(
  run: Omit<ParentRun, 'life'>,
  dedupKey: string,
  now: number,
  at: number,
  awaitsLateSteps = false,
): Uint8Array {
  const notice: ChunkDeletionNotice = { parent: { ...run, life: -1 }, ok: false, awaitsLateSteps }
  return writeNotice('sweep', run.task, dedupKey, now, notice, at)
}

/** Extracts the target task's id from the id of a notice. */
export function noticeTargetOf(id: string): string {
  return id.slice(0, id.indexOf(NOTICE_ID_SEPARATOR))
}

/** Encodes the definition of a notice to `target`. Notices with the same `dedupKey` are delivered only once. */
export function writeNotice(
  kind: keyof typeof NOTICE_NAMES,
  target: string,
  dedupKey: string,
  now: number,
  notice?: ChildNotice,
  at = now,
): Uint8Array {
  const out = new ByteWriter(256)
  const input = {
    id: `${target}${NOTICE_ID_SEPARATOR}${hashText(dedupKey).slice(0, 20)}`,
    isGenerated: false,
    ifAbsent: true,
    keyTtlMs: 0,
    name: NOTICE_NAMES[kind],
    madeAt: Math.floor(now),
    schedule: { kind: 'at', at: Math.floor(at) },
    policyText: '',
    payload: notice === undefined ? undefined : JSON.stringify(notice),
  } as const
  writeDefinition(out, input, callerIdOfRun(`${dedupKey} ${kind}`), 1)
  return out.take()
}
