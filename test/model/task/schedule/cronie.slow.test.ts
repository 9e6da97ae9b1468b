/**
 * Compares `occurrences()` with a model of cronie's main loop (cron.c) around daylight saving transitions. Each minute,
 * cronie compares the wall clock with its own minute counter to decide whether wildcard and fixed-time jobs run.
 *
 * Two differences are deliberate. Carillon shifts a skipped fixed time by the length of the gap, whereas cronie runs all
 * skipped jobs right after the transition. Carillon also treats a list of all 24 hours like a wildcard.
 */

import { expect, test } from 'vitest'
import { occurrences } from '../../../../src/model/task/schedule/recurrence.ts'
import { matcher, offsetReader, transitionsOf } from '../minute-stepper.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS
/** cronie treats a larger jump as a clock correction. */
const LARGE_MINUTES = 180

const ZONES = [
  'Europe/Paris',
  'Europe/Dublin',
  'America/New_York',
  'America/St_Johns',
  'America/Havana',
  'America/Santiago',
  'Australia/Melbourne',
  'Australia/Lord_Howe',
  'Africa/Casablanca',
  'Africa/Cairo',
  'Asia/Beirut',
  'Pacific/Auckland',
  'Antarctica/Troll',
]
const PATTERNS_EACH = 40

test.each(ZONES)('occurrences match cronie around DST transitions in %s', tz => {
  const offsetAt = offsetReader(tz)
  const nights = transitionsOf(offsetAt, Date.UTC(2023, 0), Date.UTC(2026, 0))
  expect(nights.length).toBeGreaterThan(3)
  const random = seeded(tz)
  let runs = 0
  for (const { at } of nights) {
    const [from, to] = [at - 6 * HOUR_MS, at + 6 * HOUR_MS]
    const clock: number[] = []
    for (let each = from; each <= to; each += MINUTE_MS) clock.push((each + offsetAt(each)) / MINUTE_MS)
    for (let i = 0; i < PATTERNS_EACH; i++) {
      const cron = patternNear(new Date(at + offsetAt(at)).getUTCHours(), random)
      const expected = runsOfCronie(cron, clock, from)
      const found = occurrences({ cron, tz }, { from, count: 1000 }).filter(each => each <= to)
      expect([cron, iso(found)]).toEqual([cron, iso(expected)])
      runs += found.length
    }
  }
  expect(runs).toBeGreaterThan(nights.length * PATTERNS_EACH)
})

/**
 * Returns cronie's distinct run times after `from`. `clock` lists the local time, in minutes, for each elapsed minute.
 */
function runsOfCronie(pattern: string, clock: readonly number[], from: number): number[] {
  const matches = matcher(pattern)
  const [minute = '', hour = ''] = pattern.split(' ')
  const isWild = minute.startsWith('*') || hour.startsWith('*') || ['0-23', '0-23/1'].includes(hour)
  const runs = new Set<number>()
  const find = (local: number, at: number, kinds: { wild: boolean; fixed: boolean }): void => {
    if (matches(local * MINUTE_MS) && (isWild ? kinds.wild : kinds.fixed)) runs.add(at)
  }
  let virtual = clock[0] as number
  for (const [i, now] of clock.entries()) {
    if (i === 0) continue
    const at = from + i * MINUTE_MS
    const ahead = now - virtual
    if (Math.abs(ahead) > LARGE_MINUTES) throw new Error('cron takes this for a clock that was wrong')
    if (ahead === 1) {
      virtual = now
      find(virtual, at, { wild: true, fixed: true })
    } else if (ahead > 1) {
      find(now, at, { wild: true, fixed: false })
      const began = virtual
      while (virtual < now) {
        virtual++
        // The real cronie runs all of these immediately.
        const later = virtual === now ? 0 : (virtual - began - 1) * MINUTE_MS
        find(virtual, at + later, { wild: false, fixed: true })
      }
    } else find(now, at, { wild: true, fixed: false })
  }
  return [...runs].sort((a, b) => a - b)
}

/** Patterns, mostly about the hours that are skipped or repeated. */
function patternNear(hour: number, random: (below: number) => number): string {
  const near = (): number => (hour + 24 + random(5) - 3) % 24
  const pick = (...forms: (() => string)[]): string => (forms[random(forms.length)] as () => string)()
  const [low, high] = [near(), near()].sort((a, b) => a - b) as [number, number]
  const minutes = pick(
    () => '*',
    () => `*/${1 + random(59)}`,
    () => String(random(60)),
    () => `${random(30)},${30 + random(30)}`,
    () => `${random(20)}-${20 + random(40)}/${1 + random(20)}`,
  )
  const hours = pick(
    () => '*',
    () => `*/${1 + random(12)}`,
    () => String(near()),
    () => `${low}-${high}`,
    () => `${near()},${near()}`,
    () => `0-23/${1 + random(4)}`,
  )
  return `${minutes} ${hours} * * ${pick(
    () => '*',
    () => '*',
    () => '0,1,6',
  )}`
}

/** Mulberry32. */
function seeded(text: string): (below: number) => number {
  let state = [...text].reduce((sum, letter) => Math.imul(sum, 31) + letter.charCodeAt(0), 7)
  return below => {
    state = (state + 0x6d2b79f5) | 0
    let mixed = Math.imul(state ^ (state >>> 15), 1 | state)
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed
    return Math.floor((((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32) * below)
  }
}

function iso(instants: readonly number[]): string[] {
  return instants.map(at => new Date(at).toISOString().slice(0, 16))
}
