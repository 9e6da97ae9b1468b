/**
 * Makes the process exit with a failure after its node or client has failed. A worker process would otherwise exit with
 * code 0, and a supervisor that restarts only failed processes would leave it stopped.
 */

import type { BaseClient } from './base-client.ts'

/** The storage locations of the failed nodes that the application has not replaced. */
const failedLocations = new Set<string | undefined>()

/** Call this when a node or client has started. It counts as the replacement of a failed one with the same `location`. */
export function setExitCodeOnFailure(client: BaseClient, location: string | undefined): void {
  if (failedLocations.delete(location) && failedLocations.size === 0 && process.exitCode === 1)
    process.exitCode = 0
  client.ended.catch(() => {
    const hasOwnCode = Number(process.exitCode ?? 0) !== 0 && failedLocations.size === 0
    if (client.isClosedObserved || hasOwnCode) return
    failedLocations.add(location)
    process.exitCode ||= 1
  })
}
