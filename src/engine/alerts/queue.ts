/**
 * The queue of one alert: what goes on, what was told of it, and what is still to be told. It is one entry of a shared setting, which all nodes
 * change by compare-and-set. The functions here say how; notifier.ts reads, writes and sends.
 *
 * What holds, what would break it, and what prevents that:
 * 1. One node at a time tells, in order: two that see the same would both. Who tells takes the turn with the same write (TURN).
 * 2. Nothing is lost: the node that has the turn dies, or the receiver is away. What is to be told stands here until it has arrived; the turn ends
 *    by itself.
 * 3. Nothing false is told: all nodes were started again since somebody saw it. What lasts, or has passed, has to be seen again and again, by those
 *    who can know, until it is told. Words for the end are made when it is told.
 * 4. An end is told once, and only of what was told: the outage was shorter than the delay, or several nodes told of it without a store. What ends
 *    untold goes; what a node told by itself joins the queue (`withTold`), unless its end was told meanwhile.
 */

import type { AlertKind } from '../../model/task/alert.ts'
import { overText, type Telling } from './message.ts'
import type { Incident } from './rules.ts'

/** By incident, and TURN. */
export type Queue = Readonly<Record<string, Entry>>

export interface Entry {
  /** When it came into the queue; once it was told, when that was. */
  readonly at: number
  /** This is to be told. */
  readonly telling?: string
  /** When it was told last. Missing: never; without `telling` an earlier version told it. */
  readonly sent?: number
  /** Its end was told. */
  readonly isOver?: true
  /** It was told, and somebody who can know saw then that it has passed. */
  readonly passed?: number
  readonly label?: string
  readonly task?: string
  /** When it began, and when some node saw it last. */
  readonly from?: number
  readonly last?: number
}

/** Its `at`: nobody tells anything before. Earlier versions take it for an incident that they don't know, and leave it. */
export const TURN = ''
/** So long others have to write what they see of the same cause, ms. */
const GATHER_MS = 12_000
/** What lasts is written again so often, and what was not for so long is no longer known to last, ms. */
const RENEW_MS = 15_000
export const STALE_MS = 30_000
/** What lasts is told again after so long; other things are no news by then, ms. */
const REMIND_MS = 86_400_000
/** A calendar that ends is told of for months: so often, ms. */
const CALENDAR_MS = 7 * REMIND_MS
/** What was said to be over, and has come back, is told after so long, ms. */
export const BACK_MS = 300_000
/** All alerts share 256 KiB. */
const TEXT_MAX = 500
const ENTRIES_MAX = 200
/** They go on until they are no longer found. */
const LASTING: ReadonlySet<string> = new Set<AlertKind>(['disk', 'clock', 'copies', 'never-ran'])

/** What stands in the store, without what is not true any more. */
export function queueOf(stored: Queue, now: number): Queue {
  const queue: Record<string, Entry> = {}
  for (const [key, entry] of Object.entries(stored)) {
    const { telling, isOver, ...rest } = entry
    const { at, sent, last = at } = entry
    const [kind] = incidentOf(key)
    if (telling === undefined) queue[key] = entry
    // Earlier versions wrote an end before they told it: whether it has passed is to be seen anew.
    else if (isOver === true) queue[key] = { ...rest, sent: sent ?? at }
    else if (now - last < (LASTING.has(kind) ? STALE_MS : REMIND_MS)) queue[key] = entry
    else if (sent !== undefined) queue[key] = rest
  }
  return queue
}

/** With what a node finds now. */
export function withFound(queue: Queue, incidents: readonly Incident[], now: number, againMs: number): Queue {
  const next: Record<string, Entry> = { ...queue }
  for (const incident of incidents) {
    const { kind, text, label, task, since = now, at = now } = incident
    const key = keyOf(incident)
    const known = next[key]
    const telling = text.slice(0, TEXT_MAX)
    const isOpen = known !== undefined && known.isOver !== true
    const pauseMs = known?.isOver
      ? Math.min(againMs, BACK_MS)
      : LASTING.has(kind)
        ? REMIND_MS
        : kind === 'calendar'
          ? Math.max(againMs, CALENDAR_MS)
          : againMs
    if (known === undefined || (known.telling === undefined && at > known.at && now - known.at >= pauseMs)) {
      next[key] = {
        ...{ at: now, telling, label, from: isOpen ? (known.from ?? known.at) : since, last: at },
        ...(task === undefined ? {} : { task }),
        ...(isOpen ? { sent: known.sent ?? known.at } : {}),
      }
      continue
    }
    const unseenMs = at - (known.last ?? known.at)
    if (!isOpen || unseenMs <= 0 || (LASTING.has(kind) && known.passed === undefined && unseenMs < RENEW_MS))
      continue
    const { passed: _, ...open } = known
    next[key] = { ...open, last: at, ...(known.telling === undefined ? {} : { telling }) }
  }
  return next
}

