/** Tests a poison handler that kills real processes. */

import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { type Client, createClient, isCarillonError } from '../../../src/index.ts'
import { freePort } from '../../support/free-port.ts'
import { eventually, SECRET } from '../../support/loopback-nodes.ts'
import { NodeProcess } from '../../support/node-process.ts'

const PROGRAM = join(import.meta.dirname, '../../support/deadly-program.ts')

let directory: string
let nodes: NodeProcess[]
let start: (i: number) => NodeProcess
let client: Client | undefined

/** The handlers wait until this file exists. */
const gate = (): string => join(directory, 'gate')

/** Repeats an idempotent call that missed its deadline, which can happen on a busy machine. */
async function retryTimeouts<T>(call: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await call()
    } catch (error) {
      const isTimeout = isCarillonError(error, 'NOT_DURABLE') || isCarillonError(error, 'NOT_OWNER')
      if (!isTimeout || attempt === 5) throw error
    }
  }
}

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'carillon-deadly-'))
  const join_ = [`local:${await freePort()}`]
  const mesh = { secret: SECRET }
  start = i =>
    new NodeProcess({ dataDir: join(directory, `${i}`), join: join_, mesh, network: 'local' }, PROGRAM)
  nodes = [0, 1, 2].map(start)
  await eventually(() => nodes.every(({ said }) => said.live === 3), 'three live nodes', 120_000)
  client = await createClient({ join: nodes.map(({ said }) => said.address as string), mesh })
})

afterEach(async () => {
  await client?.close()
  for (const node of nodes) node.kill()
  await rm(directory, { recursive: true, force: true, maxRetries: 10 })
})

test('a run that kills its process fails as poison after three crashes, and the other runs complete', async () => {
  const all = client as Client
  const ids = Array.from({ length: 9 }, (_, i) => `beside-${i}`)
  await retryTimeouts(() =>
    all.schedule(
      [...ids.map(id => ({ id, name: 'slow' })), { id: 'deadly', name: 'is-killed' }].map(task => ({
        ...task,
        payload: gate(),
      })),
    ),
  )
  // No process dies until the replicas have confirmed all tasks.
  await writeFile(gate(), '')
  const crashed = (): NodeProcess[] => nodes.filter(({ child }) => child.signalCode !== null)
  await eventually(() => crashed().length === 2, 'two crashes', 60_000)
  nodes = nodes.map((node, i) => (crashed().includes(node) ? start(i) : node))
  await eventually(() => crashed().length === 1, 'the crash in isolation', 150_000)
  const stateOf = async (id: string): Promise<string | undefined> =>
    (await retryTimeouts(() => all.runs(id)))[0]?.state
  await eventually(async () => (await stateOf('deadly')) === 'failed', 'the run failed as poison', 120_000)
  for (const id of ids)
    await eventually(async () => (await stateOf(id)) === 'completed', `${id} completed`, 120_000)
  expect((await retryTimeouts(() => all.task('deadly')))?.state).toBe('dead')
  expect(crashed()).toHaveLength(1)
}, 300_000)
