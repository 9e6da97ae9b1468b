/** The input and the result of each part of an explanation, and the phrases that the parts share. */

import type { NodeNamer } from '../../../lib/text.ts'
import type { Definition } from '../../../model/task/definition.ts'
import type { Reason, Verdict } from '../../../model/task/views.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import type { TaskCalendarRules } from '../../runs/schedules/schedule-exceptions.ts'
import type { HistoryRun } from '../../store/history/history-format.ts'

/** The data about a task that is needed to explain its occurrence at time `at`. */
export interface OccurrenceFacts {
  readonly id: string
  readonly at: number
  readonly now: number
  readonly definition: Definition
  readonly record: LiveRecord | undefined
  readonly past: readonly HistoryRun[]
  readonly nameOf: NodeNamer
  readonly exceptions: TaskCalendarRules
  /** Returns undefined if a worker has the handler. */
  readonly noWorkerReason: (handler: string) => Reason | undefined
}

export interface Finding {
  readonly verdict: Verdict
  readonly reasons: readonly Reason[]
}

export function createFinding(verdict: Verdict, code: string, text: string): Finding {
  return { verdict, reasons: [{ code, text }] }
}

/** Describes where an attempt ran. A standalone node has no meaningful name, so only its worker is named. */
export function attemptLocationText(
  { node, worker }: { readonly node: string; readonly worker: string },
  nameOf: NodeNamer,
): string {
  if (node === '' || /^[0-9a-f]{32}$/.test(node)) return worker || 'a worker'
  return `node ${nameOf(node, worker)}${worker === '' ? '' : ` (${worker})`}`
}
