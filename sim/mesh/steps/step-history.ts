/** Records what workflow handlers did and which messages were sent to them, for the step and saga checkers. */

import type { MeshOp, MeshStory } from '../tasks/mesh-op.ts'
import type { PlannedMessage, Script } from './script.ts'

/**
 * `begins` and `ends` bracket the function of a step or compensation. `given` means that the handler received a result.
 * `restarts`, `returns` and `throws` are the ways in which an invocation ends.
 */
export type NoteKind = 'begins' | 'ends' | 'given' | 'restarts' | 'returns' | 'throws'

export interface Note {
  readonly at: number
  readonly kind: NoteKind
  /** The key of the step or wait. */
  readonly key: string
  /** The result. Every execution of a step produces a unique value. */
  readonly value: string
}

/** One invocation of a workflow handler. */
export interface Entry {
  readonly runId: string
  readonly taskId: string
  /** Increases with each `run.restart()`, which discards the earlier step results. */
  readonly round: number
  readonly attempt: number
  /** Whether the run has a fencing token. */
  readonly isStrict: boolean
  readonly node: number
  readonly at: number
  readonly notes: Note[]
}

export interface SentMessage {
  readonly name: string
  readonly value: number
  readonly op: MeshOp
}

/** A top-level workflow task that the workload created. */
export interface SteppedTask {
  readonly story: MeshStory
  readonly script: Script
  readonly messages: readonly PlannedMessage[]
  readonly sent: SentMessage[]
}

export interface SagaTask {
  readonly story: MeshStory
  readonly saga: Saga
  /** Whether the saga stalled although its failures had been retried. */
  wasStuck: boolean
}

export class StepHistory {
  readonly #now: () => number
  /** All invocations in chronological order. */
  readonly entries: Entry[] = []
  readonly tasks: SteppedTask[] = []
  readonly sagas: SagaTask[] = []
  readonly #families = new Map<string, Entry[]>()
  #values = 0

  constructor(now: () => number) {
    this.#now = now
  }

  enter(entry: Omit<Entry, 'at' | 'notes'>): Entry {
    const entered: Entry = { ...entry, at: this.#now(), notes: [] }
    this.entries.push(entered)
    const [task = ''] = entry.taskId.split('@')
    this.#families.set(task, [...this.familyOf(task), entered])
    return entered
  }

  /** Returns the invocations of a top-level task and its children. */
  familyOf(task: string): readonly Entry[] {
    return this.#families.get(task) ?? []
  }

  note(entry: Entry, kind: NoteKind, key: string, value = ''): void {
    entry.notes.push({ at: this.#now(), kind, key, value })
  }

  /** Returns a unique number. */
  value(): number {
    return ++this.#values
  }
}

/** The time of the last event in these invocations, or 0 if there are none. */
export function progressOf(entries: readonly Entry[]): number {
  return entries.reduce((latest, { at, notes }) => Math.max(latest, notes.at(-1)?.at ?? at), 0)
}

export interface Trip {
  readonly kind: 'trip'
  /** Each booking is an optional sleep, followed by a step with a compensation. */
  readonly bookings: ReadonlyArray<{ readonly ms: number; readonly sleepMs: number }>
  /** Whether the handler checks its abort signal first. */
  readonly looks: boolean
  readonly cancelMs: number
}

export interface Batch {
  readonly kind: 'batch'
  /** The child tasks. The first `fails` attempts of each throw after completing their step. */
  readonly items: ReadonlyArray<{ readonly ms: number; readonly fails: number }>
  /**
   * `itself` uses automatic retries. Otherwise the batch has one attempt, and a user retries the parent or its failed
   * children.
   */
  readonly retried: 'itself' | 'parent' | 'child'
  /** If positive, the first attempt fails after this time, possibly while children are running. */
  readonly abandonMs: number
}

export type Saga = Trip | Batch
