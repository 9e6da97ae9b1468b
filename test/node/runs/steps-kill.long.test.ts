/** Kills a real process at random times during workflow runs, and checks the file that the steps write. */

import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, expect, test } from 'vitest'
import { NodeProcess } from '../../support/node-process.ts'

const PROGRAM = join(import.meta.dirname, '../../support/steps-program.ts')
const TASKS = 300
const KILLS = 8

const dir = mkdtempSync(join(tmpdir(), 'carillon-steps-'))
let running: NodeProcess | undefined

afterAll(() => {
  running?.kill()
  rmSync(dir, { recursive: true, force: true })
})

async function started(tasks: number): Promise<NodeProcess> {
  const options = { dataDir: join(dir, 'data'), file: join(dir, 'happened'), tasks }
  running = new NodeProcess(options, PROGRAM)
  await once(running.child.stdout as NodeJS.ReadableStream, 'data')
  return running
}

test('random kills never repeat a step whose result was delivered, and every run finishes', async () => {
  let node = await started(TASKS)
  for (let kills = 0; kills < KILLS; kills++) {
    await sleep(50 + Math.random() * 900)
    node.kill()
    await once(node.child, 'exit')
    node = await started(0)
  }
  // Runs that two kills interrupted first wait a minute in quarantine.
  await expect.poll(() => node.said, { timeout: 240_000, interval: 100 }).toEqual({ open: 0 })
  const given = new Map<string, string>()
  const ended = new Set<string>()
  let repeated = 0
  for (const line of readFileSync(join(dir, 'happened'), 'utf8').trim().split('\n')) {
    const [what, task, name, value] = line.split(' ') as [string, string, string, string]
    const step = `${task} ${name}`
    if (what === 'ends') ended.add(task)
    else if (what === 'begins') expect(given.get(step), `${step} begins`).toBeUndefined()
    else if (given.has(step)) {
      expect(value, step).toBe(given.get(step))
      repeated++
    } else given.set(step, value)
    if (name === 'message') expect(`t${value}`).toBe(task)
  }
  expect(ended.size).toBe(TASKS)
  expect(given.size).toBe(5 * TASKS)
  // The handlers were replayed and received the same results.
  expect(repeated).toBeGreaterThan(TASKS)
}, 400_000)
