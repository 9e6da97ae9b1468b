/**
 * Finds hanging runs (model/task/monitoring/hanging.ts) among this node's tasks. The search runs only on demand, so it has no
 * background cost.
 */

import {
  BLOCKED_OCCURRENCES_MAX,
  type HangingRun,
  HUNG_MS_MIN,
  isHung,
  medianDuration,
  mergeHangingRuns,
  NONBLOCKING_HUNG_MS_MIN,
} from '../../../model/task/monitoring/hanging.ts'
import { isHidden } from '../../../model/task/record-kind.ts'
import type { Recurrence } from '../../../model/task/schedule/recurrence.ts'
import { parsedPayload, taskLabel } from '../../../model/task/task-label.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { Success } from '../../store/history/last-successes.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { type RunDurations, SAMPLES_MIN } from './run-durations.ts'

interface HangingParts {
  readonly store: TaskStore<LiveRun>
  readonly durations: RunDurations
  /** Returns the time in epoch ms. */
  readonly now: () => number
  /** Returns the runs of this node's tasks that workers are executing. */
  readonly running: () => readonly LiveRun[]
  /** Returns undefined for a one-off task. */
  readonly recurrence: (record: LiveRecord) => Recurrence | undefined
  readonly runId: (run: LiveRun) => string
}

/** The maximum number of runs to check, starting with the oldest. */
const CHECKED_RUNS_MAX = 1000
const REPORTED_RUNS_MAX = 50
/** The longest durations beyond this quantile are ignored, so that earlier hangs do not hide the next. */
const USUAL_QUANTILE = 0.95

export class HangingRunFinder {
  readonly #parts: HangingParts
  /** The last success of each task in the previous check. */
  #cachedSuccesses: ReadonlyMap<string, Success | undefined> = new Map()

  constructor(parts: HangingParts) {
    this.#parts = parts
  }

  async find(): Promise<readonly HangingRun[]> {
    const { running, now, durations } = this.#parts
    const at = now()
    const old = running()
      .filter(({ state, startedAt, record }) => {
        const isOld = state === 'running' && startedAt > 0 && at - startedAt >= HUNG_MS_MIN
        return isOld && !isHidden(record.id)
      })
      .sort((a, b) => a.startedAt - b.startedAt)
      .slice(0, CHECKED_RUNS_MAX)
    if (old.length === 0) return []
    const successes = await this.#successesOf(old)
    const usual = new Map<string, number[]>()
    const candidates = old.filter(({ startedAt }) => at - startedAt >= NONBLOCKING_HUNG_MS_MIN)
    for (const { name, recurring } of candidates.map(({ record }) => record.definition))
      if (!recurring && !usual.has(name))
        usual.set(name, usualDurations(await durations.ofSuccesses(name, at)))
    const found = old.flatMap((run, i) => {
      const { record, startedAt } = run
      const success = successes?.[i]
      const behind = this.#countBlockedOccurrences(run, at)
      const took = record.definition.recurring
        ? (success?.took ?? [])
        : (usual.get(record.definition.name) ?? [])
      if (!isHung(at - startedAt, took, behind)) return []
      return [this.#view(run, behind, medianDuration(took), success?.endedAt)]
    })
    return mergeHangingRuns(found).slice(0, REPORTED_RUNS_MAX)
  }

  /** Falls back to the cached values while the store is unavailable, so that a status call never blocks. */
  async #successesOf(runs: readonly LiveRun[]): Promise<ReadonlyArray<Success | undefined>> {
    const { store } = this.#parts
    const { runHistory } = store.history
    const ids = runs.map(({ record }) => record.id)
    if (runHistory !== undefined && store.writesBlockedBy === undefined) {
      const read = (): Promise<Array<Success | undefined>> =>
        runHistory.successes.of(runs.map(({ record }) => record))
      const found = await store.readHistory(read, []).catch(() => undefined)
      if (found !== undefined) this.#cachedSuccesses = new Map(ids.map((id, i) => [id, found[i]]))
    }
    return ids.map(id => this.#cachedSuccesses.get(id))
  }

  /** Counts the later occurrences that this run has blocked. */
  #countBlockedOccurrences({ record, instant, startedAt }: LiveRun, now: number): number {
    const recurrence = this.#parts.recurrence(record)
    const { policy, schedule } = record.definition
    const isHeldUp = policy.overlap === 'skip' || policy.overlap === 'queue-one'
    if (recurrence === undefined || record.paused) return 0
    // The next occurrence depends on when this run ends, so estimate the count from the interval.
    if (schedule.kind === 'every' && schedule.from === 'completion')
      return Math.min(BLOCKED_OCCURRENCES_MAX, Math.floor((now - startedAt) / schedule.everyMs))
    if (!isHeldUp) return 0
    let count = 0
    let at = recurrence.next(Math.max(instant, Math.floor(startedAt)))
    for (; at !== undefined && at <= now && count < BLOCKED_OCCURRENCES_MAX; at = recurrence.next(at)) count++
    return count
  }

  #view(
    run: LiveRun,
    behind: number,
    usualMs: number | undefined,
    succeededAt: number | undefined,
  ): HangingRun {
    const { record, startedAt, by } = run
    const { definition, id } = record
    const { name, recurring } = definition
    const node = by === undefined || by.node === '' ? this.#parts.store.node : by.node
    return {
      run: this.#parts.runId(run),
      task: id,
      name,
      recurring,
      count: 1,
      startedAt,
      behind,
      label: taskLabel({ id, name, payload: parsedPayload(definition.payload) }),
      ...(usualMs === undefined ? {} : { usualMs }),
      ...(succeededAt === undefined ? {} : { succeededAt }),
      ...(node === undefined ? {} : { node }),
      ...(by === undefined ? {} : { worker: by.worker }),
    }
  }
}

/** Returns the durations without outliers, or an empty list if there are too few samples. */
function usualDurations(recent: readonly number[]): number[] {
  if (recent.length < SAMPLES_MIN) return []
  return recent.toSorted((a, b) => a - b).slice(0, Math.ceil(recent.length * USUAL_QUANTILE))
}
