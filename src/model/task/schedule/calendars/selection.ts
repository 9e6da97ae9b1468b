/** Chooses among the events of a file by title or category, and records the outcome of every event for the report. */

import { CarillonError } from '../../../../errors.ts'
import { nearest } from '../../../../lib/nearest.ts'
import { sanitizeTitle } from './event.ts'
import type { CalendarOptions } from './options.ts'
import { type CalendarReport, type EventGroup, type LeftOutReason, REASON_TEXTS } from './report.ts'

export type EventLabel = Omit<EventGroup, 'count'>

export const OBSERVANCE = 'Observance'
export const WORKING_DAY = 'Working day'
/** Maximum categories per event. Any further categories are ignored. */
export const CATEGORIES_MAX = 100
const TITLES_MAX = 2000

/** Categories that show that an event is not a day off. */
const NON_HOLIDAY_CATEGORIES = new Map<string, LeftOutReason>([
  ['observance', 'observance'],
  ['observances', 'observance'],
  ['working day', 'working-day'],
  ['workday', 'working-day'],
])

export class Selection {
  readonly warnings: string[] = []
  readonly #groups = new Map<LeftOutReason | 'taken', Map<string, EventGroup>>()

  /** Returns the chosen events and records the others. Throws INVALID if an `include` pattern matches no event. */
  choose<Event extends EventLabel>(events: readonly Event[], filter: EventFilter): Event[] {
    const namesByEvent = events.map(({ title, categories }) => [title, ...categories].map(normalized))
    const allNames = [...new Set(namesByEvent.flat())]
    const [include, exclude] = [[filter.include ?? []].flat(), [filter.exclude ?? []].flat()]
    const included = namesMatching(allNames, include, message => {
      throw new CarillonError('INVALID', `include ${message}`, { field: 'include' })
    })
    const excluded = namesMatching(allNames, exclude, message => this.warnings.push(`exclude ${message}`))
    const explicit = new Set(include.map(normalized))
    const marks = namesByEvent.map(names => names.slice(1).find(name => NON_HOLIDAY_CATEGORIES.has(name)))
    // If a file contains only observances or only working days, the user must want those days, so they are imported.
    const isMixed = new Set(marks).size > 1
    return events.filter((event, i) => {
      const [names, mark] = [namesByEvent[i]!, marks[i]]
      if (names.some(name => excluded.has(name))) this.record(event, 'excluded')
      else if (include.length > 0 && !names.some(name => included.has(name)))
        this.record(event, 'not-included')
      else if (isMixed && mark !== undefined && !explicit.has(mark) && !explicit.has(names[0]!))
        this.record(event, NON_HOLIDAY_CATEGORIES.get(mark)!)
      else return true
      return false
    })
  }

  record(event: EventLabel, outcome: LeftOutReason | 'taken'): void {
    const groups = this.#groups.get(outcome) ?? new Map<string, EventGroup>()
    this.#groups.set(outcome, groups)
    const title = sanitizeTitle(event.title)
    const known = groups.get(title)
    if (known !== undefined) groups.set(title, { ...known, count: known.count + 1 })
    else if (groups.size < TITLES_MAX)
      groups.set(title, {
        title,
        count: 1,
        line: event.line,
        categories: event.categories.map(sanitizeTitle),
      })
  }

  report(): CalendarReport {
    return {
      taken: [...(this.#groups.get('taken')?.values() ?? [])],
      leftOut: [...this.#groups].flatMap(([reason, groups]) =>
        reason === 'taken' ? [] : [...groups.values()].map(group => ({ ...group, reason })),
      ),
      warnings: this.warnings,
    }
  }

  /** Builds the error for a file whose events were all omitted, with one example for each reason. */
  emptyError(field: 'ics' | 'dates'): CarillonError {
    const examples = [...Map.groupBy(this.report().leftOut, ({ reason }) => reason)].map(
      ([reason, [first]]) => `'${first!.title}' on line ${first!.line} is ${REASON_TEXTS[reason]}`,
    )
    const cause = examples.length === 0 ? 'the file contains no VEVENT' : examples.join('; ')
    return new CarillonError('INVALID', `${field} has no event for the calendar: ${cause}.`, { field })
  }
}

export type EventFilter = Pick<CalendarOptions, 'include' | 'exclude'>

function namesMatching(
  names: readonly string[],
  patterns: readonly string[],
  unmatched: (message: string) => void,
): Set<string> {
  const found = new Set<string>()
  for (const pattern of patterns) {
    const wanted = normalized(pattern)
    const pieces = wanted.split(/\*+/)
    // The report shortens long titles, and a title copied from the report must match.
    const matching = names.filter(
      name => matches(name, pieces) || (name.startsWith(wanted) && sanitizeTitle(name) === wanted),
    )
    for (const name of matching) found.add(name)
    if (matching.length > 0) continue
    const near = names.find(name => name.includes(wanted)) ?? nearest(wanted, names.slice(0, 200))
    const hint = near
      ? `Did you mean '${sanitizeTitle(near)}'?`
      : 'Use a whole title or category, or * as a wildcard.'
    unmatched(`'${sanitizeTitle(pattern)}' matches no title or category. ${hint}`)
  }
  return found
}

/** `pieces` are the parts of a pattern between its wildcards. Unlike a regular expression, this search never backtracks. */
function matches(name: string, pieces: readonly string[]): boolean {
  const [head, tail] = [pieces[0]!, pieces.at(-1)!]
  if (pieces.length === 1) return name === head
  if (!name.startsWith(head) || !name.endsWith(tail)) return false
  let from = head.length
  for (const piece of pieces.slice(1, -1)) {
    const at = name.indexOf(piece, from)
    if (at < 0) return false
    from = at + piece.length
  }
  return from <= name.length - tail.length
}

function normalized(text: string): string {
  return text
    .normalize()
    .toLowerCase()
    .replace(/[\u2018\u2019]/g, "'")
    .replace(/\s+/g, ' ')
    .trim()
}
