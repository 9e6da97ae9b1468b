import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { type Bug, runShop, SYMPTOMS } from './planted-bugs.ts'

test.each(Object.keys(SYMPTOMS) as Bug[])('chaos() finds %s within 30 seeds', async bug => {
  const search = async (): Promise<void> => {
    for (let seed = 1; seed <= 30; seed++) await runShop(seed, bug)
  }
  await expect(search()).rejects.toThrow(SYMPTOMS[bug])
})

// The seeds run in a child process, because Vitest's module loader slows down a simulation.
test.each([1, 21, 41, 61, 81])('the corrected shop passes 20 seeds from %i', async first => {
  const seeds = Array.from({ length: 20 }, (_, i) => `${first + i}`)
  const { stdout } = await promisify(execFile)(process.execPath, [
    join(import.meta.dirname, 'planted-bugs.ts'),
    ...seeds,
  ])
  expect(stdout.trim().split('\n')).toEqual(seeds)
})
