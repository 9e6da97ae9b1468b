import { expect, test, vi } from 'vitest'
import type { FanOutParts, FanOutPlan } from '../../../src/api/fan-out/plan.ts'
import { PLAN_STEP, planFanOut } from '../../../src/api/fan-out/plan.ts'
import { FanOutWorkflow } from '../../../src/api/fan-out/workflow.ts'
import { serializeThrown } from '../../../src/api/handlers/run-errors.ts'
import type { Run } from '../../../src/index.ts'
import { labelsOfNamedProcess } from '../../../src/model/task/hosts/hosts.ts'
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

test('a host that the previous report had to omit is still expected', async () => {
  const previous = {
    ...{
      id: 'clean@1',
      scheduledAt: 1,
      steps: [{ name: PLAN_STEP, result: { hosts: [{ host: 'a' }, { host: 'b' }] } }],
    },
    error: { hosts: [{ host: 'a', state: 'failed', task: 'child' }], omittedHosts: 1 },
  }
  const task = { name: 'clean', policy: { on: 'all' }, schedule: { kind: 'at', at: 2 }, tags: [] }
  const parts = {
    client: { task: async () => task, runs: async () => [previous] },
    connectedHosts: async () => ({ hosts: ['a'], isComplete: true }),
  }
  const { hosts } = await planFanOut(parts, { id: 'clean@2', scheduledAt: 2 })
  expect(hosts[1]).toEqual({ host: 'b', label: 'node:b', absentSince: 2 })
})

test('a name that looks like the label of a process is a target only with its prefix', () => {
  expect(labelsOfNamedProcess('process-1')).toEqual(['node:process-1'])
})
