/** Checks the caller's role before a command makes several changes, so that a missing right cannot stop the command halfway. */

import { hasRole, type Role } from '../api/contracts/access.ts'
import { CarillonError, isCarillonError } from '../errors.ts'
import { IMPORT_ROLE } from '../http/contract.ts'
import { isExported } from '../model/task/options/export.ts'
import type { RemoteNode } from './remote.ts'

/** Rejects with FORBIDDEN. A client that joined the mesh has every right. */
export async function requireRole(node: RemoteNode, role: Role, action: string, advice = ''): Promise<void> {
  const caller = await node.caller?.().catch((error: unknown) => {
    // A node that is too old to report the caller's role has no roles at all, so everything is allowed.
    if (isCarillonError(error, 'NOT_FOUND')) return undefined
    throw error
  })
  if (caller === undefined || hasRole(caller.role, role)) return
  throw new CarillonError(
    'FORBIDDEN',
    `Nothing was changed: ${action} needs the role ${role}, but the key ${caller.name} has the role ${caller.role}${advice}.`,
  )
}

/**
 * Rejects if the list contains paused or exported tasks and the caller's role may not import them. Call this before
 * sending the first batch.
 */
export async function requireImportRole(node: RemoteNode, tasks: readonly object[]): Promise<void> {
  if (tasks.some(isExported)) await requireRole(node, IMPORT_ROLE, 'importing paused or exported tasks')
}
