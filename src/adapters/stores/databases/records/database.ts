/** Builds a database backend from a RecordDriver (see driver.ts). */

import type { ConnectDatabase } from '../database-store.ts'
import type { RecordDriver } from './driver.ts'
import { inlineValue, RecordEntries } from './entries.ts'
import { recordInbox } from './inbox.ts'
import { RecordMessages } from './messages.ts'
import { RecordSlots } from './slots.ts'

export function recordDatabase(connect: () => Promise<RecordDriver>): ConnectDatabase {
  return async () => {
    const driver = await connect()
    const ask = driver.space?.bind(driver)
    return {
      slots: new RecordSlots(driver, {
        value: async (slot, key) => {
          const [stored] = await driver.get(slot, 'data', [key])
          return stored && (inlineValue(stored) ?? stored)
        },
        messages: (box, boxes) => RecordMessages.open(driver, box, boxes),
      }),
      inbox: recordInbox(driver),
      entries: holding => RecordEntries.open(driver, holding),
      space: ask && { full: 'no space left', ask },
      close: () => driver.close(),
    }
  }
}
