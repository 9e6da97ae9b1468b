/**
 * Compares recurrence rules with the `rrule` package over ten years. The package generates local times as if they were
 * UTC, and the simulator's independent zone code converts them.
 */

import fc from 'fast-check'
import rrule from 'rrule'
import { expect, test } from 'vitest'
import { offsetOf } from '../../../../../sim/checkers/calendar.ts'
import { recurrenceOf, scheduleOf } from '../../../../../src/model/task/schedule/recurrence.ts'
import { EXAMPLES, ZONES } from './examples.ts'

const DAY_MS = 86_400_000
const YEARS_MS = 3653 * DAY_MS

const timeOf = (stamp: string): number =>
  Date.parse(stamp.replace(/(....)(..)(..)T(..)(..)(..)Z?/, '$1-$2-$3T$4:$5:$6Z'))

/**
 * Follows RFC 5545, 3.3.5: a repeated time means its first occurrence, and a skipped time uses the offset before the
 * gap.
 */
function instantOf(local: number, tz: string): number {
  const noon = Math.floor(local / DAY_MS) * DAY_MS + DAY_MS / 2
  const [before, after] = [noon - 2 * DAY_MS, noon + 2 * DAY_MS].map(at => offsetOf(tz, at)) as [
    number,
    number,
  ]
  if (before === after) return local - before
  return local - ([before, after].find(offset => offsetOf(tz, local - offset) === offset) ?? before)
}

/** Raises COUNT for the `rrule` package, which counts a time twice if two BYSETPOS positions select it. */
function counted(start: string, rule: string): string {
  const [text, count] = /;COUNT=(\d+)/.exec(rule) ?? []
  if (text === undefined || !rule.includes('BYSETPOS')) return rule
  const seen = new Set<number>()
  const all = rrule
    .rrulestr(`DTSTART:${start}Z\nRRULE:${rule.replace(text, '')}`)
    .all(date => seen.add(date.getTime()).size <= Number(count))
  return rule.replace(text, `;COUNT=${all.length}`)
}

function theirs(start: string, rule: string, more = '', most = 100_000): number[] {
  const end = timeOf(start) + YEARS_MS
  const set = rrule.rrulestr(
    `DTSTART:${start}Z\nRRULE:${counted(start, rule).replace(/;UNTIL=\w+/, '')}${more}`,
    {
      forceset: more !== '',
    },
  )
  return set.all((date, i) => date.getTime() < end && i < most).map(date => date.getTime())
}

/** The `rrule` package counts local times, but COUNT counts timestamps. A daylight saving gap can merge or reorder times. */
function instantsOf(start: string, rule: string, tz: string, locals: readonly number[]): number[] {
  const sorted = (times: readonly number[]) =>
    [...new Set(times.map(local => instantOf(local, tz)))].sort((a, b) => a - b)
  const [text, count] = /;COUNT=(\d+)/.exec(rule) ?? []
  if (text === undefined) return sorted(locals)
  const own = theirs(start, rule)
  const excluded = sorted(own.filter(local => !locals.includes(local)))
  const first = sorted(theirs(start, rule.replace(text, `;COUNT=${2 * Number(count)}`))).slice(
    0,
    Number(count),
  )
  return [
    ...first.filter(at => !excluded.includes(at)),
    ...sorted(locals.filter(local => !own.includes(local))),
  ]
}

function compare(start: string, rule: string, tz: string, locals: readonly number[], more = ''): void {
  const until = /UNTIL=(\w+)/.exec(rule)?.[1]
  const all = instantsOf(start, rule, tz, locals)
  const wanted = all.filter(at => until === undefined || at <= timeOf(until))
  const text = `DTSTART;TZID=${tz}:${start}\nRRULE:${rule}${more.replaceAll('Z', '')}`
  const recurrence = recurrenceOf(scheduleOf({ rrule: text, dst: { gap: 'shift', overlap: 'first' } }, 0), '')
  const hasEnd = /COUNT|UNTIL/.test(rule)
  const last = hasEnd ? instantOf(timeOf(start) + YEARS_MS, tz) - 1 : (wanted.at(-1) ?? 0)
  const found: number[] = []
  for (let at = recurrence.next(0); at !== undefined && at <= last; at = recurrence.next(at)) found.push(at)
  const differs = found.findIndex((at, i) => at !== wanted[i])
  expect([text, found.length, found[differs]]).toEqual([text, wanted.length, wanted[differs]])
  // The search must also work from a time that is not an occurrence.
  for (const at of wanted.filter((_, i) => i % 37 === 0)) expect(recurrence.next(at - 1)).toBe(at)
}

