/**
 * Finds hanging runs (model/task/hanging.ts) among this node's tasks. The search runs only on demand, so it has no
 * background cost.
 */

import {
  BEHIND_MAX,
  HANGS_MS_MIN,
  type HangingRun,
  hangs,
  joinedHanging,
  usualOf,
} from '../../model/task/hanging.ts'
import type { Recurrence } from '../../model/task/schedule/recurrence.ts'
import { parsedPayload, taskLabel } from '../../model/task/task-label.ts'
import { isHidden } from '../../model/wire/settings.ts'
import type { HandlerTotals, RunTotals } from '../events/events.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { Success } from '../store/history/last-successes.ts'
import type { TaskStore } from '../store/task-store.ts'

interface HangingParts {
  readonly store: TaskStore<LiveRun>
  readonly totals: RunTotals
  /** Returns the time in epoch ms. */
  readonly now: () => number
  /** Returns the runs of this node's tasks that workers are executing. */
  readonly running: () => readonly LiveRun[]
  /** Returns undefined for a one-off task. */
  readonly recurrence: (record: LiveRecord) => Recurrence | undefined
  readonly runId: (run: LiveRun) => string
}

/** The maximum number of runs to check, starting with the oldest. */
const LOOKED_MAX = 1000
const TOLD_MAX = 50
/** The minimum number of finished attempts for a meaningful average duration. */
const ENDED_MIN = 3

export class Hanging {
  readonly #parts: HangingParts
  /** The last success of each task in the previous check. */
  #known: ReadonlyMap<string, Success | undefined> = new Map()

  constructor(parts: HangingParts) {
    this.#parts = parts
  }

  async find(): Promise<readonly HangingRun[]> {
    const { running, now, totals } = this.#parts
    const at = now()
    const old = running()
      .filter(({ state, startedAt, record }) => {
        const isOld = state === 'running' && startedAt > 0 && at - startedAt >= HANGS_MS_MIN
        return isOld && !isHidden(record.id)
      })
      .sort((a, b) => a.startedAt - b.startedAt)
      .slice(0, LOOKED_MAX)
    if (old.length === 0) return []
    const successes = await this.#successesOf(old)
    const found = old.flatMap((run, i) => {
      const { record, startedAt } = run
      const success = successes?.[i]
      const behind = this.#behind(run, at)
      const took = record.definition.recurring
        ? (success?.took ?? [])
        : tookBy(totals.of(record.definition.name))
      if (!hangs(at - startedAt, took, behind)) return []
      return [this.#view(run, behind, usualOf(took), success?.endedAt)]
    })
    return joinedHanging(found).slice(0, TOLD_MAX)
  }

  /** Falls back to the cached values while the store is unavailable, so that a status call never blocks. */
  async #successesOf(runs: readonly LiveRun[]): Promise<ReadonlyArray<Success | undefined>> {
    const { store } = this.#parts
    const { past } = store.history
    const ids = runs.map(({ record }) => record.id)
    if (past !== undefined && store.writesWait === undefined) {
      const read = (): Promise<Array<Success | undefined>> =>
        past.successes.of(runs.map(({ record }) => record))
      const found = await store.readPast(read, []).catch(() => undefined)
      if (found !== undefined) this.#known = new Map(ids.map((id, i) => [id, found[i]]))
    }
    return ids.map(id => this.#known.get(id))
  }

  /** Counts the later occurrences that this run has blocked. */
  #behind({ record, instant, startedAt }: LiveRun, now: number): number {
    const recurrence = this.#parts.recurrence(record)
    const { policy, schedule } = record.definition
    const isHeldUp = policy.overlap === 'skip' || policy.overlap === 'queue-one'
    if (recurrence === undefined || record.paused) return 0
    // The next occurrence depends on when this run ends, so estimate the count from the interval.
    if (schedule.kind === 'every' && schedule.from === 'completion')
      return Math.min(BEHIND_MAX, Math.floor((now - startedAt) / schedule.everyMs))
    if (!isHeldUp) return 0
    let count = 0
    let at = recurrence.next(Math.max(instant, Math.floor(startedAt)))
    for (; at !== undefined && at <= now && count < BEHIND_MAX; at = recurrence.next(at)) count++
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
      ...{ run: this.#parts.runId(run), task: id, name, recurring, count: 1, startedAt, behind },
      label: taskLabel({ id, name, payload: parsedPayload(definition.payload) }),
      ...(usualMs === undefined ? {} : { usualMs }),
      ...(succeededAt === undefined ? {} : { succeededAt }),
      ...(node === undefined ? {} : { node }),
      ...(by === undefined ? {} : { worker: by.worker }),
    }
  }
}

/** Returns the handler's average duration since startup, or an empty list if there are too few samples. */
function tookBy({ ends, retried, busyMs }: HandlerTotals): number[] {
  const count = ends.completed + ends.failed + retried
  return count < ENDED_MIN ? [] : [busyMs / count]
}
