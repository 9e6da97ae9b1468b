/**
 * Mutes the alerts that a copy of a database has inherited, because they address the original's operators. Setting an
 * alert again on the copy turns it on. The copy may be the restored production database, so each alert's destination
 * receives one message that says so.
 */

import type { AlertsParts } from '../../engine/alerts/notifier.ts'
import { isCarillonError } from '../../errors.ts'
import type { Alert } from '../../model/task/monitoring/alert.ts'
import { entriesOf, readSetting } from '../../model/wire/settings.ts'

type Parts = Pick<AlertsParts, 'read' | 'change' | 'deliver'>

/** `copiedAt` is when the copy was first used, in epoch milliseconds. A muted alert's messages go to the log. */
export function muteCopiedAlerts(
  parts: Parts,
  copiedAt: number,
  log: (line: string) => void,
): Pick<Parts, 'read' | 'deliver'> {
  let muted: readonly string[] = []
  /** The alerts whose destination has been notified, or is being notified. */
  const notified = new Set<string>()
  const notify = (name: string, alert: Alert): void => {
    notified.add(name)
    notifyOnce(parts, name, alert, copiedAt).catch((error: unknown) => {
      // The next read of the alerts tries again, unless this node can never send the message.
      if ((error as { readonly retryable?: boolean }).retryable !== false) notified.delete(name)
    })
  }
  return {
    read: async name => {
      const response = await parts.read(name)
      if (name !== 'alerts') return response
      const copied = [...readSetting(response.setting ?? '[]')].filter(
        ([, { at, value }]) => value !== undefined && at < copiedAt,
      )
      for (const [alert, { value }] of copied) {
        if (!muted.includes(alert)) log(mutedText(alert))
        if (!notified.has(alert)) notify(alert, value as Alert)
      }
      muted = copied.map(([alert]) => alert)
      return response
    },
    deliver: async (alert, message) => {
      if (muted.includes(message.alert)) log(`${mutedText(message.alert)} Unsent message: ${message.text}`)
      else await parts.deliver(alert, message)
    },
  }
}

/** Records the notice only after its delivery. Two nodes may then both send it, but a crash cannot lose it. */
async function notifyOnce(
  { read, change, deliver }: Parts,
  name: string,
  alert: Alert,
  copiedAt: number,
): Promise<void> {
  // An alert's name has no space, so this entry is never an alert's queue.
  const entry = `${name} muted`
  const known = entriesOf(readSetting((await read('alerts-told')).setting ?? '[]')).get(entry)
  if (known?.value === copiedAt) return
  await deliver(alert, { alert: name, kind: 'outage', subject: '', text: mutedText(name), at: copiedAt })
  await change('alerts-told', { entry, value: copiedAt, version: known?.version ?? null }).catch(
    (error: unknown) => {
      if (!isCarillonError(error, 'CONFLICT')) throw error
    },
  )
}

function mutedText(alert: string): string {
  return `The alert "${alert}" is muted, because this database is a restored copy. To send the alert from the copy, set the alert again.`
}
