/**
 * Limits a caller's unanswered tasks to what its scheduler can answer before the calls time out
 * (engine/requests/admission.ts). A call that is rejected immediately costs almost no CPU time. A call that waits in vain
 * takes that time from an overloaded process.
 */

/** The longest expected wait. It is shorter than the scheduler's own limit. */
export const EXPECTED_WAIT_MS_MAX = 35_000
/** With fewer unanswered tasks, the rate of the answers says more about the caller than about the scheduler. */
const BACKLOG_TASKS_MIN = 2000
const SAMPLE_MS = 3000

export class BacklogLimit {
  tasksMax = Number.POSITIVE_INFINITY
  #sample: { readonly from: number; tasks: number } | undefined

  /** Records a response for `count` tasks, after which `unanswered` tasks remain. `now` is in ms. */
  answered(count: number, unanswered: number, now: number): void {
    if (unanswered < BACKLOG_TASKS_MIN) {
      this.tasksMax = Number.POSITIVE_INFINITY
      this.#sample = undefined
      return
    }
    const sample = this.#sample
    if (sample !== undefined && now >= sample.from) {
      sample.tasks += count
      if (now - sample.from < SAMPLE_MS) return
      this.tasksMax = (EXPECTED_WAIT_MS_MAX * sample.tasks) / (now - sample.from)
    }
    this.#sample = { from: now, tasks: 0 }
  }
}
