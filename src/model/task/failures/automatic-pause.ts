/**
 * Two consecutive poison runs pause a recurring task. The pause flag's timestamp stores this state. HLC timestamps are
 * integers, so a fraction means that the task's latest run was poison. Older releases store and compare such a
 * timestamp like any other. A user's pause or resume removes the fraction.
 */

import type { Update } from '../change.ts'
import type { TaskRecord } from '../record.ts'
import type { Version } from '../versions.ts'

const AUTOMATIC_FRACTION = 0.5

export function automaticHlc(hlc: number): number {
  return Math.floor(hlc) + AUTOMATIC_FRACTION
}

export function isAutomatic(version: Pick<Version, 'hlc'> | undefined): boolean {
  return version !== undefined && version.hlc % 1 === AUTOMATIC_FRACTION
}

export function wasLatestRunPoison({ pausedVersion }: TaskRecord): boolean {
  return isAutomatic(pausedVersion)
}

/** Inverts `wasLatestRunPoison`. The version grows as little as possible, so that a user's concurrent pause wins. */
export function toggleLatestRunPoison(record: TaskRecord, actor: number): Update<never> {
  const { rev, hlc } = record.pausedVersion ?? { rev: 1, hlc: 0 }
  record.pausedVersion = { rev, hlc: hlc + AUTOMATIC_FRACTION, actor }
  return { register: 'paused' }
}
