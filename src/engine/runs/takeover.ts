/**
 * Takeover: what changes for the records of a range when this node acquires or releases it, and when a change of another node
 * comes in. A node that is alone owns everything, and none of this happens.
 *
 * - Acquired: every record in memory is adopted as after a start. An attempt that another node began, and may still have, is
 *   watched until its end comes or its node has gone.
 * - Released: what waits to be handed out is taken back, and what is not in the journal yet is written, so that the next owner
 *   knows what was begun. What runs goes on, and this node writes its end (docs/internals/replication.md, rules 4 and 15).
 * - A change comes in: attempts of what has ended elsewhere are aborted; the rest is settled as always.
 * - The engine before this one has closed in order, in this place, and left attempts with the workers of other nodes (docs/internals/failover.md, K5 to K7): they go
 *   on here once these have said that they have them. So do attempts that clients have, however their engine has ended, and those of which it had
 *   not written the start (engine/dispatch/roll-call.ts).
 */

import { isStrict } from '../../model/task/policy.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { returnUnstarted } from '../../model/task/transitions.ts'
import { fenceText, START_PREFIX_BYTES } from '../../model/task/versions.ts'
import { attemptName } from '../../model/wire/worker-protocol.ts'
import type { Dispatcher, RunDispatcher } from '../dispatch/dispatcher.ts'
import type { DueRun } from '../dispatch/due-run.ts'
import { LEFT_MS, type RollCall } from '../dispatch/roll-call.ts'
import type { Applied } from '../store/fold.ts'
import type { EngineContext } from './context.ts'
import type { Lifecycle } from './lifecycle.ts'
import { goOnRunning, type LiveRecord, type LiveRun } from './live-run.ts'
import { type RecordCache, startOf } from './record-cache.ts'
import type { PossibleStarts } from './recovery.ts'
import type { AttemptHandover } from './strict/attempt-handover.ts'

export interface TakeoverParts extends EngineContext {
  readonly lifecycle: Lifecycle
  readonly dispatcher: RunDispatcher<LiveRun> & Pick<Dispatcher<LiveRun>, 'resume'>
  readonly rollCall: Pick<RollCall<DueRun>, 'isEmpty' | 'take' | 'awaits' | 'doubt'>
  /** Runs of this node's tasks that are with a worker. */
  readonly running: () => LiveRun[]
  readonly recordCache: RecordCache
  readonly possibleStarts: PossibleStarts
  /** Undefined on a standalone node. */
  readonly handover: () => Pick<AttemptHandover, 'changed' | 'isAlive'> | undefined
  /** A run has ended at another node: who waits for it here is told. */
  readonly endedElsewhere: (record: LiveRecord, run: LiveRun) => void
  /** The same, and its end is no longer kept where this was heard from. */
  readonly forgotten: (record: LiveRecord, run?: LiveRun) => void
}

const NO_RANGES: readonly number[] = []

export class Takeover {
  readonly #parts: TakeoverParts
  /** Records that others have changed in this turn; true: the owner has to write the record's times. */
  #changed = new Map<LiveRecord, boolean>()
  /** Attempts that continue here although another node has recorded them as lost or failed. The replicas have to learn that they run. */
  readonly #continued: LiveRun[] = []
  /** Attempts of others that may still run. */
  readonly #elsewhere = new Set<LiveRun>()
  /** Runs that may have begun at a client, though no change says so. */
  readonly #unsure = new Set<LiveRun>()
  #leftUntil = Number.NEGATIVE_INFINITY
  /** By range: a record that should have been started, by whom this node holds for the owner. */
  readonly #overdue = new Map<number, LiveRecord>()

  constructor(parts: TakeoverParts) {
    this.#parts = parts
  }

  /** Attempts of others that are watched. */
  get watched(): number {
    return this.#elsewhere.size + this.#unsure.size
  }

  /** The engine before this one has ended in order: what runs by the journal was left with others. */
  awaitLeft(): void {
    this.#leftUntil = this.#parts.clock.monotonic() + LEFT_MS
  }

