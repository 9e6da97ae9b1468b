/**
 * Connects follow-up delivery (protocols/replication/follow-up-delivery.ts) to this node's outboxes and to task
 * creation.
 */

import { noticeTargetOf } from '../../../model/task/steps/notices.ts'
import type { FollowUp, FollowUpHost } from '../../../protocols/replication/replica-host.ts'
import type { FollowUps } from '../../requests/schedule/follow-ups.ts'
import type { CommitLog, LogPosition } from '../../runs/commit-log.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { OwnedTask } from '../../runs/ownership.ts'
import type { DeliveryReceipts } from '../../runs/strict/receipts.ts'
import type { TaskStore } from '../../store/task-store.ts'

export function followUpHost(
  store: TaskStore<LiveRun>,
  followUps: FollowUps,
  receipts: Pick<DeliveryReceipts, 'verify'>,
  committed: CommitLog['committed'],
  ownsTask: (task: OwnedTask) => boolean,
): FollowUpHost {
  /** The IDs of incoming follow-ups that are not committed yet. */
  const delivering = new Set<string>()
  return {
    outbox: range => followUpsOf([...store.outboxOf(range)], store, ownsTask),
    isPending: ({ source, id }) => {
      const record = store.outboxRecord(source, id)
      return record !== undefined && ownsTask({ range: source, definition: record.definition })
    },
    deliverFollowUp: ({ id, definition, source }, done) => {
      if (delivering.has(id)) return
      delivering.add(id)
      const accept = (): Promise<LogPosition | undefined> => followUps.acceptFollowUp(definition, source)
      const accepting =
        receipts.verify(definition, source)?.then(isCurrent => (isCurrent ? accept() : undefined)) ?? accept()
      store.mesh.afterRead(accepting, position => {
        if (position === undefined) return void delivering.delete(id)
        committed(position, error => {
          // If the commit failed, the sender gets no acknowledgement and retries.
          delivering.delete(id)
          if (error === undefined) done()
        })
      })
    },
    followUpDelivered: (source, id) => followUps.removeFromOutbox(source, id),
  }
}

/**
 * Converts one range's outbox records into follow-up tasks for delivery. A notice to a task, such as a cancellation, is
 * held back while that task is itself still in the outbox. Otherwise the notice could arrive first and find nothing to
 * cancel.
 */
export function followUpsOf(
  all: readonly LiveRecord[],
  store: Pick<TaskStore<LiveRun>, 'rangeOf' | 'outboxRecord'>,
  ownsTask: (task: OwnedTask) => boolean,
): FollowUp[] {
  // Deliver at-most-once and exactly-once follow-ups only if Raft has confirmed this node as the range's owner. Any
  // other node could resend one that was delivered long ago (engine/runs/strict/receipts.ts).
  const records = all.filter(({ range, definition }) => ownsTask({ range, definition }))
  const precedesTarget = ({ range, id, definition }: LiveRecord): boolean =>
    definition.kind === 'notice' && store.outboxRecord(range, noticeTargetOf(id)) !== undefined
  return records.filter(record => !precedesTarget(record)).map(record => followUpOf(record, store))
}

function followUpOf(
  { id, range, definition: { source, start, end } }: LiveRecord,
  store: Pick<TaskStore<LiveRun>, 'rangeOf'>,
): FollowUp {
  return { source: range, range: store.rangeOf(id), id, definition: source.slice(start, end) }
}
