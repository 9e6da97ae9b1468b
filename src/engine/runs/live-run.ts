/**
 * A run in memory: what is kept of it (task/record), and where it is on its way through the dispatcher.
 */

import { NEVER, Run, type TaskRecord } from '../../model/task/record.ts'
import type { DueRun } from '../dispatch/due-run.ts'
import type { OpenNotes } from '../store/history/attempt-notes.ts'

export type LiveRecord = TaskRecord<LiveRun>

export class LiveRun extends Run implements DueRun {
  readonly record: LiveRecord
  place: DueRun['place'] = 'idle'
  handle = 0
  queue: DueRun['queue'] = undefined
  queuedFor: string | undefined = undefined
  /** Attempts that the journal knows of; behind `attempt` until the next lazy write. */
  journaledAttempts = 0
  /** The fence of the attempt that was handed to a worker last. */
  handedFence: number
  /** Attempts that had begun by then, with it. */
  handedBegun = 0
  /** `n` when the attempt was handed out. A different `n` means that the state was written or merged since. */
  handedN = 0
  /** When its attempt was handed to a worker, monotonic ms. */
  handedAt = 0
  /**
   * A process has died while this run was in it, or may have. `written`: its start is committed before it begins. `alone`: and no
   * other such run begins meanwhile (quarantine.ts).
   */
  precaution: 'none' | 'written' | 'alone' = 'none'
  by: DueRun['by'] = undefined
  /** Notes of it so far; undefined: there are none. */
  notes: OpenNotes | undefined = undefined
  /** Latest progress, JSON. */
  progress: string | undefined = undefined

  constructor(record: LiveRecord, instant: number, manual: boolean) {
    super(instant, manual)
    this.record = record
    this.handedFence = 0
  }

  /** Under which workers get it. */
  get name(): string {
    return this.record.definition.queue
  }

  /** Attempts that have begun, also those that were given back. */
  get begun(): number {
    return this.attempt + this.returned
  }

  get isForwarded(): false {
    return false
  }

  get priority(): number {
    return this.record.definition.policy.priority
  }

  get tenant(): string | undefined {
    return this.record.definition.tenant
  }

  get payloadBytes(): number {
    const { end, payloadStart } = this.record.definition
    return end - payloadStart + (this.steps?.recordBytes ?? 0)
  }

  get handlerVersion(): number {
    return this.steps?.version ?? 0
  }

  get isFor(): string | undefined {
    return this.record.definition.tenant
  }

  get trace(): string | undefined {
    return this.record.definition.trace
  }

  get strict(): boolean {
    return this.isFenced || (this.precaution !== 'none' && this.place !== 'sent')
  }

  /** Each attempt has a fence, which grows. */
  get isFenced(): boolean {
    return this.record.definition.policy.guarantee !== 'at-least-once'
  }

  get timeoutMs(): number {
    return this.steps?.timeoutLeftMs ?? this.record.definition.policy.timeoutMs
  }
}

/** Another attempt of the run has ended, or was lost; the one here goes on, and uses up none. */
export function goOnRunning(run: LiveRun): void {
  run.state = 'running'
  // The other node may have returned its attempt. A running run needs an attempt that this node can return too.
  if (run.roundAttempts === 0) run.attempt++
  else run.returned++
  run.handedBegun = run.begun
  run.handedN = run.n
}

/** Made for a message before its instant, and not begun. */
export function isEarly({ state, startedAt, manual }: LiveRun): boolean {
  return state === 'waiting' && startedAt === 0 && !manual
}

/** By when a run that waits for its first attempt has to begin. */
export function startsBy(run: LiveRun): number {
  const { startWithinMs } = run.record.definition.policy
  const isFresh = run.attempt === 0 && run.startedAt === 0 && run.steps === undefined
  const waits = isFresh && run.state === 'queued' && run.place !== 'sent'
  return startWithinMs === undefined || !waits ? NEVER : run.instant + startWithinMs
}
