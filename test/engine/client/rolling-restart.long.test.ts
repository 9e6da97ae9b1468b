/** Performs a rolling restart of three gateway processes while a client executes 30-second runs. */

import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { type Client, createClient } from '../../../src/index.ts'
import { freePort } from '../../support/free-port.ts'
import { SECRET } from '../../support/loopback-nodes.ts'
import { matrix } from '../../support/matrix.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { releasedPackage } from '../../support/source-at.ts'

const ROOT = join(import.meta.dirname, '../../..')
const PROGRAM = join(ROOT, 'test/support/gateway-program.ts')
const NEW = join(ROOT, 'src/index.ts')
const GUARANTEES = ['at-least-once', 'at-most-once', 'exactly-once'] as const

let dir: string
let addresses: string[]
let nodes: NodeProcess[]
let others: NodeProcess[]
let user: Client | undefined

beforeEach(async () => {
  dir = mkdtempSync(join(tmpdir(), 'carillon-gateways-'))
  addresses = []
  for (let i = 0; i < 3; i++) addresses.push(`127.0.0.1:${await freePort()}`)
  others = []
  writeFileSync(join(dir, 'happened'), '')
})

afterEach(async () => {
  await user?.close({ graceMs: 0 })
  for (const each of [...nodes, ...others]) each.kill()
  rmSync(dir, { recursive: true, force: true, maxRetries: 10 })
})

function node(n: number, from: string): NodeProcess {
  const options = { dataDir: join(dir, `data-${n}`), listen: addresses[n], join: addresses.toSpliced(n, 1) }
  return new NodeProcess({ from, ...options, mesh: { secret: SECRET, expect: 3 } }, PROGRAM)
}

const whole = (): Promise<void> => expect.poll(() => nodes.map(({ said }) => said.live)).toEqual([3, 3, 3])

function happened(what: string): string[] {
  const lines = readFileSync(join(dir, 'happened'), 'utf8').split('\n')
  return lines.flatMap(line => (line.startsWith(what) ? line.slice(what.length + 1) : [])).sort()
}

async function start(nodesFrom: string, clientFrom: string): Promise<Client> {
  nodes = addresses.map((_, n) => node(n, nodesFrom))
  await whole()
  const entry = { join: addresses, mesh: { secret: SECRET } }
  others.push(new NodeProcess({ from: clientFrom, file: join(dir, 'happened'), ...entry }, PROGRAM))
  user = await createClient(entry)
  return user
}

async function replace(n: number, signal: NodeJS.Signals): Promise<void> {
  const { child } = nodes[n] as NodeProcess
  child.kill(signal)
  await once(child, 'exit')
  nodes[n] = node(n, NEW)
  await whole()
}

/** Starts new runs before each restart, so that every restart has runs in flight. */
async function restartAll(
  client: Client,
  signal: NodeJS.Signals,
  ms: number,
  guarantees: readonly string[],
): Promise<string[]> {
  const ids: string[] = []
  // Keep the runs from finishing. A kill could lose an outcome, and that run would restart without an abort.
  const hold = join(dir, 'happened.hold')
  writeFileSync(hold, '')
  for (const n of nodes.keys()) {
    const tasks = Array.from({ length: 24 }, (_, i) => ({
      id: `${n}-${i}`,
      name: 'work',
      payload: ms,
      guarantee: guarantees[i % guarantees.length],
    }))
    await client.schedule(tasks as never)
    ids.push(...tasks.map(({ id }) => id))
    await expect.poll(() => new Set(happened('began')).size).toBe(ids.length)
    await replace(n, signal)
  }
  rmSync(hold)
  const states = async (): Promise<string[]> =>
    Promise.all(ids.map(async id => `${(await client.runs(id))[0]?.state}`))
  await expect.poll(states, { interval: 1000, timeout: 120_000 }).toEqual(ids.map(() => 'completed'))
  return ids.sort()
}

test.each(matrix(['SIGKILL', 'SIGTERM'] as const))(
  'a rolling restart by %s completes every run without repeating it',
  async signal => {
    const client = await start(NEW, NEW)
    const ids = await restartAll(client, signal, 30_000, GUARANTEES)
    expect(happened('began')).toEqual(ids)
    expect(happened('aborted')).toEqual([])
  },
)

test.each(
  matrix([
    ['client', 'SIGTERM'],
    ['mesh', 'SIGKILL'],
  ] as const),
)('with a %s of version 0.6.1, a rolling restart by %s repeats no run', async (side, signal) => {
  const released = releasedPackage(dir)
  const client = await (side === 'client' ? start(NEW, released) : start(released, NEW))
  const ids = await restartAll(client, signal, 5000, GUARANTEES)
  expect(happened('began')).toEqual(ids)
  expect(happened('aborted')).toEqual([])
})
