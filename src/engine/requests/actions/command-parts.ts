/** What every command needs to change a task and to journal its response. */

import { CarillonError } from '../../../errors.ts'
import type { Update } from '../../../model/task/change.ts'
import type { applyChanges } from '../../../model/task/options/changes.ts'
import type { MethodOf } from '../../../model/wire/calls.ts'
import type { Lifecycle } from '../../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { Ownership } from '../../runs/ownership.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { TaskCreator } from '../schedule/task-creator.ts'

export interface CommandParts {
  readonly lifecycle: Lifecycle
  readonly ownership: Ownership
  readonly now: () => number
  /** Returns a new hybrid logical clock timestamp. */
  readonly hlc: () => number
  readonly store: TaskStore<LiveRun>
  /** The call's request ID, which is journaled with the change. */
  readonly request: { readonly caller: string; readonly n: number }
  readonly creator: TaskCreator
  /** Set for an update. */
  readonly applyChanges?: typeof applyChanges | undefined
  readonly rearm: (record: LiveRecord) => void
}

/** Journals the update together with the request ID and the response. */
export function journal(
  parts: CommandParts,
  record: LiveRecord,
  update: Update<LiveRun>,
  answer: object,
): void {
  parts.store.updated(record, { ...update, request: { ...parts.request, answer: JSON.stringify(answer) } })
}

export function finishedTaskError(verb: string, id: string): CarillonError {
  return new CarillonError(
    'NOT_FOUND',
    `Cannot ${verb} task "${id}": the task does not exist or has already finished.`,
  )
}

export type Command = Exclude<MethodOf<'change'>, 'change-setting' | 'backfill'>
