/** An event as the readers of date lists and iCalendar files return it, and the stored form of its title. */

/** From `from` up to `to`, without that: local times, or instants if it is in UTC. */
export interface DatedEvent {
  readonly from: number
  readonly to: number
  readonly kind: 'days' | 'local' | 'utc'
  readonly title: string
}

const TITLE_MAX = 60

/** On one line, and without what a terminal would obey. */
export function titleOf(text: string): string {
  return [
    ...text
      .toWellFormed()
      .replace(/[\s\p{Cc}]+/gu, ' ')
      .trim(),
  ]
    .slice(0, TITLE_MAX)
    .join('')
    .trim()
}

/** It would be taken for more of the times before it. */
export const LIKE_TIMES =
  /^(?:[-\u2013\u2014.,;:/|"']|(?:[&+~]|to|until|till|through|thru|and|und|bis) ?\d|\d+[-/.:]\d|\d{8})/i

export function keptTitle(text: string): string {
  const title = titleOf(text)
  return LIKE_TIMES.test(title) ? titleOf(`(${title})`) : title
}