/**
 * With what has passed, as `hasPassed` finds: what was told is to be told to be over, and the rest goes. Evidence has to be later than `since`.
 */
export async function withPassed(
  queue: Queue,
  now: number,
  hasPassed: (key: string, kind: AlertKind, subject: string, since: number) => boolean | Promise<boolean>,
): Promise<Queue> {
  const next: Record<string, Entry> = { ...queue }
  for (const [key, { telling, ...entry }] of Object.entries(queue)) {
    const { at, sent, passed, isOver, label, from = at, last = at } = entry
    const [kind, subject] = incidentOf(key)
    const isTold = telling === undefined || sent !== undefined
    // Of its disk and its clock a node alone knows: nobody else has to be waited for.
    const isUnseen = kind === 'disk' || kind === 'clock' || (isTold && now - last >= STALE_MS)
    const isEnding = (LASTING.has(kind) || kind === 'failed') && isOver !== true && label !== undefined
    if (!isEnding || !isUnseen || now - (passed ?? 0) < RENEW_MS) continue
    if (!(await hasPassed(key, kind, subject, kind === 'failed' ? last : from))) continue
    if (isTold) next[key] = { ...entry, passed: now, at: passed === undefined ? now : at }
    else delete next[key]
  }
  return next
}

/** All that is to be told, and from when on. */
export function waitingIn(queue: Queue, now: number): { readonly waiting: Queue; readonly dueAt: number } {
  const all = Object.entries(queue).filter(
    ([, { telling, passed = Number.NEGATIVE_INFINITY }]) => telling !== undefined || now - passed < STALE_MS,
  )
  const gatheredAt = Math.min(...all.map(([, { at }]) => at)) + GATHER_MS
  return { waiting: Object.fromEntries(all), dueAt: Math.max(gatheredAt, queue[TURN]?.at ?? 0) }
}

export function tellingOf([key, { telling, label = '', from = 0, last = 0 }]: [string, Entry]): Telling {
  const [kind, subject] = incidentOf(key)
  if (telling !== undefined) return { kind, subject, label, text: telling }
  return { kind, subject, label, text: overText(kind, label, last - from), isOver: true }
}

/** The entries once they were told. */
export function toldOf(waiting: Queue, now: number): Queue {
  const told = ({ telling, passed: _, ...rest }: Entry): Entry => ({
    ...{ ...rest, at: now, sent: now },
    ...(telling === undefined ? { isOver: true } : {}),
  })
  return Object.fromEntries(Object.entries(waiting).map(([key, entry]) => [key, told(entry)]))
}

/** With what a node has told since. */
export function withTold(queue: Queue, told: Queue = {}): Queue {
  const next: Record<string, Entry> = { ...queue }
  for (const [key, entry] of Object.entries(told)) {
    const known = next[key]
    const isEnded = known?.isOver === true && known.at >= (entry.from ?? entry.at)
    const isNewer = known !== undefined && (known.from ?? known.at) > entry.at
    if (!isEnded && !isNewer) next[key] = { ...entry, last: Math.max(entry.last ?? 0, known?.last ?? 0) }
  }
  return next
}

/** The newest entries, if any differ from what is stored. */
export function changedFrom(stored: Queue, queue: Queue): Queue | undefined {
  const keys = Object.keys(queue)
  if (keys.length === Object.keys(stored).length && keys.every(key => queue[key] === stored[key]))
    return undefined
  const age = ([, { at, last = at }]: [string, Entry]): number => -Math.max(at, last)
  const newest = Object.entries(queue).sort((a, b) => age(a) - age(b))
  return Object.fromEntries(newest.slice(0, ENTRIES_MAX))
}

export function keyOf({ kind, subject }: Pick<Incident, 'kind' | 'subject'>): string {
  return subject === '' ? kind : `${kind} ${subject}`
}

function incidentOf(key: string): [kind: AlertKind, subject: string] {
  const [kind = '', ...subject] = key.split(' ')
  return [kind as AlertKind, subject.join(' ')]
}
