/**
 * Finds the runs that hang (model/task/hanging.ts) among those that this node owns. It looks when somebody asks how the node is, so a node that
 * nobody asks has no work with it.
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
  /** Epoch ms. */
  readonly now: () => number
  /** Attempts of own tasks that are with a worker. */
  readonly running: () => readonly LiveRun[]
  /** Undefined for a one-shot. */
  readonly recurrence: (record: LiveRecord) => Recurrence | undefined
  readonly runId: (run: LiveRun) => string
}

/** The oldest runs are looked at. */
const LOOKED_MAX = 1000
const TOLD_MAX = 50
/** Fewer runs of a handler say nothing of the next one. */
const ENDED_MIN = 3

export class Hanging {
  readonly #parts: HangingParts
  /** By task, of those that were looked at last. */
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

  /** As before while the store does not answer: that must not hold up a status. */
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

  /** Instants of its task since then, which it holds up. */
  #behind({ record, instant, startedAt }: LiveRun, now: number): number {
    const recurrence = this.#parts.recurrence(record)
    const { policy, schedule } = record.definition
    const isHeldUp = policy.overlap === 'skip' || policy.overlap === 'queue-one'
    if (recurrence === undefined || record.paused) return 0
    // The next instant is known when it ends.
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

/** How long runs of the handler took on the average, since this node was started. */
function tookBy({ ends, retried, busyMs }: HandlerTotals): number[] {
  const count = ends.completed + ends.failed + retried
  return count < ENDED_MIN ? [] : [busyMs / count]
}
