/** Tests schedules on hosts with different time zone data, including when ownership alternates between them. */

import { describe, expect, test } from 'vitest'
import { expectedOccurrences } from '../../../sim/checkers/calendar.ts'
import { Calendars } from '../../../sim/mesh/checkers/calendars.ts'
import { type OutdatedZoneRule, outdatedOffsets, outdatedZone } from '../../../sim/mesh/outdated-zones.ts'
import { DST_TRANSITIONS } from '../../../sim/mesh/tasks/dst-schedules.ts'
import { TaskHistory } from '../../../sim/mesh/tasks/task-history.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { recurrenceOf } from '../../../src/model/task/schedule/recurrence.ts'
import type { CronSchedule } from '../../../src/model/task/schedule/schedule.ts'

const DAY_MS = 86_400_000
const PATTERNS = ['30 1 * * *', '15 2 * * *', '45 */2 * * *']
const RULES: readonly OutdatedZoneRule[] = DST_TRANSITIONS.flatMap(night =>
  [-7, 7].map(days => ({ ...night, wasAt: night.at + days * DAY_MS })),
)

const cron = (pattern: string, tz: string): CronSchedule => ({
  kind: 'cron',
  pattern,
  tz,
  dst: { gap: 'auto', overlap: 'auto' },
})

describe.each(RULES.map(rule => [rule.tz, new Date(rule.at).toISOString(), rule] as const))(
  '%s, %s',
  (tz, _, rule) => {
    const [from, to] = [rule.at - 9 * DAY_MS, rule.at + 9 * DAY_MS]

    test('an engine with older zone data matches the brute-force calendar', () => {
      for (const pattern of PATTERNS) {
        const { next } = recurrenceOf(cron(pattern, tz), 'a', name => outdatedZone(name, () => rule))
        const found: number[] = []
        for (let at = next(from); at !== undefined && at <= to; at = next(at)) found.push(at)
        expect(found).toEqual(expectedOccurrences(cron(pattern, tz), from, to, outdatedOffsets(rule)))
      }
    })

    test('no occurrence common to all zone data is lost and every day has a run, whichever node computes it', () => {
      const random = new SeededRandom(tz)
      for (const pattern of PATTERNS) {
        const schedule = cron(pattern, tz)
        const old = recurrenceOf(schedule, 'a', name => outdatedZone(name, () => rule))
        const today = recurrenceOf(schedule, 'a')
        const history = new TaskHistory(0)
        history.outdatedZoneRules.push({ rule, to })
        const calendars = new Calendars(history, schedule, from, to)
        const ran = new Set<number>()
        for (let at: number | undefined = from; at !== undefined && at <= to; ) {
          at = (random.float() < 0.5 ? old : today).next(at)
          if (at !== undefined) ran.add(at)
        }
        for (const instant of calendars.instants) {
          if (ran.has(instant)) continue
          expect(calendars.isInAllCalendars(instant)).toBe(false)
          const [before, after] = calendars.enclosingAgreedOccurrences(instant) ?? []
          if (before === undefined || after === undefined) continue
          expect([...ran].some(at => at > before && at < after)).toBe(true)
        }
        const { all } = calendars
        expect([...ran].every(instant => instant > to || all.has(instant))).toBe(true)
      }
    })
  },
)
