/**
 * Converts between timestamps and local times in IANA time zones.
 *
 * The rules come only from `Intl`. Nodes whose Node.js versions have different tzdata can therefore disagree about
 * recently changed rules.
 *
 * An Intl call takes microseconds, so each zone caches a table of segments, which are periods with a constant UTC
 * offset. The table is built on demand by probing every three days and bisecting. This finds every transition, because
 * the shortest gap between two transitions since 1970 is seven days (Recife, 2000).
 *
 * A local time is represented as the epoch milliseconds of the same wall-clock time in UTC. An offset is local time
 * minus UTC, in ms. Offsets are not always whole minutes (Monrovia used -00:44:30 until 1972).
 */

import { CarillonError, InvariantError } from '../../../errors.ts'
import { nearest } from '../../../lib/nearest.ts'

export const DAY_MS = 86_400_000
/** Upper bound on the size of any UTC offset, including historical local mean times. */
export const OFFSET_MAX_MS = 16 * 3_600_000
/** Schedules are computed only for the years 1 to 9999. */
export const INSTANT_MIN = -62_135_596_800_000
export const INSTANT_MAX = 253_402_300_799_999

const OFFSET_SAMPLE_INTERVAL_MS = 3 * DAY_MS
/** The segment table is built in chunks of about 13 months. Each chunk extends MARGIN_MS beyond both of its ends. */
const CHUNK_MS = 2 ** 35
const MARGIN_MS = 3 * DAY_MS
/**
 * Maximum cached chunks per zone. A chunk takes 0.3 ms to build and a few hundred bytes. Normal use needs two or three.
 */
const CHUNK_COUNT_MAX = 128
/** Maximum cached zones. There are about 600 zone names, including aliases. */
const ZONE_COUNT_MAX = 700

/**
 * A period [start, end) with a constant UTC offset. `start` or `end` may be a chunk boundary instead of a real
 * transition. Such a boundary is days away from the queried time, and has the same offset on both sides.
 */
interface OffsetSegment {
  readonly start: number
  readonly end: number
  readonly offset: number
  readonly offsetBefore: number
  readonly offsetAfter: number
}

/** A local time split into calendar fields. */
export interface LocalFields {
  readonly year: number
  /** From 1 to 12. */
  readonly month: number
  readonly day: number
  readonly hour: number
  readonly minute: number
  readonly second: number
  readonly ms: number
  /** 0 is Sunday. */
  readonly weekday: number
}

/** The part of a zone that a recurrence needs. */
export interface ZoneRules {
  /** Returns the segment that contains `instant`. Any transition within a few days of `instant` is reported exactly. */
  segmentAt(instant: number): OffsetSegment
}

/** Finds zones by their names, like {@link zoneOf}. */
export type ZoneLookup = (tz: string) => ZoneRules

const zoneCache = new Map<string, Zone>()

/** Returns the cached zone with this name. Throws INVALID if the zone is unknown. */
export function zoneOf(tz: string): Zone {
  const cached = zoneCache.get(tz)
  if (cached !== undefined) return cached
  checkZone(tz)
  if (zoneCache.size >= ZONE_COUNT_MAX) zoneCache.clear()
  const zone = new Zone(tz)
  zoneCache.set(tz, zone)
  return zone
}

/** Returns true if the running Node.js version supports the zone. */
export function isZone(tz: string): boolean {
  if (zoneCache.has(tz)) return true
  const named = typeof tz === 'string' && tz.length <= 64 && /^[A-Za-z]/.test(tz) && !isAbbreviation(tz)
  return named && formatterOf(tz) !== undefined
}

/** Throws INVALID unless the running Node.js version supports the zone. */
export function checkZone(tz: string): void {
  if (isZone(tz)) return
  const shown = typeof tz === 'string' ? `'${tz.slice(0, 64)}'` : String(tz)
  throw new CarillonError('INVALID', `tz ${shown} is not an IANA time zone. ${hintFor(tz)}`, { field: 'tz' })
}

/**
 * Converts a local time in `tz` to a timestamp. A nonexistent time moves forward by the length of the daylight saving
 * gap, and a repeated time resolves to its first occurrence. Out-of-range fields, such as minute 60, carry over.
 */
