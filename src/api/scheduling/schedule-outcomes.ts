/** The outcomes of a `schedule()` call, which may have been sent in several parts. */

import type { CarillonError } from '../../errors.ts'
import type { ScheduleStatus } from '../../model/wire/frame.ts'

/** The outcome of scheduling one task. */
export type ScheduleOutcome = Exclude<ScheduleStatus, 'error'> | 'deferred' | CarillonError

/** The outcome of scheduling a list of tasks. */
export interface ScheduleOutcomes {
  /** One outcome per task, or undefined if every task was created. */
  readonly answers: readonly ScheduleOutcome[] | undefined
  /** Every task has been synced to at least this many replicas. */
  readonly copies: number
}

export interface SentPart {
  readonly count: number
  readonly answers: Promise<ScheduleOutcomes>
}

export function mergeOutcomes(parts: readonly SentPart[]): Promise<ScheduleOutcomes> {
  const [only] = parts
  if (parts.length === 1 && only !== undefined) return only.answers
  return Promise.all(parts.map(part => part.answers)).then(all => {
    const copies = Math.min(...all.map(part => part.copies))
    if (all.every(({ answers }) => answers === undefined)) return { answers: undefined, copies }
    const answers = parts.flatMap(
      ({ count }, i) => all[i]?.answers ?? new Array<ScheduleOutcome>(count).fill('created'),
    )
    return { answers, copies }
  })
}

/** Whether the error shows that no scheduler can store any task at present. */
export function isOutage(outcome: ScheduleOutcome | undefined): outcome is CarillonError {
  return typeof outcome === 'object' && OUTAGE_CODES.has(outcome.code)
}

const OUTAGE_CODES: ReadonlySet<string> = new Set(['NOT_CONNECTED', 'STORE_UNREACHABLE', 'STORE_FULL'])
