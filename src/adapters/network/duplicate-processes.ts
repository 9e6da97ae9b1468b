/**
 * Tells a restarted peer from a second process with the same node key, as on a cloned disk. Both open a new connection
 * while this node still has the old one, but only the clone leaves a process that answers on the old connection.
 *
 * Invariant: a connection whose peer answers is never replaced by a connection to another process.
 */

import type { Clock } from '../../ports/clock.ts'
import type { ConnectionHello, RejectionReason } from './admission-messages.ts'
import type { NetworkLimits } from './options.ts'
import type { PeerConnection } from './peer-connection.ts'

/** Resolves to the reason for rejecting a new connection that would replace `current`, or undefined to allow it. */
export async function checkUniqueProcess(
  current: PeerConnection | undefined,
  theirs: ConnectionHello | undefined,
  clock: Clock,
  { probeMs }: Pick<NetworkLimits, 'probeMs'>,
): Promise<RejectionReason | undefined> {
  if (current === undefined) return undefined
  if (theirs !== undefined && theirs.startId === current.theirs?.startId) return undefined
  if (!(await current.probe(probeMs))) return undefined
  // A recent connection may itself lead to the clone, which the membership protocol is about to stop.
  return clock.monotonic() - current.upAt < probeMs ? 'not ready' : 'node in use'
}
