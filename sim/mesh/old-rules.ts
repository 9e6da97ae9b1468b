/**
 * Zone data from before a government moved the day of a clock change, as in a Node that was not updated since. Before the
 * earlier and after the later of the two days they are right; in between they are off by that change.
 */

import { type ZoneRules, zoneOf } from '../../src/model/task/schedule/zone.ts'
import { offsetOf } from '../checkers/calendar.ts'
import type { Night } from './tasks/calendar-draws.ts'

/** Clocks change at `at`, and by the old rule at `wasAt`. */
export interface OldRule extends Night {
  readonly wasAt: number
}

/** The zone in an engine with such data; `rule` returns the current one. */
export function zoneBefore(tz: string, rule: () => OldRule | undefined): ZoneRules {
  const zone = zoneOf(tz)
  return {
    segmentAt(instant) {
      const old = rule()
      if (old?.tz !== tz) return zone.segmentAt(instant)
      const { at, wasAt } = old
      const segment = zone.segmentAt(asOf(old, instant))
      const moved = (border: number): number => (border === at ? wasAt : border)
      return { ...segment, start: moved(segment.start), end: moved(segment.end) }
    },
  }
}

/** Offsets of a wall clock with such data, for checkers, which share no code with src. */
export function offsetsBefore(rule: OldRule): typeof offsetOf {
  return (tz, instant) => offsetOf(tz, asOf(rule, instant))
}

/** An instant with the offset that the old rule has at this one. */
function asOf({ at, wasAt }: OldRule, instant: number): number {
  if (instant >= at && instant < wasAt) return at - 1
  return instant >= wasAt && instant < at ? at : instant
}
