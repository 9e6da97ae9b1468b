/**
 * Extracts event times from an iCalendar file (RFC 5545), as written by calendar programs and public holiday services.
 * Recurring events are expanded here, so the engine sees only dates.
 *
 * If a property that determines an event's time is invalid, the file is rejected with the line number. Ignoring the
 * event would let tasks run on a holiday. Errors in all other properties are tolerated.
 */

import { CarillonError } from '../../../../errors.ts'
import { parseRule, parseStamp, type Stamp } from '../rrule/rule.ts'
import { RuleStepper } from '../rrule/stepper.ts'
import { ianaZoneOf, zoneInPath } from '../windows-zones.ts'
import { civilFromDays, DAY_MS, daysFromCivil, localToInstant } from '../zone.ts'
import type { DatedEvent } from './event.ts'
import { dayMeantBy, hasAllDayFlag, midnightOf, nearestMidnight, offsetOfAuthor } from './ics-days.ts'
import { labelOf } from './ics-labels.ts'
import {
  all,
  type Component,
  checked,
  componentsOf,
  durationOf,
  first,
  type Property,
  stampsOf,
  unescaped,
  wrong,
} from './ics-syntax.ts'
import type { CalendarOptions } from './options.ts'
import type { EventLabel, Selection } from './selection.ts'

/** Recurring events are expanded for this many years after the current year. */
const YEARS = 10
/** Maximum number of dates stored from one file. If the file has more, the calendar ends earlier. */
const EVENTS_MAX = 1500
/** Maximum number of occurrences that are expanded from all recurrence rules of one file. */
const STEPS_MAX = 200_000
const RULES_MAX = 2000
const RULE_LENGTH_MAX = 2000
/** Maximum number of days that a file's rules may test in total. RULES_MAX yearly rules need about 11 million. */
const DAYS_TESTED_MAX = 15_000_000
/** Maximum number of modified instances (RECURRENCE-ID), counted once for each series that shares their UID. */
const CHANGES_MAX = 200_000
/** Maximum combinations of a time zone and a year. Each takes up to a millisecond to compute (zone.ts). */
const ZONE_YEARS_MAX = 2000
const YEAR_MS = 366 * DAY_MS
const HOUR_MS = 3_600_000
const NONE = Number.POSITIVE_INFINITY
const END = daysFromCivil(9999, 12, 30) * DAY_MS

/**
 * Returns the file's events from the start of last year onwards. If all events are older, returns the last one, so that
 * the calendar's end date is known. Throws INVALID.
 */
