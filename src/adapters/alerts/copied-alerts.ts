/**
 * Mutes the alerts that a copy of a database has inherited, because they address the original's operators. Setting an
 * alert again on the copy turns it on.
 */

import type { AlertsParts } from '../../engine/alerts/notifier.ts'
import { readSetting } from '../../model/wire/settings.ts'

type Parts = Pick<AlertsParts, 'read' | 'deliver'>

/** `copiedAt` is when the copy was first used, in epoch milliseconds. A muted alert's messages go to the log. */
export function muteCopiedAlerts(
  { read, deliver }: Parts,
  copiedAt: number,
  log: (line: string) => void,
): Parts {
  let muted: readonly string[] = []
  return {
    read: async name => {
      const response = await read(name)
      if (name !== 'alerts') return response
      const copied = [...readSetting(response.setting ?? '[]')]
        .filter(([, { at, value }]) => value !== undefined && at < copiedAt)
        .map(([alert]) => alert)
      for (const alert of copied) if (!muted.includes(alert)) log(mutedText(alert))
      muted = copied
      return response
    },
    deliver: async (alert, message) => {
      if (muted.includes(message.alert)) log(`${mutedText(message.alert)} Unsent message: ${message.text}`)
      else await deliver(alert, message)
    },
  }
}

function mutedText(alert: string): string {
  return `The alert "${alert}" is muted, because this database is a restored copy. To send the alert from the copy, set the alert again.`
}
