/**
 * One node's part in a consistent mesh-wide backup (backup-cut.ts). The node pauses (holds) the delivery of tasks to
 * other ranges, takes a snapshot, and serves pages of that snapshot.
 */

import { waitUntil } from '../../../lib/time/try-again.ts'
import { stagedItems } from '../../../model/task/staged.ts'
import { isScheduleNotice, scheduledTaskOf } from '../../../model/task/steps/schedule-notice.ts'
import {
  type BackupPage,
  type BackupReadRequest,
  type BackupStep,
  type NodeSnapshot,
  RETAINED_TASKS_BACKUP,
} from '../../../model/wire/backup.ts'
import type { MeshCalls } from '../../../model/wire/calls/mesh-calls.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'
import type { Events } from '../../events/events.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { Ownership } from '../../runs/ownership.ts'
import { type Snapshot, snapshotLostError } from '../../store/snapshots.ts'
import { type PageParts, readBackupPage } from './backup-pages.ts'
import { readRetainedTasks } from './retained-tasks.ts'

export interface BackupParts extends PageParts {
  readonly clock: Clock
  readonly events: Events
  readonly ownership: () => Ownership
  /** Returns undefined on a standalone node, which has no outboxes. */
  readonly mesh: () => MeshCalls | undefined
  readonly requestTurnEnd: () => void
}

interface DeliveryPause {
  readonly backup: string
  readonly ranges: readonly number[]
  /** The outbox entries that existed before deliveries were paused and are not acknowledged yet. */
  inFlight: readonly LiveRecord[]
  /** Strict changes of an earlier owner that are not applied here yet. That owner may have delivered their follow-ups. */
  readonly intents: readonly LiveRecord[]
  hasOwnershipChanged: boolean
  /** The timer that resumes deliveries if the backup never does. */
  readonly lapse: Timer
  readonly end: () => void
}

interface OpenSnapshot {
  readonly snapshot: Snapshot<LiveRun>
  readonly ranges: readonly number[]
  expiry: Timer
}

/** How long deliveries in flight are waited for, ms. */
export const DRAIN_MS = 4000
/** Paused deliveries resume after this long, in case the node that coordinates the backup has died. */
const DELIVERY_PAUSE_MS_MAX = 10_000
/** A snapshot that is not read for this long is discarded, ms. */
const SNAPSHOT_IDLE_TIMEOUT_MS = 600_000
/** The maximum number of open snapshots. A further snapshot replaces the least recently read one. */
const SNAPSHOTS_MAX = 4

export class BackupParticipant {
  readonly #parts: BackupParts
  /** By backup id, least recently read first. */
  readonly #snapshots = new Map<string, OpenSnapshot>()
  #deliveryPause: DeliveryPause | undefined