export function eventsOf(
  text: string,
  now: number,
  options: CalendarOptions,
  selection: Selection,
): DatedEvent[] {
  const { year } = civilFromDays(Math.floor(now / DAY_MS))
  const [from, to] = [year - 1, year + YEARS + 1].map(each => daysFromCivil(each, 1, 1) * DAY_MS) as [
    number,
    number,
  ]
  const parsed = componentsOf(text)
  const components = latestOf(parsed)
  const reader = new EventReader(components, from, to, options.tz)
  const latest = new Set(components)
  const read = selection.choose(labelled(parsed), options).flatMap(label => {
    if (!latest.has(label.event)) selection.record(label, 'superseded')
    else if (/^CANCELL?ED$/i.test(first(label.event, 'STATUS')?.value ?? ''))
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
  const stored = storedOf(dates, from, now, reader.cutAt)
  const isStored = new Set(stored)
  for (const each of read)
    selection.record(each.label, each.dates.some(date => isStored.has(date)) ? 'taken' : 'out-of-range')
  if (reader.cutAt < NONE || dates.some(date => date.to > now && !isStored.has(date))) {
    const lastDay = new Date(stored.at(-1)!.from).toISOString().slice(0, 10)
    selection.warnings.push(
      `The file has too many dates, so the calendar ends on ${lastDay}. Import the file again before then, or import fewer events.`,
    )
  }
  return stored
}

function labelled(components: readonly Component[]): Array<EventLabel & { readonly event: Component }> {
  const events = components.filter(({ name }) => name === 'VEVENT')
  const series = new Map(events.filter(isSeries).map(event => [first(event, 'UID')?.value, labelOf(event)]))
  return events.map(event => ({
    ...labelOf(event, first(event, 'RECURRENCE-ID') && series.get(first(event, 'UID')?.value)),
    event,
  }))
}

function isSeries({ properties }: Component): boolean {
  return !properties.has('RECURRENCE-ID') && (properties.has('RRULE') || properties.has('RDATE'))
}

/** Selects and sorts the dates that fit into a calendar. Recurrence rules were expanded only up to `truncatedAt`. */
function storedOf(dates: readonly DatedEvent[], from: number, now: number, cutAt: number): DatedEvent[] {
  const sorted = dates.toSorted((a, b) => a.from - b.from)
  const recent = sorted.filter(event => event.to > from)
  if (recent.length <= EVENTS_MAX && cutAt === NONE) return recent.length === 0 ? sorted.slice(-1) : recent
  const coming = recent.filter(event => event.to > now - DAY_MS && event.from <= cutAt)
  if (coming.length > 0) return coming.slice(0, EVENTS_MAX)
  if (cutAt === NONE) return recent.slice(-EVENTS_MAX)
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
function latestOf(components: readonly Component[]): Component[] {
  const keyOf = (each: Component): string =>
    `${first(each, 'UID')?.value ?? each.line} ${first(each, 'RECURRENCE-ID')?.value}`
  const sequenceOf = (each: Component): number => Number(first(each, 'SEQUENCE')?.value) || 0
  const latest = new Map<string, number>()
  for (const each of components)
    latest.set(keyOf(each), Math.max(sequenceOf(each), latest.get(keyOf(each)) ?? 0))
  return components.filter(each => sequenceOf(each) >= (latest.get(keyOf(each)) ?? 0))
}

/** The duration of an event. `days` counts local calendar days, and `ms` is elapsed time. */
interface Length {
  readonly days: number
  readonly ms: number
}

class EventReader {
  readonly #from: number
  readonly #to: number
  readonly #zones = new Map<string, Component>()
  /** For each TZID, a function that converts a local time to a timestamp. */
  readonly #clocks = new Map<string, (local: number) => number>()
  /** For each UID, the occurrences of a recurring event that separate RECURRENCE-ID events override. */
  readonly #changed = new Map<string, Stamp[]>()
  /** The zone of the calendar, or else the zone that the file declares. */
  readonly #tz: string | undefined
  readonly #offsetMs: number | undefined
  readonly #zoneYears = new Set<string>()
  #changes = 0
  #daysTested = 0
  #steps = 0
  #rules = 0
  #counted = 0
  /** The time at which rule expansion stopped because it reached OCCURRENCES_MAX. */
  cutAt = NONE

  constructor(components: readonly Component[], from: number, to: number, tz: string | undefined) {
    const declared = components[0] && first(components[0], 'X-WR-TIMEZONE')
    this.#tz = tz ?? (declared && ianaZoneOf(declared.value))
    this.#offsetMs = offsetOfAuthor(this.#tz, from)
    this.#from = from
    this.#to = to
    for (const component of components) {
      if (component.name === 'VTIMEZONE')
        this.#zones.set(unescaped(first(component, 'TZID')?.value ?? ''), component)
      const id = first(component, 'RECURRENCE-ID')
      if (id === undefined) continue
      if (/THISANDFUTURE/i.test(id.parameters))
        throw wrong(
          id.line,
          'changes an event and all its later occurrences (RANGE), which is not supported. Split the series in two.',
        )
      const uid = first(component, 'UID')?.value ?? ''
      if (!this.#changed.has(uid)) this.#changed.set(uid, [])
      for (const stamp of stampsOf(id, 'RECURRENCE-ID')) this.#changed.get(uid)?.push(stamp)
    }
  }

  /** The dates of the event, including those without a duration. */
  read(event: Component, title: string): DatedEvent[] {
    const begin = first(event, 'DTSTART')
    if (begin === undefined) throw wrong(event.line, 'begins an event without DTSTART.')
    const [written] = stampsOf(begin, 'DTSTART')
    if (written === undefined) throw wrong(begin.line, 'has an empty DTSTART.')
    const exrule = first(event, 'EXRULE')
    if (exrule !== undefined)
      throw wrong(exrule.line, 'has an EXRULE, which is not supported. List the exceptions as EXDATE.')
    const { start, days, ms } = this.#extentOf(event, written)
    const isChange = first(event, 'RECURRENCE-ID') !== undefined
    const changed = isChange ? [] : (this.#changed.get(first(event, 'UID')?.value ?? '') ?? [])
    this.#changes += changed.length
    if (this.#changes > CHANGES_MAX)
      throw wrong(event.line, 'shares its UID with too many events. Give each series its own UID.')
    const excluded = [...all(event, 'EXDATE').flatMap(each => stampsOf(each, 'EXDATE')), ...changed]
    const at = (stamp: Stamp): number => this.#instantOf({ ...stamp, tz: stamp.tz ?? start.tz }, begin.line)
    // A time without a zone is compared with other times in the calendar's zone.
    const comparable = (stamp: Stamp): number => at({ ...stamp, tz: stamp.tz ?? start.tz ?? this.#tz })
    const isDay = (stamp: Stamp): boolean => stamp.isDate || start.isDate
    // If a value has the same time of day as DTSTART, apply the same shift that turned DTSTART into a whole day.
    const dayOf = (stamp: Stamp): number =>
      start.isDate && stamp.tz === written.tz && (stamp.local - written.local) % DAY_MS === 0
        ? stamp.local + start.local - written.local
        : dayMeantBy(stamp, this.#offsetMs)
    const excludedDays = new Set(excluded.filter(isDay).map(dayOf))
    const excludedTimes = new Set(excluded.filter(stamp => !isDay(stamp)).map(comparable))
    const dated = (
      stamp: Stamp,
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
      if (to > END || from < -END / 10)
        throw wrong(begin.line, 'has an event outside the years 1200 to 9999.')
      return [
        { from, to, title, kind: isDays ? 'days' : (stamp.tz ?? start.tz) === undefined ? 'local' : 'utc' },
      ]
    }
    const since = this.#from - days * DAY_MS - ms - DAY_MS
    const isAfter = (local: number, until: Stamp): boolean =>
      isDay(until) ? midnightOf(local) > dayOf(until) : comparable({ ...start, local }) > comparable(until)
    const locals = isChange
      ? []
      : all(event, 'RRULE').flatMap(rule => this.#timesOf(rule, start, since, isAfter))
    const added = all(event, 'RDATE').flatMap(property =>
      stampsOf(property, 'RDATE').flatMap(({ rest, ...stamp }) => {
        const own =
          start.isDate || stamp.isDate
            ? { ...start, local: dayOf(stamp) + start.local - midnightOf(start.local) }
            : stamp
        if (rest === undefined || start.isDate) return dated(own)
        const length = durationOf(rest)
        return dated(
          own,
          length === undefined
            ? at(checked(property, () => parseStamp(rest, stamp.tz, 'RDATE')))
            : at(own) + length.days * DAY_MS + length.ms,
        )
      }),
    )
    return [...[...new Set([start.local, ...locals])].flatMap(local => dated({ ...start, local })), ...added]
  }

  /** The start and length of an event. Recognises the ways in which programs write whole days as times. */
  #extentOf(event: Component, start: Stamp): Length & { readonly start: Stamp } {
    const length = this.#lengthOf(event, start)
    const hasHours = all(event, 'RRULE').some(({ value }) => /HOURLY|MINUTELY|SECONDLY|BYHOUR/i.test(value))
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

  #lengthOf(event: Component, start: Stamp): Length {
    const [last, duration] = [first(event, 'DTEND'), first(event, 'DURATION')]
    const [end] = last === undefined ? [] : stampsOf(last, 'DTEND')
    let length = { days: 0, ms: 0 }
    if (last !== undefined && end !== undefined) {
      const at = (stamp: Stamp): number =>
        start.isDate ? stamp.local : this.#instantOf({ ...stamp, tz: stamp.tz ?? start.tz }, last.line)
      if (at(end) < at(start)) throw wrong(last.line, 'ends an event before it begins.')
      // An end at 23:59 or 23:59:59 stands for midnight.
      const endDay = midnightOf(end.local + (start.tz === 'UTC' ? 0 : 60_000))
      const isDays = start.local % DAY_MS === 0 && endDay >= end.local && (end.tz ?? start.tz) === start.tz
      length = isDays
        ? { days: (endDay - start.local) / DAY_MS, ms: 0 }
        : { days: 0, ms: at(end) - at(start) }
    } else if (duration !== undefined) {
      const read = durationOf(duration.value)
      if (read === undefined)
        throw wrong(
          duration.line,
          `has DURATION '${duration.value.slice(0, 40)}'. Expected a duration like P1D or PT2H30M.`,
        )
      length = read
    }
    // An all-day event lasts at least one day, because many files wrongly set DTEND to the same date as DTSTART.
    return start.isDate ? { days: Math.max(1, length.days + Math.ceil(length.ms / DAY_MS)), ms: 0 } : length
  }

  /** Expands a recurrence rule into local times, from `since` to the end of the imported period. */
  #timesOf(
    property: Property,
    start: Stamp,
    since: number,
    isAfter: (local: number, until: Stamp) => boolean,
  ): number[] {
    if (++this.#rules > RULES_MAX)
      throw wrong(
        property.line,
        `exceeds the limit of ${RULES_MAX} recurrence rules per file. Split the file.`,
      )
    if (property.value.length > RULE_LENGTH_MAX)
      throw wrong(property.line, `has a rule of more than ${RULE_LENGTH_MAX} characters.`)
    const read = checked(property, () => parseRule(property.value.replace(/\s/g, '')))
    // All-day events ignore the time-of-day parts of the rule.
    const { BYHOUR: _, BYMINUTE: _m, BYSECOND: _s, ...ofDays } = read
    const { UNTIL, COUNT, ...rule } = start.isDate ? ofDays : read
    const uncounted = new RuleStepper(rule, start.local)
    const firstTime = uncounted.nextLocal(start.local)
    // Rules for Easter step by 19 years, and may first match beyond the stepper's search.
    const isSparse = rule.FREQ === 'YEARLY' && rule.INTERVAL > 1
    if (firstTime === NONE && !isSparse)
      throw wrong(property.line, 'has a recurrence rule that matches no date.')
    const isFirst = firstTime === start.local
    this.#counted += COUNT ?? 0
    if (this.#counted > STEPS_MAX)
      throw wrong(
        property.line,
        `exceeds the limit of ${STEPS_MAX} for the sum of all COUNT values. Use UNTIL instead.`,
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
      local < this.#to && !isOver(local);
      local = stepper.nextLocal(local + 1)
    ) {
      if (++this.#steps > STEPS_MAX) {
        this.cutAt = Math.min(this.cutAt, local - DAY_MS)
        break
      }
      times.push(start.isDate ? midnightOf(local) : local)
    }
    this.#daysTested += uncounted.daysTested + stepper.daysTested
    if (this.#daysTested > DAYS_TESTED_MAX)
      throw wrong(
        property.line,
        'exceeds the limit on recurrence rules: computing their dates takes too long. Split the file.',
      )
    return times
  }

  /** Converts a date-time to a timestamp. A time without a zone is returned unchanged. */
  #instantOf({ local, tz }: Stamp, line: number): number {
    if (tz === undefined || tz === 'UTC' || !(Math.abs(local) < END)) return local
    // A zone caches about a century of offsets, so each time outside that window counts separately toward the limit.
    const isNear = Math.abs(local - this.#from) < 50 * YEAR_MS
    if (
      this.#zoneYears.add(`${tz} ${isNear ? Math.floor(local / YEAR_MS) : `${line} ${local}`}`).size >
      ZONE_YEARS_MAX
    )
      throw wrong(
        line,
        `uses too many time zones over too many years (the limit is ${ZONE_YEARS_MAX} combinations).`,
      )
    let clock = this.#clocks.get(tz)
    if (clock === undefined) {
      clock = this.#clockOf(tz, line)
      this.#clocks.set(tz, clock)
    }
    return clock(local)
  }

  /** An IANA name follows Node's rules, which are newer than the file's. A Windows name follows the file's VTIMEZONE, if there is one. */
  #clockOf(tzid: string, line: number): (local: number) => number {
    const name = this.#zones.has(tzid) ? zoneInPath(tzid) : ianaZoneOf(tzid)
    if (name !== undefined) return local => localToInstant(local, name)
    const changes = (this.#zones.get(tzid)?.parts ?? [])
      .flatMap(part => this.#changesOf(part))
      .sort((a, b) => a.local - b.local)
    if (changes.length === 0)
      throw wrong(
        line,
        `has the TZID '${tzid.slice(0, 60)}', which is not an IANA time zone and has no VTIMEZONE definition. Use a name like Europe/Paris.`,
      )
    return local => {
      let low = 0
      for (let high = changes.length; low < high; ) {
        const middle = (low + high) >>> 1
        if (changes[middle]!.local <= local) low = middle + 1
        else high = middle
      }
      return local - (changes[low - 1]?.offset ?? changes[0]!.before)
    }
  }

  /**
   * Returns the offset transitions of a VTIMEZONE part. Each applies from the local time after the skipped or repeated
   * hour.
   */
  #changesOf(
    part: Component,
  ): Array<{ readonly local: number; readonly offset: number; readonly before: number }> {
    const [before, offset] = ['TZOFFSETFROM', 'TZOFFSETTO'].map(name => {
      const [, sign, hours, minutes] = /^([+-]?)(\d\d):?(\d\d)/.exec(first(part, name)?.value ?? '') ?? []
      if (hours === undefined) throw wrong(part.line, `begins a time zone definition without ${name}.`)
      return Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * 60_000
    }) as [number, number]
    const stamps = ['DTSTART', 'RDATE'].flatMap(name => all(part, name).flatMap(each => stampsOf(each, name)))
    const [start] = stamps
    const isAfter = (local: number, until: Stamp): boolean =>
      (until.isDate ? midnightOf(local) : until.tz === 'UTC' ? local - before : local) > until.local
    const ruled =
      start === undefined
        ? []
        : all(part, 'RRULE').flatMap(rule => this.#timesOf(rule, start, this.#from - 2 * YEAR_MS, isAfter))
    return [...stamps.map(({ local }) => local), ...ruled].map(local => ({
      local: local + Math.max(0, offset - before),
      offset,
      before,
    }))
  }
}
