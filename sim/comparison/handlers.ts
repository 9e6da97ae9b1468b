/** The handlers of a comparison. They record their effects under the `tag` of their payload. */

import { defineHandler } from '../../src/api/handlers/define-handler.ts'
import type { Run } from '../../src/api/handlers/run.ts'
import type { Handlers } from '../../src/api/types.ts'
import type { Observations } from './observations.ts'

export interface Job {
  readonly tag: string
  readonly value?: unknown
  /** How long the handler works. */
  readonly ms?: number
  /** The number of attempts that fail. */
  readonly failures?: number
  readonly padding?: string
}

/** Only the process that never stops has this handler, because its runs outlast the grace period of a shutdown. */
export const LONG_HANDLER = 'long'

export function createHandlers(seen: Observations, sleep: (ms: number) => Promise<void>): Handlers {
  const job = async (run: Run): Promise<string> => {
    const { tag, value, ms = 0, failures = 0 } = run.payload as Job
    seen.add(`effects of ${tag}`, { value, attempt: run.attempt })
    if (ms > 0) await sleep(ms)
    seen.add(`effects of ${tag}`, run.signal.aborted ? 'aborted' : 'ended')
    if (run.attempt <= failures) throw new Error(`${tag} fails`)
    return tag
  }
  let serialCount = 0
  const serial = async (run: Run): Promise<string> => {
    if (++serialCount > 1) seen.add('concurrent runs beyond the limit', serialCount)
    return job(run).finally(() => serialCount--)
  }
  const tick = (run: Run): void => {
    const { tag, value } = run.payload as Job
    seen.add(`occurrence of ${tag} after ${run.scheduledAt - (value as number)} ms`, run.attempt)
  }
  const workflow = async (run: Run): Promise<unknown> => {
    const { tag, ms = 0 } = run.payload as Job
    const step = (name: string): Promise<string> =>
      run.step(name, async () => {
        seen.add(`steps of ${tag}`, name)
        await sleep(ms)
        return name
      })
    const first = await step('first')
    await run.sleep('3s', { name: 'pause' })
    const messages = [await run.waitFor('note'), await run.waitFor('note')]
    const children = await run.all(
      [0, 1].map(i => ({ name: 'job', payload: { tag: `${tag} child ${i}`, ms } })),
    )
    const last = await step('last')
    run.schedule({ name: 'job', payload: { tag: `${tag} follow-up` } })
    return { tag, first, messages, children, last }
  }
  /** The child of the first attempt fails permanently, so that attempt rolls back. */
  const saga = async (run: Run): Promise<unknown> => {
    const { tag } = run.payload as Job
    const note = (step: string) => (): void => seen.add(`steps of ${tag}`, step)
    await run.step('reserve', note('reserve'), { undo: note('release') })
    const payload = { tag: `${tag} child`, failures: run.attempt === 1 ? 1 : 0 }
    return run.all([{ name: 'job', tenant: tag, payload, retry: false }])
  }
  return {
    job,
    [LONG_HANDLER]: job,
    serial: defineHandler({ limit: { concurrency: 1 } }, serial),
    rated: defineHandler({ limit: { rate: '2/s' } }, job),
    tick,
    workflow,
    saga,
  }
}