  /** This engine is about to end: what it has under way is no longer looked after, and not begun again. */
  leave(): void {
    this.#leftUntil = Number.POSITIVE_INFINITY
    this.#parts.lifecycle.writer.writeRunning(this.#parts.running())
  }

  /** An engine may have gone, and clients have its attempts. */
  viewChanged(): void {
    this.#parts.rollCall.doubt()
  }

  nameOf(run: LiveRun, attempt = run.attempt): string {
    const { id, life, definition } = run.record
    const former = definition.extras?.cleansUp
    const fence = run.isFenced ? fenceText(run.fence, this.#parts.store.identity.meta.boot) : undefined
    const [taskId, scheduledAt] = [former?.task ?? id, former?.instant ?? run.instant]
    return attemptName(
      { taskId, life: former?.life ?? life, scheduledAt, attempt, fence },
      former !== undefined,
    )
  }

  /** True if the attempt of that number goes on here now, or a client may still say that it has it. */
  #wasLeft(run: LiveRun, attempt: number): boolean {
    const { rollCall, dispatcher, lifecycle, ownership } = this.#parts
    if (rollCall.isEmpty) return false
    const isAwaited = rollCall.awaits(run.name)
    const isEnding = this.#leftUntil === Number.POSITIVE_INFINITY
    if (isEnding || run.place !== 'idle' || !ownership().ownsTask(run.record)) return isAwaited
    const offer = rollCall.take(this.nameOf(run, attempt), !isAwaited)
    if (offer === undefined || !offer.via.credits.has(run.name)) return isAwaited
    lifecycle.attempts.resume(run)
    return dispatcher.resume(run, offer)
  }

  /** True if the run, which is about to be offered, has begun at a client, or that is not known yet. */
  mayHaveBegun(run: LiveRun): boolean {
    const { rollCall, possibleStarts } = this.#parts
    // A strict run is claimed before it begins.
    if (rollCall.isEmpty || run.isFenced || !possibleStarts.isRecent(run)) return false
    const mayHave = this.#wasLeft(run, run.attempt + 1)
    if (mayHave && run.state === 'queued') this.#unsure.add(run)
    return mayHave
  }

  /** This node is about to release the range: it still owns it, and writes what the next owner has to know. */
  release(range: number): void {
    const { store, lifecycle, dispatcher } = this.#parts
    for (const record of [...store.rangeRecords(range)]) {
      if (record.outbox || isStrict(record.definition.policy)) continue
      const opened: LiveRun[] = []
      const running: LiveRun[] = []
      const unused: LiveRun[] = []
      for (const run of record.runs) {
        if (run.place === 'sent') running.push(run)
        else if (run.place !== 'idle') {
          dispatcher.withdraw(run)
          // Else another node has claimed it meanwhile, and may be at it.
          if (run.state === 'running' && run.actor === store.actorOf(record)) unused.push(run)
        }
        // Also one whose attempt was lost here: the journal says that it runs.
        const isSaid = run.n > 0 && run.attempt === 0
        if (!isSaid && run.place === 'idle' && run.state === 'queued' && record.isOpen(run)) opened.push(run)
      }
      lifecycle.writer.writeRunning(running)
      // Their starts are written, and no handler was entered: whoever owns the range next would hold them for lost.
      for (const run of unused) {
        returnUnstarted(run, true)
        lifecycle.writer.writeRun(run)
      }
      // Its instant was reached here, and nobody else knows.
      if (opened.length > 0) store.updated(record, { times: true, runs: opened })
    }
  }

