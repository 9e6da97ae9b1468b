/** Recognises a database whose running nodes cannot serve a client. */

import { CarillonError } from '../../errors.ts'
import { hasHolderExited, type KnownSlot, unsupportedHolderError } from '../stores/databases/slots.ts'
import { holderText } from '../system/process-identity.ts'

/** Returns an error if nodes are running and none of them has an instance's mailbox. */
export function unusableNodesError(database: string, slots: readonly KnownSlot[]): CarillonError | undefined {
  const live = slots.flatMap(({ held }) => (held?.isOver === false ? held : []))
  if (live.some(({ holder }) => holder.instance !== undefined)) return undefined
  const node = live.find(held => !hasHolderExited(held))
  if (node === undefined) return undefined
  const inUse = `${database} is in use by ${holderText(node.holder)}`
  return node.addresses === undefined
    ? new CarillonError(
        'CONFLICT',
        `${inUse}, a standalone node, which accepts no clients. Start that node with listen: 'database'.`,
      )
    : unsupportedHolderError(database, node)
}
