/**
 * A poison run pauses its recurring task. That pause must end if the run turns out to be alive, but a user's pause must
 * not. HLC timestamps are integers, so a fraction marks a pause or resume as automatic. Older releases store and compare
 * such a timestamp like any other.
 */

import { CRASH_MARK } from './compatibility-codec.ts'
import { isStrict } from './policy.ts'
import type { Run, TaskRecord } from './record.ts'
import type { Version } from './versions.ts'

const AUTOMATIC_FRACTION = 0.5

/** The state of a paused task before a merge. */
export interface PauseSnapshot {
  readonly version: Version
  readonly poisonRuns: readonly Run[]
}

/** A new value for the pause flag. It keeps the revision that it replaces, so a later call by a user still wins. */
export interface PauseCorrection {
  readonly replaces: Version
  readonly paused: boolean
  readonly hlc: number
}

export function automaticHlc(hlc: number): number {
  return Math.floor(hlc) + AUTOMATIC_FRACTION
}

export function isAutomatic(version: Version | undefined): boolean {
  return version !== undefined && version.hlc % 1 === AUTOMATIC_FRACTION
}

export function pauseSnapshotOf(record: TaskRecord): PauseSnapshot | undefined {
  const { paused, pausedVersion: version } = record
  if (!paused || version === undefined || isStrict(record.definition.policy)) return undefined
  return { version, poisonRuns: record.runs.filter(hasFailedAsPoison) }
}

/** Restores a user's pause that lost to a concurrent automatic pause, or ends a pause whose run was not poison. */
export function correctionAfterMerge(record: TaskRecord, before: PauseSnapshot): PauseCorrection | undefined {
  const replaces = record.pausedVersion
  if (replaces === undefined || replaces.rev !== before.version.rev || !isAutomatic(replaces))
    return undefined
  // The restored pause must also win against the automatic resume.
  if (!isAutomatic(before.version)) return { replaces, paused: true, hlc: Math.ceil(replaces.hlc + 1) }
  return before.poisonRuns.every(hasFailedAsPoison) ? undefined : automaticResume(record)
}

/** Ends an automatic pause, unless the record has another poison run. */
export function automaticResume(record: TaskRecord): PauseCorrection | undefined {
  const replaces = record.pausedVersion
  if (!record.paused || replaces === undefined || !isAutomatic(replaces)) return undefined
  return record.runs.some(hasFailedAsPoison) ? undefined : { replaces, paused: false, hlc: replaces.hlc + 1 }
}

function hasFailedAsPoison({ state, fence }: Run): boolean {
  return state === 'failed' && fence === CRASH_MARK.poison
}
