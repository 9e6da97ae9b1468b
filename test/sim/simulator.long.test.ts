/** Tests that a simulation depends only on its options, and that a failure prints its replay command. */

import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { readOptions } from '../../sim/command-line.ts'
import { crash } from '../../sim/faults/crash.ts'
import { MIXES, runSeed } from '../../sim/world.ts'

const root = fileURLToPath(new URL('../..', import.meta.url))

/** Runs the simulator CLI in a child process. */
function simulate(...args: string[]): Promise<{ code: number; output: string }> {
  return new Promise(resolve => {
    execFile(process.execPath, ['sim/main.ts', ...args], { cwd: root }, (error, output) =>
      resolve({ code: Number(error?.code ?? 0), output }),
    )
  })
}

/** Seed -> trace hash, as printed. */
function hashesOf(output: string): Map<number, string> {
  const lines = output.matchAll(/^seed (\d+): \w+, hash ([0-9a-f]{16})/gm)
  return new Map([...lines].map(([, seed, hash]) => [Number(seed), hash as string]))
}

describe('a seed', () => {
  test('gives the same trace twice in one process, and other seeds give others', async () => {
    const run = { minutes: 0.5, mix: 'all' }
    const first = await runSeed({ ...run, seed: 5 })
    const second = await runSeed({ ...run, seed: 6 })
    const again = await runSeed({ ...run, seed: 5 })
    expect(again).toEqual(first)
    expect(first.events).toBeGreaterThan(1000)
    expect(second.hash).not.toBe(first.hash)
  })

  test('gives the same trace in another process, whatever ran there before', async () => {
    const options = ['--minutes', '1', '--mix', 'all']
    const [two, one] = await Promise.all([
      simulate('--seed', '4', '--seeds', '2', ...options),
      simulate('--seed', '5', ...options),
    ])
    const hashes = hashesOf(two.output)
    expect([...hashes.keys()]).toEqual([4, 5])
    expect(new Set(hashes.values()).size).toBe(2)
    expect(hashesOf(one.output).get(5)).toBe(hashes.get(5))
  })

  test('gives another trace with other faults or another length', async () => {
    const hashes = new Set<string>()
    for (const [minutes, mix] of [
      [0.5, 'all'],
      [0.5, 'calm'],
      [0.6, 'calm'],
    ] as const)
      hashes.add((await runSeed({ seed: 5, minutes, mix })).hash)
    expect(hashes.size).toBe(3)
  })
})

test.each(['crash', 'disk', 'clock', 'stall', 'spill'])(
  'a short seed injects every fault of the mix %s',
  async mix => {
    const { faults, counters } = await runSeed({ seed: 1, minutes: 0.05, mix })
    expect(faults).toEqual([])
    for (const name of MIXES[mix] ?? []) expect(counters[`fault ${name}`], name).toBeGreaterThan(0)
  },
)

test('a seed is inconclusive if a fault of its mix never takes effect', async () => {
  const inject = vi.spyOn(crash, 'inject').mockReturnValue(undefined)
  onTestFinished(() => inject.mockRestore())
  const { faults } = await runSeed({ seed: 1, minutes: 0.05, mix: 'crash' })
  expect(faults).toContain('too little work: the fault crash did not take effect')
})

describe('the command line', () => {
  test('prints the seed and the options first, and how to replay a run that failed', async () => {
    const run = ['--minutes', '1', '--mix', 'calm', '--mutant', 'early-clock']
    const { code, output } = await simulate('--seed', '7', ...run)
    expect(code).toBe(1)
    expect(output.split('\n')[0]).toBe('seeds 7 to 7, 1 virtual minutes each, mix calm, mutant early-clock')
    expect(output).toContain('seed 7 FAILED:\n  - ')
    expect(output).toMatch(/timeliness: .* before its scheduled time/)
    const [, replay = ''] = /^replay: npm run sim -- (.*)$/m.exec(output) ?? []
    expect(replay.split(' ')).toEqual(['--seed', '7', ...run])
    const again = await simulate(...replay.split(' '))
    expect(hashesOf(again.output)).toEqual(hashesOf(output))
  })

  test.each([
    ['--seed', 'x'],
    ['--mix', 'none'],
    ['--mutant', 'none'],
    ['--sead', '1'],
  ])('rejects %s %s', (...args) => {
    expect(() => readOptions(args)).toThrow(args[0])
  })
})
