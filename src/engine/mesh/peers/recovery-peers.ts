/** Provides the state of other members to crash recovery (engine/runs/crashes/crash-recovery.ts). */

import { START_PREFIX_BYTES } from '../../../model/task/versions.ts'
import type { MeshCalls } from '../../../model/wire/calls/mesh-calls.ts'
import type { Membership } from '../../../protocols/membership/membership.ts'
import type { RecoveryPeers } from '../../runs/crashes/crash-recovery.ts'

interface RecoveryPeersParts extends Pick<MeshCalls, 'others'> {
  readonly membership: Pick<Membership, 'view' | 'hasCrashed'>
}

const RESPONSE_TIMEOUT_MS = 1000

export function recoveryPeers(parts: RecoveryPeersParts): RecoveryPeers {
  const { membership, others } = parts
  return {
    startIdOf: node => {
      // A node that has replaced its data is listed twice.
      const members = membership.view.stores.filter(each => each.node === node)
      return (members.find(({ state }) => state === 'live') ?? members[0])?.startId
    },
    hasEnded: startId => {
      const prefix = startId.slice(0, 2 * START_PREFIX_BYTES)
      const member = membership.view.stores.find(each => each.startId.startsWith(prefix))
      return member === undefined || membership.hasCrashed(member.store)
    },
    hasQuarantineConflict: async (isRemote, isolationMs) => {
      // Members that do not respond are ignored, because one broken link must not prevent every isolation.
      const { responses } = await others.askAll(
        others.live,
        { method: 'quarantine', isRemote, isolationMs },
        RESPONSE_TIMEOUT_MS,
      )
      return [...responses.values()].some(({ hasConflict }) => hasConflict)
    },
  }
}
