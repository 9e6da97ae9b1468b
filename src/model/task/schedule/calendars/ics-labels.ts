/** Reads the title and the categories of an event. The marks by which holiday feeds flag ordinary working days become categories. */

import { allProperties, type Component, firstProperty, unescaped } from './ics-syntax.ts'
import { CATEGORIES_MAX, type EventLabel, OBSERVANCE, WORKING_DAY } from './selection.ts'

const TEXT_LENGTH_MAX = 300
/** Feeds for China, Taiwan, Belarus and Russia name a worked weekend day only in its title. */
const WORKDAY_TITLE_PATTERN =
  /[补補]班|(?:[补補]行|调休|周[六日])上班|[(（]班[)）]|^рабоч(?:ий день|ая суббота)|(?:compensat\w+|make-?up) work(?:ing)? ?day/i

/** Reads an event's label. A modified instance of a recurring event takes omitted fields from the `series` label. */
export function labelOf(event: Component, series?: EventLabel): EventLabel {
  const textOf = (name: string): string => (firstProperty(event, name)?.value ?? '').slice(0, TEXT_LENGTH_MAX)
  const title = unescaped(textOf('SUMMARY')) || (series?.title ?? '')
  // Google puts the kind of day on the first line of the description.
  const [kind = '', hint = ''] = textOf('DESCRIPTION').split(/\\n/i).map(unescaped)
  const isGoogleHoliday = /^\d{8}_.*@google\.com$/.test(textOf('UID'))
  // Detect observances, which are not days off. Google's feeds are translated, but an observance's description always
  // has a second line that refers to Google's settings.
  const isObservance =
    /^observance(?:$| in\b)/i.test(kind.trim()) ||
    (isGoogleHoliday ? /Google/ : /^[^<]*Google[^<]*[\s”]>\s/).test(hint)
  const isWorked =
    /ALTERNATE-WORKDAY/i.test(textOf('X-APPLE-SPECIAL-DAY')) || WORKDAY_TITLE_PATTERN.test(title)
  const names = [
    isObservance ? OBSERVANCE : '',
    isWorked ? WORKING_DAY : '',
    isGoogleHoliday || /^public holiday/i.test(kind) ? kind : '',
    /^WORK-HOLIDAY/i.test(textOf('X-APPLE-SPECIAL-DAY')) ? 'Public holiday' : '',
    ...allProperties(event, 'CATEGORIES').flatMap(({ value }) =>
      value.split(/(?<!\\),/, CATEGORIES_MAX).map(unescaped),
    ),
  ]
  const categories = [...new Set(names.flatMap(name => name.slice(0, TEXT_LENGTH_MAX).trim() || []))].slice(
    0,
    CATEGORIES_MAX,
  )
  return {
    title,
    line: event.line,
    categories: categories.length > 0 ? categories : (series?.categories ?? []),
  }
}