  constructor(parts: BackupParts) {
    this.#parts = parts
    parts.events.subscribe({
      read: ({ type }) => {
        if (type === 'ownership' && this.#deliveryPause !== undefined)
          this.#deliveryPause.hasOwnershipChanged = true
      },
    })
  }

  async step(backup: string, step: BackupStep): Promise<CallResponses['backup-step']> {
    if (step === 'snapshot') return { snapshot: this.#takeSnapshot(backup) }
    if (step === 'hold') await this.#pauseDeliveries(backup)
    else if (step === 'release') this.#requireActivePause(backup).end()
    else this.#discard(backup)
    return {}
  }

  async read(backup: string, read: BackupReadRequest): Promise<BackupPage> {
    if (backup === RETAINED_TASKS_BACKUP)
      return readRetainedTasks(this.#parts.store, this.#parts.mesh()?.mismatchedRanges ?? [], read)
    const open = this.#snapshots.get(backup)
    if (open === undefined) throw snapshotLostError('it expired, or its node restarted')
    open.expiry.cancel()
    open.expiry = this.#startExpiryTimer(backup)
    this.#snapshots.delete(backup)
    this.#snapshots.set(backup, open)
    return readBackupPage(this.#parts, open.snapshot, open.ranges, read)
  }

  async #pauseDeliveries(backup: string): Promise<void> {
    if (this.#deliveryPause !== undefined) throw snapshotLostError('another backup is starting')
    const { store, clock, ownership, mesh, requestTurnEnd } = this.#parts
    const ranges = [...Array(store.identity.meta.ranges).keys()].filter(range => ownership().owns(range))
    const inFlight = ranges.flatMap(range => [...store.outboxOf(range)])
    const resume = mesh()?.holdDeliveries(new Set(inFlight.map(({ id }) => id)))
    const end = (): void => {
      this.#deliveryPause = undefined
      lapse.cancel()
      resume?.()
      requestTurnEnd()
    }
    const lapse = clock.setTimer(DELIVERY_PAUSE_MS_MAX, end)
    const intents = ownership().isShared ? ranges.flatMap(range => this.#inheritedIntents(range)) : []
    const hold: DeliveryPause = { backup, ranges, inFlight, intents, hasOwnershipChanged: false, lapse, end }
    this.#deliveryPause = hold
    const isDrained = (): boolean => {
      hold.inFlight = hold.inFlight.filter(entry => this.#isStored(entry))
      const isSettled = hold.inFlight.length === 0 && !intents.some(intent => this.#isStored(intent))
      return isSettled || hold.hasOwnershipChanged || this.#deliveryPause !== hold
    }
    await waitUntil(clock, isDrained, { pauseMs: 5, forMs: DRAIN_MS })
  }

  #takeSnapshot(backup: string): Omit<NodeSnapshot, 'node'> {
    const { store, clock, mesh } = this.#parts
    const { ranges, inFlight, intents } = this.#requireActivePause(backup)
    if (!intents.every(intent => this.#isStored(intent)))
      throw snapshotLostError('at-most-once or exactly-once tasks are moving to another node')
    // Fail if an outbox entry was delivered after the wait ended. Its destination may have taken a snapshot before the
    // entry arrived, so neither snapshot would contain it.
    if (!inFlight.every(entry => this.#isStored(entry)))
      throw snapshotLostError('a newly scheduled task was still in transit between nodes')
    if (this.#snapshots.has(backup)) throw snapshotLostError('the same snapshot was requested twice')
    const [oldest] = this.#snapshots.keys()
    if (oldest !== undefined && this.#snapshots.size >= SNAPSHOTS_MAX) this.#discard(oldest)
    this.#snapshots.set(backup, {
      snapshot: store.snapshots.take(ranges),
      ranges,
      expiry: this.#startExpiryTimer(backup),
    })
    return {
      ranges,
      at: clock.now(),
      ...(ranges.some(range => mesh()?.missingData.lacksCurrentCopy(range)) && { isUnsure: true }),
      inDoubt: [
        ...new Set(
          inFlight.map(
            ({ definition }) =>
              (isScheduleNotice(definition) ? scheduledTaskOf(definition) : definition).name,
          ),
        ),
        ...(intents.length > 0 ? ['strict tasks'] : []),
      ],
    }
  }

  #inheritedIntents(range: number): LiveRecord[] {
    const { store } = this.#parts
    if (store.mesh.drafts.in(range) !== undefined) return []
    const staged = [...store.rangeRecords(range)].filter(({ definition }) => definition.kind === 'staged')
    return stagedItems(staged, 'intent').flatMap(({ parts }) => parts)
  }

  #requireActivePause(backup: string): DeliveryPause {
    const hold = this.#deliveryPause
    if (hold?.backup !== backup) throw snapshotLostError('the nodes took too long to coordinate')
    if (hold.hasOwnershipChanged) throw snapshotLostError('tasks are moving to another node')
    return hold
  }

  #isStored({ range, id }: LiveRecord): boolean {
    return this.#parts.store.stored(range, id)?.gone === false
  }

  #startExpiryTimer(backup: string): Timer {
    return this.#parts.clock.setTimer(SNAPSHOT_IDLE_TIMEOUT_MS, () => this.#discard(backup))
  }

  #discard(backup: string): void {
    if (this.#deliveryPause?.backup === backup) this.#deliveryPause.end()
    const open = this.#snapshots.get(backup)
    open?.expiry.cancel()
    open?.snapshot.close()
    this.#snapshots.delete(backup)
  }

  stop(): void {
    this.#deliveryPause?.lapse.cancel()
    this.#deliveryPause = undefined
    for (const backup of this.#snapshots.keys()) this.#discard(backup)
  }
}
