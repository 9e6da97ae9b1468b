/**
 * Tests that the task checkers detect bugs injected into every engine. To test all mutants, run `npm run sim -- --mesh
 * --mutants`.
 */

import { describe, expect, test } from 'vitest'
import { MESH_MIXES, SPECIAL_MIXES } from '../../../sim/mesh/mixes.ts'
import { MESH_MUTANTS } from '../../../sim/mesh/mutants.ts'
import { findMeshMutant } from '../../../sim/mesh/regression-mutants.ts'
import { runMesh, runPlan } from '../../../sim/mesh/run.ts'
import { planOf } from '../../../sim/mesh/scenario.ts'
import { hunt, type Runner } from '../../../sim/mutants/index.ts'

/** Several checkers may report one mutant, in any order. Only the expected report counts as finding it. */
function ofOneNode(expected: RegExp): Runner {
  return async run => {
    const { faults } = await runMesh({ ...run, nodes: 1 })
    return { faults: run.mutant === undefined ? faults : faults.filter(fault => expected.test(fault)) }
  }
}

describe('a single-node mutant is detected within a few seeds', () => {
  test.each([
    ['early-fire', /^timeliness: .* before its scheduled time/],
    ['no-sync', /^durability: .* (was not executed|no member stores it)/],
    ['follow-ups-dropped', /^durability: .* is a follow-up of .* was not executed/],
    ['freeze-forgotten', /^freeze: .* although the mesh was frozen/],
    ['skip-in-memory', /^skip: .* though it was skipped/],
    ['backfill-forgotten', /^backfill: .* after /],
    ['completion-reused', /^when: .* as run \d, after/],
    ['dependents-notified-late', /^when: .* has not run/],
    ['periods-mixed', /^per: .* before its dependencies/],
    ['late-period-dropped', /^per: .* has not run/],
  ])('%s', async (name, by) => {
    const mutants = MESH_MUTANTS.filter(mutant => mutant.name === name && mutant.isLocal)
    for await (const { found } of hunt({ seed: 1, seeds: 8, minutes: 2 }, mutants, ofOneNode(by))) {
      expect(found?.by).toMatch(by)
      return
    }
    expect.unreachable()
  })
})

describe('a workload with many steps, sagas and repeated calls', () => {
  const run = { seed: 1, minutes: 0.5 }
  const tasks = { gapMs: 80, repeatShare: 1, hasSteps: true, hasSagas: true }
  const plan = planOf({ ...run, about: 'one node without faults', nodes: 1, strikes: [], tasks })

  test('passes without a mutant', async () => {
    expect((await runPlan(plan, run)).faults).toEqual([])
  })

  test.each([
    ['message-taken-twice', /^steps: .* (received|executed again|instead of)/],
    ['parent-not-notified', /^steps: .* has not ended/],
    ['late-step-dropped', /^sagas: .* has not compensated/],
    ['failed-child-restarted', /^sagas: .* has executed item \d again/],
    ['requests-forgotten', /^(requests|cancel|duplicates|durability): /],
  ])('exposes %s', async (name, by) => {
    const { faults } = await runPlan(plan, { ...run, mutant: findMeshMutant(name) })
    expect(faults).toContainEqual(expect.stringMatching(by))
  })
})

describe('a workload with a shared limit', () => {
  const run = { seed: 1, minutes: 1 }
  const tasks = { gapMs: 800, hasFlow: true }
  const plan = planOf({ ...run, about: 'one node without faults', nodes: 1, strikes: [], tasks })

  test('passes without a mutant', async () => {
    expect((await runPlan(plan, run)).faults).toEqual([])
  })

  test.each(['limit-not-shared', 'cost-ignored', 'step-retry-uncounted'])('exposes %s', async name => {
    const { faults } = await runPlan(plan, { ...run, mutant: findMeshMutant(name) })
    expect(faults).toContainEqual(expect.stringMatching(/^flow: .* of the shared limit/))
  })
})

describe('a workload with a backlog', () => {
  const run = { seed: 1, minutes: 0.25 }
  const capacities = { queueMax: 0, backlogMax: 0, segmentChangesMax: 2 }
  const plan = {
    ...planOf({ ...run, about: 'one node without faults', nodes: 1, strikes: [], tasks: { gapMs: 300 } }),
    capacities,
  }

  test('passes without a mutant', async () => {
    expect((await runPlan(plan, run)).faults).toEqual([])
  })

  test.each(['deletion-uncounted', 'overdue-counted-twice'])('exposes %s', async name => {
    const { faults } = await runPlan(plan, { ...run, mutant: findMeshMutant(name) })
    expect(faults).toContainEqual(expect.stringMatching(/^counts: .* but a full scan finds/))
  })
})

test('mutants do not affect later simulations', async () => {
  const run = { seed: 1, minutes: 1, mix: 'task-calm', nodes: 1 }
  const before = await runMesh(run)
  for (const mutant of MESH_MUTANTS) await runMesh({ ...run, mutant })
  expect(await runMesh(run)).toEqual(before)
  expect(before.faults).toEqual([])
})

test('each mutant has a unique name, a description and a valid mix', () => {
  expect(new Set(MESH_MUTANTS.map(mutant => mutant.name)).size).toBe(MESH_MUTANTS.length)
  for (const { breaks, mix } of MESH_MUTANTS) {
    expect(breaks).not.toBe('')
    expect([...Object.keys(MESH_MIXES), ...SPECIAL_MIXES]).toContain(mix)
  }
})
