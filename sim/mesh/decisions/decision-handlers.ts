/** The handlers of the decision workload. */

import type { Run } from '../../../src/api/handlers/run.ts'
import type { Handlers } from '../../../src/api/types.ts'
import { childGuarantee, type HandlerPorts, runRecordedStep } from '../steps/step-handlers.ts'
import type { WorkflowInvocation } from '../steps/step-history.ts'
import type { CoalescedKey, DecisionHistory } from './decision-history.ts'

export const DECISION_HANDLERS: readonly string[] = ['checkout', 'courier', 'coalesced', 'probe']

export interface CheckoutPayload {
  /** The duration of each booking step. */
  readonly bookingsMs: readonly number[]
  /** The wait between the bookings and the shipment. */
  readonly waitMs: number
  /** Whether the wait starts a child task, which ends only by its cancellation. */
  readonly hasChild: boolean
  /** Whether a step decides to fail the saga. Two executions of that step can decide differently. */
  readonly mayFail: boolean
  /** A final sleep, after which the saga completes without another step. */
  readonly tailMs: number
}

export interface CoalescedPayload {
  /** The position of the key in the history. */
  readonly key: number
  readonly index: number
  readonly ms: number
}

export function decisionHandlers(ports: HandlerPorts, seen: DecisionHistory, now: () => number): Handlers {
  const { history, node, sleep } = ports
  const enter = ({ id: runId, taskId, attempt, fence }: Run): WorkflowInvocation =>
    history.recordStart({ runId, taskId, round: 1, attempt, node, isStrict: fence !== undefined })
  return {
    checkout: async (run: Run<CheckoutPayload>) => {
      const entry = enter(run)
      const { bookingsMs, waitMs, hasChild, mayFail, tailMs } = run.payload
      const step = (key: string, ms: number): Promise<number> =>
        runRecordedStep(run, entry, ports, key, ms, { undo: true })
      for (const [at, ms] of bookingsMs.entries()) await step(`book ${at}`, ms)
      const children = hasChild ? [run.all([{ name: 'courier', guarantee: childGuarantee(run) }])] : []
      await Promise.race([...children, run.sleep(waitMs)])
      if (mayFail && (await step('charge', 200)) % 2 === 0) {
        history.note(entry, 'throws', '')
        throw Object.assign(new Error('the card was declined'), { retryable: false })
      }
      await step('ship', 200)
      if (tailMs > 0) await run.sleep(tailMs)
      history.note(entry, 'returns', '')
    },
    courier: async (run: Run) => {
      enter(run)
      await run.waitFor('never')
    },
    coalesced: async ({ id: runId, payload: { key, index, ms } }: Run<CoalescedPayload>) => {
      const start: CoalescedKey['starts'][number] = { at: now(), node, runId, index }
      seen.keys[key]?.starts.push(start)
      await sleep(ms)
      start.endedAt = now()
    },
    probe: ({ taskId }: Run) => {
      if (!seen.probeStarts.has(taskId)) seen.probeStarts.set(taskId, { at: now(), node })
    },
  }
}
