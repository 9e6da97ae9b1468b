import { afterEach, expect, test, vi } from 'vitest'
import { readOptions } from '../../sim/command-line.ts'
import { MESH_MIXES, SPECIAL_MIXES } from '../../sim/mesh/mixes.ts'
import { planMesh } from '../../sim/mesh/planner.ts'
import { jobsOfEveryMix, SEARCHED_KINDS, search } from '../../sim/search.ts'

afterEach(() => vi.restoreAllMocks())

test('a search starts at a fresh seed, and chooses valid simulations itself', () => {
  const seeds = [1, 2, 3].map(() => readOptions(['--search', '1']).seed)
  expect(new Set(seeds).size).toBeGreaterThan(1)
  expect(() => readOptions(['--search', '0'])).toThrow('--search is "0"; expected a number above 0')
  expect(() => readOptions(['--search', '1', '--mesh'])).toThrow('--mesh is not allowed with --search')
  const mixes = SEARCHED_KINDS.map(({ flags }) => readOptions(flags.split(' ')).mix)
  const special = ['lifecycle', 'instances', 'comparison', 'database-comparison', 'repairs', ...SPECIAL_MIXES]
  expect(mixes).toEqual(expect.arrayContaining(['all', 'any', ...special]))
})

test('a search runs every mesh mix before it repeats one', () => {
  const names = Object.keys(MESH_MIXES)
  const jobs = [...jobsOfEveryMix(4711, new Set(names)).take(2 * names.length)]
  const mixes = jobs.map(({ seed }) => planMesh({ seed, minutes: 1, mix: 'any' }).mix)
  expect(new Set(mixes.slice(0, names.length))).toEqual(new Set(names))
  expect(new Set(mixes.slice(names.length))).toEqual(new Set(names))
})

test('a search prints a replay command for each failure, and stops when its time is up', async () => {
  const log = vi.spyOn(console, 'log').mockImplementation(() => {})
  const failing = '--minutes 0.2 --mix calm --mutant early-clock'
  const kinds = [failing, '--mesh'].map(flags => ({ flags, weight: 1 }))
  expect(await search(readOptions(['--seed', '7']), 0.0001, kinds)).toBe(false)
  const lines = log.mock.calls.join('\n').split('\n')
  expect(lines).toContain(`${failing}: 1 seeds from 7, 1 failed`)
  expect(lines).toContain('--mesh: not searched, because the time is up')
  expect(lines.at(-1)).toBe(`replay: npm run sim -- --seed 7 ${failing}`)
})
