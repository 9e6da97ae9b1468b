/**
 * The veil: how a schedule is stored that released versions can't follow. One of them may own the task, during an upgrade or after a
 * rollback. It would stop at a pattern that it does not know, and pass over a calendar or a skip.
 *
 * So it is shown something else: an interval that counts from the end of a run, for a handler that nobody has. It opens one run, which
 * waits, and tells that no process has the handler `report/needs-a-newer-carillon`. The record stays due in its index, so this version finds
 * it, and goes on from there (engine/runs/exceptions.ts). No stored format is new.
 */

import { calendarsOf, type Schedule } from './schedule.ts'

/** No name of a handler has a slash. */
export const VEILED_NAME = '/needs-a-newer-carillon'
/** L-3, LW and 15W. */
const QUARTZ_DAYS = /\b(?:l-\d|lw|\d+w)/i
const HEAD = '{"kind":"every","from":"completion","everyMs":1,"anchor":0,"is":'

export function needsVeil(schedule: Schedule): boolean {
  if (schedule.kind === 'at') return false
  if (schedule.skips !== undefined || calendarsOf(schedule).length > 0) return true
  return schedule.kind === 'cron' && (schedule.isRrule === true || QUARTZ_DAYS.test(schedule.pattern))
}

export function veiled(schedule: Schedule): string {
  return `${HEAD}${JSON.stringify(schedule)}}`
}

export function isVeiled(text: string): boolean {
  return text.startsWith(HEAD)
}

/** The JSON of the schedule itself. */
export function unveiled(text: string): string {
  return isVeiled(text) ? text.slice(HEAD.length, -1) : text
}

export function unveiledName(name: string): string {
  return name.endsWith(VEILED_NAME) ? name.slice(0, -VEILED_NAME.length) : name
}