  /** The range is released: its records are armed for when they are overdue at the next owner. */
  released(range: number): void {
    this.#parts.recordCache.orderedTasks.released(range)
    for (const record of [...this.#parts.store.rangeRecords(range)]) this.#parts.recordCache.rearm(record)
    this.#parts.requestTurnEnd()
  }

  /** The end of a turn: takes up the records of ranges that this node has acquired in it, and those that others have changed. */
  endTurn(acquired: readonly number[] = NO_RANGES): void {
    if (acquired.length === 0 && this.#changed.size === 0) return
    const { store, lifecycle, possibleStarts, recordCache } = this.#parts
    for (const range of acquired) {
      this.#overdue.delete(range)
      possibleStarts.acquired(range)
    }
    lifecycle.attempts.heldOutcomes.settle()
    for (const run of this.#continued.splice(0))
      if (run.place === 'sent' && !run.isFenced && !run.record.gone) lifecycle.writer.writeRun(run)
    const changed = this.#changed
    this.#changed = new Map()
    for (const [record, writesTimes] of changed) this.#settle(record, writesTimes)
    for (const range of acquired) for (const record of [...store.rangeRecords(range)]) lifecycle.adopt(record)
    if (acquired.length > 0) recordCache.acquired(acquired)
  }

  #settle(record: LiveRecord, writesTimes: boolean): void {
    const { store, lifecycle, recordCache, ownership } = this.#parts
    if (record.gone) return recordCache.rearm(record)
    // The same instant may have been reached here, which no change has said yet.
    if (writesTimes && !isStrict(record.definition.policy) && ownership().owns(record.range))
      store.updated(record, { times: true })
    lifecycle.adopt(record)
  }

  /** A change of another node, or a record that was copied, has been applied. */
  applied({ record, before, ended, forgotten, hasUnwrittenTimes }: Applied<LiveRun>): void {
    const { endedElsewhere, lifecycle } = this.#parts
    if (before !== undefined && before !== record) this.recordDropped(before)
    if (record === undefined) return
    const { range } = record
    this.#parts.handover()?.changed(record)
    for (const run of record.runs) {
      if (run.isFenced) this.#parts.ownership().noticeFence(range, run.fence)
      if (run.place === 'idle') continue
      if (record.gone || !record.isOpen(run))
        this.#withdrawRun(run, run.state === 'cancelled' ? 'cancelled' : 'elsewhere')
      else if (run.place === 'queued' && run.state !== 'queued') this.#withdrawRun(run, 'elsewhere')
      else if (run.place === 'sent' && run.state !== 'running') {
        // Another node had an attempt of the run as well, and has said how that went. The one here goes on: what is written of it
        // counts as the later change, and it uses up no attempt.
        goOnRunning(run)
        this.#continued.push(run)
      } else if (run.place === 'sent' && lifecycle.attempts.isBegunElsewhere(run)) {
        // The attempt here was held for lost: the newer one counts, and its start is not to be written by this node.
        run.journaledAttempts = run.attempt
        this.#withdrawRun(run, 'elsewhere')
      }
    }
    for (const run of forgotten) this.#forget(record, run)
    for (const run of ended) endedElsewhere(record, run)
    // Changes that follow from this one are written after it: at the end of the turn.
    const writesTimes = ended.length > 0 || hasUnwrittenTimes === true
    this.#changed.set(record, writesTimes || this.#changed.get(record) === true)
    this.#parts.requestTurnEnd()
  }

  /** The run is no longer in its record: nothing is to be written of it. */
  #forget(record: LiveRecord, run: LiveRun): void {
    this.#withdrawRun(run, 'elsewhere')
    run.state = 'unknown'
    this.#parts.forgotten(record, run)
  }

  /** The record was dropped: others have seen its end. */
  recordDropped(record: LiveRecord): void {
    for (const run of record.runs) {
      if (isRunEnd(run.state)) this.#withdrawRun(run, 'elsewhere')
      else this.#forget(record, run)
    }
    this.#parts.forgotten(record)
    this.#parts.recordCache.rearm(record)
  }

  #withdrawRun(run: LiveRun, reason: 'cancelled' | 'replaced' | 'elsewhere'): void {
    this.#parts.lifecycle.withdrawRun(run, reason)
  }

  /** A record is about to be copied: who gets it has to know whose the attempts are that run here (trace 73). */
  beforeCopy(range: number, id: string): void {
    const { store, lifecycle, ownership } = this.#parts
    const record = ownership().owns(range) ? store.recordIn(range, id) : undefined
    if (record !== undefined)
      lifecycle.writer.writeRunning(record.runs.filter(({ place }) => place === 'sent'))
  }

  /** True if somebody else began the attempt and may still be at it; it is watched from now on. */
  mayRunElsewhere(run: LiveRun): boolean {
    const mayRun = this.#isElsewhere(run)
    if (mayRun) this.#elsewhere.add(run)
    return mayRun
  }

  #isElsewhere(run: LiveRun): boolean {
    const { ownership, clock, rollCall } = this.#parts
    if (run.isFenced && this.#parts.handover()?.isAlive(run) === true) return true
    const mayLive = ownership().mayRunElsewhere(run.record.range, run.actor)
    if (mayLive && (rollCall.isEmpty || !this.#isOfThisStore(run))) return true
    return this.#wasLeft(run, run.attempt) || mayLive || clock.monotonic() < this.#leftUntil
  }

  /** An earlier start of this store began it. That is over, though no view may have shown it. */
  #isOfThisStore({ actor }: LiveRun): boolean {
    const { actors, startIds, meta } = this.#parts.store.identity
    const start = actor < 0 ? undefined : `/${startIds.nameOf(actor).slice(0, 2 * START_PREFIX_BYTES)}`
    return (
      start !== undefined &&
      [...actors.keys()].some(name => name.startsWith(meta.store) && name.includes(start))
    )
  }

  /** Starts again what was begun by those who have gone. */
  restartLost(): void {
    const { store, lifecycle, ownership } = this.#parts
    for (const run of [...this.#elsewhere]) {
      const { record, place, state } = run
      // One that left memory meanwhile is another object when it comes again.
      const isHere = store.recordIn(record.range, record.id) === record && !record.gone
      const isOver = !isHere || place !== 'idle' || state !== 'running' || !record.isOpen(run)
      if (!isOver && this.#isElsewhere(run)) continue
      this.#elsewhere.delete(run)
      if (isOver || !ownership().ownsTask(record)) continue
      lifecycle.attempts.lostWithNode(run)
      lifecycle.settle(record)
    }
    if (this.#unsure.size === 0) return
    const unsure = [...this.#unsure]
    this.#unsure.clear()
    for (const { record } of unsure)
      if (store.recordIn(record.range, record.id) === record && ownership().ownsTask(record))
        lifecycle.settle(record)
  }

  /** Something of the record was to be started, and another owns it. */
  notOwned(record: LiveRecord): void {
    const { recordCache, now, events } = this.#parts
    if (startOf(record) > now()) return recordCache.rearm(record)
    this.#overdue.set(record.range, record)
    const { id, definition } = record
    // A backfill is late by design.
    if (definition.policy.backfill === undefined)
      events.troubles?.overdue(
        { id, handler: definition.name, recurring: definition.recurring },
        startOf(record),
      )
    recordCache.lookAgain(record)
  }

  /** A task that should have been started so long ago, as far as is known here. */
  overdue(range: number, beforeMs: number): string | undefined {
    const record = this.#overdue.get(range)
    if (record === undefined) return undefined
    // One that has left memory may have been started since.
    const isHere = !record.gone && this.#parts.store.recordIn(range, record.id) === record
    if (isHere && startOf(record) <= this.#parts.now() - beforeMs) return record.id
    this.#overdue.delete(range)
    return undefined
  }

  /** Something of the range runs here, or has ended and is not written yet. */
  isBusy(range: number): boolean {
    const { running, lifecycle } = this.#parts
    if (this.#parts.store.mesh.drafts.hasFailures) return true
    return (
      lifecycle.attempts.heldOutcomes.hasSome(range) || running().some(({ record }) => record.range === range)
    )
  }
}
