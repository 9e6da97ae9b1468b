/**
 * Runs the regression scenarios in sim/scenarios. Each is a minimized reproduction of a past bug and must pass. If the
 * bug exists as a mutant, the scenario's checker must detect it.
 */

import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { findMeshMutant } from '../../../sim/mesh/regression-mutants.ts'
import { type MeshResult, runPlan } from '../../../sim/mesh/run.ts'
import { formatScenario, planOf, readScenario, type Scenario } from '../../../sim/mesh/scenario.ts'
import { checkerNameOf, type ShrinkPorts, shrink } from '../../../sim/mesh/shrink.ts'

const FOLDER = join(import.meta.dirname, '../../../sim/scenarios')
const NAMES = readdirSync(FOLDER).filter(name => name.endsWith('.json'))
/**
 * Three times the events that all scenarios need. Counting events is independent of machine speed.
 */
const EVENTS_MAX = 1_800_000

let events = 0

async function run(scenario: Scenario, mutant: string | undefined, keepsCalls = false): Promise<MeshResult> {
  const { seed, minutes } = scenario
  const result = await runPlan(planOf(scenario), {
    seed,
    minutes,
    mutant: findMeshMutant(mutant),
    keepsCalls,
  })
  events += result.events
  return result
}

test.each(NAMES)('%s passes, and fails with its mutant', async name => {
  const scenario = readScenario(join(FOLDER, name))
  expect(scenario.about.length).toBeGreaterThan(40)
  expect(formatScenario(scenario)).toBe(formatScenario(JSON.parse(formatScenario(scenario))))
  expect((await run(scenario, undefined)).faults).toEqual([])
  if (scenario.mutant === undefined) return
  const { faults } = await run(scenario, scenario.mutant)
  const hint = `If the timing has changed, run node sim/reseed.ts ${name}`
  expect(faults.map(checkerNameOf), hint).toContain(scenario.judge)
})

test('step-hidden-from-its-rollback.json has a late step', async () => {
  const { counters } = await run(readScenario(join(FOLDER, 'step-hidden-from-its-rollback.json')), undefined)
  expect(counters['sagas, late steps']).toBeGreaterThan(0)
})

test('all scenarios together stay within the event budget', () => {
  expect(events).toBeGreaterThan(0)
  expect(events).toBeLessThan(EVENTS_MAX)
})

test('shrinking removes unrelated faults and still reproduces the bug', async () => {
  const small = readScenario(join(FOLDER, 'ack-at-w-1.json'))
  const minutes = small.minutes + 0.1
  const troubles = [
    { fault: 'slow-disk', atMs: 2000, lastsMs: 3000, nodes: [0], amount: 20 },
    { fault: 'worker-loss', atMs: 9000, lastsMs: 500, nodes: [0], amount: 0.2 },
  ]
  const large: Scenario = { ...small, minutes, strikes: [...troubles, ...small.strikes] }
  const ports: ShrinkPorts = {
    log: () => {},
    run: (scenario, keepsCalls) => run(scenario, 'ack-at-w-1', keepsCalls),
  }
  const { scenario } = await shrink(large, ports, { judge: 'durability', triesMax: 16 })
  expect(scenario.strikes.length).toBeLessThanOrEqual(small.strikes.length)
  expect(scenario.strikes.some(({ fault }) => fault === 'slow-disk' || fault === 'worker-loss')).toBe(false)
  expect((await run(scenario, 'ack-at-w-1')).faults.map(checkerNameOf)).toContain('durability')
  expect((await run(scenario, undefined)).faults).toEqual([])
})
