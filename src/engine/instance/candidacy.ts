/** Decides when an instance starts an engine, and what follows the engine's failure. */

import { CarillonError, type ErrorCode, invariant, isCarillonError } from '../../errors.ts'
import { backoffMs } from '../../lib/time/try-again.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { HostedScheduler, SchedulerLauncher } from './ports.ts'

interface CandidacyHost {
  /** True until the instance has reached a scheduler. Until then, a failed launch fails the startup. */
  isStarting(): boolean
  launched(scheduler: HostedScheduler): void
  changed(): void
  failed(error: CarillonError): void
  log(line: string): void
}

/** The other standbys leave a vacant slot to the successor for one to two times this long. */
const SUCCESSOR_LEAD_MS = 1000
const RESTART_BACKOFF = { firstMs: 1000, maxMs: 30_000 }
const STARTUP_RETRIES_MAX = 2
/** An engine that has run this long resets the backoff. */
const STABLE_MS = 60_000
/** The pause after another instance has won a slot, in which a new survey arrives. */
const LOST_RACE_MS = 100
/** A new engine in this process would fail in the same way. */
const PERMANENT_CODES: readonly ErrorCode[] = [
  'STORE_FORMAT',
  'STORE_ENCRYPTED',
  'STORE_CORRUPT',
  'MESH_STORE',
  'OTHER_MESH',
  'INVALID',
  'UNSUPPORTED',
]

export class Candidacy {
  scheduler: HostedScheduler | undefined
  /** Set while an engine is starting. */
  launching: Promise<void> | undefined
  isPrepared = false
  /** True if the engine's code is missing, as after an upgrade that has replaced this process's files. */
  cannotLoad = false
  /** Why this instance's latest engine failed. */
  failure: CarillonError | undefined
  readonly #clock: Clock
  readonly #launcher: SchedulerLauncher
  readonly #host: CandidacyHost
  readonly #leadMs: number
  #preparing: Promise<void> | undefined
  #vacantSince: number | undefined
  #notBefore = Number.NEGATIVE_INFINITY
  #failureCount = 0

  constructor(
    { clock, random }: { readonly clock: Clock; readonly random: Random },
    launcher: SchedulerLauncher,
    host: CandidacyHost,
  ) {
    this.#clock = clock
    this.#launcher = launcher
    this.#host = host
    this.#leadMs = SUCCESSOR_LEAD_MS * (1 + random.float())
  }

  prepare(): void {
    this.#preparing ??= this.#launcher.prepare().then(
      () => {
        this.isPrepared = true
        this.#host.changed()
      },
      error => {
        this.cannotLoad = true
        this.#host.log(
          `This instance cannot become a scheduler until it restarts: ${asCarillonError(error).message}`,
        )
        this.#host.changed()
      },
    )
  }

  /** Starts an engine if a slot is vacant and this instance's turn has come. Call this after each survey. */
  consider(hasVacancy: boolean, goesFirst: boolean): void {
    if (!hasVacancy || this.scheduler !== undefined || this.launching !== undefined) {
      this.#vacantSince = undefined
      return
    }
    const now = this.#clock.monotonic()
    this.#vacantSince ??= now
    if (now < this.#notBefore || (!goesFirst && now < this.#vacantSince + this.#leadMs)) return
    this.launching = this.#launcher
      .launch()
      .then(
        scheduler => this.#onLaunched(scheduler),
        error => this.#onFailure(asCarillonError(error), 'launch'),
      )
      .then(() => {
        this.launching = undefined
        this.#host.changed()
      })
  }

  #onLaunched(scheduler: HostedScheduler | undefined): void {
    const launchedAt = this.#clock.monotonic()
    this.#notBefore = launchedAt + LOST_RACE_MS
    if (scheduler === undefined) return
    invariant(this.scheduler === undefined, 'an instance started a second engine')
    this.scheduler = scheduler
    this.failure = undefined
    this.#host.launched(scheduler)
    void scheduler.ended.then(error => {
      invariant(
        scheduler.engine.state === 'stopped',
        'an instance released its slot while its engine was running',
      )
      this.scheduler = undefined
      if (this.#clock.monotonic() - launchedAt >= STABLE_MS) this.#failureCount = 0
      if (error !== undefined) this.#onFailure(error, 'engine')
      this.#host.changed()
    })
  }

  #onFailure(error: CarillonError, of: 'launch' | 'engine'): void {
    // A busy machine can cause a database timeout or a lost lease during startup.
    const isTransient =
      error.code === 'STORE_UNREACHABLE' || (of === 'engine' && error.code === 'STORE_LOCKED')
    const failsStartup =
      this.#host.isStarting() && (!isTransient || this.#failureCount >= STARTUP_RETRIES_MAX)
    if (failsStartup || this.cannotLoad || PERMANENT_CODES.includes(error.code))
      return this.#host.failed(error)
    this.#notBefore = this.#clock.monotonic() + backoffMs(RESTART_BACKOFF, this.#failureCount++)
    if (error.message !== this.failure?.message)
      this.#host.log(`This instance is no longer a scheduler, and rejoins automatically. ${error.message}`)
    this.failure = error
  }
}

function asCarillonError(cause: unknown): CarillonError {
  if (isCarillonError(cause)) return cause
  return new CarillonError('ENGINE_STOPPED', cause instanceof Error ? cause.message : String(cause), {
    cause,
  })
}
