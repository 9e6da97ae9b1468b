/**
 * Combines an alert's pending incidents into one message. Likely causes come first, then their effects, and then
 * resolved incidents.
 */

import type { AlertKind, AlertMessage, ReportedIncident } from '../../model/task/monitoring/alert.ts'
import { formatRoughDuration } from '../../model/task/schedule/duration.ts'

/** An incident or a resolution that is about to be sent. */
export interface PendingNotice extends ReportedIncident {
  readonly label: string
}

/** The incident kinds, ordered so that causes precede their effects. */
const KIND_DISPLAY_ORDER: readonly AlertKind[] = [
  'process',
  'outage',
  'disk',
  'clock',
  'copies',
  'never-ran',
  'late',
  'failed',
  'dead',
  'calendar',
]
const LABELS_SHOWN_MAX = 3
const INCIDENTS_SHOWN_MAX = 5

export function buildAlertMessage(
  alert: string,
  notices: readonly PendingNotice[],
  at: number,
  link: string | undefined,
): AlertMessage {
  const rank = ({ kind, isOver }: PendingNotice): number =>
    KIND_DISPLAY_ORDER.indexOf(kind) + (isOver === true ? KIND_DISPLAY_ORDER.length : 0)
  const sorted = notices.toSorted((a, b) => rank(a) - rank(b))
  const [first] = sorted as [PendingNotice]
  const texts = groupTexts(sorted)
  const more = texts.length - INCIDENTS_SHOWN_MAX
  const shown = more > 1 ? [...texts.slice(0, INCIDENTS_SHOWN_MAX), `and ${more} more`] : texts
  const isOver = sorted.every(each => each.isOver === true)
  return {
    alert,
    kind: first.kind,
    subject: first.subject,
    at,
    text: `${isOver ? 'Resolved: ' : ''}${shown.join('; ')}${link === undefined ? '' : ` ${link}`}`,
    incidents: sorted.map(({ kind, subject, text, isOver: hasPassed }) => ({
      kind,
      subject,
      text,
      ...(hasPassed === true ? { isOver: hasPassed } : {}),
    })),
    ...(link === undefined ? {} : { link }),
    ...(isOver ? { isOver } : {}),
  }
}

/**
 * Groups incidents that differ only in their label: 'backup, report and 3 more failed permanently after 5 attempts:
 * refused'.
 */
function groupTexts(notices: readonly PendingNotice[]): string[] {
  const groups = Map.groupBy(notices, ({ text, label }) =>
    label !== '' && text.startsWith(`${label} `) ? text.slice(label.length) : text,
  )
  return [...groups].map(([rest, all]) => {
    const [{ text, label }] = all as [PendingNotice]
    if (all.length === 1 || rest === text) return text
    const names = all.map(each => each.label)
    const named = names.length > LABELS_SHOWN_MAX + 1 ? names.slice(0, LABELS_SHOWN_MAX) : names.slice(0, -1)
    const left = names.length - named.length
    return `${named.join(', ')} and ${left === 1 ? names.at(-1) : `${left} more`}${rest}`.replace(
      /^, /,
      label,
    )
  })
}

export function resolvedText(kind: AlertKind, label: string, forMs: number): string {
  const after = `after ${formatRoughDuration(forMs)}`
  switch (kind) {
    case 'disk':
      return label === 'the database'
        ? `the database is reachable again ${after}, and new tasks are accepted`
        : `${label} has enough storage space again ${after}, and accepts new tasks`
    case 'clock':
      return `${label} has the correct time again ${after}`
    case 'copies':
      return label === 'the schedulers'
        ? `all tasks have a scheduler again ${after}`
        : `all tasks are fully replicated again ${after}`
    case 'failed':
      return `${label} succeeded again`
    default:
      return `${label} ran again ${after}`
  }
}

export function takeoverText(gapMs: number): string {
  return `the database is reachable, and a node has taken over from one that was down or disconnected for ${formatRoughDuration(gapMs)}`
}
