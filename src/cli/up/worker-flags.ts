/** The flags of `carillon up --worker`. */

import { usageError } from '../arguments.ts'
import type { Flag, Flags } from '../flags.ts'

/** A worker rejects the other flags of `carillon up`, so a new node option is never silently ignored. */
const WORKER_FLAGS: readonly Flag[] = [
  ...(['--worker', '--join', '--mesh', '--data', '--node-name', '--label'] as const),
  ...(['--handlers', '--commands', '--crontab', '--crontab-here', '--tz', '--form'] as const),
  ...(['--concurrency', '--limit', '--profile', '--grace', '--for'] as const),
  ...(['--quiet', '--log-format', '--json'] as const),
]

/**
 * Throws a usage error unless the flags describe a worker that can reach a mesh and has something to run. `ignored`
 * lists the flags that are not meant for `carillon up`.
 */
export function checkWorkerFlags(flags: Flags, ignored: readonly Flag[] = []): void {
  const nodeFlag = [...flags.given.keys()].find(
    flag => !WORKER_FLAGS.includes(flag) && !ignored.includes(flag),
  )
  if (nodeFlag !== undefined)
    throw usageError(
      `${nodeFlag} cannot be combined with --worker, because a worker stores no tasks and opens no port. Remove ${nodeFlag}, or remove --worker to start a node.`,
    )
  if (!flags.has('--join'))
    throw usageError(
      "--worker requires --join. Pass a token from `carillon token`, or pass a node's address and set CARILLON_SECRET.",
    )
  if (!flags.has('--handlers') && !flags.has('--commands') && !flags.has('--crontab'))
    throw usageError('The worker has nothing to run. Pass --handlers, --commands or --crontab.')
}