export function instantOfLocal(
  tz: string,
  year: number,
  month: number,
  day: number,
  hour = 0,
  minute = 0,
  second = 0,
  ms = 0,
): number {
  const local = daysFromCivil(year, month, day) * DAY_MS + ((hour * 60 + minute) * 60 + second) * 1000 + ms
  return localToInstant(local, tz)
}

/** Like {@link instantOfLocal}, for a local time as a number. */
export function localToInstant(local: number, tz: string | ZoneRules): number {
  const zone = typeof tz === 'string' ? zoneOf(tz) : tz
  let segment = zone.segmentAt(local - OFFSET_MAX_MS)
  // The first segment whose local times reach beyond `local` contains it, or begins with the gap that skipped it.
  while (local >= segment.end + segment.offset) segment = zone.segmentAt(segment.end)
  return local - (local < segment.start + segment.offset ? segment.offsetBefore : segment.offset)
}

/** The local time in `tz` at `instant`. */
export function localFields(tz: string, instant: number): LocalFields {
  const local = instant + zoneOf(tz).segmentAt(instant).offset
  const days = Math.floor(local / DAY_MS)
  const { year, month, day } = civilFromDays(days)
  const rest = local - days * DAY_MS
  return {
    year,
    month,
    day,
    hour: Math.floor(rest / 3_600_000),
    minute: Math.floor(rest / 60_000) % 60,
    second: Math.floor(rest / 1000) % 60,
    ms: rest % 1000,
    weekday: weekdayOf(days),
  }
}

/** The segments of one zone, made on demand. */
class Zone implements ZoneRules {
  readonly name: string
  readonly #chunks = new Map<number, readonly OffsetSegment[]>()
  #lastSegment: OffsetSegment | undefined
  #lastChunk = Number.NaN

  constructor(name: string) {
    this.name = name
  }

