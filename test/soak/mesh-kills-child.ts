/** A node that mesh-kills.ts kills. It schedules and runs tasks, and logs acknowledgements and handler invocations. */

import { openSync, writeSync } from 'node:fs'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { createNode, isCarillonError, type Run } from '../../src/index.ts'
import { driveSetAside } from './set-aside.ts'
import '../support/bundled-threads.ts'

const [data, story, name, ...addresses] = process.argv.slice(2) as [string, string, string, ...string[]]
const [listen, ...join] = addresses as [string, ...string[]]
/** With a database URL, all nodes share the database and each task has one replica. */
const isInDatabase = data.includes('://')
const SIZE = 3
const file = openSync(story, 'a')
/** Writes each line with one synchronous call, because the processes share the file. */
const note = (...words: readonly (string | number)[]): void => void writeSync(file, `${words.join(' ')}\n`)
const random = new SeededRandom(name)
const sleep = (ms: number): Promise<void> => new Promise(resolve => setTimeout(resolve, ms))
const WORKERS = 4
const NOTHING = { owned: 0, unsure: 0, kept: 0, of: 1, belowReplicas: 1 }

async function work(run: Run<unknown>): Promise<void> {
  note('S', run.idempotencyKey, run.taskId, process.pid, Date.now(), run.scheduledAt)
  await sleep(random.float() * 40)
  note('E', run.idempotencyKey, run.taskId, process.pid, Date.now(), run.scheduledAt)
}

const node = await createNode({
  ...(isInDatabase
    ? { store: data, listen, mesh: { schedulers: SIZE } }
    : { dataDir: data, listen, join, mesh: { secret: 'what only the soak knows', expect: SIZE } }),
  network: 'local',
  handlers: { work },
})
let isLoading = true
let made = 0
process.stdin.on('data', () => {
  isLoading = false
  void rest()
})
process.stdin.on('end', () => void node.close({ graceMs: 1000 }).then(() => process.exit(0)))
void settle()
await Promise.all(Array.from({ length: WORKERS }, load))

/** Prints `settled` once all members are live and all ranges are up to date and fully replicated. */
async function settle(): Promise<void> {
  for (let turn = 0; ; turn++) {
    const { mesh } = await node.status()
    const live = mesh?.stores.filter(({ state, suspect }) => state === 'live' && !suspect).length
    const { owned, unsure, kept, of, belowReplicas } = mesh?.ranges ?? NOTHING
    const isWhole = (isInDatabase || kept === of) && belowReplicas === 0
    if (live === SIZE && owned > 0 && unsure === 0 && isWhole) break
    if (turn % 200 === 199) console.error(`${name} has not settled: ${JSON.stringify(mesh)}`)
    await sleep(100)
  }
  console.log('settled')
}

/** Retries poison runs after the last kill. */
async function rest(): Promise<void> {
  for (;;) {
    // Another node may already have retried the run, or this node may be closing.
    await driveSetAside(node, () => undefined).catch(() => undefined)
    await sleep(1000)
  }
}

async function load(): Promise<void> {
  while (isLoading) {
    const id = `${name}-${made++}`
    try {
      await node.schedule({
        id,
        name: 'work',
        after: Math.floor(random.float() * 3000),
        retry: { max: 1000 },
      })
      note('A', id)
    } catch (error) {
      // These errors mean that the task was not acknowledged, so it is not required to run.
      if (isCarillonError(error, 'CLOSED')) return
      if (!isCarillonError(error, 'NOT_OWNER') && !isCarillonError(error, 'NOT_DURABLE')) throw error
    }
    await sleep(random.float() * 10)
  }
}
