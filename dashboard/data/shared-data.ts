/** The data that several views poll. Each hook loads independently, so a slow request delays only its own section. */

import type { QueueList } from '../../src/model/task/controls/queues.ts'
import type { RingView, StatusView } from '../../src/model/task/views.ts'
import { type LoadState, useLoaded, useMesh } from './mesh.ts'

export interface MeshStatus {
  readonly status: StatusView
  readonly ring: RingView | null
  /** The browser's time that corresponds to `status.now`. */
  readonly at: number
}

const STATUS_EVENTS: ReadonlySet<string> = new Set(['no-worker', 'member', 'refused', 'gap'])

export function useMeshStatus(): LoadState<MeshStatus> {
  const { calls } = useMesh()
  return useLoaded(
    'mesh',
    async signal => {
      const askedAt = Date.now()
      const status = await calls.status({ signal })
      // The node read its clock at some time during the request. A slow request must not look like clock skew.
      const at = Math.min(Math.max(askedAt, status.now), Date.now())
      const ring = status.mesh === null ? null : await calls.ring(undefined, { signal })
      return { status, ring, at }
    },
    5000,
    ({ type }) => STATUS_EVENTS.has(type),
  )
}

export function useQueues(): LoadState<QueueList> {
  const { calls } = useMesh()
  return useLoaded('queues', signal => calls.queues({ signal }), 3000)
}
