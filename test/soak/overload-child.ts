/** An instance that overload.ts controls over IPC. It schedules keyed tasks on request, and reports what it has seen. */

import { createNode } from '../../src/index.ts'
import '../support/bundled-threads.ts'

/** The numbers of the tasks to schedule, without `to`. */
export interface Order {
  readonly from: number
  readonly to: number
}

/** What has happened since the previous report. */
export interface Report {
  /** The numbers of the tasks that have run. */
  readonly ran: number[]
  readonly errors: string[]
  acknowledged: number
  /** The calls that failed with TOO_MANY at the limits on unacknowledged tasks. */
  shed: number
  slowestMs: number
}

const REPORT_MS = 100
const AT_LIMIT = /waiting for acknowledgement, and the limit is/

const emptyReport = (): Report => ({ ran: [], errors: [], acknowledged: 0, shed: 0, slowestMs: 0 })
let report = emptyReport()

const node = await createNode({
  store: process.argv[2] as string,
  listen: 'database',
  handlers: { work: run => void report.ran.push(run.payload as number) },
})

function schedule(number: number): void {
  const from = performance.now()
  node.schedule({ name: 'work', key: `task-${number}`, payload: number }).then(
    () => {
      report.acknowledged++
      report.slowestMs = Math.max(report.slowestMs, performance.now() - from)
    },
    error =>
      error.code === 'TOO_MANY' && AT_LIMIT.test(error.message)
        ? report.shed++
        : report.errors.push(`${error.code}: ${error.message}`),
  )
}

process.on('message', ({ from, to }: Order) => {
  for (let number = from; number < to; number++) schedule(number)
})
process.on('disconnect', () => process.exit(0))
setInterval(() => {
  process.send?.(report)
  report = emptyReport()
}, REPORT_MS)
