/** Tests with fake simulations that the shrinker minimizes a scenario, preserves the failing checker and terminates. */

import { describe, expect, test } from 'vitest'
import { planMesh } from '../../../sim/mesh/planner.ts'
import { checkScenario, type Scenario, scenarioOf } from '../../../sim/mesh/scenario.ts'
import { checkerNameOf, type ShrinkPorts, shrink } from '../../../sim/mesh/shrink.ts'
import type { PlannedCall } from '../../../sim/mesh/tasks/planned-calls.ts'

const OPTIONS = { judge: 'durability', triesMax: 500 }
const CALLS: readonly PlannedCall[] = Array.from({ length: 40 }, (_, i) => ({
  atMs: 100 * i,
  client: 0,
  method: 'schedule',
  tasks: [{ id: `task-${i}`, spec: { inMs: 5 } }],
}))

/** Creates a fake simulator whose violations are decided by `fails`. */
function made(
  fails: (scenario: Scenario) => readonly string[] | boolean,
): ShrinkPorts & { runs: Scenario[] } {
  const runs: Scenario[] = []
  return {
    runs,
    log: () => {},
    run: async scenario => {
      runs.push(scenario)
      checkScenario(JSON.parse(JSON.stringify(scenario)))
      const found = fails(scenario)
      const faults = typeof found === 'boolean' ? (found ? ['durability: a is lost'] : []) : found
      return { faults, calls: scenario.tasks?.calls ?? CALLS }
    },
  }
}

function has(scenario: Scenario, fault: string): boolean {
  return scenario.strikes.some(strike => strike.fault === fault)
}

function seed(nodes: number | undefined, mix = 'task-storm', minutes = 3): Scenario {
  const plan = planMesh({ seed: 7, mix, minutes, nodes })
  return scenarioOf(plan, { about: 'a seed', seed: 7, minutes })
}

describe('shrinking a failing scenario', () => {
  test('keeps only the necessary faults and duration', async () => {
    const before = seed(5, 'task-crash')
    expect(before.strikes.length).toBeGreaterThan(8)
    const ports = made(each => has(each, 'power-cut') && has(each, 'slow-disk'))
    const { scenario, tries } = await shrink(before, ports, OPTIONS)
    expect(scenario.strikes.map(({ fault }) => fault).toSorted()).toEqual(['power-cut', 'slow-disk'])
    const last = Math.max(...scenario.strikes.map(({ atMs }) => atMs))
    expect(scenario.minutes * 60_000).toBeGreaterThan(last)
    expect(scenario.minutes * 60_000).toBeLessThan(last + 2000)
    expect(scenario.tasks).toBeUndefined()
    expect(tries).toBe(ports.runs.length)
  })

  test('keeps only the necessary nodes and renumbers them', async () => {
    const strike = { fault: 'crash', atMs: 10, lastsMs: 50, nodes: [6] }
    const cut = { fault: 'halves', atMs: 20, lastsMs: 50, nodes: [0, 1, 2, 6], others: [3, 4, 5, 7] }
    const before = { ...seed(8, 'calm'), strikes: [strike, cut] }
    const ports = made(each => has(each, 'crash') && has(each, 'halves'))
    const { scenario } = await shrink(before, ports, OPTIONS)
    expect(scenario.nodes).toBe(3)
    const sides = scenario.strikes.find(({ fault }) => fault === 'halves')
    expect([...(sides?.nodes ?? []), ...(sides?.others ?? [])].toSorted()).toEqual([0, 1, 2])
  })

  test('records the client calls and keeps only the necessary ones', async () => {
    const ports = made(
      ({ tasks }) =>
        tasks !== undefined &&
        (tasks.calls === undefined ||
          ['task-7', 'task-31'].every(id => tasks.calls?.some(call => call.tasks[0]?.id === id))),
    )
    const { scenario } = await shrink(seed(3, 'task-calm'), ports, OPTIONS)
    expect(scenario.tasks?.calls?.map(({ tasks }) => tasks[0]?.id)).toEqual(['task-7', 'task-31'])
    expect(scenario.strikes).toEqual([])
  })

  test('keeps only the necessary tasks of a call and simplifies them', async () => {
    const policy = { priority: 3 }
    const tasks = ['a', 'b', 'c'].map(id => ({
      id,
      spec: { inMs: 5, policy, payload: 'x', isGenerated: true },
    }))
    const call = { atMs: 1.5, client: 0, method: 'schedule' as const, tasks }
    const before = { ...seed(3, 'task-calm'), tasks: { clients: 1, calls: [call] } }
    const ports = made(each => {
      const found = each.tasks?.calls?.[0]?.tasks.find(({ id }) => id === 'b')
      return found?.spec?.payload === 'x'
    })
    const { scenario } = await shrink(before, ports, OPTIONS)
    const left = {
      atMs: 2,
      client: 0,
      method: 'schedule',
      tasks: [{ id: 'b', spec: { inMs: 5, payload: 'x' } }],
    }
    expect(scenario.tasks?.calls).toEqual([left])
  })

  test('keeps the random workload if the recorded calls do not reproduce the failure', async () => {
    const ports = made(({ tasks }) => tasks !== undefined && tasks.calls === undefined)
    const { scenario } = await shrink(seed(3, 'task-calm'), ports, OPTIONS)
    expect(scenario.tasks).toEqual({
      clients: 1,
      gapMs: expect.any(Number),
      recurringMax: 0,
      repeatShare: 0,
      embeddedShare: 1,
    })
  })

  test('ignores candidates that fail only another checker', async () => {
    const ports = made(each =>
      has(each, 'power-cut') ? ['cancel: another', 'durability: a is lost'] : ['cancel: another'],
    )
    const { scenario } = await shrink(seed(5, 'task-crash'), ports, OPTIONS)
    expect(scenario.strikes.map(({ fault }) => fault)).toEqual(['power-cut'])
  })

  test('stops at triesMax and returns the best result so far', async () => {
    const before = seed(8)
    const ports = made(() => true)
    const { scenario, tries } = await shrink(before, ports, { ...OPTIONS, triesMax: 1 })
    expect(tries).toBe(1)
    expect(scenario.strikes).toEqual([])
    expect(scenario.nodes).toEqual(before.nodes)
  })

  test('runs no candidate twice and terminates when nothing can be removed', async () => {
    const before = seed(6, 'task-crash')
    const text = JSON.stringify(before)
    const ports = made(each => JSON.stringify(each) === text)
    const { scenario } = await shrink(before, ports, OPTIONS)
    expect(JSON.stringify(scenario)).toBe(text)
    const texts = ports.runs.map(each => JSON.stringify(each))
    // Recording the client calls takes one extra simulation.
    expect(texts.length - new Set(texts).size).toBeLessThanOrEqual(1)
  })
})

test('the checker name is the text before the first colon', () => {
  expect(checkerNameOf('durability: a: was lost\n  12 s')).toBe('durability')
})
