/** What handlers with steps saw and did, and the messages that were sent to them: the judge of steps knows no more of a run. */

import type { MeshOp, MeshStory } from '../tasks/mesh-op.ts'
import type { PlannedMessage, Script } from './script.ts'

/**
 * begins, ends: the function of a step, or of its undo. given: the handler got a result. restarts, returns, throws: it is at its end.
 */
export type NoteKind = 'begins' | 'ends' | 'given' | 'restarts' | 'returns' | 'throws'

export interface Note {
  readonly at: number
  readonly kind: NoteKind
  /** Of the step, or the wait. */
  readonly key: string
  /** Each end of a step has a value of its own. */
  readonly value: string
}

/** A handler was entered. */
export interface Entry {
  readonly runId: string
  readonly taskId: string
  /** Steps of an earlier round are forgotten. */
  readonly round: number
  readonly attempt: number
  /** The run has a fence. */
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

/** A task that users asked for. */
export interface SteppedTask {
  readonly story: MeshStory
  readonly script: Script
  readonly messages: readonly PlannedMessage[]
  readonly sent: SentMessage[]
}

export interface SagaTask {
  readonly story: MeshStory
  readonly saga: Saga
  /** Nothing happened for long, though its user had retried what had failed. */
  wasStuck: boolean
}

export class StepHistory {
  readonly #now: () => number
  /** Of all handlers, in the order of their instants. */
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

  /** The entries of a task that users made, and of its children. */
  familyOf(task: string): readonly Entry[] {
    return this.#families.get(task) ?? []
  }

  note(entry: Entry, kind: NoteKind, key: string, value = ''): void {
    entry.notes.push({ at: this.#now(), kind, key, value })
  }

  /** Like no other. */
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
  /** Each is a step that can be undone, and a sleep. */
  readonly bookings: ReadonlyArray<{ readonly ms: number; readonly sleepMs: number }>
  /** It begins with a look at its signal. */
  readonly looks: boolean
  readonly cancelMs: number
}

export interface Batch {
  readonly kind: 'batch'
  /** So many attempts of each throw behind its step. */
  readonly items: ReadonlyArray<{ readonly ms: number; readonly fails: number }>
  /** `itself`: by its attempts. Else it has one, and a user retries it, or its failed children. */
  readonly retried: 'itself' | 'parent' | 'child'
  /** Its first attempt fails after so long, while children may be open; 0: it does not. */
  readonly abandonMs: number
}

export type Saga = Trip | Batch
