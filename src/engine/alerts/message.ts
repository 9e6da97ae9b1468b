/**
 * Combines an alert's pending incidents into one message. Likely causes come first, then their effects, and then
 * resolved incidents.
 */

import type { AlertKind, AlertMessage, ToldOf } from '../../model/task/alert.ts'
import { roughLength } from '../../model/task/schedule/duration.ts'

/** An incident or a resolution that is about to be sent. */
export interface Telling extends ToldOf {
  readonly label: string
}

/** The incident kinds, ordered so that causes precede their effects. */
const CAUSES: readonly AlertKind[] = [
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
const NAMED_MAX = 3
const TEXTS_MAX = 5

export function messageOf(
  alert: string,
  tellings: readonly Telling[],
  at: number,
  link: string | undefined,
): AlertMessage {
  const rank = ({ kind, isOver }: Telling): number =>
    CAUSES.indexOf(kind) + (isOver === true ? CAUSES.length : 0)
  const sorted = tellings.toSorted((a, b) => rank(a) - rank(b))
  const [first] = sorted as [Telling]
  const texts = joined(sorted)
  const more = texts.length - TEXTS_MAX
  const shown = more > 1 ? [...texts.slice(0, TEXTS_MAX), `and ${more} more`] : texts
  const isOver = sorted.every(each => each.isOver === true)
  return {
    ...{ alert, kind: first.kind, subject: first.subject, at },
    text: `${isOver ? 'Resolved: ' : ''}${shown.join('; ')}${link === undefined ? '' : ` ${link}`}`,
    incidents: sorted.map(({ kind, subject, text, isOver: hasPassed }) => ({
      ...{ kind, subject, text },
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
function joined(tellings: readonly Telling[]): string[] {
  const alike = Map.groupBy(tellings, ({ text, label }) =>
    label !== '' && text.startsWith(`${label} `) ? text.slice(label.length) : text,
  )
  return [...alike].map(([rest, all]) => {
    const [{ text, label }] = all as [Telling]
    if (all.length === 1 || rest === text) return text
    const names = all.map(each => each.label)
    const named = names.length > NAMED_MAX + 1 ? names.slice(0, NAMED_MAX) : names.slice(0, -1)
    const left = names.length - named.length
    return `${named.join(', ')} and ${left === 1 ? names.at(-1) : `${left} more`}${rest}`.replace(
      /^, /,
      label,
    )
  })
}

export function overText(kind: AlertKind, label: string, forMs: number): string {
  const after = `after ${roughLength(forMs)}`
  switch (kind) {
    case 'disk':
      return label === 'the database'
        ? `the database is reachable again ${after}, and new tasks are accepted`
        : `${label} has enough storage space again ${after}, and accepts new tasks`
    case 'clock':
      return `${label} has the correct time again ${after}`
    case 'copies':
      return `all tasks are fully replicated again ${after}`
    case 'failed':
      return `${label} succeeded again`
    default:
      return `${label} ran again ${after}`
  }
}
