/** Describes audit entries, and gaps in the audit log, for the CLI and the dashboard. */

import type { AuditEntry, AuditPage } from '../model/wire/audit.ts'

export function auditDetailText({ detail, unconfirmed }: AuditEntry): string {
  return [detail, unconfirmed && 'unconfirmed'].filter(Boolean).join(', ')
}

export function auditGapTexts(
  { unreachable, truncatedAt }: AuditPage,
  nodeText: (node: string) => string,
  timeText: (at: number) => string,
): string[] {
  const texts = unreachable.map(
    node => `Entries may be missing, because node ${nodeText(node)} is unreachable.`,
  )
  if (truncatedAt !== null)
    texts.push(
      `Some entries up to ${timeText(truncatedAt)} were deleted, because the audit log reached its size limit.`,
    )
  return texts
}
