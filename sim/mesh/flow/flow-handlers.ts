/**
 * The handlers of the flow-control workload. `paced` has concurrency and rate limits. `sequence` runs ordered tasks,
 * some of which fail before they complete.
 */

import type { Run } from '../../../src/api/handlers/run.ts'
import { type HandlerLimit, parseHandlerLimit, type Rate, rateText } from '../../../src/model/task/limits.ts'
import type { Application } from '../tasks/application-worker.ts'
import type { FlowHandler, FlowHistory } from './flow-history.ts'

export const FLOW_CONTROL_HANDLER_NAMES: readonly string[] = [
  'paced',
  'sequence',
] satisfies readonly FlowHandler[]

/** Mesh-wide concurrency limit of the `paced` handler. */
export const HANDLER_CONCURRENCY_LIMIT = 3
/** Per-tenant concurrency limit of the `paced` handler. */
export const TENANT_CONCURRENCY_LIMIT = 1

/** Rate limit of the `paced` handler. */
export const HANDLER_RATE_LIMIT: Rate = { max: 3, periodMs: 1000 }

export interface FlowPayload {
  readonly tenant: string
  readonly ms: number
  /** Number of initial attempts that fail. */
  readonly fails: number
}

const LIMITS_BY_HANDLER: ReadonlyMap<string, HandlerLimit> = new Map([
  [
    'paced',
    parseHandlerLimit([
      { concurrency: HANDLER_CONCURRENCY_LIMIT, rate: rateText(HANDLER_RATE_LIMIT) },
      { concurrency: TENANT_CONCURRENCY_LIMIT, per: 'tenant' },
    ]),
  ],
])

export function flowApplication(node: number, history: FlowHistory): Application {
  return {
    name: 'flow',
    limits: LIMITS_BY_HANDLER,
    lost: () => history.recordDisconnect(node),
    handlers: sleep => {
      const handle =
        (handler: FlowHandler) =>
        async ({ taskId, attempt, payload }: Run<FlowPayload>): Promise<void> => {
          const { tenant, ms, fails } = payload
          const entry = history.recordStart({ handler, tenant, taskId, attempt, node })
          await sleep(ms)
          history.recordEnd(entry, attempt > fails)
          if (attempt <= fails) throw new Error(`try ${attempt}`)
        }
      return { paced: handle('paced'), sequence: handle('sequence') }
    },
  }
}
