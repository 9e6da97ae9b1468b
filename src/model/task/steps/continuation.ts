/** The start time and progress of an attempt that continues in another process. Both are stored as notes of the run's steps. */

import type { StepEntry } from './entries.ts'
import { NOTE, noteEntry, noteOf } from './notes.ts'
import type { Steps } from './steps.ts'

type AttemptStart = readonly [attempt: number, startedAt: number]

/** Returns when the attempt first started (epoch ms), or 0 if no start time is stored for it. */
export function storedAttemptStart(steps: Steps, attempt: number): number {
  const start = noteOf<AttemptStart>(steps, NOTE.started)
  return start?.[0] === attempt ? start[1] : 0
}

export function storeAttemptStart(steps: Steps, attempt: number, startedAt: number): void {
  if (storedAttemptStart(steps, attempt) !== startedAt)
    steps.add(noteEntry(steps, NOTE.started, [attempt, startedAt] satisfies AttemptStart))
}

/** The stored progress, as JSON. */
export function storedProgress(steps: Steps | undefined): string | undefined {
  return noteOf(steps, NOTE.progress)
}

/** The note that stores this progress. Undefined if there is nothing new to store. */
export function progressNote(steps: Steps, json: string | undefined): StepEntry | undefined {
  return json === undefined || json === storedProgress(steps)
    ? undefined
    : noteEntry(steps, NOTE.progress, json)
}
