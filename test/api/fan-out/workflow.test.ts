import { expect, test, vi } from 'vitest'
import type { FanOutParts, FanOutPlan } from '../../../src/api/fan-out/plan.ts'
import { FanOutWorkflow } from '../../../src/api/fan-out/workflow.ts'
import { serializeThrown } from '../../../src/api/handlers/run-errors.ts'
import type { Run } from '../../../src/index.ts'
import { ERROR_BYTES_MAX, errorText } from '../../../src/model/wire/worker-protocol.ts'

/** Replays a run whose plan has this many hosts, all of which fail. */
async function failureOn(hostCount: number): Promise<{ readonly text: string; readonly groups: number }> {
  const hosts = Array.from({ length: hostCount }, (_, i) => ({ host: `web-${i}`, label: `node:web-${i}` }))
  const plan: FanOutPlan = { selector: { on: 'all', name: 'clean' }, options: {}, hosts }
  const all = vi.fn(async () => hosts.map(() => ({ status: 'rejected', reason: new Error('€'.repeat(500)) })))
  const run = { id: 'clean@1', step: async () => plan, all, sleep: () => new Promise(() => undefined) }
  const error = await new FanOutWorkflow({} as FanOutParts, run as unknown as Run).run().catch(cause => cause)
  return { text: errorText(serializeThrown(error)), groups: all.mock.calls.length }
}

test('the failure of 1,000 hosts fits into a stored error', async () => {
  const { text } = await failureOn(1000)
  const { hosts, omittedHosts, message } = JSON.parse(text)
  expect(Buffer.byteLength(text)).toBeLessThanOrEqual(ERROR_BYTES_MAX)
  expect(hosts.length + omittedHosts).toBe(1000)
  expect(message).toContain('and 997 more')
})

test('with 1,001 hosts, the run fails before any host starts', async () => {
  expect(await failureOn(1001)).toEqual({ text: expect.stringContaining('the maximum is 1000'), groups: 0 })
})
