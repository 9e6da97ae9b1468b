/**
 * Gives a restored task the notices and `when` completions that it had not consumed at the time of the backup. Repeating the call is safe:
 * a notice is idempotent, and completions are ignored once the task has run or has been replaced.
 */

import { CarillonError } from '../../../errors.ts'
import { ByteReader, tryDecode } from '../../../lib/bytes.ts'
import { isJson } from '../../../lib/json.ts'
import { createdAtOf, Definition } from '../../../model/task/definition.ts'
import { BEFORE_ALL_TIMES } from '../../../model/task/record.ts'
import { isHidden } from '../../../model/task/record-kind.ts'
import { type Completion, PENDING_COMPLETIONS_MAX } from '../../../model/task/schedule/when-periods.ts'
import { INSTANT_MAX, INSTANT_MIN } from '../../../model/task/schedule/zone.ts'
import { writeNotice } from '../../../model/task/steps/notices.ts'
import type { Notice } from '../../../model/wire/backup.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import type { Lifecycle } from '../../runs/lifecycle.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { encodeMarker, stampOf } from '../../runs/when/markers.ts'

const MESSAGES_MAX = 1000
const RETRY_ROUND_MAX = 2 ** 30
const TIMESTAMP_MAX = 8.64e15

/** Throws INVALID for malformed notices, before anything is written. */
export function restoreNotices(
  { lifecycle, now }: { readonly lifecycle: Lifecycle; readonly now: () => number },
  { inbox: { notices = [], when }, caller, n }: CallRequest<'restore-inbox'>,
  record: LiveRecord,
): { readonly id: string } {
  const { id, definition, lastAt } = record
  const isValid =
    isListOf(notices, notice => isNoticeFor(id, notice)) &&
    (when === undefined || isListOf(when?.completions, isCompletion, PENDING_COMPLETIONS_MAX + 1))
  if (isHidden(id) || !isValid) throw invalidNotices(id)
  const messages = notices.map((notice, i) => encodeNotice(notice, id, `${caller} ${n} ${i}`, now()))
  if (when?.createdAt === createdAtOf(definition) && (when.lastAt ?? BEFORE_ALL_TIMES) === lastAt)
    for (const [i, { from, at, scheduledAt, periods }] of when.completions.entries())
      messages.push(
        encodeMarker(
          {
            kind: periods ? 'counted' : 'completed',
            to: id,
            from,
            stamp: stampOf(record),
            at,
            scheduledAt,
            periods,
          },
          `${caller} ${n} ${i}`,
          now(),
        ),
      )
  lifecycle.writer.writeWithFollowUps({ record }, messages, () => undefined)
  return { id }
}

/** Throws INVALID for a notice that is too large. */
function encodeNotice(notice: Notice, target: string, name: string, now: number): Uint8Array {
  const { content, at } = notice.kind === 'cancel' ? { content: undefined, at: now } : notice
  const bytes = writeNotice(notice.kind, target, name, now, content, at)
  if (tryDecode(() => new Definition(new ByteReader(bytes), bytes.length)) === undefined)
    throw invalidNotices(target)
  return bytes
}

function isListOf<T>(list: readonly T[], isValid: (item: T) => boolean, max = MESSAGES_MAX): boolean {
  return Array.isArray(list) && list.length <= max && list.every(item => item !== null && isValid(item))
}

function isCompletion({ from, at, scheduledAt = at, periods = [] }: Completion): boolean {
  const isInCalendar = (time: number): boolean =>
    typeof time === 'number' && time >= INSTANT_MIN && time <= INSTANT_MAX
  return isId(from) && isTimestamp(at) && isInCalendar(scheduledAt) && isListOf(periods, isInCalendar)
}

function isNoticeFor(target: string, notice: Notice): boolean {
  if (notice.kind === 'cancel') return true
  const { kind, at, content } = notice
  if (content?.parent?.task !== target || !isTimestamp(at)) return false
  const { parent, id = target, body = 'null', round = 0, retriedAs = '' } = content
  if (![parent.life, parent.instant].every(Number.isFinite)) return false
  if (kind === 'sweep') return isId(parent.child)
  return (
    kind === 'child' &&
    typeof parent.child === 'string' &&
    typeof retriedAs === 'string' &&
    isRound(round) &&
    isId(id) &&
    typeof body === 'string' &&
    isJson(body)
  )
}

function isId(value: unknown): boolean {
  return typeof value === 'string' && /^[!-~]{1,255}$/.test(value)
}

function isRound(value: number): boolean {
  return Number.isInteger(value) && value >= 0 && value <= RETRY_ROUND_MAX
}

function isTimestamp(value: unknown): boolean {
  return typeof value === 'number' && value >= 0 && value <= TIMESTAMP_MAX
}

function invalidNotices(id: string): CarillonError {
  return new CarillonError(
    'INVALID',
    `The pending notifications for task "${id}" are malformed. Use an unmodified backup.`,
    { field: 'notices' },
  )
}
