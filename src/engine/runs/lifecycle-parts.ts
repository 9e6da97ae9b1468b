/** The parts of the lifecycle. */

import type { CarillonError } from '../../errors.ts'
import type { Update } from '../../model/task/change.ts'
import type { FreezeView } from '../../model/task/freeze.ts'
import type { Zones } from '../../model/task/schedule/zone.ts'
import type { CallAnswers, CallRequest } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { RunDispatcher } from '../dispatch/dispatcher.ts'
import type { Events } from '../events/events.ts'
import type { TaskStore } from '../store/task-store.ts'
import type { CommitLog } from './commit-log.ts'
import type { NodeCalendars, TaskExceptions } from './exceptions.ts'
import type { LazyStartsOptions } from './lazy-starts.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import type { Occurrences } from './occurrences.ts'
import type { OwnedTask, Ownership } from './ownership.ts'
import type { AttemptEvent } from './strict/report.ts'

export interface LifecycleOptions extends LazyStartsOptions {
  /** Most open runs of one task. */
  readonly openRunsMax: number
  /** How long a dead task can be retried, ms. */
  readonly deadMs: number
}

export interface LifecycleParts {
  readonly store: TaskStore<LiveRun>
  readonly clock: Clock
  readonly random: Random
  readonly events: Events
  /** Epoch ms with a fraction. */
  readonly now: () => number
  /** Monotonic ms, the same for all of a turn. */
  readonly monotonic: () => number
  /** A fresh version stamp. */
  readonly hlc: () => number
  readonly zones: Zones | undefined
  /** The latest freeze of the mesh, also if it is over. */
  readonly freeze: () => FreezeView | undefined
  readonly calendars: NodeCalendars
  /** Something is to go out that no message or timer has brought. */
  readonly requestTurnEnd: () => void
  /** Something went wrong that no caller waits for. */
  readonly failed: (error: unknown) => void
  /** Arms the record for its due instant, or disarms it. */
  readonly rearm: (record: LiveRecord) => void
  /** There is no room in the queue: the record waits for some. */
  readonly defer: (record: LiveRecord) => void
  /** This node owns the range, though it may not act for its strict tasks yet. */
  readonly owns: (range: number) => boolean
  readonly mayLackChanges: Ownership['mayLackChanges']
  /** A task with `inOrder` is about to have another definition. */
  readonly leavesOrder: (record: LiveRecord) => void
  /** Of a task with `inOrder`. False: others come before it. */
  readonly hasTurn: (record: LiveRecord, now: number) => boolean
  /** The time by which a task with `inOrder` is judged due. It is later than `now` after the clock was set back. */
  readonly orderTime: (record: LiveRecord, now: number) => number
  /** A run has ended. Called before the sync that covers it. `isInherited`: the end was proposed in an earlier epoch. */
  readonly ended: (record: LiveRecord, run: LiveRun, isInherited: boolean) => void
  /** Makes a follow-up task of a run of that range, in the same commit as the completion; returns it if it waits in that range. */
  readonly followUp: (definition: Uint8Array, range: number) => LiveRecord | undefined
  /** Calls the task's owner (steps/remote-steps.ts). */
  readonly sendSteps: (request: CallRequest<'remote-steps'>) => Promise<CallAnswers['remote-steps']>
  readonly together: CommitLog['together']
  readonly commitLog: () => CommitLog
  /** Sends follow-ups of a run of the record where they belong, once its latest change is committed. */
  readonly deliverFollowUps: (record: LiveRecord, followUps: readonly LiveRecord[]) => void
  /** Why a follow-up can't be made, if so: then the run has failed. */
  readonly followUpRefusal: (definitions: readonly Uint8Array[]) => CarillonError | undefined
  /** Runs of the task may be started here. */
  readonly ownsTask: (task: OwnedTask) => boolean
  /** What a limit holds such runs back for, for people; undefined: none does. */
  readonly waitsFor: (handler: string, tenant: string | undefined) => string | undefined
  /** No end may be written yet: this node has slept, and others may have begun the runs again; or it starts, and does not know who waits. */
  readonly isInDoubt: (range: number) => boolean
  /** True if the event of a strict attempt must not be applied to its draft (strict/attempt-handover.ts). */
  readonly diverts: (run: LiveRun, event: AttemptEvent, fence?: number) => boolean
  /** The record is due, and another node owns it. */
  readonly notOwned: (record: LiveRecord) => void
  /** The run is about to be offered. False: it must not begin. */
  readonly prepare: (run: LiveRun) => boolean
  /** The handler of a run in quarantine was entered. */
  readonly enteredAlone: (run: LiveRun) => void
  /** The same has come to a wait, and is about to be written. */
  readonly spared: (run: LiveRun) => void
  /** The attempt is lost, and that says nothing against the run: only the connection to its worker is gone, or it had got further. */
  readonly cutOff: (run: LiveRun) => void
  /** Another node began the run, and may still have it: it is watched. */
  readonly mayRunElsewhere: (run: LiveRun) => boolean
}

/** The life of runs, as their steps change it. */
export interface StepLifecycle {
  readonly dispatcher: Pick<RunDispatcher<LiveRun>, 'news'>
  readonly exceptions: Pick<TaskExceptions, 'earlyAt' | 'begin'>
  readonly occurrences: Pick<Occurrences, 'recurrence'>
  settle(record: LiveRecord): void
  withdrawRun(run: LiveRun, reason: 'elsewhere' | 'cancelled'): void
  /** Its attempt was aborted, which uses up none: it begins again. */
  interrupted(run: LiveRun): void
  journal(record: LiveRecord, update: Update<LiveRun>): void
  /** Journals the run as it is. */
  writeRun(run: LiveRun): void
  /** The same of what has come for it from outside. */
  writeNews(run: LiveRun): void
  /** The same, and these tasks are made in the same commit. */
  writeWith(run: Pick<LiveRun, 'record'>, followUps: readonly Uint8Array[], write: () => void): void
  drop(record: LiveRecord): void
  cancelUnwanted(record: LiveRecord): void
}
