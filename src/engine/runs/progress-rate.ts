/** Estimates when a run will finish, from the rate of its recent progress reports. */

import { fractionOf } from '../../model/task/monitoring/progress.ts'
import type { RunView } from '../../model/task/views.ts'
import type { LiveRun } from './live-run.ts'

/** The rate is measured over one to two windows, so a slow start or a fast replay is soon forgotten. */
const WINDOW_MS = 30_000
/** Reports that are closer together may have arrived in one batch, and say nothing about the rate. */
const SPAN_MS_MIN = 1000

interface Report {
  readonly at: number
  readonly json: string
}

interface Reports {
  readonly attempt: number
  baseline: Report
  nextBaseline: Report
  latest: Report
}

/** This is not a field of the run, because most runs report no progress. */
const reportsByRun = new WeakMap<LiveRun, Reports>()

export function setProgress(run: LiveRun, json: string, at: number): void {
  run.progress = json
  const latest = { at, json }
  const reports = reportsByRun.get(run)
  if (reports?.attempt !== run.attempt) {
    reportsByRun.set(run, { attempt: run.attempt, baseline: latest, nextBaseline: latest, latest })
    return
  }
  reports.latest = latest
  if (at - reports.nextBaseline.at < WINDOW_MS) return
  reports.baseline = reports.nextBaseline
  reports.nextBaseline = latest
}

/** Returns the progress fields of a run's view. */
export function progressFields(
  run: LiveRun,
  json: string,
  parse: (json: string) => unknown,
): Pick<RunView, 'progress' | 'fractionDone' | 'estimatedEndAt'> {
  const progress = parse(json)
  const fractionDone = fractionOf(progress)
  if (fractionDone === undefined || run.state === 'completed') return { progress }
  const reports = reportsByRun.get(run)
  const isActive = run.state === 'running' || run.state === 'waiting'
  if (!isActive || reports?.attempt !== run.attempt) return { progress, fractionDone }
  const { baseline, latest } = reports
  const extrapolate = (since: number, from = 1): number | undefined =>
    latest.at - since < SPAN_MS_MIN || fractionDone <= from
      ? undefined
      : Math.round(latest.at + ((latest.at - since) * (1 - fractionDone)) / (fractionDone - from))
  // Only a first attempt is known to start from zero. A later attempt may resume from a checkpoint.
  const estimatedEndAt =
    extrapolate(baseline.at, fractionOf(parse(baseline.json))) ??
    (run.attempt === 1 ? extrapolate(run.startedAt, 0) : undefined)
  return { progress, fractionDone, ...(Number.isSafeInteger(estimatedEndAt) && { estimatedEndAt }) }
}
