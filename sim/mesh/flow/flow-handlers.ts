/**
 * The handlers of the flow-control workload. `paced` has concurrency and rate limits. `sequence` runs ordered tasks,
 * some of which fail before they complete. Three more handlers share one rate limit.
 */

import type { Run } from '../../../src/api/handlers/run.ts'
import {
  type HandlerLimit,
  parseHandlerLimit,
  type Rate,
  rateText,
} from '../../../src/model/task/controls/limits.ts'
import type { Application } from '../tasks/application-worker.ts'
import { type FlowHandler, type FlowHistory, SHARING_HANDLERS } from './flow-history.ts'

export const FLOW_CONTROL_HANDLER_NAMES: readonly string[] = [
  'paced',
  'sequence',
  ...SHARING_HANDLERS,
] satisfies readonly FlowHandler[]

/** Mesh-wide concurrency limit of the `paced` handler. */
export const HANDLER_CONCURRENCY_LIMIT = 3
/** Per-tenant concurrency limit of the `paced` handler. */
export const TENANT_CONCURRENCY_LIMIT = 1

/** Rate limit of the `paced` handler. */
export const HANDLER_RATE_LIMIT: Rate = { max: 3, periodMs: 1000 }

export const SHARED_RATE_LIMIT: Rate = { max: 6, periodMs: 1000 }
const SHARED_LIMIT = { name: 'partner', rate: rateText(SHARED_RATE_LIMIT) }
const FIXED_COST = 2

export interface FlowPayload {
  /** The cost of a `computed-cost` run, or the number of attempts of a `limited-step` run's step. */
  readonly cost?: number
  readonly tenant: string
  readonly ms: number
  /** Number of initial attempts that fail. */
  readonly fails: number
}

const LIMITS_BY_HANDLER: ReadonlyMap<string, HandlerLimit> = new Map([
  ['fixed-cost', parseHandlerLimit({ ...SHARED_LIMIT, cost: FIXED_COST })],
  ['computed-cost', parseHandlerLimit({ ...SHARED_LIMIT, cost: ({ cost }: FlowPayload) => cost })],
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
        async (run: Run<FlowPayload>): Promise<void> => {
          const { taskId, attempt, payload } = run
          const { tenant, ms, fails, cost = 0 } = payload
          const entry = history.recordStart({ handler, tenant, taskId, attempt, node })
          if (handler === 'limited-step') {
            const call = (step: { attempt: number }): void => {
              history.recordRequest(entry, 1)
              if (step.attempt < cost) throw new Error('busy')
            }
            await run.step('call', call, { limit: SHARED_LIMIT.name, retry: { max: cost, base: 1 } })
          } else history.recordRequest(entry, handler === 'fixed-cost' ? FIXED_COST : cost)
          await sleep(ms)
          history.recordEnd(entry, attempt > fails)
          if (attempt <= fails) throw new Error(`try ${attempt}`)
        }
      return {
        paced: handle('paced'),
        sequence: handle('sequence'),
        ...Object.fromEntries(SHARING_HANDLERS.map(name => [name, handle(name)])),
      }
    },
  }
}
