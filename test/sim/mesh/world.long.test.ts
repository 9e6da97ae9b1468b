/** Tests that complete mesh simulations are deterministic, pass in every mix, and fail outside the guarantees. */

import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { describe, expect, test } from 'vitest'
import { readOptions } from '../../../sim/command-line.ts'
import { MEMBERSHIP_MIXES, TASK_MIXES } from '../../../sim/mesh/mixes.ts'
import { type MeshPlan, planMesh } from '../../../sim/mesh/planner.ts'
import { runMesh, runPlan } from '../../../sim/mesh/run.ts'
import { LAN } from '../../../sim/network/link.ts'
import type { SeedResult } from '../../../sim/seed-runner.ts'

const root = fileURLToPath(new URL('../../..', import.meta.url))

function simulate(...args: string[]): Promise<{ code: number; output: string }> {
  return new Promise(resolve => {
    execFile(process.execPath, ['sim/main.ts', ...args], { cwd: root }, (error, output) =>
      resolve({ code: Number(error?.code ?? 0), output }),
    )
  })
}

/** Simulates a fault-free mesh of the given size, with `changes` applied to its plan. */
function scenario(nodes: number, changes: Partial<MeshPlan>, seed = 1): Promise<SeedResult> {
  const calm = planMesh({ seed: 1, mix: 'calm', minutes: 2, nodes })
  return runPlan({ ...calm, profile: 'lan', ...changes }, { seed, minutes: 2 })
}

describe('a seed', () => {
  test('is deterministic and differs from other seeds', async () => {
    const run = { minutes: 1, mix: 'all', nodes: 6 }
    const first = await runMesh({ ...run, seed: 11 })
    const other = await runMesh({ ...run, seed: 12 })
    expect(await runMesh({ ...run, seed: 11 })).toEqual(first)
    expect(other.hash).not.toBe(first.hash)
    expect(first.events).toBeGreaterThan(1000)
  })

  test('gives the same trace hash in another process', async () => {
    const run = ['--seed', '11', '--nodes', '5', '--minutes', '1', '--mix', 'crash']
    const { code, output } = await simulate(...run)
    const { hash } = await runMesh({ seed: 11, nodes: 5, minutes: 1, mix: 'crash' })
    expect(code).toBe(0)
    expect(output.split('\n')[0]).toBe('seeds 11 to 11, 1 virtual minutes each, mix crash, meshes of 5')
    expect(output).toContain(`seed 11: passed, hash ${hash}, crash, 5 nodes, R `)
  })

  test.each([
    ['--nodes', '0'],
    ['--mesh', '--mix', 'disk'],
    ['--mix', 'loss'],
  ])('is rejected with %s %s', (...args) => {
    expect(() => readOptions(args)).toThrow(/^--(nodes|mix) /)
  })
})

test.each(Object.keys(MEMBERSHIP_MIXES))('a seed of the mix %s passes', async mix => {
  const { faults, counters } = await runMesh({ seed: 3, mix, minutes: 1, nodes: 5 })
  expect(faults).toEqual([])
  // If too many nodes bootstrap together, all of them may stop before any view exists.
  expect((counters.views ?? 0) + (counters['refused TOO_MANY_FRESH'] ?? 0)).toBeGreaterThan(0)
})

describe('with tasks', () => {
  // Joining nodes can enlarge the single-node mesh.
  test.each(Object.keys(TASK_MIXES))('one node passes a seed of the mix %s', async mix => {
    // A restart on a busy machine takes most of the shorter phase.
    const minutes = mix === 'task-busy' ? 1 : 0.4
    const { faults, counters } = await runMesh({ seed: 4, mix, minutes, nodes: 1 })
    expect(faults).toEqual([])
    expect(counters['acknowledged calls']).toBeGreaterThan(50)
    expect(counters.runs).toBeGreaterThan(50)
    expect(counters['calls never answered']).toBeUndefined()
  })

  test('a seed is deterministic even with failed calls and lost workers', async () => {
    const run = { seed: 7, mix: 'task-crash', minutes: 0.25, nodes: 1 }
    const first = await runMesh(run)
    expect(first.counters['fault worker-loss']).toBeGreaterThan(0)
    expect(await runMesh(run)).toEqual(first)
  })

  /** The task is not replicated. Only the node that received the call has it. */
  test("the report of a failing seed includes the task's event log", async () => {
    const plan = planMesh({ seed: 2, mix: 'task-calm', minutes: 1, nodes: 1 })
    const wiped = { fault: 'wipe', atMs: 30_000, lastsMs: 2000, nodes: [0] }
    const { faults } = await runPlan({ ...plan, strikes: [wiped], faults: ['wipe'] }, { seed: 2, minutes: 1 })
    const lost = faults.find(fault => fault.startsWith('durability: ')) ?? ''
    expect(lost).toMatch(
      /^durability: \S+ was acknowledged at [\d.]+ s and (due at [\d.]+ s, but was not executed|is not due yet, but no member stores it)\n/,
    )
    expect(lost).toMatch(/schedule n=\d+ of \w+ is sent to n0/)
    expect(lost).toContain('- wipe n0')
    expect(lost).toContain('- n0 starts, boot 1')
  })
})

test('survivors detect the simultaneous crash of ten of fifteen nodes', async () => {
  const { faults, counters } = await scenario(15, { leftDead: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9] })
  expect(faults).toEqual([])
  expect(counters.alarms).toBeGreaterThanOrEqual(50)
})

test('a mesh whose links lose three of four packets never settles, and the checker reports it', async () => {
  const { faults } = await scenario(8, { conditions: { ...LAN, loss: 0.75 }, isEarly: true }, 2)
  expect(faults.some(fault => fault.startsWith('one-view: '))).toBe(true)
})

test('a disk rollback is detected', async () => {
  const strike = { fault: 'rollback', atMs: 10_000, lastsMs: 8000, nodes: [2], amount: 1 }
  const { faults, counters } = await scenario(4, { strikes: [strike], faults: ['rollback'] })
  expect(faults).toEqual([])
  expect(counters['refused ROLLED_BACK']).toBe(1)
})

/**
 * A known limitation: if four new members expect two, each pair is a quorum. While the pairs are
 * partitioned, neither can detect the surplus. The checker must report this.
 */
test('four nodes bootstrap two meshes only if each partitioned pair has the expected size', async () => {
  const crowd = planMesh({ seed: 1, mix: 'crowd', minutes: 2, nodes: 4 })
  const cut = { fault: 'halves', atMs: 0, lastsMs: 60_000, nodes: [0, 1], others: [2, 3] }
  const plan = { ...crowd, profile: 'lan' as const, promisedFaults: [], strikes: [cut] }
  const nodes = plan.nodes.map(node => ({ ...node, expect: 2 }))
  const { faults } = await runPlan({ ...plan, nodes }, { seed: 1, minutes: 2 })
  expect(faults.some(fault => fault.startsWith('founding: '))).toBe(true)
  const expectingThree = await runPlan(plan, { seed: 1, minutes: 2 })
  expect(expectingThree.faults).toEqual([])
})
