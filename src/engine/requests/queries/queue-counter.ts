/** Collects this node's figures for `queues()` and the metrics, without reading the store. */

import { NO_TASKS, type NodeQueues, type QueueFigures } from '../../../model/task/controls/queues.ts'
import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import { NEVER } from '../../../model/task/record.ts'
import { isBulkHandler } from '../../../model/task/record-kind.ts'
import type { EngineContext } from '../../runs/context.ts'
import { ownedRangesOf } from '../../runs/ownership.ts'
import { INTERNAL_DEAD_LETTERS } from '../../store/counts/group.ts'
import type { QueueParts } from '../forecast/local-queues.ts'
import type { InboxReader } from '../inbox/reader.ts'

interface QueueCounterParts extends Pick<EngineContext, 'store' | 'clock' | 'events' | 'ownership'> {
  readonly queues: QueueParts
  readonly inbox: Pick<InboxReader, 'isBehind' | 'waitToCount'> | undefined
}

export class QueueCounter {
  readonly #parts: QueueCounterParts

  constructor(parts: QueueCounterParts) {
    this.#parts = parts
  }

  /** Returns the figures of the ranges that this node owns. */
  owned(): NodeQueues {
    const { store, ownership } = this.#parts
    return this.#count(ownedRangesOf(ownership(), store.identity.meta.ranges))
  }

  /** Answers a `queue-counts` call. A replica can count in place of an unreachable owner. A standalone node ignores `ranges`. */
  async of(ranges: ReadonlySet<number>): Promise<NodeQueues> {
    const { store, ownership, inbox } = this.#parts
    const includesInbox = inbox === undefined || (await inbox.waitToCount())
    const { isShared } = ownership()
    if (isShared) await store.mesh.applyDeferredIn(ranges)
    const counts = this.#count(isShared ? ranges : undefined)
    return includesInbox ? counts : { ...counts, isLoading: true }
  }

  /** Called at startup, and whenever the engine's timers wake. */
  sampleRates(): void {
    const { clock, events } = this.#parts
    const now = clock.monotonic()
    if (events.queueRates.isSampleDue(now)) events.queueRates.sample(now, this.#lengths())
  }

  get #isLoading(): boolean {
    return this.#parts.queues.recordCache.loadedUntil < this.#parts.clock.now()
  }

  #lengths(): ReadonlyMap<string, number> | undefined {
    return this.#isLoading ? undefined : this.#parts.queues.dispatcher.queues.ownWaitingByHandler()
  }

  #count(ranges: ReadonlySet<number> | undefined): NodeQueues {
    const { store, clock, events, ownership, queues } = this.#parts
    const now = clock.now()
    const countsByName = store.counts.byHandler(now, ranges)
    const rates = events.queueRates.perSecond(clock.monotonic(), this.#lengths())
    const backlogSince = this.#backlogSince()
    const figuresOf = (name: string): QueueFigures => {
      const {
        queuedSince = NEVER,
        furtherQueued = 0,
        furtherRunning = 0,
        ...tasks
      } = countsByName.get(name) ?? {}
      const counts = { ...NO_TASKS, ...tasks }
      counts.queued += furtherQueued
      counts.running += furtherRunning
      const since = Math.min(queuedSince, backlogSince.get(name) ?? NEVER, now)
      return {
        name,
        ...counts,
        ...(furtherQueued + furtherRunning > 0 && { extraRuns: furtherQueued + furtherRunning }),
        oldestQueuedMs: counts.queued === 0 ? null : Math.round(now - since),
        inPerSecond: rates.get(name)?.arrived ?? 0,
        outPerSecond: rates.get(name)?.left ?? 0,
      }
    }
    const handlers = queues.dispatcher.workers.handlerNames().map(handlerOf)
    return {
      queues: [...new Set([...countsByName.keys(), ...rates.keys(), ...handlers])]
        .filter(name => name !== INTERNAL_DEAD_LETTERS.name && !isBulkHandler(name))
        .map(figuresOf),
      internalDead: countsByName.get(INTERNAL_DEAD_LETTERS.name)?.dead ?? 0,
      isLoading:
        this.#isLoading ||
        this.#parts.inbox?.isBehind === true ||
        store.counts.overdue.isAheadOf(now) ||
        [...(ranges ?? [])].some(range => !ownership().owns(range)),
    }
  }

  /** Returns when each handler's oldest task in a lane or a FIFO sequence was queued. Its record may not be in memory. */
  #backlogSince(): Map<string, number> {
    const { dispatcher, recordCache } = this.#parts.queues
    const since = new Map<string, number>()
    const observe = (queue: string, at: number): void => {
      const name = handlerOf(queue)
      if (at < (since.get(name) ?? NEVER)) since.set(name, at)
    }
    for (const queue of dispatcher.queues.waitingRuns().keys()) {
      for (const { list } of recordCache.backlog.lanesOf(queue))
        if (list.size > 0) observe(queue, list.queuedSince)
      for (const { queuedSince } of recordCache.backlog.overflowsOf(queue)) observe(queue, queuedSince)
    }
    for (const [queue, at] of recordCache.orderedTasks.queuedTimes()) observe(queue, at)
    return since
  }
}
