/**
 * Removes a member permanently, at its own request (leave) or at an operator's (forget). The removal marker is synced
 * before it is sent. A leaving member waits until a peer has the marker, because its own disk is about to disappear.
 */

import { CarillonError } from '../../errors.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Gossip } from './gossip.ts'
import type { Members } from './members.ts'
import type { MemberRecord, StoreId } from './view.ts'

/** How long `leave` waits for a peer to confirm the removal marker. */
const LEAVE_MS_MAX = 5000
/** Number of peers that are sent the removal marker in each attempt. */
const LEAVE_FANOUT = 3
/** How long `forget` waits for confirmations. */
const FORGET_MS_MAX = 1000
const FORGET_RETRY_MS = 100

export interface RemovalContext {
  readonly clock: Clock
  readonly members: Members
  readonly gossip: Gossip
  readonly retryMs: number
  isRunning(): boolean
}

/**
 * Resolves when a peer confirms the removal marker. Also resolves if no member is connected or `LEAVE_MS_MAX` passes,
 * in which case the marker may exist only locally.
 */
export async function leaveMesh(self: StoreId, context: RemovalContext): Promise<void> {
  const { clock, members, gossip } = context
  await new Promise<void>(resolve => {
    members.remove(self, resolve)
  })
  const announceOrFinish = (): boolean => {
    const peers =
      context.isRunning() && gossip.leaveConfirmedBy.size === 0 ? gossip.samplePeers(LEAVE_FANOUT) : []
    for (const { node } of peers) gossip.send(node, { type: 'state', want: true, records: [], marks: [self] })
    return peers.length === 0
  }
  await waitUntil(clock, announceOrFinish, { pauseMs: context.retryMs, forMs: LEAVE_MS_MAX })
}

/** Resolves when the removal marker is synced locally, and the live peers have confirmed it or `FORGET_MS_MAX` has passed. */
export async function forgetStore(store: StoreId, context: RemovalContext): Promise<void> {
  const { members } = context
  if (members.roster.isRemoved(store)) return
  const record = members.roster.get(store)
  if (record === undefined)
    throw new CarillonError('NOT_FOUND', `No node in the mesh has a data store with the id ${store}.`)
  if (record.state === 'live') {
    throw new CarillonError(
      'CONFLICT',
      `Cannot forget node ${record.node}, because it is live. Use \`carillon drain\` to remove a live node.`,
    )
  }
  await new Promise<void>(resolve => {
    members.remove(store, resolve)
  })
  await announceRemoval(record, context)
}

/**
 * Sends a removal marker to all live peers, and waits for their confirmations. An operator may stop any node next. The
 * marker must not disappear with that node, and the node needs the new roster to decide whether to hand over its vote.
 */
async function announceRemoval(record: MemberRecord, context: RemovalContext): Promise<void> {
  const { clock, gossip } = context
  const unconfirmed = new Set(gossip.livePeers().map(({ node }) => node))
  const onMarkers = (node: string, marks: readonly StoreId[]): void => {
    if (marks.includes(record.store)) unconfirmed.delete(node)
  }
  const announceOrFinish = (): boolean => {
    if (!context.isRunning()) return true
    // A peer responds to the record of a removed member with that member's marker.
    for (const node of unconfirmed)
      gossip.send(node, { type: 'state', want: false, records: [record], marks: [record.store] })
    return unconfirmed.size === 0
  }
  gossip.markerListeners.add(onMarkers)
  await waitUntil(clock, announceOrFinish, { pauseMs: FORGET_RETRY_MS, forMs: FORGET_MS_MAX })
  gossip.markerListeners.delete(onMarkers)
}
