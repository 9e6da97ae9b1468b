/** Tells whether any of this member's ranges still waits for a new replica. Members use this to join and drain one at a time. */

import type { ReplicaSetState } from '../../../protocols/membership/admission-order.ts'
import type { RangeReplica } from '../../../protocols/replication/range/range-replica.ts'

export function replicaSetStateOf(replicas: readonly RangeReplica[]): ReplicaSetState {
  if (replicas.some(awaitsNewReplica)) return 'copying'
  return replicas.some(({ hasData }) => hasData) ? 'settled' : 'empty'
}

/** A peer's readiness does not tell. A member with all the data is not ready either while it stops or has a wrong clock. */
function awaitsNewReplica({ role, ready, hasData, others, peers }: RangeReplica): boolean {
  if (!ready && (role === 'replica' || role === 'activating')) return true
  return hasData && others.some(store => peers.get(store)?.isNew === true)
}
