/**
 * Strict tasks in a mesh of real processes, one of which sleeps for longer than the others wait for it, is on a machine that was suspended, or
 * has its clock set: judged by what handlers and callers wrote to a file.
 */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePort } from '../support/free-port.ts'
import { eventually, SECRET } from '../support/loopback-nodes.ts'
import { type Report, StrictNode } from '../support/strict-node.ts'
import { brokenGuarantees, openOf, type StrictTask } from '../support/strict-story.ts'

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

const told = (): string => readFileSync(story, 'utf8')
const sees = (what: (said: Report) => boolean, but?: StrictNode): boolean =>
  nodes.every(node => node === but || what(node.said))

/** Each node gets some that run for long from now on, and some that are due one after the other. */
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
  those.filter(({ id }) => id.includes(kind) && told().includes(`starts ${id} `)).length

/** The node stands still until the others have begun its runs again; `wakes` comes just before it goes on. */
async function stoppedUntilReplaced(
  node: StrictNode,
  name: string,
  wakes: (ms: number) => void,
): Promise<void> {
  // No long one ends before the node stands still, however late the last begins.
  writeFileSync(`${story}.hold`, '')
  const made = load(name, 12_000)
  await eventually(() => startedOf(made, 'long') === 72, 'all long ones have begun', 60_000)
  const from = performance.now()
  node.child.kill('SIGSTOP')
  rmSync(`${story}.hold`)
  try {
    await eventually(() => sees(({ live }) => live === 2, node), 'it is held for dead')
    const again = (): boolean => made.some(({ id }) => told().split(`ends ${id} `).length > 1 && isAgain(id))
    await eventually(again, 'its runs have ended elsewhere')
  } finally {
    wakes(performance.now() - from)
    node.child.kill('SIGCONT')
  }
  await eventually(() => sees(({ live }) => live === 3), 'it is back')
  await eventually(() => openOf(made, told()).length === 0, 'all have ended')
}

/** The run has begun twice, and the later attempt has ended. */
function isAgain(id: string): boolean {
  const starts = told()
    .split('\n')
    .filter(line => line.startsWith(`starts ${id} `))
  const last = starts.at(-1)?.replace('starts', 'ends')
  return starts.length > 1 && told().includes(`${last}\n`)
}

const broken = (looksAtFences: boolean): string[] => brokenGuarantees(tasks, told(), { looksAtFences })

test('a process that stood still ends no run over a newer attempt, and starts none again', async () => {
  await stoppedUntilReplaced(nodes[0] as StrictNode, 'stopped', () => undefined)
  expect(broken(true)).toEqual([])
  // The check has teeth: its late ends would have counted.
  expect(broken(false).join('\n')).toContain('ended twice')
})

test('nor does one on a machine that was suspended, whose running clock does not show it', async () => {
  const node = nodes[1] as StrictNode
  await stoppedUntilReplaced(node, 'suspended', sleptMs => node.setClock({ sleptMs }))
  expect(broken(true)).toEqual([])
})

test('nor one whose clock is set an hour ahead, and back', async () => {
  const node = nodes[2] as StrictNode
  const made = load('set', 6000)
  const later = { id: 'set-later', guarantee: 'at-most-once', at: Date.now() + HOUR_MS / 2, ms: 0 } as const
  node.schedule([later])
  await sleep(1000)
  node.setClock({ aheadMs: HOUR_MS })
  await eventually(() => node.said.refused.includes('CLOCK_WRONG'), 'it knows that its clock is wrong')
  await sleep(2000)
  node.setClock({ aheadMs: 0 })
  await eventually(() => openOf(made, told()).length === 0, 'all have ended')
  expect(broken(true)).toEqual([])
  expect(told()).not.toContain(`starts ${later.id} `)
})
