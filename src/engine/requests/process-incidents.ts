/** Holds the incidents of this node's process and of its clients. */

import { type ProcessIncident, retainedIncidents } from '../../model/task/monitoring/process-incident.ts'
import type { Explanation } from '../../model/task/views.ts'

/** A run that finished this soon after its scheduled time was not affected by an incident. */
const UNAFFECTED_MS = 500

export class ProcessIncidents {
  /** Stores and logs an incident. Undefined in virtual time, where no incidents occur. */
  onReport: ((incident: ProcessIncident, isFinal: boolean) => void) | undefined
  readonly #now: () => number
  #all: readonly ProcessIncident[] = []

  constructor(now: () => number) {
    this.#now = now
  }

  get all(): readonly ProcessIncident[] {
    return retainedIncidents(this.#all, this.#now())
  }

  /** Adds an incident, or replaces the earlier report of a block that was still in progress. */
  report(incident: ProcessIncident, isFinal = true): void {
    const others = this.#all.filter(({ worker, at }) => worker !== incident.worker || at !== incident.at)
    this.#all = retainedIncidents([incident, ...others], this.#now())
    this.onReport?.(incident, isFinal)
  }

  /** Whether the explanation is worth a query for the incidents of all nodes. */
  mayAffect({ run }: Explanation): boolean {
    if (run === null || this.onReport === undefined) return false
    return (run.endedAt ?? this.#now()) - run.scheduledAt >= UNAFFECTED_MS
  }
}