  segmentAt(instant: number): OffsetSegment {
    const index = Math.floor(instant / CHUNK_MS)
    const last = this.#lastSegment
    if (last !== undefined && index === this.#lastChunk && instant >= last.start && instant < last.end)
      return last
    const found = this.#segmentsOfChunk(index).find(segment => instant < segment.end)
    if (found === undefined || instant < found.start)
      throw new InvariantError(`the time zone cache has no UTC offset for the timestamp ${instant}`)
    this.#lastSegment = found
    this.#lastChunk = index
    return found
  }

  #segmentsOfChunk(index: number): readonly OffsetSegment[] {
    const cached = this.#chunks.get(index)
    if (cached !== undefined) return cached
    const segments = segmentsBetween(
      this.name,
      index * CHUNK_MS - MARGIN_MS,
      (index + 1) * CHUNK_MS + MARGIN_MS,
    )
    if (this.#chunks.size >= CHUNK_COUNT_MAX) this.#chunks.clear()
    this.#chunks.set(index, segments)
    return segments
  }
}

/** Days since 1970-01-01 of a date of the Gregorian calendar (Hinnant, "chrono-compatible low-level date algorithms"). */
export function daysFromCivil(year: number, month: number, day: number): number {
  const carried = year + Math.floor((month - 1) / 12)
  const month1 = ((((month - 1) % 12) + 12) % 12) + 1
  const y = month1 <= 2 ? carried - 1 : carried
  const era = Math.floor(y / 400)
  const yearOfEra = y - era * 400
  const dayOfYear = Math.floor((153 * (month1 > 2 ? month1 - 3 : month1 + 9) + 2) / 5) + day - 1
  const dayOfEra = yearOfEra * 365 + Math.floor(yearOfEra / 4) - Math.floor(yearOfEra / 100) + dayOfYear
  return era * 146_097 + dayOfEra - 719_468
}

/** The date that is `days` after 1970-01-01. */
export function civilFromDays(days: number): { year: number; month: number; day: number } {
  const z = days + 719_468
  const era = Math.floor(z / 146_097)
  const dayOfEra = z - era * 146_097
  const yearOfEra = Math.floor(
    (dayOfEra -
      Math.floor(dayOfEra / 1460) +
      Math.floor(dayOfEra / 36_524) -
      Math.floor(dayOfEra / 146_096)) /
      365,
  )
  const dayOfYear = dayOfEra - (365 * yearOfEra + Math.floor(yearOfEra / 4) - Math.floor(yearOfEra / 100))
  const shifted = Math.floor((5 * dayOfYear + 2) / 153)
  const month = shifted < 10 ? shifted + 3 : shifted - 9
  const day = dayOfYear - Math.floor((153 * shifted + 2) / 5) + 1
  return { year: yearOfEra + era * 400 + (month <= 2 ? 1 : 0), month, day }
}

/** The weekday of a day since 1970-01-01; 0 is Sunday. */
export function weekdayOf(days: number): number {
  return (((days + 4) % 7) + 7) % 7
}

function segmentsBetween(tz: string, from: number, to: number): OffsetSegment[] {
  const formatter = formatterOf(tz)
  if (formatter === undefined) throw new InvariantError(`the unknown time zone ${tz} passed validation`)
  const starts = [from]
  const offsets = [offsetAt(formatter, from)]
  for (let probe = from; probe < to; ) {
    const next = Math.min(probe + OFFSET_SAMPLE_INTERVAL_MS, to)
    const offset = offsets.at(-1) ?? 0
    if (offsetAt(formatter, next) === offset) {
      probe = next
      continue
    }
    probe = findTransition(formatter, probe, next, offset)
    starts.push(probe)
    offsets.push(offsetAt(formatter, probe))
  }
  // A transition exactly at `to` yields an empty last segment, which only supplies `offsetAfter` and is then dropped.
  const ends = [...starts.slice(1), to]
  const segments = starts.map((start, i) => ({
    start,
    end: ends[i] ?? to,
    offset: offsets[i] ?? 0,
    offsetBefore: offsets[i - 1] ?? offsets[i] ?? 0,
    offsetAfter: offsets[i + 1] ?? offsets[i] ?? 0,
  }))
  return segments.filter(segment => segment.start < segment.end)
}

/** The first instant in (low, high] whose offset is not `offset`. Changes happen on whole seconds. */
function findTransition(formatter: Intl.DateTimeFormat, low: number, high: number, offset: number): number {
  let same = low
  let changed = high
  while (changed - same > 1000) {
    const middle = Math.floor((same + changed) / 2000) * 1000
    const probe = middle > same ? middle : same + 1000
    if (offsetAt(formatter, probe) === offset) same = probe
    else changed = probe
  }
  return changed
}

function formatterOf(tz: string): Intl.DateTimeFormat | undefined {
  try {
    return new Intl.DateTimeFormat('en-US', { timeZone: tz, timeZoneName: 'longOffset' })
  } catch {
    return undefined
  }
}

/** Reads the offset from a text like `3/31/2024, GMT+02:00`, `GMT-00:44:30` or `GMT`. */
function offsetAt(formatter: Intl.DateTimeFormat, instant: number): number {
  const text = formatter.format(instant)
  const at = text.lastIndexOf('GMT') + 3
  if (text.length === at) return 0
  const hours = Number(text.slice(at + 1, at + 3))
  const minutes = Number(text.slice(at + 4, at + 6))
  const seconds = text.length > at + 6 ? Number(text.slice(at + 7, at + 9)) : 0
  const size = ((hours * 60 + minutes) * 60 + seconds) * 1000
  if (!Number.isInteger(size))
    throw new InvariantError(`Intl formatted a UTC offset as '${text}' (expected GMT+hh:mm)`)
  return text[at] === '-' ? -size : size
}

/**
 * Detects ambiguous abbreviations that ICU accepts, such as BST, which it reads as Dhaka. Three-letter IANA names pass.
 */
function isAbbreviation(tz: string): boolean {
  return tz.length === 3 && !THREE_LETTER_ZONES.has(tz.toUpperCase())
}

const THREE_LETTER_ZONES = new Set('CET EET EST GMT HST MET MST PRC ROC ROK UCT UTC WET'.split(' '))

function hintFor(tz: unknown): string {
  const requested = typeof tz === 'string' ? tz.slice(0, 64).trim().toLowerCase().replaceAll(' ', '_') : ''
  if (/^(utc|gmt)?[+-]\d/.test(requested))
    return "A fixed offset has no daylight saving rules. Write 'UTC', or a name like 'Europe/Berlin'."
  if (requested === 'local' || requested === 'system')
    return "For this machine's time zone, use Intl.DateTimeFormat().resolvedOptions().timeZone."
  const names = Intl.supportedValuesOf('timeZone')
  const near =
    names.find(name => `/${name.toLowerCase()}`.endsWith(`/${requested}`)) ?? nearest(requested, names)
  return near === undefined ? "Write a name like 'Europe/Berlin', or 'UTC'." : `Did you mean '${near}'?`
}
