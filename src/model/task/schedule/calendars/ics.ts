/**
 * Extracts event times from an iCalendar file (RFC 5545), as written by calendar programs and public holiday services.
 * Recurring events are expanded here, so the engine sees only dates.
 *
 * If a property that determines an event's time is invalid, the file is rejected with the line number. Ignoring the
 * event would let tasks run on a holiday. Errors in all other properties are tolerated.
 */

import { CarillonError } from '../../../../errors.ts'
import { partitionPoint } from '../../../../lib/collections/partition-point.ts'
import { type IcsDateTime, parseIcsDateTime, parseRule } from '../rrule/rule.ts'
import { RuleStepper } from '../rrule/stepper.ts'
import { ianaZoneOf, zoneInPath } from '../windows-zones.ts'
import { civilFromDays, DAY_MS, daysFromCivil, localToInstant } from '../zone.ts'
import type { DatedEvent } from './event.ts'
import { hasAllDayFlag, intendedDayOf, midnightOf, nearestMidnight, offsetOfAuthor } from './ics-days.ts'
import { labelOf } from './ics-labels.ts'
import {
  allProperties,
  type Component,
  dateTimesOf,
  firstProperty,
  icsLineError,
  type Property,
  parseComponents,
  parseIcsDuration,
  unescaped,
  withLineNumber,
} from './ics-syntax.ts'
import type { CalendarOptions } from './options.ts'
import type { EventLabel, Selection } from './selection.ts'

/** Recurring events are expanded for this many years after the current year. */
const EXPANSION_YEARS = 10
/** Maximum number of dates stored from one file. If the file has more, the calendar ends earlier. */
const EVENTS_MAX = 1500
/** Maximum number of occurrences that are expanded from all recurrence rules of one file. */
const OCCURRENCES_MAX = 200_000
const RULES_MAX = 2000
const RULE_LENGTH_MAX = 2000
/** Maximum number of days that a file's rules may test in total. RULES_MAX yearly rules need about 11 million. */
const DAYS_TESTED_MAX = 15_000_000
/** Maximum number of modified instances (RECURRENCE-ID), counted once for each series that shares their UID. */
const OVERRIDES_MAX = 200_000
/** Maximum combinations of a time zone and a year. Each takes up to a millisecond to compute (zone.ts). */
const ZONE_YEARS_MAX = 2000
const YEAR_MS = 366 * DAY_MS
const HOUR_MS = 3_600_000
const NO_OCCURRENCE = Number.POSITIVE_INFINITY
const LAST_SUPPORTED_DAY = daysFromCivil(9999, 12, 30) * DAY_MS

/**
 * Returns the file's events from the start of last year onwards. If all events are older, returns the last one, so that
 * the calendar's end date is known. Throws INVALID.
 */
export function parseIcsEvents(
  text: string,
  now: number,
  options: CalendarOptions,
  selection: Selection,
): DatedEvent[] {
  const { year } = civilFromDays(Math.floor(now / DAY_MS))
  const [from, to] = [year - 1, year + EXPANSION_YEARS + 1].map(
    each => daysFromCivil(each, 1, 1) * DAY_MS,
  ) as [number, number]
  const parsed = parseComponents(text)
  const components = withoutSuperseded(parsed)
  const reader = new EventReader(components, from, to, options.tz)
  const latest = new Set(components)
  const read = selection.choose(labelEvents(parsed), options).flatMap(label => {
    if (!latest.has(label.event)) selection.record(label, 'superseded')
    else if (/^CANCELL?ED$/i.test(firstProperty(label.event, 'STATUS')?.value ?? ''))
      selection.record(label, 'cancelled')
    else {
      const dates = reader.read(label.event, label.title)
      const lasting = dates.filter(date => date.to > date.from)
      if (lasting.length > 0) return [{ label, dates: lasting }]
      selection.record(label, dates.length > 0 ? 'no-duration' : 'cancelled')
    }
    return []
  })
  if (read.length === 0) throw selection.emptyError('ics')
  const dates = read.flatMap(each => each.dates)
  const stored = selectDatesToStore(dates, from, now, reader.truncatedAt)
  const isStored = new Set(stored)
  for (const each of read)
    selection.record(each.label, each.dates.some(date => isStored.has(date)) ? 'taken' : 'out-of-range')
  if (reader.truncatedAt < NO_OCCURRENCE || dates.some(date => date.to > now && !isStored.has(date))) {
    const lastDay = new Date(stored.at(-1)!.from).toISOString().slice(0, 10)
    selection.warnings.push(
      `The file has too many dates, so the calendar ends on ${lastDay}. Import the file again before then, or import fewer events.`,
    )
  }
  return stored
}

