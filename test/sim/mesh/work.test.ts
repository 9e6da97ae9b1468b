/** Tests that a simulation with too little activity to be meaningful fails and reports what was missing. */

import { beforeEach, describe, expect, test } from 'vitest'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import { type MeshPlan, planMesh } from '../../../sim/mesh/planner.ts'
import { runPlan } from '../../../sim/mesh/run.ts'
import { tooLittleWork } from '../../../sim/mesh/work.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import type { StoreId } from '../../../src/protocols/membership/view.ts'

const PLAN: MeshPlan = {
  ...planMesh({ seed: 1, mix: 'task-calm', minutes: 1, nodes: 3 }),
  strikes: [
    { fault: 'crash', atMs: 1000, lastsMs: 50, nodes: [0] },
    { fault: 'crash', atMs: 59_000, lastsMs: 50, nodes: [1] },
  ],
}

let history: MeshHistory

beforeEach(() => {
  history = new MeshHistory(new VirtualClock())
  for (const node of [0, 1, 2])
    history.starts.push({ at: 0, node, store: `${node}` as StoreId, boot: 1, startId: '', disk: 1 })
  for (const { fault, nodes } of PLAN.strikes)
    history.injectedFaults.push({ fault, from: 0, to: 1, nodes, others: [] })
  history.count('acknowledged calls', 100)
  history.count('attempts', 100)
})

describe('a simulation', () => {
  test('with enough activity passes', () => {
    expect(tooLittleWork(PLAN, history, 1)).toBeUndefined()
  })

  test('with too few acknowledged calls fails', () => {
    history.counters['acknowledged calls'] = 19
    expect(tooLittleWork(PLAN, history, 1)).toBe('19 acknowledged calls in 1 minutes')
    expect(tooLittleWork(PLAN, history, 0.5)).toBeUndefined()
  })

  test('with too few attempts fails', () => {
    history.counters.attempts = 19
    expect(tooLittleWork(PLAN, history, 1)).toBe('19 attempts in 1 minutes')
  })

  test('fails if a fault planned before its end was not injected', () => {
    history.injectedFaults.pop()
    expect(tooLittleWork(PLAN, history, 1)).toBe('1 of 2 strikes were carried out')
    expect(tooLittleWork(PLAN, history, 0.9)).toBeUndefined()
  })

  test('fails if a promised partition was missing, was too short, or cut off only a dead node', () => {
    const plan: MeshPlan = { ...PLAN, profile: 'lan', promisedFaults: ['crash', 'halves'] }
    const report = 'the fault halves did not take effect'
    expect(tooLittleWork(plan, history, 1)).toBe(report)
    const partition = { fault: 'halves', from: 1000, to: 10_000, nodes: [0], others: [1, 2] }
    history.injectedFaults.push(partition)
    expect(tooLittleWork(plan, history, 1)).toBe(report)
    partition.to = 11_000
    expect(tooLittleWork(plan, history, 1)).toBeUndefined()
    history.ends.push({ at: 2000, node: 0 })
    expect(tooLittleWork(plan, history, 1)).toBe(report)
  })

  test('fails if a promised sync failure hit no sync', () => {
    const plan = { ...PLAN, promisedFaults: ['failed-sync'] }
    history.injectedFaults.push({ fault: 'failed-sync', from: 1, to: 5000, nodes: [0], others: [] })
    expect(tooLittleWork(plan, history, 1)).toBe('the fault failed-sync did not take effect')
    history.count('syncs failed')
    expect(tooLittleWork(plan, history, 1)).toBeUndefined()
  })

  test('fails if a non-reserve node never started', () => {
    history.starts.pop()
    expect(tooLittleWork(PLAN, history, 1)).toBe('2 of 3 nodes started')
    const nodes = PLAN.nodes.map((node, i) => (i === 2 ? { ...node, isReserve: true } : node))
    expect(tooLittleWork({ ...PLAN, nodes }, history, 1)).toBeUndefined()
  })

  test('needs no calls without tasks, and one acknowledgement with scripted calls', () => {
    history.counters['acknowledged calls'] = 0
    expect(tooLittleWork({ ...PLAN, tasks: undefined }, history, 1)).toBeUndefined()
    const call = { atMs: 1, client: 0, method: 'cancel' as const, tasks: [{ id: 'a' }] }
    const tasks = { clients: 1, gapMs: 1, recurringMax: 0, repeatShare: 0, embeddedShare: 1, calls: [call] }
    expect(tooLittleWork({ ...PLAN, tasks }, history, 1)).toBe('no call was acknowledged')
    history.counters['acknowledged calls'] = 1
    expect(tooLittleWork({ ...PLAN, tasks }, history, 1)).toBeUndefined()
  })
})

test('runPlan reports too little activity', async () => {
  const plan = planMesh({ seed: 1, mix: 'task-calm', minutes: 1, nodes: 1 })
  const slow = { ...plan, tasks: { ...(plan.tasks as NonNullable<MeshPlan['tasks']>), gapMs: 30_000 } }
  const { faults } = await runPlan(slow, { seed: 1, minutes: 1 })
  expect(faults).toEqual([expect.stringMatching(/^too little work: \d+ acknowledged calls in 1 minutes$/)])
})
