/**
 * The structured log of `carillon up --log-format json`, written with pino. Task payloads and results are omitted,
 * because they may be large or confidential.
 */

import { type Logger, pino, stdTimeFunctions } from 'pino'
import type { RunView } from '../../model/task/views.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'

interface UpLogOptions {
  /** Logs only warnings and errors. */
  readonly quiet: boolean
  readonly write: (line: string) => void
}

type Level = 'info' | 'warn' | 'error'

/** The log levels of events that are not run outcomes. The default is `info`. */
const LEVELS: Readonly<Partial<Record<string, Level>>> = {
  missed: 'warn',
  'no-worker': 'warn',
  'late-end': 'warn',
  'dead-letters-discarded': 'warn',
  'clock-jump': 'warn',
  refused: 'warn',
  'port-taken': 'warn',
}

export class UpLog {
  readonly #logger: Logger

  constructor({ quiet, write }: UpLogOptions) {
    this.#logger = pino(
      {
        level: quiet ? 'warn' : 'info',
        timestamp: stdTimeFunctions.isoTime,
        formatters: { level: level => ({ level }) },
        // A run's error is already plain data and needs no serializer.
        serializers: { err: (error: unknown) => error },
      },
      { write },
    )
  }

  /** `text` is the human-readable description of the event. A planned event is no warning. */
  event(event: EngineEvent, text: string, isPlanned = false): void {
    const { type, ...fields } = event
    if (event.type === 'run' || event.type === 'retry') {
      const { run } = event
      const retryAt = event.type === 'retry' ? { retryAt: instantText(event.nextAt) } : {}
      return this.#logger[levelOf(run)]({ type, ...runFields(run), ...retryAt }, `${run.name} ${run.state}`)
    }
    this.#logger[isPlanned ? 'info' : levelOfEvent(event)]({ type, ...fields }, text)
  }

  /** Logs an attempt of a worker. A failed attempt is only a warning, because the run may be retried. */
  attempt(run: RunView): void {
    this.#logger[run.state === 'completed' ? 'info' : 'warn'](
      { type: 'attempt', ...runFields(run) },
      `${run.name} ${run.state}`,
    )
  }

  /** Logs an event of the process itself, such as its start. */
  data(type: string, fields: object): void {
    // pino already adds the PID to every line.
    this.#logger[LEVELS[type] ?? 'info']({ type, ...fields, pid: undefined }, type)
  }

  warn(text: string): void {
    this.#logger.warn(text)
  }

  /** Logs the error that ends the process. */
  fatal(code: string, message: string): void {
    this.#logger.fatal({ type: 'error', code }, message)
  }
}

function levelOf({ state }: RunView): Level {
  if (state === 'failed' || state === 'unknown') return 'error'
  return state === 'completed' || state === 'cancelled' ? 'info' : 'warn'
}

function levelOfEvent(event: EngineEvent): Level {
  if (event.type === 'store-full') return event.full ? 'error' : 'info'
  if (event.type === 'member') return event.state === 'live' || event.role !== undefined ? 'info' : 'warn'
  return LEVELS[event.type] ?? 'info'
}

function runFields(run: RunView): object {
  const { id, task, name, state, attempt, scheduledAt, startedAt, endedAt, error } = run
  return {
    run: id,
    task,
    handler: name,
    state,
    attempt,
    scheduledAt: instantText(scheduledAt),
    ...(run.backfillOf !== undefined
      ? { backfillOf: run.backfillOf }
      : startedAt === null || attempt !== 1
        ? {}
        : { lateMs: Math.max(0, startedAt - scheduledAt) }),
    ...(startedAt === null || endedAt === null ? {} : { tookMs: Math.max(0, endedAt - startedAt) }),
    ...(error === undefined
      ? {}
      : { err: { type: error.name, message: error.message, code: error.code, stack: error.stack } }),
  }
}

function instantText(at: number): string {
  return new Date(at).toISOString()
}
