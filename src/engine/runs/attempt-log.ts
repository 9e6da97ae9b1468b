/**
 * Records each run's attempts and log lines in the run history (engine/store/history/attempt-notes.ts). A run with a
 * single short attempt is recorded only if the history retains the run, so high-volume handlers pay almost nothing.
 */

import { iso } from '../../lib/text.ts'
import { Run } from '../../model/task/record.ts'
import { isRunEnd, type RunEnd } from '../../model/task/states.ts'
import type { RunLine } from '../../model/task/views.ts'
import type { Clock } from '../../ports/clock.ts'
import {
  type AttemptNote,
  LOG_CHARS_MAX,
  RECORDED_ATTEMPTS_MAX,
  type RunNotes,
  type UnfinishedRunNotes,
} from '../store/history/attempt-notes.ts'
import type { RunHistoryStore } from '../store/history/run-history.ts'
import { onceCommitted } from './commit-log.ts'
import type { LiveRecord, LiveRun } from './live-run.ts'
import type { MissedOccurrences } from './schedules/occurrences.ts'

/** A running attempt's log lines are written only after it has run this long. Most attempts finish sooner. */
const LIVE_WRITE_AFTER_MS = 1000

export class AttemptLog {
  readonly #history: RunHistoryStore | undefined
  readonly #clock: Clock

  constructor(past: RunHistoryStore | undefined, clock: Clock) {
    this.#history = past
    this.#clock = clock
  }

  /** Records a log line from the run's handler. */
  line(run: LiveRun, line: RunLine): void {
    const past = this.#history
    if (past === undefined) return
    if (run.place !== 'sent' && (run.record.gone || isRunEnd(run.state))) return addLateLine(past, run, line)
    const notes = notesOf(run)
    notes.lines.push(line)
    notes.chars += line.line.length
    while (notes.chars > LOG_CHARS_MAX) {
      notes.chars -= notes.lines.shift()?.line.length ?? 0
      notes.cut++
    }
    if (this.#clock.monotonic() - run.dispatchedAt >= LIVE_WRITE_AFTER_MS) this.#write(past, run, true)
  }

  /** Writes the buffered log lines of these runs, because the process is about to exit. */
  async save(runs: readonly LiveRun[]): Promise<void> {
    const past = this.#history
    if (past === undefined) return
    for (const run of runs) if (run.notes !== undefined) this.#write(past, run, true)
    await past.writeNotes()
  }

  /** Records an attempt that ended without ending its run. */
  attemptEnded(run: LiveRun, end: AttemptNote['end'], at: number, error?: string): void {
    const past = this.#history
    if (past === undefined) return
    const { attempts } = notesOf(run)
    attempts.push(this.#describeAttempt(past, run, end, at, error))
    if (attempts.length > RECORDED_ATTEMPTS_MAX) attempts.shift()
    onceCommitted(run.record, () => {
      if (run.notes !== undefined) this.#write(past, run, false)
    })
  }

  /** Writes the final attempt log of an ended run that the history retains. */
  ended(run: LiveRun): void {
    const past = this.#history
    // A run that was never dispatched has nothing to record.
    if (past === undefined || (run.attempt === 0 && run.notes === undefined)) return
    const end = run.state === 'completed' ? 'completed' : run.state === 'unknown' ? 'lost' : 'failed'
    const last = run.startedAt === 0 ? [] : [this.#describeAttempt(past, run, end, run.endedAt)]
    const { attempts = [], lines = [], cut = 0 } = run.notes ?? {}
    const notes: RunNotes = { attempts: [...attempts, ...last], lines, ...(cut === 0 ? {} : { cut }) }
    run.notes = undefined
    past.queueNotes(historyKeyOf(run), () => notes, true)
  }

  /**
   * Adds one history entry for a span of missed or skipped occurrences. They have no runs, so the journal does not
   * record them.
   */
  recordOccurrencesNotRun(
    record: LiveRecord,
    state: 'missed' | 'skipped',
    missed: MissedOccurrences,
    now: number,
  ): void {
    const { count, from, to, why, code, until } = missed
    const message = count === 1 ? why : `${count} occurrences starting at ${iso(from)}: ${why}`
    const body = notRunError(state, message, from, code, until)
    const run = Object.assign(new Run(missed.lastWithoutRun ?? to, false), { state, endedAt: now, body })
    onceCommitted(record, () => this.#history?.addUnjournaled(record, run, until !== undefined))
  }

  #describeAttempt(
    past: RunHistoryStore,
    { attempt, by, startedAt, actor }: LiveRun,
    end: AttemptNote['end'],
    endedAt: number,
    error?: string,
  ): AttemptNote {
    // Only the node that started an attempt knows its worker. If that node was lost, record just the node.
    const startNode = actor < 0 ? '' : (past.nodesByStartId.nodeOf(past.nodesByStartId.of(actor)) ?? '')
    const node = by === undefined ? startNode : by.node === '' ? past.nodesByStartId.node : by.node
    const note = { attempt, node, worker: by?.worker ?? '', startedAt, endedAt, end }
    return error === undefined ? note : { ...note, error }
  }

  #write(past: RunHistoryStore, run: LiveRun, isOpen: boolean): void {
    past.queueNotes(
      historyKeyOf(run),
      () => {
        const { attempts, lines, cut } = run.notes ?? EMPTY_RUN_NOTES
        const open = isOpen && run.place === 'sent' ? [this.#describeAttempt(past, run, 'open', 0)] : []
        return { attempts: [...attempts, ...open], lines, ...(cut === 0 ? {} : { cut }) }
      },
      false,
    )
  }
}

/** Adds a log line from an aborted handler to its run's log, if that log has not been written yet. */
function addLateLine(past: RunHistoryStore, run: LiveRun, line: RunLine): void {
  const lines = past.pendingNotes(historyKeyOf(run))?.lines
  const chars = lines?.reduce((sum, each) => sum + each.line.length, line.line.length) ?? 0
  if (chars <= LOG_CHARS_MAX) (lines as RunLine[] | undefined)?.push(line)
}

const EMPTY_RUN_NOTES: UnfinishedRunNotes = { attempts: [], lines: [], chars: 0, cut: 0 }

function notesOf(run: LiveRun): UnfinishedRunNotes {
  run.notes ??= { attempts: [], lines: [], chars: 0, cut: 0 }
  return run.notes
}

function historyKeyOf({ record, instant }: LiveRun): { range: number; id: string; instant: number } {
  return { range: record.range, id: record.id, instant }
}

/** Encodes the error of a run that never started. With `from`, the run represents all occurrences since that time. */
export function notRunError(
  state: RunEnd,
  message: string,
  from?: number,
  code?: string,
  until?: number,
): Uint8Array {
  const name = state === 'skipped' ? 'Skipped' : 'Missed'
  return Buffer.from(JSON.stringify({ name, message, from, code, until }))
}

/** Extracts the message from an encoded error. */
export function errorMessageOf(body: Uint8Array): string | undefined {
  try {
    const { message } = JSON.parse(Buffer.from(body).toString()) as { readonly message?: unknown }
    return typeof message === 'string' ? message.slice(0, ERROR_MESSAGE_CHARS_MAX) : undefined
  } catch {
    return undefined
  }
}

/** Maximum characters stored from the error message of a retried attempt. */
const ERROR_MESSAGE_CHARS_MAX = 500
