/** Tests the simulator's scenario options: valid combinations, written files and output. */

import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { readOptions } from '../../sim/command-line.ts'
import { readScenario } from '../../sim/mesh/scenario.ts'

const root = fileURLToPath(new URL('../..', import.meta.url))
const KEPT = 'sim/scenarios/ack-at-w-1.json'
/** Arguments for a short fault-free mesh simulation. */
const CALM = ['--nodes', '3', '--mix', 'calm', '--minutes', '0.01']

let dir: string

beforeAll(() => {
  dir = mkdtempSync(join(tmpdir(), 'carillon-options-'))
})

afterAll(() => rmSync(dir, { recursive: true, force: true }))

function simulate(...args: string[]): Promise<{ code: number; output: string }> {
  return new Promise(resolve => {
    execFile(process.execPath, ['sim/main.ts', ...args], { cwd: root }, (error, output) =>
      resolve({ code: Number(error?.code ?? 0), output }),
    )
  })
}

describe('a scenario', () => {
  test('supplies the seed and duration, and --seed overrides the seed', () => {
    const file = join(root, KEPT)
    const { seed, minutes } = readScenario(file)
    expect(readOptions(['--scenario', file])).toMatchObject({ seed, minutes, isMesh: true, seeds: 1 })
    expect(readOptions(['--scenario', file, '--seed', '9', '--seeds', '3'])).toMatchObject({
      seed: 9,
      seeds: 3,
    })
  })

  test.each([
    [['--mix', 'calm'], '--mix is not allowed with --scenario, because the file defines the run'],
    [['--minutes', '1'], '--minutes is not allowed with --scenario'],
    [['--nodes', '3'], '--nodes is not allowed with --scenario'],
    [['--mutants'], '--mutants is not allowed with --scenario'],
    [['--mutant', 'none'], '--mutant is "none"; expected one of these mutants: ack-before-sync,'],
  ])('cannot be combined with %s', (others, why) => {
    expect(() => readOptions(['--scenario', join(root, KEPT), ...others])).toThrow(why)
  })

  test('that is invalid is rejected with its file and field', async () => {
    const file = join(dir, 'wrong.json')
    writeFileSync(file, JSON.stringify({ about: '', seed: 1, minutes: 1, nodes: 3, strikes: 7 }))
    expect(() => readOptions(['--scenario', file])).toThrow(
      `${file}: strikes is 7. Expected an array of strikes`,
    )
    expect(await simulate('--scenario', file)).toEqual({ code: 2, output: '' })
  })

  test('can be saved or shrunk only for a mesh', () => {
    expect(() => readOptions(['--save-scenario', 'x'])).toThrow('--save-scenario requires --mesh')
    expect(() => readOptions(['--shrink', 'x'])).toThrow('--shrink requires --mesh')
  })
})

test.each([
  [['--mix', 'task-calm'], '--mix task-calm requires --mesh'],
  [['--mutant', 'ack-at-w-1'], '--mutant ack-at-w-1 requires --mesh'],
  [['--seeds', '0'], '--seeds is "0"; expected an integer of at least 1'],
  [['--minutes', '0'], '--minutes is "0"; expected a number above 0'],
  [['--nodes', '0'], '--nodes is "0"; expected an integer of at least 1'],
  [['--json', 'nowhere/x.json'], '--json is "nowhere/x.json": the directory nowhere does not exist'],
])('%j is rejected before the simulation starts', (args, why) => {
  expect(() => readOptions(args)).toThrow(why)
})

test('a saved scenario records its mutant and mentions it when run without it', async () => {
  const file = join(dir, 'bug.json')
  const bug = ['--mutant', 'ack-at-w-1']
  const saved = await simulate(...CALM, ...bug, '--save-scenario', file)
  expect(saved.output).toContain(`run it: npm run sim -- --scenario ${file} --mutant ack-at-w-1`)
  expect(readScenario(file).mutant).toBe('ack-at-w-1')
  expect((await simulate('--scenario', file)).output).toContain('--mutant ack-at-w-1 to inject it')
})

test("a saved scenario reproduces its seed's trace hash", async () => {
  const file = join(dir, 'seed.json')
  const seed = ['--seed', '6', '--nodes', '3', '--mix', 'crash', '--minutes', '0.2']
  const saved = await simulate(...seed, '--save-scenario', file)
  expect(saved).toMatchObject({
    code: 0,
    output: expect.stringContaining(`npm run sim -- --scenario ${file}`),
  })
  const [drawn, read] = await Promise.all([simulate(...seed), simulate('--scenario', file)])
  const hash = /^seed 6: passed, hash (\w+)/m.exec(drawn.output)?.[1]
  expect(hash).toBeDefined()
  expect(read.output).toContain(`seed 6: passed, hash ${hash}`)
})

test('--shrink prints the violation, the file and the replay command', async () => {
  const file = join(dir, 'small.json')
  const bug = ['--mutant', 'ack-at-w-1']
  const { code, output } = await simulate('--scenario', KEPT, ...bug, '--shrink', file, '--tries', '2')
  expect(code).toBe(0)
  expect(output).toContain('it fails: durability: ')
  expect(output).toContain('without ack-at-w-1 it passes')
  expect(output).toContain(`replay: npm run sim -- --scenario ${file} --mutant ack-at-w-1`)
  expect(readScenario(file)).toMatchObject({ judge: 'durability', mutant: 'ack-at-w-1' })
})

test('--shrink fails for a passing simulation', async () => {
  const file = join(dir, 'none.json')
  const { code, output } = await simulate(...CALM, '--shrink', file)
  expect(code).toBe(1)
  expect(output).toContain('it passes: there is nothing to shrink')
})
