/**
 * Simulates outdated time zone data, as in a Node.js release from before a government moved a daylight saving
 * transition. The data is wrong only between the old and the new transition date.
 */

import { type ZoneRules, zoneOf } from '../../src/model/task/schedule/zone.ts'
import { offsetOf } from '../checkers/calendar.ts'
import type { DstTransition } from './tasks/dst-schedules.ts'

/** A transition that really happens at `at`, but at `wasAt` according to the outdated data. */
export interface OutdatedZoneRule extends DstTransition {
  readonly wasAt: number
}

/** Returns the zone rules for an engine. `rule` returns the outdated rule that currently applies, if any. */
export function outdatedZone(tz: string, rule: () => OutdatedZoneRule | undefined): ZoneRules {
  const zone = zoneOf(tz)
  return {
    segmentAt(instant) {
      const old = rule()
      if (old?.tz !== tz) return zone.segmentAt(instant)
      const { at, wasAt } = old
      const segment = zone.segmentAt(timeWithOutdatedOffset(old, instant))
      const moved = (border: number): number => (border === at ? wasAt : border)
      return { ...segment, start: moved(segment.start), end: moved(segment.end) }
    },
  }
}

/** Returns the outdated offset function for the checkers, which share no code with `src`. */
export function outdatedOffsets(rule: OutdatedZoneRule): typeof offsetOf {
  return (tz, instant) => offsetOf(tz, timeWithOutdatedOffset(rule, instant))
}

/** Returns a time whose true UTC offset equals the outdated rule's offset at `instant`. */
function timeWithOutdatedOffset({ at, wasAt }: OutdatedZoneRule, instant: number): number {
  if (instant >= at && instant < wasAt) return at - 1
  return instant >= wasAt && instant < at ? at : instant
}
