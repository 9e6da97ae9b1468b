/** What an instance needs from its database and its process. adapters/instance has the real implementations. */

import type { CarillonError } from '../../errors.ts'
import type { Engine } from '../engine.ts'

/** The state of the database's slots, as this instance last saw it. */
export interface SlotSurvey {
  /** The IDs of the other instances that hold a slot. An ID is also the instance's network address. */
  readonly holders: readonly string[]
  /** The IDs of the instances whose slots now belong to another process. */
  readonly replaced: readonly string[]
  /** Whether this instance could acquire a slot now. */
  readonly hasVacancy: boolean
  /** False if a recent database outage could explain another instance's silence. */
  readonly isSteady: boolean
  /** Set while the database is unreachable. */
  readonly outage: CarillonError | undefined
}

/** `urgent` applies while calls wait for a scheduler, and `successor` applies to the standby that takes over first. */
export type SurveyPace = 'urgent' | 'successor' | 'normal'

export interface SlotDirectory {
  /** Reports the slots repeatedly, beginning with their current state. */
  watch(onSurvey: (survey: SlotSurvey) => void): void
  setPace(pace: SurveyPace): void
  /** Reads the slots now. */
  refresh(): void
  /** Removes the limit on the number of schedulers. */
  allowAnySlot(): void
}

export interface ProcessProbe {
  /** Describes this process to the probes of other instances. */
  readonly self: string
  /** Returns the described processes that are known to have ended. Never rejects. `isSteady` is from the latest survey. */
  findEnded(processes: readonly string[], isSteady: boolean): Promise<readonly string[]>
}

export interface SchedulerLauncher {
  /** The addresses at which this process accepts TCP clients. */
  readonly addresses?: readonly string[] | undefined
  /** Loads the engine's code. */
  prepare(): Promise<void>
  /** Acquires a vacant slot and starts its engine. Resolves to undefined if another instance was faster. */
  launch(): Promise<HostedScheduler | undefined>
}

/** An engine that runs in this process. */
export interface HostedScheduler {
  readonly engine: Engine
  /** Resolves after the engine has stopped and its slot was released, with the engine's error if it failed. */
  readonly ended: Promise<CarillonError | undefined>
  /** Asks the other schedulers to leave the slot to a standby after its release. Never rejects. */
  reserveForStandby(): Promise<void>
}