function labelEvents(components: readonly Component[]): Array<EventLabel & { readonly event: Component }> {
  const events = components.filter(({ name }) => name === 'VEVENT')
  const series = new Map(
    events.filter(isSeries).map(event => [firstProperty(event, 'UID')?.value, labelOf(event)]),
  )
  return events.map(event => ({
    ...labelOf(
      event,
      firstProperty(event, 'RECURRENCE-ID') && series.get(firstProperty(event, 'UID')?.value),
    ),
    event,
  }))
}

function isSeries({ properties }: Component): boolean {
  return !properties.has('RECURRENCE-ID') && (properties.has('RRULE') || properties.has('RDATE'))
}

/** Selects and sorts the dates that fit into a calendar. Recurrence rules were expanded only up to `truncatedAt`. */
function selectDatesToStore(
  dates: readonly DatedEvent[],
  from: number,
  now: number,
  truncatedAt: number,
): DatedEvent[] {
  const sorted = dates.toSorted((a, b) => a.from - b.from)
  const recent = sorted.filter(event => event.to > from)
  if (recent.length <= EVENTS_MAX && truncatedAt === NO_OCCURRENCE)
    return recent.length === 0 ? sorted.slice(-1) : recent
  const coming = recent.filter(event => event.to > now - DAY_MS && event.from <= truncatedAt)
  if (coming.length > 0) return coming.slice(0, EVENTS_MAX)
  if (truncatedAt === NO_OCCURRENCE) return recent.slice(-EVENTS_MAX)
  throw new CarillonError(
    'INVALID',
    'ics has an event that recurs too often. Use the hours option for times that repeat every day.',
    { field: 'ics' },
  )
}

/**
 * Removes superseded versions of edited events. Only a higher SEQUENCE supersedes an event, because some files use the
 * same UID for all their events.
 */
function withoutSuperseded(components: readonly Component[]): Component[] {
  const keyOf = (each: Component): string =>
    `${firstProperty(each, 'UID')?.value ?? each.line} ${firstProperty(each, 'RECURRENCE-ID')?.value}`
  const sequenceOf = (each: Component): number => Number(firstProperty(each, 'SEQUENCE')?.value) || 0
  const latest = new Map<string, number>()
  for (const each of components)
    latest.set(keyOf(each), Math.max(sequenceOf(each), latest.get(keyOf(each)) ?? 0))
  return components.filter(each => sequenceOf(each) >= (latest.get(keyOf(each)) ?? 0))
}

/** The duration of an event. `days` counts local calendar days, and `ms` is elapsed time. */
interface EventDuration {
  readonly days: number
  readonly ms: number
}

class EventReader {
  readonly #importStart: number
  readonly #importEnd: number
  readonly #zones = new Map<string, Component>()
  /** For each TZID, a function that converts a local time to a timestamp. */
  readonly #converterByZone = new Map<string, (local: number) => number>()
  /** For each UID, the occurrences of a recurring event that separate RECURRENCE-ID events override. */
  readonly #overrides = new Map<string, IcsDateTime[]>()
  /** The zone of the calendar, or else the zone that the file declares. */
  readonly #tz: string | undefined
  readonly #offsetMs: number | undefined
  readonly #zoneYears = new Set<string>()
  #overrideCount = 0
  #daysTested = 0
  #occurrenceCount = 0
  #ruleCount = 0
  #sumOfCountParts = 0
  /** The time at which rule expansion stopped because it reached OCCURRENCES_MAX. */
  truncatedAt = NO_OCCURRENCE