test.each(EXAMPLES)('%s %s matches the rrule package in eight zones', (start, rule) => {
  const locals = theirs(start, rule)
  expect(locals.length).toBeGreaterThan(2)
  for (const tz of ZONES) compare(start, rule, tz, locals)
})

const WEEKDAYS = ['MO', 'TU', 'WE', 'TH', 'FR', 'SA', 'SU']
const part = (name: string, value: fc.Arbitrary<string | number>): fc.Arbitrary<string> =>
  fc
    .uniqueArray(value, { minLength: 1, maxLength: 3 })
    .map(list => `;${name}=${list.toSorted((a, b) => Number(a) - Number(b)).join(',')}`)
const maybe = (text: fc.Arbitrary<string>): fc.Arbitrary<string> => fc.oneof(fc.constant(''), text)
const signed = (most: number): fc.Arbitrary<number> =>
  fc.integer({ min: -most, max: most }).filter(n => n !== 0)
const joined = (...parts: Array<fc.Arbitrary<string>>): fc.Arbitrary<string> =>
  fc.tuple(...parts).map(all => all.join(''))
const freq = (name: string, most: number): fc.Arbitrary<string> =>
  fc.integer({ min: 1, max: most }).map(n => `FREQ=${name};INTERVAL=${n}`)
const days = part('BYDAY', fc.constantFrom(...WEEKDAYS))
const nthDays = (most: number): fc.Arbitrary<string> =>
  part('BYDAY', joined(signed(most).map(String), fc.constantFrom(...WEEKDAYS)))
const months = part('BYMONTH', fc.integer({ min: 1, max: 12 }))
const [hours, minutes] = [part('BYHOUR', fc.nat(23)), part('BYMINUTE', fc.nat(59))]
const weekStart = fc.constantFrom(...WEEKDAYS).map(day => `;WKST=${day}`)

/** Every generated rule has occurrences. Otherwise the `rrule` package would search until the year 9999. */
const RULES = joined(
  fc.oneof(
    joined(
      freq('YEARLY', 3),
      fc.oneof(
        months,
        nthDays(52),
        joined(months, nthDays(4)),
        part('BYYEARDAY', signed(366)),
        joined(part('BYWEEKNO', signed(51)), days, weekStart),
        joined(days, part('BYSETPOS', signed(50))),
      ),
      maybe(hours),
    ),
    joined(
      freq('MONTHLY', 5),
      fc.oneof(
        fc.constant(''),
        part('BYMONTHDAY', signed(31)),
        nthDays(5),
        joined(days, part('BYSETPOS', signed(4))),
      ),
      maybe(hours),
      maybe(minutes),
    ),
    joined(freq('WEEKLY', 5), maybe(days), maybe(months), weekStart, maybe(hours)),
    joined(freq('DAILY', 6), maybe(days), maybe(months), maybe(hours), maybe(part('BYSECOND', fc.nat(59)))),
    joined(freq('HOURLY', 30), maybe(months), maybe(minutes)),
    joined(freq('MINUTELY', 2000), maybe(part('BYSECOND', fc.nat(59)))),
    freq('SECONDLY', 100_000),
  ),
  maybe(fc.integer({ min: 1, max: 60 }).map(n => `;COUNT=${n}`)),
)

test('random rules match the rrule package, including RDATE and EXDATE', () => {
  const stampOf = (at: number): string => new Date(at).toISOString().replace(/[-:]|\.000Z/g, '')
  const starts = fc
    .integer({ min: Date.UTC(2020, 0) / 1000, max: Date.UTC(2028, 0) / 1000 })
    .map(s => stampOf(s * 1000))
  fc.assert(
    fc.property(starts, RULES, fc.constantFrom(...ZONES), (start, rule, tz) => {
      const locals = theirs(start, rule, '', 600)
      compare(start, rule, tz, locals)
      const [first, second] = locals
      if (
        first === undefined ||
        second === undefined ||
        !rule.includes('COUNT') ||
        locals.at(-1)! > first + 300 * DAY_MS
      )
        return
      const more = `\nEXDATE:${stampOf(second)}Z\nRDATE:${stampOf(first + 400 * DAY_MS)}Z`
      compare(start, rule, tz, theirs(start, rule, more), more)
    }),
    { numRuns: 1500 },
  )
})
