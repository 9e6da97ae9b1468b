import { afterEach, expect, test, vi } from 'vitest'
import { readOptions } from '../../sim/command-line.ts'
import { runWorld, SimulationHistory, type World } from '../../sim/run.ts'
import { runnerOf } from '../../sim/runners.ts'
import type { SeedResult } from '../../sim/seed-runner.ts'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { runSeeds } from '../../sim/seeds.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'

afterEach(() => vi.restoreAllMocks())

const VERDICTS: Readonly<Record<number, World['runCheckers']>> = {
  1: () => {
    throw new Error('broken checker')
  },
  2: fail => {
    // The report of a seed shows only the first failures of a checker.
    for (let i = 0; i < 9; i++) fail('timeliness', 'late\ndetails', 'liveness')
    fail('timeliness', 'early')
  },
  4: fail => fail('durability', 'lost'),
}

function run(seed: number): Promise<SeedResult> {
  const history = new SimulationHistory(new VirtualClock())
  return runWorld({ seed, minutes: 1 }, history, new SeededRandom(seed), () => ({
    run: async () => {
      history.endedAt = 0
    },
    runCheckers: fail => VERDICTS[seed]?.(fail),
    tooLittleWork: () => undefined,
    recording: () => expect.unreachable(),
  }))
}

test('a hunt continues past failures and lists them by kind', async () => {
  const log = vi.spyOn(console, 'log').mockImplementation(() => {})
  const options = readOptions(['--mesh', '--mix', 'task-calm', '--seeds', '4'])
  expect(await runSeeds(options, { ...runnerOf(options), run }, [])).toBe(false)
  expect(String(log.mock.lastCall).split('\n').slice(-7)).toEqual([
    'safety violations: 2 seeds',
    '  task-calm 2 timeliness: early',
    '  task-calm 4 durability: lost',
    'liveness failures: 1 seed',
    '  task-calm 2 timeliness: late',
    'inconclusive runs: 1 seed',
    '  task-calm 1 simulator: Error: broken checker',
  ])
})

test('a seed that exceeds the timeout is inconclusive, and the next seed starts', async () => {
  const log = vi.spyOn(console, 'log').mockImplementation(() => {})
  const args = ['--mesh', '--mix', 'task-calm', '--seeds', '2', '--minutes', '600', '--timeout', '1']
  const options = readOptions(args)
  expect(await runSeeds(options, runnerOf(options), args)).toBe(false)
  expect(String(log.mock.lastCall)).toContain('task-calm 2 simulator: the seed did not finish within 1 s')
})
