/** Starts alerting for an engine. The alert code is imported lazily, because clients do not need it. */

import type { Engine } from '../../engine/engine.ts'
import type { Clock } from '../../ports/clock.ts'

interface AlertsOptions {
  /** The shell commands that alerts may run. */
  readonly commands: boolean | readonly string[] | undefined
  readonly log: (line: string) => void
  /** When this copy of a database was first used. Undefined if the data is not a copy. */
  readonly copiedAt: number | undefined
  /** The directory in which the node records the address of its HTTP API. */
  readonly dataDir?: string | undefined
}

type AlertModules = [
  typeof import('./node-alerts.ts'),
  typeof import('./alert-delivery.ts'),
  typeof import('../system/api-files.ts'),
]

export function loadAlerts(): Promise<AlertModules> {
  return Promise.all([
    import('./node-alerts.ts'),
    import('./alert-delivery.ts'),
    import('../system/api-files.ts'),
  ])
}

export async function openAlerts(
  engine: Engine,
  clock: Clock,
  { commands = false, log, dataDir, copiedAt }: AlertsOptions,
): Promise<void> {
  const [{ watchAlerts }, { deliverAlert }, { findApi }] = await loadAlerts()
  watchAlerts(engine, {
    clock,
    deliver: (alert, message) => deliverAlert(alert, message, commands),
    log,
    copiedAt,
    ownUrl: async () => (dataDir === undefined ? undefined : (await findApi(dataDir))?.url),
  })
}
