/** Tells whether any of this member's ranges still waits for a new replica. Joins and drains use this to take turns. */

import type { ReplicaSetState } from '../../../protocols/membership/admission-order.ts'
import type { RangeReplica } from '../../../protocols/replication/range/range-replica.ts'

/** `leaving` lists the members that have announced a drain. */
export function replicaSetStateOf(
  replicas: readonly RangeReplica[],
  leaving: readonly string[],
): ReplicaSetState {
  if (replicas.some(replica => awaitsNewReplica(replica, leaving))) return 'copying'
  return replicas.some(({ hasData }) => hasData) ? 'settled' : 'empty'
}

function awaitsNewReplica(replica: RangeReplica, leaving: readonly string[]): boolean {
  const { role, ready, hasData, others, peers } = replica
  if (!ready && (role === 'replica' || role === 'activating')) return true
  // A draining member always reports that it is not ready, so only its version vector shows that it lacks the data.
  const isNew = (store: string): boolean =>
    leaving.includes(store) ? peers.get(store)?.confirmed?.isEmpty === true : !replica.isReadyAt(store)
  return hasData && others.some(isNew)
}
