/**
 * Workflow handlers that test cancellation and failure. A `trip` makes bookings, waits for a message that never
 * arrives, and is cancelled at a random point. A `batch` has `item` child tasks that fail at first, and recovers
 * through automatic or manual retries.
 */

import type { Run } from '../../../src/api/handlers/run.ts'
import type { Handlers } from '../../../src/api/types.ts'
import type { Random } from '../../../src/ports/random.ts'
import { CHILD_RETRY, childGuarantee, type HandlerPorts, runRecordedStep } from './step-handlers.ts'
import type { BatchSaga, Saga, TripSaga, WorkflowInvocation } from './step-history.ts'

type Item = BatchSaga['items'][number] & { readonly n: number }

/** The step key that identifies a batch's nth item in the history. */
export const itemKey = (n: number): string => `item ${n}`

export function drawSaga(random: Random): Saga {
  const below = (bound: number): number => Math.floor(random.float() * bound)
  const some = <T>(draw: () => T): T[] => Array.from({ length: 1 + below(4) }, draw)
  if (random.float() < 0.5) {
    const bookings = some(() => ({ ms: below(1500), sleepMs: random.float() < 0.3 ? below(2500) : 0 }))
    return { kind: 'trip', bookings, looks: random.float() < 0.3, cancelMs: below(6000) }
  }
  const items = some(() => ({ ms: below(1500), fails: below(3) }))
  const retried = (['itself', 'parent', 'child'] as const)[below(3)] as BatchSaga['retried']
  const abandonMs = retried === 'parent' && random.float() < 0.4 ? 1 + below(1500) : 0
  return { kind: 'batch', items, retried, abandonMs }
}

export function sagaHandlers(ports: HandlerPorts): Handlers {
  const { history, node } = ports
  const enter = ({ id: runId, taskId, attempt, fence }: Run): WorkflowInvocation =>
    history.recordStart({ runId, taskId, round: 1, attempt, node, isStrict: fence !== undefined })
  return {
    trip: async (run: Run<TripSaga>) => {
      const entry = enter(run)
      if (run.payload.looks) run.signal.throwIfAborted()
      for (const [at, { ms, sleepMs }] of run.payload.bookings.entries()) {
        if (sleepMs > 0) await run.sleep(sleepMs)
        await runRecordedStep(run, entry, ports, `book ${at}`, ms, { undo: true })
      }
      try {
        await run.waitFor('never').catch(() => undefined)
        await runRecordedStep(run, entry, ports, 'ship', 0)
      } finally {
        await runRecordedStep(run, entry, ports, 'unlock', 100, { always: true })
      }
    },
    batch: async (run: Run<BatchSaga>) => {
      const entry = enter(run)
      const { items, retried, abandonMs } = run.payload
      const abandon = async (): Promise<void> => {
        if (abandonMs === 0) return
        await run.sleep(abandonMs)
        if (run.attempt === 1) throw new Error('it was to be abandoned')
      }
      const tasks = items.map((item, n) => ({
        name: 'item',
        payload: { ...item, n },
        retry: retried === 'itself' && CHILD_RETRY,
        guarantee: childGuarantee(run),
      }))
      try {
        const [values] = await Promise.all([run.all<number>(tasks), abandon()])
        history.note(entry, 'returns', '', values.join(' '))
      } catch (error) {
        history.note(entry, 'throws', '')
        throw error
      }
    },
    item: async (run: Run<Item>) => {
      const entry = enter(run)
      const { n, ms, fails } = run.payload
      const value = await runRecordedStep(run, entry, ports, itemKey(n), ms)
      history.note(entry, run.attempt <= fails ? 'throws' : 'returns', '')
      if (run.attempt <= fails) throw new Error(`attempt ${run.attempt} of item ${n}`)
      return value
    },
  }
}
