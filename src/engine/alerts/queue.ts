/**
 * Pure functions on an alert's queue, which tracks its incidents and their notifications. The queue is one entry of a
 * shared setting, and all nodes update it by compare-and-set. notifier.ts does the I/O.
 *
 * Invariants:
 *
 * 1. Only one node sends at a time, even if several see an incident. The sender takes a lease (SEND_LEASE_KEY) in the
 *    same write.
 * 2. No notification is lost if the sender dies or the receiver is down. It stays queued until it is delivered, and the
 *    lease expires.
 * 3. No stale notification is sent, for example after all nodes restart. An ongoing incident or a resolution must be
 *    observed repeatedly until it is sent. A resolution's text is built when it is sent.
 * 4. A resolution is sent once, and only for an incident that may have been reported. An unreported incident that ends is removed.
 *    Notifications that a node sent without storage are merged in later (`withSent`), unless their resolution has been
 *    sent.
 * 5. Only entries that the alert's current settings cover are sent. The other entries stay until they expire, because a
 *    node with outdated settings must not delete a notification.
 */

import { type Alert, type AlertKind, alertCovers } from '../../model/task/monitoring/alert.ts'
import { type PendingNotice, resolvedText, takeoverText } from './message.ts'
import { DATABASE_OUTAGE, type Incident, POSSIBLE_DATABASE_OUTAGE } from './rules.ts'

/** The entries by incident key, plus the lease under SEND_LEASE_KEY. */
export type AlertQueue = Readonly<Record<string, AlertQueueEntry>>

export interface AlertQueueEntry {
  /** When the entry was queued or, after delivery, when it was sent. */
  readonly at: number
  /** The text that is waiting to be sent. */
  readonly telling?: string
  /** When the incident was last sent. If both this and `telling` are missing, an older version sent it. */
  readonly sent?: number
  /** Set once the resolution has been sent. */
  readonly isOver?: true
  /** When a node last observed that the reported incident is resolved. */
  readonly passed?: number
  readonly label?: string
  readonly task?: string
  /** The affected handler. Versions before 0.5.0 do not store it. */
  readonly handler?: string
  /** When the incident began. `last` is when a node last observed it. */
  readonly from?: number
  readonly last?: number
}

/**
 * The key of a special queue entry that locks the queue while one node sends. No node sends before that entry's `at`.
 */
export const SEND_LEASE_KEY = ''
/** The delay before sending, in which other nodes can add related incidents. */
const GROUP_WAIT_MS = 12_000
/**
 * How often an ongoing incident is refreshed. After INCIDENT_STALE_MS without a refresh, it is no longer known to be ongoing.
 */
const INCIDENT_REFRESH_MS = 15_000
export const INCIDENT_STALE_MS = 30_000
/** An ongoing incident is sent again after this time. Other unsent incidents expire after it. */
const REMIND_MS = 86_400_000
/** The reminder interval for an expiring calendar, which can be an incident for months. */
const CALENDAR_REMIND_MS = 7 * REMIND_MS
/** The delay after a resolution before the same incident is reported again. */
export const REFIRE_DELAY_MS = 300_000
/**
 * The maximum length of an incident's text. This length and the number of entries are limited because the queues of all
 * alerts share 256 KiB.
 */
const INCIDENT_TEXT_CHARS_MAX = 500
const ENTRIES_MAX = 200
/** The incident kinds that continue until they are no longer observed. */
const ONGOING_KINDS: ReadonlySet<string> = new Set<AlertKind>(['disk', 'clock', 'copies', 'never-ran'])

/** Returns the stored queue without its stale notifications. */
export function withoutStale(stored: AlertQueue, now: number): AlertQueue {
  const queue: Record<string, AlertQueueEntry> = {}
  for (const [key, entry] of Object.entries(stored)) {
    const { telling, isOver, ...rest } = entry
    const { at, sent, last = at } = entry
    const [kind] = parseIncidentKey(key)
    if (telling === undefined) queue[key] = entry
    // This is an unsent "resolved" message in the format of an older release. Reopen the incident, so that the
    // resolution is confirmed before it is sent.
    else if (isOver === true) queue[key] = { ...rest, sent: sent ?? at }
    else if (now - last < (ONGOING_KINDS.has(kind) ? INCIDENT_STALE_MS : REMIND_MS)) queue[key] = entry
    else if (sent !== undefined) queue[key] = rest
  }
  return queue
}

/** Returns the queue with this node's current incidents added or refreshed. */
export function withIncidents(
  queue: AlertQueue,
  incidents: readonly Incident[],
  now: number,
  againMs: number,
): AlertQueue {
  const next: Record<string, AlertQueueEntry> = { ...queue }
  for (const incident of incidents) {
    const { kind, text, label, task, handler, since = now, at = now } = incident
    const key = incidentKeyOf(incident)
    const known = next[key]
    const telling = text.slice(0, INCIDENT_TEXT_CHARS_MAX)
    const isOpen = known !== undefined && known.isOver !== true
    const pauseMs = known?.isOver
      ? Math.min(againMs, REFIRE_DELAY_MS)
      : ONGOING_KINDS.has(kind)
        ? REMIND_MS
        : kind === 'calendar'
          ? Math.max(againMs, CALENDAR_REMIND_MS)
          : againMs
    if (known === undefined || (known.telling === undefined && at > known.at && now - known.at >= pauseMs)) {
      next[key] = {
        at: now,
        telling,
        label,
        from: isOpen ? (known.from ?? known.at) : since,
        last: at,
        ...(task === undefined ? {} : { task }),
        ...(handler === undefined ? {} : { handler }),
        ...(isOpen ? { sent: known.sent ?? known.at } : {}),
      }
      continue
    }
    const unseenMs = at - (known.last ?? known.at)
    if (
      !isOpen ||
      unseenMs <= 0 ||
      (ONGOING_KINDS.has(kind) && known.passed === undefined && unseenMs < INCIDENT_REFRESH_MS)
    )
      continue
    const { passed: _, ...open } = known
    next[key] = { ...open, last: at, ...(known.telling === undefined ? {} : { telling }) }
  }
  return next
}

