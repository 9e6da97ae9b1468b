/**
 * Encodes the reports with which a former owner tells the current owner about a step or outcome of an at-most-once or
 * exactly-once attempt.
 */

import {
  ascii,
  decode,
  encode,
  f64,
  type Layout,
  lenBytes,
  mapped,
  optional,
  struct,
  trailing,
  union,
  utf8,
  type ValueOf,
  varuint,
} from '../../../lib/layout.ts'
import { copyOutcome, type OutcomeMessage, readOutcome } from '../../../model/wire/worker-protocol.ts'
import { CHANGE_BYTES_MAX } from '../../../protocols/replication/change-batch.ts'
import { cloneOutcome } from '../../dispatch/remote/attempt-reports.ts'
import { decodeNotes, encodeNotes } from '../../store/history/attempt-notes.ts'

const text = utf8(CHANGE_BYTES_MAX)
const outcome: Layout<OutcomeMessage> = {
  write: (out, value) => copyOutcome(out, 0, value),
  read: readOutcome,
}

/** One kind for each call of the dispatcher that changes a run. Every kind except `steps` ends the attempt. */
const ATTEMPT_EVENT_LAYOUT = union('kind', {
  steps: { bytes: lenBytes(CHANGE_BYTES_MAX) },
  outcome: { outcome },
  timeout: {},
  lost: { death: optional(text) },
  interrupted: {},
})

export type AttemptEvent = ValueOf<typeof ATTEMPT_EVENT_LAYOUT>

const REPORT_LAYOUT = struct({
  task: ascii,
  handler: ascii,
  run: text,
  attempt: varuint,
  fence: varuint,
  /** When the run first started, if this attempt resumed it after a wait. Otherwise 0. */
  enteredAt: f64,
  by: optional(struct({ node: text, worker: text })),
  notes: optional(mapped(lenBytes(CHANGE_BYTES_MAX), decodeNotes, encodeNotes)),
  event: ATTEMPT_EVENT_LAYOUT,
  /** The cleanup task's definition. Only the reports that version 0.5.0 has stored for a run's first step have it. */
  cleanUp: trailing(struct({ life: f64, instant: f64, definition: lenBytes(CHANGE_BYTES_MAX) })),
})

export type Report = ValueOf<typeof REPORT_LAYOUT>

export function encodeReport(report: Report): Uint8Array {
  return encode(REPORT_LAYOUT, report)
}

/** Throws CorruptBytes if the report is malformed. */
export function decodeReport(bytes: Uint8Array): Report {
  return decode(REPORT_LAYOUT, bytes)
}

/** A copy of the event that stays valid after the worker's frame is released. */
export function cloneEvent(event: AttemptEvent): AttemptEvent {
  if (event.kind === 'steps') return { kind: 'steps', bytes: new Uint8Array(event.bytes) }
  if (event.kind !== 'outcome') return event
  return { kind: 'outcome', outcome: cloneOutcome(event.outcome) }
}
