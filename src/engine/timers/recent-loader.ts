/**
 * A second due loader for the time in which the main loader works through a backlog. It skips the backlog, so that
 * recurring tasks, delayed tasks and retries start on time.
 *
 * The main loader later reads the same entries, so this loader can stop at any time without losing a task.
 */

import { BEFORE_ALL_TIMES, type Run } from '../../model/task/record.ts'
import type { Clock } from '../../ports/clock.ts'
import {
  DueLoader,
  type DueLoaderHost,
  type DueLoaderOptions,
  type DueLoaderStore,
  RESERVE_FRACTION,
  SHORT_LOOKAHEAD_FRACTION,
} from './due-loader.ts'

/** The store's bounds are relative to the positions of the main loader. */
const UNKNOWN_BOUNDS: DueLoaderStore<Run>['nextDue'] = {
  of: () => BEFORE_ALL_TIMES,
  lowerBound: () => undefined,
  resetBound: () => undefined,
}

export class RecentLoader<R extends Run> extends DueLoader<R> {
  #from: number

  /** `options` are those of the main loader. Its reserve of memory stays free, so that it always makes progress. */
  constructor(
    ports: { store: DueLoaderStore<R>; clock: Clock },
    options: DueLoaderOptions,
    host: DueLoaderHost<R>,
    { ranges, from }: { readonly ranges: number; readonly from: number },
  ) {
    const aheadMs = options.aheadMs * SHORT_LOOKAHEAD_FRACTION
    const loadedMax = Math.floor(options.loadedMax / (1 + RESERVE_FRACTION))
    super({ ...ports, nextDue: UNKNOWN_BOUNDS }, { ...options, aheadMs, loadedMax }, host)
    this.#from = from
    this.start(ranges, from)
  }

  /** Reads the range again from `due` if that is before this loader's start. Call this after the clock was set back. */
  extendBack(range: number, due: number): void {
    if (this.covers(range, due, '')) return
    this.#from = Math.min(this.#from, due)
    this.rewindNow(range, due)
  }

  override covers(range: number, due: number, id: string): boolean {
    return due >= this.#from && super.covers(range, due, id)
  }
}
