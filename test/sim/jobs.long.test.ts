/** Tests that parallel simulator jobs give the same results as one process and leave no processes behind. */

import { execFile, spawn } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { afterEach, describe, expect, test } from 'vitest'
import { readOptions } from '../../sim/command-line.ts'
import { runJobs } from '../../sim/jobs.ts'
import { runnerOf } from '../../sim/runners.ts'

const root = fileURLToPath(new URL('../..', import.meta.url))
const left: number[] = []

afterEach(() => {
  for (const pid of left.splice(0)) if (isThere(pid)) process.kill(pid, 'SIGKILL')
})

function simulate(...args: string[]): Promise<{ code: number; output: string }> {
  return new Promise(resolve => {
    execFile(process.execPath, ['sim/main.ts', ...args], { cwd: root }, (error, output) =>
      resolve({ code: Number(error?.code ?? 0), output }),
    )
  })
}

/** Returns the output without wall-clock timings. */
function timeless(output: string): string[] {
  return output.split('\n').map(line => line.replace(/ in [\d.]+ s \(\d+ times real time\)/, ''))
}

function isThere(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch {
    return false
  }
}

describe('with several jobs', () => {
  test.each([
    [['--mix', 'calm', '--minutes', '0.3', '--mutant', 'early-clock']],
    [['--nodes', '3', '--mix', 'crash', '--minutes', '0.1']],
  ])('%s prints the same output as with one job, including failures', async options => {
    const seeds = ['--seed', '3', '--seeds', '3', ...options]
    const [one, two] = await Promise.all([simulate(...seeds), simulate(...seeds, '--jobs', '2')])
    expect(one.output.match(/^seed \d: \w+, hash/gm)).toHaveLength(3)
    expect(timeless(two.output)).toEqual(timeless(one.output))
    expect(two.code).toBe(one.code)
  })

  test('the statistics are the same as with one job', async () => {
    const seeds = ['--seed', '3', '--seeds', '3', '--minutes', '0.2', '--mix', 'calm']
    const dir = mkdtempSync(join(tmpdir(), 'carillon-figures-'))
    try {
      await Promise.all(
        ['1', '2'].map(jobs => simulate(...seeds, '--jobs', jobs, '--json', join(dir, `${jobs}.json`))),
      )
      const [one, two] = readdirSync(dir).map(file => JSON.parse(readFileSync(join(dir, file), 'utf8')))
      expect(one.totals.attempts).toBeGreaterThan(0)
      expect({ ...two, wallMs: 0 }).toEqual({ ...one, wallMs: 0 })
    } finally {
      rmSync(dir, { recursive: true, force: true })
    }
  })

  test('a crashed process fails its seed and the other seeds still run', async () => {
    const args = ['--mesh', '--nodes', '3', '--mix', 'calm', '--minutes', '0.01']
    const options = readOptions(args)
    const jobs = [1, 2, 3].map(seed => ({ seed, isAgain: false }))
    // The unknown flag makes each process exit immediately.
    const results = []
    for await (const result of runJobs(jobs, runnerOf(options), {
      processes: 2,
      args: [...args, '--nonsense'],
    }))
      results.push(result)
    expect(results.map(({ seed }) => seed)).toEqual([1, 2, 3])
    for (const { faults } of results) expect(faults).toEqual(["the seed's process exited: exit code 1"])
  })

  // SIGKILL cannot be forwarded, so the children must detect that their parent has exited.
  test.each(['SIGINT', 'SIGKILL'] as const)('%s to the parent stops all child processes', async signal => {
    const args = ['sim/main.ts', '--seeds', '19', '--jobs', '2', '--minutes', '0.2', '--mix', 'calm']
    const parent = spawn(process.execPath, args, { cwd: root, stdio: ['ignore', 'pipe', 'inherit'] })
    left.push(parent.pid as number)
    const ended = new Promise<string | null>(resolve => parent.once('exit', (_, how) => resolve(how)))
    await new Promise<void>(resolve => {
      createInterface({ input: parent.stdout }).on('line', line => {
        if (line.startsWith('seed 1:')) resolve()
      })
    })
    const children = childrenOf(parent.pid as number)
    left.push(...children)
    expect(children).toHaveLength(2)
    parent.kill(signal)
    expect(await ended).toBe(signal)
    // A child may first finish its seed, which has no time limit at low priority.
    while (children.some(isThere)) await sleep(50)
  })
})

test.each([
  ['--jobs', '0'],
  ['--jobs', '2', '--verbose'],
  ['--jobs', '2', '--mutants'],
])('%s %s is rejected', (...args) => {
  expect(() => readOptions(args)).toThrow('--jobs is ')
})

function childrenOf(pid: number): number[] {
  return readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ').map(Number)
}
