/**
 * The log of `carillon up --log-format json`: one line of JSON for each thing that happens, written by pino, for programs that collect
 * logs. Payloads and results of tasks are not in it: they may be long, and secret.
 */

import { type Logger, pino, stdTimeFunctions } from 'pino'
import type { RunView } from '../../model/task/views.ts'
import type { EngineEvent } from '../../model/wire/calls.ts'

interface UpLogOptions {
  /** Problems only. */
  readonly quiet: boolean
  readonly write: (line: string) => void
}

type Level = 'info' | 'warn' | 'error'

/** The level of an event that tells of no run. Left out: info. */
const LEVELS: Readonly<Partial<Record<string, Level>>> = {
  missed: 'warn',
  'no-worker': 'warn',
  'late-end': 'warn',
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
        // The error of a run is plain data already.
        serializers: { err: (error: unknown) => error },
      },
      { write },
    )
  }

  /** `text`: the event in words. */
  event(event: EngineEvent, text: string): void {
    const { type, ...fields } = event
    if (event.type === 'run' || event.type === 'retry') {
      const { run } = event
      const retryAt = event.type === 'retry' ? { retryAt: instantText(event.nextAt) } : {}
      return this.#logger[levelOf(run)]({ type, ...runFields(run), ...retryAt }, `${run.name} ${run.state}`)
    }
    this.#logger[levelOfEvent(event)]({ type, ...fields }, text)
  }

  /** What the program itself tells, like its start. */
  data(type: string, fields: object): void {
    // The process is named in each line.
    this.#logger[LEVELS[type] ?? 'info']({ type, ...fields, pid: undefined }, type)
  }

  /** A line in words that has no fields. */
  warn(text: string): void {
    this.#logger.warn(text)
  }

  /** The program ends by this error. */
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
  if (event.type === 'member') return event.state === 'live' ? 'info' : 'warn'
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
