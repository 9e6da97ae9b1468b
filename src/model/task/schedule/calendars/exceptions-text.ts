/** Formats a schedule's calendars and skips for the CLI and the dashboard. */

import { type Exclusions, type Skip, zoneNameOf } from '../schedule.ts'
import { DAY_MS, localToInstant, zoneOf } from '../zone.ts'

const SKIPS_SHOWN = 3

/** Returns a suffix such as ', except france, otherwise next, skips 2030-12-24', or '' if there are no exceptions. */
export function exceptionsText(schedule: Exclusions): string {
  const { except, only, otherwise, skips = [] } = schedule
  const more = skips.length > SKIPS_SHOWN ? ` and ${skips.length - SKIPS_SHOWN} more` : ''
  const skipped = skips
    .slice(0, SKIPS_SHOWN)
    .map(skip => skipText(withoutJitter(skip, schedule), zoneNameOf(schedule)))
  const parts = [
    except && `except ${except.join(' and ')}`,
    only && `only ${only}`,
    otherwise && `otherwise ${otherwise}`,
    skips.length > 0 && `skips ${skipped.join(', ')}${more}`,
  ]
  return parts.map(part => (part ? `, ${part}` : '')).join('')
}

/**
 * Shifts a skip of whole days back to midnight for display. Such a skip is stored with the task's jitter added to both
 * ends.
 */
function withoutJitter(skip: Skip, schedule: Exclusions): Skip {
  const { jitterMs = 0 } = schedule
  const zone = zoneOf(zoneNameOf(schedule))
  const sinceMidnight = (at: number): number =>
    at - localToInstant(Math.floor((at + zone.segmentAt(at).offset) / DAY_MS) * DAY_MS, zone)
  const delayMs = sinceMidnight(skip.from)
  const isDays = delayMs < jitterMs && jitterMs <= DAY_MS && sinceMidnight(skip.to + 1) === delayMs
  return isDays ? { from: skip.from - delayMs, to: skip.to - delayMs } : skip
}

/** Formats a skip in the task's time zone, as whole days, a single time or a time range. */
function skipText({ from, to }: Skip, tz: string): string {
  const wall = (at: number): string =>
    new Date(at + zoneOf(tz).segmentAt(at).offset)
      .toISOString()
      .slice(0, 19)
      .replace('T', ' ')
      .replace(/:00$/, '')
  const zone = tz === 'UTC' ? ' UTC' : ''
  if (from === to) return `${wall(from)}${zone}`
  const [before, first, last, after] = [from - 1, from, to, to + 1].map(at => wall(at).slice(0, 10))
  if (before === first || last === after) return `${wall(from)} to ${wall(to + 1)}${zone}`
  return first === last ? `${first}` : `${first}..${last}`
}
