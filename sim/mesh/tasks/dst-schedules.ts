/**
 * Generates cron schedules around a daylight saving transition. The simulation starts shortly before the transition.
 * The patterns use local times on both sides of it, including nonexistent and repeated times.
 */

import type { CronSchedule } from '../../../src/model/task/schedule/schedule.ts'
import type { Random } from '../../../src/ports/random.ts'
import { offsetOf } from '../../checkers/calendar.ts'

/** Real transitions in both directions, of 30 or 60 minutes, at midnight, 02:00 and 03:00 local time. */
export const DST_TRANSITIONS: readonly DstTransition[] = [
  { tz: 'Europe/Berlin', at: Date.UTC(2025, 2, 30, 1) },
  { tz: 'Europe/Berlin', at: Date.UTC(2025, 9, 26, 1) },
  { tz: 'America/New_York', at: Date.UTC(2025, 2, 9, 7) },
  { tz: 'America/New_York', at: Date.UTC(2025, 10, 2, 6) },
  { tz: 'Australia/Lord_Howe', at: Date.UTC(2025, 9, 4, 15, 30) },
  { tz: 'Australia/Lord_Howe', at: Date.UTC(2025, 3, 5, 15) },
  { tz: 'America/Sao_Paulo', at: Date.UTC(2018, 10, 4, 3) },
  { tz: 'America/Sao_Paulo', at: Date.UTC(2019, 1, 17, 2) },
  { tz: 'Africa/Casablanca', at: Date.UTC(2025, 3, 6, 2) },
]

export interface DstTransition {
  readonly tz: string
  /** The time of the transition in epoch ms. */
  readonly at: number
}

const OTHER_ZONES = ['UTC', 'Asia/Kolkata', 'America/St_Johns']
const MINUTE_MS = 60_000
const OFFSET_SAMPLE_DISTANCE_MS = 10 * MINUTE_MS

/** Returns a random cron schedule that targets the next few minutes. */
export function randomCronNear(night: DstTransition, now: number, random: Random): CronSchedule {
  const pick = <T>(items: readonly T[]): T => items[Math.floor(random.float() * items.length)] as T
  const tz = random.float() < 0.75 ? night.tz : pick(OTHER_ZONES)
  return {
    kind: 'cron',
    pattern: randomPatternNear(tz, now, random, pick),
    tz,
    dst: {
      gap: pick(['auto', 'skip', 'shift'] as const),
      overlap: pick(['auto', 'first', 'second', 'both'] as const),
    },
    ...(random.float() < 0.2 ? { max: 1 + Math.floor(random.float() * 10) } : {}),
  }
}

function randomPatternNear(
  tz: string,
  now: number,
  random: Random,
  pick: <T>(items: readonly T[]) => T,
): string {
  const second = Math.floor(random.float() * 60)
  const roll = random.float()
  if (roll < 0.25) return `*/${pick([2, 5, 10, 15, 30])} * * * * *`
  if (roll < 0.4) return `${second} * * * * *`
  if (roll < 0.5) return `${second} */${pick([1, 2, 3])} * * * *`
  // Pick a local time in the near future, using the UTC offset from either before or after the transition.
  const at = now + 5000 + random.float() * 5 * MINUTE_MS
  const local = new Date(
    at + offsetOf(tz, pick([now - OFFSET_SAMPLE_DISTANCE_MS, now + OFFSET_SAMPLE_DISTANCE_MS])),
  )
  const [hour, minute] = [local.getUTCHours(), local.getUTCMinutes()]
  if (roll < 0.65) return `*/20 ${minute} ${hour} * * *`
  if (roll < 0.8) return `${minute} ${hour} * * *`
  if (roll < 0.9) return `* ${hour} * * *`
  return `${second} * ${hour} * * *`
}