  constructor(components: readonly Component[], from: number, to: number, tz: string | undefined) {
    const declared = components[0] && firstProperty(components[0], 'X-WR-TIMEZONE')
    this.#tz = tz ?? (declared && ianaZoneOf(declared.value))
    this.#offsetMs = offsetOfAuthor(this.#tz, from)
    this.#importStart = from
    this.#importEnd = to
    for (const component of components) {
      if (component.name === 'VTIMEZONE')
        this.#zones.set(unescaped(firstProperty(component, 'TZID')?.value ?? ''), component)
      const id = firstProperty(component, 'RECURRENCE-ID')
      if (id === undefined) continue
      if (/THISANDFUTURE/i.test(id.parameters))
        throw icsLineError(
          id.line,
          'changes an event and all its later occurrences (RANGE), which is not supported. Split the series in two.',
        )
      const uid = firstProperty(component, 'UID')?.value ?? ''
      if (!this.#overrides.has(uid)) this.#overrides.set(uid, [])
      for (const stamp of dateTimesOf(id, 'RECURRENCE-ID')) this.#overrides.get(uid)?.push(stamp)
    }
  }

  /** The dates of the event, including those without a duration. */
  read(event: Component, title: string): DatedEvent[] {
    const begin = firstProperty(event, 'DTSTART')
    if (begin === undefined) throw icsLineError(event.line, 'begins an event without DTSTART.')
    const [written] = dateTimesOf(begin, 'DTSTART')
    if (written === undefined) throw icsLineError(begin.line, 'has an empty DTSTART.')
    const exrule = firstProperty(event, 'EXRULE')
    if (exrule !== undefined)
      throw icsLineError(exrule.line, 'has an EXRULE, which is not supported. List the exceptions as EXDATE.')
    const { start, days, ms } = this.#startAndDurationOf(event, written)
    const isChange = firstProperty(event, 'RECURRENCE-ID') !== undefined
    const changed = isChange ? [] : (this.#overrides.get(firstProperty(event, 'UID')?.value ?? '') ?? [])
    this.#overrideCount += changed.length
    if (this.#overrideCount > OVERRIDES_MAX)
      throw icsLineError(event.line, 'shares its UID with too many events. Give each series its own UID.')
    const excluded = [
      ...allProperties(event, 'EXDATE').flatMap(each => dateTimesOf(each, 'EXDATE')),
      ...changed,
    ]
    const at = (stamp: IcsDateTime): number =>
      this.#instantOf({ ...stamp, tz: stamp.tz ?? start.tz }, begin.line)
    // A time without a zone is compared with other times in the calendar's zone.
    const comparable = (stamp: IcsDateTime): number => at({ ...stamp, tz: stamp.tz ?? start.tz ?? this.#tz })
    const isDay = (stamp: IcsDateTime): boolean => stamp.isDate || start.isDate
    // If a value has the same time of day as DTSTART, apply the same shift that turned DTSTART into a whole day.
    const dayOf = (stamp: IcsDateTime): number =>
      start.isDate && stamp.tz === written.tz && (stamp.local - written.local) % DAY_MS === 0
        ? stamp.local + start.local - written.local
        : intendedDayOf(stamp, this.#offsetMs)
    const excludedDays = new Set(excluded.filter(isDay).map(dayOf))
    const excludedTimes = new Set(excluded.filter(stamp => !isDay(stamp)).map(comparable))
    const dated = (
      stamp: IcsDateTime,
      end = at({ ...stamp, local: stamp.local + days * DAY_MS }) + ms,
    ): DatedEvent[] => {
      if (excludedDays.has(midnightOf(stamp.local))) return []
      if (excludedTimes.size > 0 && excludedTimes.has(comparable(stamp))) return []
      // Outlook writes all-day events as midnight to midnight in a time zone.
      const wholeDays = Math.round((end - at(stamp)) / DAY_MS)
      const isDays =
        stamp.local % DAY_MS === 0 &&
        stamp.tz !== 'UTC' &&
        at({ ...stamp, local: stamp.local + wholeDays * DAY_MS }) === end
      const [from, to] = isDays ? [stamp.local, stamp.local + wholeDays * DAY_MS] : [at(stamp), end]
      if (to > LAST_SUPPORTED_DAY || from < -LAST_SUPPORTED_DAY / 10)
        throw icsLineError(begin.line, 'has an event outside the years 1200 to 9999.')
      return [
        { from, to, title, kind: isDays ? 'days' : (stamp.tz ?? start.tz) === undefined ? 'local' : 'utc' },
      ]
    }
    const since = this.#importStart - days * DAY_MS - ms - DAY_MS
    const isAfter = (local: number, until: IcsDateTime): boolean =>
      isDay(until) ? midnightOf(local) > dayOf(until) : comparable({ ...start, local }) > comparable(until)
    const locals = isChange
      ? []
      : allProperties(event, 'RRULE').flatMap(rule => this.#expandRule(rule, start, since, isAfter))
    const added = allProperties(event, 'RDATE').flatMap(property =>
      dateTimesOf(property, 'RDATE').flatMap(({ rest, ...stamp }) => {
        const own =
          start.isDate || stamp.isDate
            ? { ...start, local: dayOf(stamp) + start.local - midnightOf(start.local) }
            : stamp
        if (rest === undefined || start.isDate) return dated(own)
        const length = parseIcsDuration(rest)
        return dated(
          own,
          length === undefined
            ? at(withLineNumber(property, () => parseIcsDateTime(rest, stamp.tz, 'RDATE')))
            : at(own) + length.days * DAY_MS + length.ms,
        )
      }),
    )
    return [...[...new Set([start.local, ...locals])].flatMap(local => dated({ ...start, local })), ...added]
  }

  /** The start and length of an event. Recognises the ways in which programs write whole days as times. */
  #startAndDurationOf(event: Component, start: IcsDateTime): EventDuration & { readonly start: IcsDateTime } {
    const length = this.#lengthOf(event, start)
    const hasHours = allProperties(event, 'RRULE').some(({ value }) =>
      /HOURLY|MINUTELY|SECONDLY|BYHOUR/i.test(value),
    )
    if (start.isDate || hasHours) return { start, ...length }
    const ms = length.days * DAY_MS + length.ms
    const days = Math.max(1, Math.round(ms / DAY_MS))
    const asDays = (local: number, count = days) => ({
      start: { local, isDate: true, tz: undefined },
      days: count,
      ms: 0,
    })
    const midnight = midnightOf(start.local)
    if (hasAllDayFlag(event)) {
      // A daylight saving transition changes the length by an hour.
      const isWhole = Math.abs(ms - days * DAY_MS) <= HOUR_MS + 60_000
      if (isWhole || (ms === 0 && start.tz === 'UTC'))
        return asDays(nearestMidnight(start.local, start.tz === 'UTC' ? this.#offsetMs : 0))
      return asDays(midnight, Math.max(1, Math.ceil((start.local + ms - midnight) / DAY_MS)))
    }
    if (ms === 0 && start.tz === 'UTC') {
      const day = nearestMidnight(start.local, this.#offsetMs)
      const here = this.#instantOf({ ...start, local: day, tz: this.#tz }, event.line)
      if (start.local === day || start.local === here) return asDays(day)
    }
    if (start.local !== midnight || start.tz === 'UTC' || length.ms % DAY_MS !== 0)
      return { start, ...length }
    if (start.tz === undefined && !event.properties.has('RDATE')) return asDays(midnight)
    return ms === 0 ? { start, days, ms } : { start, ...length }
  }

  #lengthOf(event: Component, start: IcsDateTime): EventDuration {
    const [last, duration] = [firstProperty(event, 'DTEND'), firstProperty(event, 'DURATION')]
    const [end] = last === undefined ? [] : dateTimesOf(last, 'DTEND')
    let length = { days: 0, ms: 0 }
    if (last !== undefined && end !== undefined) {
      const at = (stamp: IcsDateTime): number =>
        start.isDate ? stamp.local : this.#instantOf({ ...stamp, tz: stamp.tz ?? start.tz }, last.line)
      if (at(end) < at(start)) throw icsLineError(last.line, 'ends an event before it begins.')
      // An end at 23:59 or 23:59:59 stands for midnight.
      const endDay = midnightOf(end.local + (start.tz === 'UTC' ? 0 : 60_000))
      const isDays = start.local % DAY_MS === 0 && endDay >= end.local && (end.tz ?? start.tz) === start.tz
      length = isDays
        ? { days: (endDay - start.local) / DAY_MS, ms: 0 }
        : { days: 0, ms: at(end) - at(start) }
    } else if (duration !== undefined) {
      const read = parseIcsDuration(duration.value)
      if (read === undefined)
        throw icsLineError(
          duration.line,
          `has DURATION '${duration.value.slice(0, 40)}'. Expected a duration like P1D or PT2H30M.`,
        )
      length = read
    }
    // An all-day event lasts at least one day, because many files wrongly set DTEND to the same date as DTSTART.
    return start.isDate ? { days: Math.max(1, length.days + Math.ceil(length.ms / DAY_MS)), ms: 0 } : length
  }

  /** Expands a recurrence rule into local times, from `since` to the end of the imported period. */
  #expandRule(
    property: Property,
    start: IcsDateTime,
    since: number,
    isAfter: (local: number, until: IcsDateTime) => boolean,
  ): number[] {
    if (++this.#ruleCount > RULES_MAX)
      throw icsLineError(
        property.line,
        `exceeds the limit of ${RULES_MAX} recurrence rules per file. Split the file.`,
      )
    if (property.value.length > RULE_LENGTH_MAX)
      throw icsLineError(property.line, `has a rule of more than ${RULE_LENGTH_MAX} characters.`)
    const read = withLineNumber(property, () => parseRule(property.value.replace(/\s/g, '')))
    // All-day events ignore the time-of-day parts of the rule.
    const { BYHOUR: _, BYMINUTE: _m, BYSECOND: _s, ...ofDays } = read
    const { UNTIL, COUNT, ...rule } = start.isDate ? ofDays : read
    const uncounted = new RuleStepper(rule, start.local)
    const firstTime = uncounted.nextLocal(start.local)
    // A rule without a match is normally an error. Rules that skip years are exempt, because their first match may lie
    // beyond the search limit. For example, Easter is written as rules that repeat every 19 years.
    const isSparse = rule.FREQ === 'YEARLY' && rule.INTERVAL > 1
    if (firstTime === NO_OCCURRENCE && !isSparse)
      throw icsLineError(property.line, 'has a recurrence rule that matches no date.')
    const isFirst = firstTime === start.local
    this.#sumOfCountParts += COUNT ?? 0
    if (this.#sumOfCountParts > OCCURRENCES_MAX)
      throw icsLineError(
        property.line,
        `exceeds the limit of ${OCCURRENCES_MAX} for the sum of all COUNT values. Use UNTIL instead.`,
      )
    // DTSTART counts toward COUNT even if it does not match the rule.
    const stepper = new RuleStepper(
      { ...rule, ...(COUNT !== undefined && { COUNT: COUNT - Number(!isFirst) }) },
      start.local,
    )
    const isOver = (local: number): boolean => UNTIL !== undefined && isAfter(local, UNTIL)
    const times: number[] = []
    for (
      let local = stepper.nextLocal(since);
      local < this.#importEnd && !isOver(local);
      local = stepper.nextLocal(local + 1)
    ) {
      if (++this.#occurrenceCount > OCCURRENCES_MAX) {
        this.truncatedAt = Math.min(this.truncatedAt, local - DAY_MS)
        break
      }
      times.push(start.isDate ? midnightOf(local) : local)
    }
    this.#daysTested += uncounted.daysTested + stepper.daysTested
    if (this.#daysTested > DAYS_TESTED_MAX)
      throw icsLineError(
        property.line,
        'exceeds the limit on recurrence rules: computing their dates takes too long. Split the file.',
      )
    return times
  }

  /** Converts a date-time to a timestamp. A time without a zone is returned unchanged. */
  #instantOf({ local, tz }: IcsDateTime, line: number): number {
    if (tz === undefined || tz === 'UTC' || !(Math.abs(local) < LAST_SUPPORTED_DAY)) return local
    // A zone caches about a century of offsets, so each time outside that window counts separately toward the limit.
    const isNear = Math.abs(local - this.#importStart) < 50 * YEAR_MS
    if (
      this.#zoneYears.add(`${tz} ${isNear ? Math.floor(local / YEAR_MS) : `${line} ${local}`}`).size >
      ZONE_YEARS_MAX
    )
      throw icsLineError(
        line,
        `uses too many time zones over too many years (the limit is ${ZONE_YEARS_MAX} combinations).`,
      )
    let clock = this.#converterByZone.get(tz)
    if (clock === undefined) {
      clock = this.#converterFor(tz, line)
      this.#converterByZone.set(tz, clock)
    }
    return clock(local)
  }

  /**
   * Returns a function that converts local times in the zone `tzid` to timestamps. An IANA name uses Node's rules,
   * which are newer than the file's. A Windows name uses the file's VTIMEZONE, if there is one.
   */
  #converterFor(tzid: string, line: number): (local: number) => number {
    const name = this.#zones.has(tzid) ? zoneInPath(tzid) : ianaZoneOf(tzid)
    if (name !== undefined) return local => localToInstant(local, name)
    const changes = (this.#zones.get(tzid)?.parts ?? [])
      .flatMap(part => this.#transitionsOf(part))
      .sort((a, b) => a.local - b.local)
    if (changes.length === 0)
      throw icsLineError(
        line,
        `has the TZID '${tzid.slice(0, 60)}', which is not an IANA time zone and has no VTIMEZONE definition. Use a name like Europe/Paris.`,
      )
    return local => {
      const low = partitionPoint(changes.length, i => changes[i]!.local <= local)
      return local - (changes[low - 1]?.offset ?? changes[0]!.before)
    }
  }

  /**
   * Returns the offset transitions of a VTIMEZONE part. Each applies from the local time after the skipped or repeated
   * hour.
   */
  #transitionsOf(
    part: Component,
  ): Array<{ readonly local: number; readonly offset: number; readonly before: number }> {
    const [before, offset] = ['TZOFFSETFROM', 'TZOFFSETTO'].map(name => {
      const [, sign, hours, minutes] =
        /^([+-]?)(\d\d):?(\d\d)/.exec(firstProperty(part, name)?.value ?? '') ?? []
      if (hours === undefined) throw icsLineError(part.line, `begins a time zone definition without ${name}.`)
      return Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * 60_000
    }) as [number, number]
    const stamps = ['DTSTART', 'RDATE'].flatMap(name =>
      allProperties(part, name).flatMap(each => dateTimesOf(each, name)),
    )
    const [start] = stamps
    const isAfter = (local: number, until: IcsDateTime): boolean =>
      (until.isDate ? midnightOf(local) : until.tz === 'UTC' ? local - before : local) > until.local
    const ruled =
      start === undefined
        ? []
        : allProperties(part, 'RRULE').flatMap(rule =>
            this.#expandRule(rule, start, this.#importStart - 2 * YEAR_MS, isAfter),
          )
    return [...stamps.map(({ local }) => local), ...ruled].map(local => ({
      local: local + Math.max(0, offset - before),
      offset,
      before,
    }))
  }
}
