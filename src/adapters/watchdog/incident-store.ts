/** Logs a node's incidents and keeps them in its store, so that they survive the process. */

import { parentPort } from 'node:worker_threads'
import type { Engine } from '../../engine/engine.ts'
import { INCIDENTS_KEY } from '../../engine/store/keys.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../lib/checksum.ts'
import { iso } from '../../lib/text.ts'
import {
  incidentAdvice,
  incidentSubject,
  incidentText,
  isProcessIncident,
  type ProcessIncident,
} from '../../model/task/monitoring/process-incident.ts'
import type { LogLine } from '../threads/thread-data.ts'
import type { IncidentSink } from './watchdog.ts'

interface StoredIncidents {
  readonly boot: number
  readonly incidents: readonly ProcessIncident[]
  /** The incidents to report if this boot ends abruptly: a block in progress, and nearly exhausted memory. */
  readonly pending: readonly ProcessIncident[]
}

/** The minimum time between two log lines about the same subject. */
const LOG_INTERVAL_MS = 60_000
/** If memory stays nearly exhausted for this long, the crash report is written only once in this interval. */
const CRASH_REPORT_INTERVAL_MS = 2000

export class IncidentStore implements IncidentSink {
  readonly #engine: Engine
  readonly #loggedAt = new Map<string, number>()
  #block: ProcessIncident | undefined
  #crashReport: ProcessIncident | undefined
  #criticalSince = 0
  #isSaving = false
  #isDirty = false

  constructor(engine: Engine) {
    this.#engine = engine
  }

  /** Loads the stored incidents, and reports how the previous process ended. */
  async open(): Promise<void> {
    const { incidents } = this.#engine.requests.services
    const { meta, wasUncleanShutdown } = this.#engine.storage.store.identity
    // Unreadable diagnostics must not stop the node.
    const stored = await this.#load().catch(() => undefined)
    for (const each of stored?.incidents ?? []) incidents.report(each)
    incidents.onReport = (incident, isFinal) => {
      if (isFinal) this.#log(incident)
      void this.#save()
    }
    if (wasUncleanShutdown && stored?.boot === meta.boot - 1)
      for (const each of stored.pending) incidents.report(each)
  }

  blocked(incident: ProcessIncident, isOver: boolean): void {
    this.#block = isOver ? undefined : incident
    this.#engine.requests.services.incidents.report(incident, isOver)
  }

  setCrashReport(report: ProcessIncident | undefined): void {
    const saved = this.#crashReport
    if (saved === undefined) {
      if (report === undefined) return
      this.#criticalSince = report.at
    } else if (
      report !== undefined &&
      saved.at - this.#criticalSince > CRASH_REPORT_INTERVAL_MS &&
      report.at - saved.at < CRASH_REPORT_INTERVAL_MS
    )
      return
    this.#crashReport = report
    void this.#save()
  }

  #log(incident: ProcessIncident): void {
    const now = performance.now()
    for (const [subject, at] of this.#loggedAt)
      if (now - at >= LOG_INTERVAL_MS) this.#loggedAt.delete(subject)
    if (this.#loggedAt.has(incidentSubject(incident))) return
    this.#loggedAt.set(incidentSubject(incident), now)
    parentPort?.postMessage({
      line: `${incidentText(incident, iso)}. ${incidentAdvice(incident)}`,
    } satisfies LogLine)
  }

  async #load(): Promise<StoredIncidents | undefined> {
    const bytes = await this.#engine.ports.store.get(INCIDENTS_KEY)
    if (bytes === undefined) return undefined
    const { boot, incidents, pending } = parseChecksummedJson(
      bytes,
      'incidents',
      value => value as StoredIncidents,
    )
    return {
      boot,
      incidents: incidents.filter(isProcessIncident),
      pending: pending.filter(isProcessIncident),
    }
  }

  async #save(): Promise<void> {
    this.#isDirty = true
    if (this.#isSaving) return
    this.#isSaving = true
    const { storage, requests } = this.#engine
    while (this.#isDirty && this.#engine.state !== 'stopped') {
      this.#isDirty = false
      const value = toChecksummedJson({
        boot: storage.store.identity.meta.boot,
        incidents: requests.services.incidents.all,
        pending: [this.#block, this.#crashReport].filter(each => each !== undefined),
      } satisfies StoredIncidents)
      // The journal reports storage failures.
      await storage.store.shared
        .write([{ type: 'put', key: INCIDENTS_KEY, value }], { sync: true })
        .catch(() => undefined)
    }
    this.#isSaving = false
  }
}
