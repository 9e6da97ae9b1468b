/**
 * Tests strict tasks in a mesh of real processes. One process is stopped past the failure timeout, is suspended with
 * its machine, or has its clock changed. The checks read a log that handlers and callers write.
 */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePort } from '../../support/free-port.ts'
import { eventually, SECRET } from '../../support/loopback-nodes.ts'
import { brokenGuarantees, openOf, type StrictTask } from '../../support/strict-checker.ts'
import { type Report, StrictNode } from '../../support/strict-node.ts'

const dir = mkdtempSync(join(tmpdir(), 'carillon-strict-'))
const story = join(dir, 'story')
const nodes: StrictNode[] = []
const tasks: StrictTask[] = []
const HOUR_MS = 3600_000

beforeAll(async () => {
  writeFileSync(story, '')
  const addresses = await Promise.all([0, 1, 2].map(async () => `127.0.0.1:${await freePort()}`))
  for (const [i, listen] of addresses.entries()) {
    const to = addresses.filter(each => each !== listen)
    const mesh = { secret: SECRET, expect: 3 }
    const options = { story, dataDir: join(dir, `${i}`), listen, join: to, network: 'local', mesh }
    nodes.push(new StrictNode(options, join(dir, `clock-${i}`)))
  }
  await eventually(() => nodes.every(({ said }) => said.live === 3 && said.owned > 0), 'a mesh', 120_000)
})

afterAll(() => {
  for (const node of nodes) node.kill()
  rmSync(dir, { recursive: true, force: true })
})

const readLog = (): string => readFileSync(story, 'utf8')
const sees = (what: (said: Report) => boolean, but?: StrictNode): boolean =>
  nodes.every(node => node === but || what(node.said))

/** Schedules long-running tasks and tasks with staggered due times on each node. */
function load(name: string, lastsMs: number): StrictTask[] {
  const made: StrictTask[] = []
  for (const node of nodes) {
    const some: StrictTask[] = []
    const add = (kind: string, at: number, ms: number): void => {
      for (const guarantee of ['exactly-once', 'at-most-once'] as const)
        some.push({ id: `${name}-${kind}-${made.length + some.length}`, guarantee, at: Date.now() + at, ms })
    }
    for (let i = 0; i < 12; i++) add('long', 0, 3000)
    for (let at = 500; at < lastsMs; at += 500) add('due', at, 5)
    node.schedule(some)
    made.push(...some)
  }
  tasks.push(...made)
  return made
}

const startedOf = (those: readonly StrictTask[], kind: string): number =>
  those.filter(({ id }) => id.includes(kind) && readLog().includes(`starts ${id} `)).length

/** Suspends the node until its peers have restarted its runs. Calls `wakes` just before resuming it. */
async function stoppedUntilReplaced(
  node: StrictNode,
  name: string,
  wakes: (ms: number) => void,
): Promise<void> {
  // The hold file keeps all long runs active until the node is suspended.
  writeFileSync(`${story}.hold`, '')
  const made = load(name, 12_000)
  await eventually(() => startedOf(made, 'long') === 72, 'all long ones have begun', 60_000)
  const from = performance.now()
  node.child.kill('SIGSTOP')
  rmSync(`${story}.hold`)
  try {
    await eventually(() => sees(({ live }) => live === 2, node), 'its peers declare it dead')
    const again = (): boolean =>
      made.some(({ id }) => readLog().split(`ends ${id} `).length > 1 && isAgain(id))
    await eventually(again, 'its runs have ended elsewhere')
  } finally {
    wakes(performance.now() - from)
    node.child.kill('SIGCONT')
  }
  await eventually(() => sees(({ live }) => live === 3), 'it is back')
  await eventually(() => openOf(made, readLog()).length === 0, 'all have ended')
}

/** The run has begun twice, and the later attempt has ended. */
function isAgain(id: string): boolean {
  const starts = readLog()
    .split('\n')
    .filter(line => line.startsWith(`starts ${id} `))
  const last = starts.at(-1)?.replace('starts', 'ends')
  return starts.length > 1 && readLog().includes(`${last}\n`)
}

const broken = (looksAtFences: boolean): string[] => brokenGuarantees(tasks, readLog(), { looksAtFences })

function expectNoViolation(): void {
  const violations = broken(true)
  expect(violations, violations[0]).toEqual([])
}

test('strict guarantees hold when a process is stopped and resumed', async () => {
  await stoppedUntilReplaced(nodes[0] as StrictNode, 'stopped', () => undefined)
  expectNoViolation()
  // Verify that the check can fail: without fences, the late completions are violations.
  expect(broken(false).join('\n')).toContain('ended twice')
})

test('strict guarantees hold after a machine suspend that the monotonic clock does not show', async () => {
  const node = nodes[1] as StrictNode
  await stoppedUntilReplaced(node, 'suspended', sleptMs => node.setClock({ sleptMs }))
  expectNoViolation()
})

test('strict guarantees hold when a clock jumps an hour ahead and back', async () => {
  const node = nodes[2] as StrictNode
  const made = load('set', 6000)
  const later = { id: 'set-later', guarantee: 'at-most-once', at: Date.now() + HOUR_MS / 2, ms: 0 } as const
  node.schedule([later])
  await sleep(1000)
  node.setClock({ aheadMs: HOUR_MS })
  await eventually(() => node.said.refused.includes('CLOCK_WRONG'), 'it knows that its clock is wrong')
  await sleep(2000)
  node.setClock({ aheadMs: 0 })
  await eventually(() => openOf(made, readLog()).length === 0, 'all have ended')
  expectNoViolation()
  expect(readLog()).not.toContain(`starts ${later.id} `)
})