/**
 * Applies the resolutions that `isResolved` confirms with evidence later than `since`. A reported incident gets a
 * resolution notice, and an unreported one is removed.
 */
export async function withResolved(
  queue: AlertQueue,
  now: number,
  isResolved: (key: string, kind: AlertKind, subject: string, since: number) => boolean | Promise<boolean>,
): Promise<AlertQueue> {
  const next: Record<string, AlertQueueEntry> = { ...queue }
  for (const [key, { telling, ...entry }] of Object.entries(queue)) {
    const { at, sent, passed, isOver, label, from = at, last = at } = entry
    const [kind, subject] = parseIncidentKey(key)
    const wasSent = telling === undefined || sent !== undefined
    // Only the affected node observes its disk and clock, so there is no need to wait for other nodes.
    const isUnseen = kind === 'disk' || kind === 'clock' || (wasSent && now - last >= INCIDENT_STALE_MS)
    const isResolvable =
      (ONGOING_KINDS.has(kind) || kind === 'failed') && isOver !== true && label !== undefined
    if (!isResolvable || !isUnseen || now - (passed ?? 0) < INCIDENT_REFRESH_MS) continue
    if (!(await isResolved(key, kind, subject, kind === 'failed' ? last : from))) continue
    if (wasSent) next[key] = { ...entry, passed: now, at: passed === undefined ? now : at }
    else delete next[key]
  }
  return next
}

/** Returns the entries that are waiting to be sent, and the earliest time to send them. */
export function unsentEntriesOf(
  queue: AlertQueue,
  alert: Alert,
  now: number,
): { readonly waiting: AlertQueue; readonly dueAt: number } {
  const all = Object.entries(queue).filter(
    ([key, { telling, handler, passed = Number.NEGATIVE_INFINITY }]) =>
      (telling !== undefined || now - passed < INCIDENT_STALE_MS) &&
      alertCovers(alert, parseIncidentKey(key)[0], handler),
  )
  const gatheredAt = Math.min(...all.map(([, { at }]) => at)) + GROUP_WAIT_MS
  return { waiting: Object.fromEntries(all), dueAt: Math.max(gatheredAt, queue[SEND_LEASE_KEY]?.at ?? 0) }
}

export function pendingNoticeOf([key, { telling, label = '', from = 0, last = 0 }]: [
  string,
  AlertQueueEntry,
]): PendingNotice {
  const [kind, subject] = parseIncidentKey(key)
  if (telling !== undefined) return { kind, subject, label, text: telling }
  if (key === incidentKeyOf(POSSIBLE_DATABASE_OUTAGE))
    return { ...DATABASE_OUTAGE, text: takeoverText(last - from), isOver: true }
  return { kind, subject, label, text: resolvedText(kind, label, last - from), isOver: true }
}

/** Returns the entries marked as sent. */
export function markSent(waiting: AlertQueue, now: number): AlertQueue {
  const asSent = ({ telling, passed: _, ...rest }: AlertQueueEntry): AlertQueueEntry => ({
    ...rest,
    at: now,
    sent: now,
    ...(telling === undefined ? { isOver: true } : {}),
  })
  return Object.fromEntries(Object.entries(waiting).map(([key, entry]) => [key, asSent(entry)]))
}

/** Merges the entries that this node has sent into the queue. */
export function withSent(queue: AlertQueue, sentEntries: AlertQueue = {}): AlertQueue {
  const next: Record<string, AlertQueueEntry> = { ...queue }
  for (const [key, entry] of Object.entries(sentEntries)) {
    const known = next[key]
    const isEnded = known?.isOver === true && known.at >= (entry.from ?? entry.at)
    const isNewer = known !== undefined && (known.from ?? known.at) > entry.at
    if (!isEnded && !isNewer) next[key] = { ...entry, last: Math.max(entry.last ?? 0, known?.last ?? 0) }
  }
  return next
}

/** Returns the queue to store, limited to its newest entries, or undefined if nothing has changed. */
export function queueToStore(stored: AlertQueue, queue: AlertQueue): AlertQueue | undefined {
  const keys = Object.keys(queue)
  if (keys.length === Object.keys(stored).length && keys.every(key => queue[key] === stored[key]))
    return undefined
  const age = ([, { at, last = at }]: [string, AlertQueueEntry]): number => -Math.max(at, last)
  const newest = Object.entries(queue).sort((a, b) => age(a) - age(b))
  return Object.fromEntries(newest.slice(0, ENTRIES_MAX))
}

export function incidentKeyOf({ kind, subject }: Pick<Incident, 'kind' | 'subject'>): string {
  return subject === '' ? kind : `${kind} ${subject}`
}

function parseIncidentKey(key: string): [kind: AlertKind, subject: string] {
  const [kind = '', ...subject] = key.split(' ')
  return [kind as AlertKind, subject.join(' ')]
}
