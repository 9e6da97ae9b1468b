/** Connects the instances through mailboxes in their database. An instance's ID is its mailbox name and its address. */

import type { Network } from '../../ports/network.ts'
import type { Mailbox, MailboxInfo, MessageTable } from '../network/database/messages.ts'
import { DatabaseNetwork } from '../network/database/network.ts'
import { SystemRandom } from '../system/system-random.ts'
import type { SlotWatcher } from './slot-watcher.ts'

/** A message that stays unread for this long was sent to an instance that has stopped. */
const UNREAD_MS_MAX = 5 * 60_000

export function createInstanceNetwork(self: string, mailbox: Mailbox, slots: SlotWatcher): Network {
  const boxes = (): ReadonlyMap<string, MailboxInfo> =>
    new Map(slots.holders.map(name => [name, { name, isSilent: false }]))
  const clearTimer = setInterval(() => void mailbox.clear().catch(() => undefined), UNREAD_MS_MAX)
  const table: MessageTable = {
    box: self,
    // A scheduler's ID is published with its lease, and other instances are never dialled.
    open: async () => undefined,
    boxes: async () => boxes(),
    watch: watcher => slots.watch(() => watcher(boxes(), performance.now())),
    send: messages => mailbox.send(messages),
    receive: () => mailbox.receive(),
    clear: () => mailbox.clear(),
    close: () => {
      clearInterval(clearTimer)
      return mailbox.close()
    },
  }
  return new DatabaseNetwork(
    { table, random: new SystemRandom() },
    { self, address: self, acceptsUnlisted: true },
  )
}
