/** Explains how a blocked event loop or an out-of-memory crash affected a run. */

import { iso } from '../../../lib/text.ts'
import { incidentText } from '../../../model/task/monitoring/process-incident.ts'
import type { Explanation, StatusView } from '../../../model/task/views.ts'

const REASONS_MAX = 3

/** Adds the incidents that name the run, and the blocks that may have delayed it. */
export function withIncidents(explanation: Explanation, { incidents = [], now }: StatusView): Explanation {
  const { run, attempts, reasons } = explanation
  if (run === null) return explanation
  const until = run.endedAt ?? now
  const own = incidents.filter(({ runs }) => runs.includes(run.id))
  const concurrent = incidents.filter(
    ({ kind, worker, at, ms, runs }) =>
      kind === 'blocked' &&
      !runs.includes(run.id) &&
      at < until &&
      at + ms > run.scheduledAt &&
      (run.endedAt === null || attempts.some(each => each.worker === worker)),
  )
  const added = [
    ...own.map(each => ({
      code: each.kind === 'blocked' ? 'blocked-event-loop' : each.kind,
      text: `${incidentText(each, iso)}.`,
    })),
    ...concurrent.map(each => ({
      code: 'delayed-by-block',
      text: `${incidentText(each, iso)}. The block may have delayed this run.`,
    })),
  ]
  return { ...explanation, reasons: [...reasons, ...added.slice(0, REASONS_MAX)] }
}
