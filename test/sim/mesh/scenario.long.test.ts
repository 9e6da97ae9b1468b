/** Tests that a saved scenario reproduces its simulation, and that invalid scenario files get clear errors. */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { ANY_MIX, BACKLOG_MIX, MESH_MIXES } from '../../../sim/mesh/mixes.ts'
import { type MeshPlan, planMesh } from '../../../sim/mesh/planner.ts'
import { runMesh, runPlan } from '../../../sim/mesh/run.ts'
import {
  checkScenario,
  formatScenario,
  planOf,
  readScenario,
  type Scenario,
  scenarioOf,
  writeScenario,
} from '../../../sim/mesh/scenario.ts'

let dir: string

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'carillon-scenario-'))
})

afterEach(() => rmSync(dir, { recursive: true, force: true }))

const CALM: Scenario = { about: 'nothing happens', seed: 1, minutes: 0.1, nodes: 3, strikes: [] }

function through(plan: MeshPlan, seed: number, minutes: number): MeshPlan {
  const file = join(dir, 'scenario.json')
  writeScenario(file, scenarioOf(plan, { about: 'a seed', seed, minutes }))
  return planOf(readScenario(file))
}

describe('a saved and reloaded plan', () => {
  test.each([...Object.keys(MESH_MIXES), ANY_MIX, BACKLOG_MIX])('is unchanged: mix %s', mix => {
    for (let seed = 0; seed < 3; seed++) {
      const plan = planMesh({ seed, mix, minutes: 2 })
      const faults = [...new Set(plan.strikes.map(({ fault }) => fault))]
      const { promisedFaults: _, extendedMinutes = 2, ...saved } = plan
      expect(scenarioOf(plan, { about: '', seed, minutes: 2 }).minutes).toBe(extendedMinutes)
      const expected = { ...saved, mix: 'scenario', isGentle: false, faults }
      expect(through(plan, seed, 2)).toEqual(expected)
    }
  })

  test('gives the same trace hash', async () => {
    const run = { seed: 3, minutes: 0.2 }
    const plan = planMesh({ ...run, mix: 'task-crash', nodes: 3 })
    const { hash } = await runMesh({ ...run, mix: 'task-crash', nodes: 3 })
    const { minutes } = scenarioOf(plan, { ...run, about: '' })
    expect((await runPlan(through(plan, run.seed, run.minutes), { ...run, minutes })).hash).toBe(hash)
  })

  test('has one line per node, fault and call', () => {
    const strike = { fault: 'crash', atMs: 1, lastsMs: 2, nodes: [1] }
    const text = formatScenario({ ...CALM, strikes: [strike, { ...strike, atMs: 5 }] })
    expect(text).toContain('    { "fault": "crash", "atMs": 1, "lastsMs": 2, "nodes": [ 1 ] },\n')
    expect(JSON.parse(text).strikes).toHaveLength(2)
    const call = { atMs: 1, client: 0, method: 'cancel' as const, tasks: [{ id: 'a\n  b' }] }
    const withCalls = { ...CALM, tasks: { clients: 2, calls: [call, call] } }
    expect(
      formatScenario(withCalls)
        .split('\n')
        .filter(line => line.includes('"cancel"')),
    ).toHaveLength(2)
    expect(JSON.parse(formatScenario(withCalls))).toEqual(withCalls)
  })
})

/** Counters of events, without durations. */
const counted = (counters: Readonly<Record<string, number>>): object =>
  Object.fromEntries(Object.entries(counters).filter(([name]) => !name.endsWith(', ms')))

test.each(['task-calm', 'task-night'])(
  'replaying recorded calls reproduces the generated workload: mix %s',
  async mix => {
    const run = { seed: 5, minutes: 0.2 }
    const drawn = planMesh({ ...run, mix, nodes: 3 })
    const { calls = [], counters } = await runPlan(drawn, { ...run, keepsCalls: true })
    expect(calls.length).toBeGreaterThan(20)
    expect(new Set(calls.map(({ method }) => method)).size).toBeGreaterThan(2)
    const tasks = { ...drawn.tasks, clients: drawn.tasks?.clients ?? 1, calls }
    const planned = through(
      { ...drawn, tasks: { ...drawn.tasks, ...tasks } as MeshPlan['tasks'] },
      run.seed,
      run.minutes,
    )
    const again = await runPlan(planned, {
      ...run,
      minutes: drawn.extendedMinutes ?? run.minutes,
      keepsCalls: true,
    })
    expect(again.faults).toEqual([])
    expect(again.calls).toEqual(calls)
    // Calls may now run before other events with the same timestamp.
    expect(counted(again.counters)).toEqual(counted(counters))
  },
)

describe('scenario validation rejects', () => {
  const strike = { fault: 'crash', atMs: 1, lastsMs: 1, nodes: [0] }
  const call = { atMs: 1, client: 0, method: 'cancel', tasks: [{ id: 'a' }] }
  test.each([
    [{ ...CALM, seed: undefined }, 'seed is missing. Expected a whole number from 0'],
    [{ ...CALM, minutes: -1 }, 'minutes is -1. Expected a number of virtual minutes from 0'],
    [{ ...CALM, nodes: 0 }, 'nodes is 0. Expected a whole number from 1 to 100, or an array of'],
    [{ ...CALM, profil: 'lan' }, 'profil is not a known option. Did you mean profile?'],
    [{ ...CALM, profile: 'moon' }, 'profile is "moon". Expected one of local, lan, wan'],
    [
      { ...CALM, strikes: [{ ...strike, fault: 'crush' }] },
      'strikes[0].fault is "crush". Expected one of crash,',
    ],
    [
      { ...CALM, strikes: [strike, { ...strike, nodes: [3] }] },
      'strikes[1].nodes[0] is 3. Expected the number of a node, 0 to 2',
    ],
    [
      { ...CALM, strikes: [{ ...strike, fault: 'halves' }] },
      'strikes[0].others is undefined. Expected an array of numbers of nodes',
    ],
    [
      { ...CALM, tasks: { calls: [{ ...call, method: 'kill' }] } },
      'tasks.calls[0].method is "kill". Expected one of schedule,',
    ],
    [
      { ...CALM, tasks: { clients: 2, calls: [{ ...call, client: 2 }] } },
      'tasks.calls[0].client is 2. Expected the number of a client, 0 to 1',
    ],
    [
      { ...CALM, tasks: { calls: [{ ...call, tasks: [] }] } },
      'tasks.calls[0].tasks is []. Expected an array of 1 or more',
    ],
  ])('%j', (value, why) => {
    expect(() => checkScenario(JSON.parse(JSON.stringify(value)))).toThrow(why)
  })

  test('a missing or malformed file, and names it', () => {
    expect(() => readScenario(join(dir, 'none.json'))).toThrow('none.json')
    const file = join(dir, 'broken.json')
    writeFileSync(file, '{ "seed": 1,')
    expect(() => readScenario(file)).toThrow(file)
    writeFileSync(file, readFileSync(file, 'utf8').replace(',', '}'))
    expect(() => readScenario(file)).toThrow(`${file}: about is missing. Expected a text`)
  })
})
