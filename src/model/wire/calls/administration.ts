/** The calls for backups, the audit log and shared settings. */

import {
  type AuditMatches,
  type AuditPage,
  isAuditChange,
  isAuditPosition,
  isAuditQuery,
  isStoredAuditEntry,
} from '../audit.ts'
import {
  BACKUP_STEPS,
  type BackupPage,
  type BackupSnapshotSet,
  type BackupStep,
  type NodeSnapshot,
} from '../backup.ts'
import { type EntryChange, isEntryName, SETTING_NAMES, type SettingName } from '../settings.ts'
import {
  answer,
  change,
  defineListCall,
  defineNodeCall,
  defineTaskQuery,
  type EmptyResponse,
} from './definition.ts'
import { check, isCount, isNumber, isString, listOf, optional } from './fields.ts'
import { PAGINATION_FIELDS } from './listings.ts'

const isSettingName = check<SettingName>(value => SETTING_NAMES.includes(value as SettingName))
const isBackupStep = check<BackupStep>(value => BACKUP_STEPS.includes(value as BackupStep))
const isEntryChange = check<EntryChange>(value => {
  const { entry, value: json, version } = (value ?? {}) as Partial<EntryChange>
  return isEntryName(entry) && json !== undefined && (version === null || isString(version))
})

export const ADMINISTRATION_CALLS = {
  // --- Backups (engine/requests/backup/backup-cut.ts). `backup` is the ID that `backup-open` returned.
  'backup-open': defineListCall({}, answer<BackupSnapshotSet>()),
  'backup-read': defineNodeCall(
    { backup: isString, node: isString, after: PAGINATION_FIELDS.after, piece: optional(isString) },
    answer<BackupPage>(),
  ),
  'backup-close': defineNodeCall({ backup: isString }, answer<EmptyResponse>()),
  /** Sent by the coordinating node to each live node. */
  'backup-step': defineNodeCall(
    { backup: isString, step: isBackupStep },
    answer<{ snapshot?: Omit<NodeSnapshot, 'node'> }>(),
  ),

  // --- The audit log (engine/requests/audit-log.ts).
  audit: defineNodeCall({ query: isAuditQuery }, answer<AuditPage>()),
  'audit-record': defineNodeCall({ changes: listOf(isAuditChange) }, answer<EmptyResponse>()),
  /** Reads only the receiving node's log. */
  'audit-read': defineNodeCall({ query: isAuditQuery }, answer<AuditMatches>()),
  /** Returns the positions for which the receiving node has no entry. */
  'audit-offer': defineNodeCall(
    { positions: listOf(isAuditPosition) },
    answer<{ missing: readonly string[] }>(),
  ),
  'audit-copy': defineNodeCall(
    { entries: listOf(isStoredAuditEntry), truncatedAt: isCount },
    answer<EmptyResponse>(),
  ),

  // --- Shared settings (settings.ts). `known` is the hash of the caller's copy. The response is null if that copy is
  // current.
  /** Reads a setting by the ID of its hidden task. */
  setting: defineTaskQuery({ known: optional(isString) }, answer<{ setting: string | null }>()),
  /**
   * Changes one entry, or merges the serialized setting `joins` into the owner's copy. Returns the entry's new version,
   * or null if it does not exist.
   */
  'change-setting': change(
    { change: optional(isEntryChange), joins: optional(isString) },
    answer<{ version: string | null }>(),
  ),
  /** Waits until the setting differs from `known`. */
  'watch-setting': defineNodeCall(
    { name: isSettingName, known: optional(isString), waitMs: isNumber },
    answer<{ setting: string | null }>(),
    { waits: 'up to waitMs' },
  ),
}
