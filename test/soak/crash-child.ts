/**
 * The process that crash.ts kills. It schedules and runs all kinds of tasks, and logs acknowledgements and handler
 * invocations.
 */

import { openSync, writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { createNode, isCarillonError, type Run, type TaskOptions } from '../../src/index.ts'
import { instant, sumOf } from './crash.ts'
import { driveSetAside } from './set-aside.ts'
import '../support/bundled-threads.ts'

interface Payload {
  readonly kind: string
  readonly text: string
  readonly sum: string
  /** The process that created the task, and the time. */
  readonly made: string
}

const [data, story, name, mode] = process.argv.slice(2) as [string, string, string, 'load' | 'drain']
const file = openSync(story, 'a')
const note = (line: string): void => void writeSync(file, `${line}\n`)
const random = new SeededRandom(name)
const sleep = (ms: number): Promise<void> => new Promise(resolve => setTimeout(resolve, ms))

async function work(run: Run<Payload>): Promise<{ sum: string }> {
  const { kind, text, sum } = run.payload
  if (sumOf(text) !== sum) note(`X ${kind} ${run.idempotencyKey}`)
  note(`S ${kind} ${run.idempotencyKey} ${run.payload.made} ${name}`)
  if (kind === 'slow') await sleep(20 + random.float() * 100)
  if (kind === 'flaky' && run.attempt < 3) throw new Error('not yet')
  if (kind === 'parent') run.schedule({ name: 'work', payload: payloadOf('child') })
  note(`E ${kind} ${run.idempotencyKey}`)
  return { sum }
}

function payloadOf(kind: string): Payload {
  const text = random
    .float()
    .toString(36)
    .repeat(1 + Math.floor(random.float() * 20))
  return { kind, text, sum: sumOf(text), made: `${name} ${instant()}` }
}

let made = 0
function task(): TaskOptions & { kind: string; payload: Payload } {
  const kind = KINDS[Math.floor(random.float() * KINDS.length)] as string
  const base = { name: 'work', payload: payloadOf(kind), kind }
  const id = `${name}-${made++}`
  if (kind === 'resting') return { ...base, name: 'rest', after: '1 day' }
  if (kind === 'later') return { ...base, after: Math.floor(random.float() * 2000) }
  if (kind === 'named') return { ...base, id }
  if (kind === 'keyed') return { ...base, key: id }
  if (kind === 'flaky') return { ...base, retry: { kind: 'fixed', base: 50, max: 1000 } }
  if (kind === 'once') return { ...base, guarantee: 'at-most-once' }
  if (kind === 'exactly') return { ...base, guarantee: 'exactly-once', retry: { max: 1000 } }
  return { ...base, retry: { max: 1000 } }
}

const KINDS = [
  ...['now', 'now', 'now', 'slow', 'later', 'named', 'keyed', 'flaky', 'once', 'exactly', 'parent'],
  // Only these tasks live long enough to be flushed to the index.
  'resting',
]

const place = data.includes('://') ? { store: data } : { dataDir: data }
const node = await createNode({ ...place, concurrency: 200, handlers: { work }, log: false })
node.closed.catch(error => {
  if (!/was taken by/.test(error.message)) throw error
  writeSync(1, 'replaced\n')
  process.exit(0)
})
if (mode === 'load') {
  await node.schedule({ id: 'every-second', name: 'work', payload: payloadOf('tick'), cron: '* * * * * *' })
  note('A tick every-second')
  console.log('ready')
  await Promise.all([singles(), singles(), singles(), bulks(), answers()])
} else {
  console.log('ready')
  await node.cancel('every-second')
  for (let quiet = 0; quiet < 5; ) {
    await sleep(200)
    await driveSetAside(node, run => note(`D ${run}`))
    let left = 0
    for await (const { name, state } of node.tasks())
      if (name !== 'rest' && (state === 'scheduled' || state === 'running')) left++
    quiet = left === 0 ? quiet + 1 : 0
  }
  for await (const { id, payload } of node.tasks({ name: 'rest' }))
    note(`R resting ${id} ${(payload as Payload).made}`)
  await node.close()
  console.log('drained')
}

/** Returns undefined if the store was unreachable or full. The call may still have taken effect. */
async function taken<T>(call: () => Promise<T>): Promise<T | undefined> {
  try {
    return await call()
  } catch (error) {
    if (!isCarillonError(error, 'STORE_UNREACHABLE') && !isCarillonError(error, 'STORE_FULL')) {
      // A node that has lost its slot rejects calls before it closes.
      await Promise.race([node.closed.catch(() => undefined), sleep(30_000)])
      throw error
    }
    await sleep(50)
    return undefined
  }
}

/** Schedules one task. Returns whether the call was acknowledged. */
async function single(): Promise<boolean> {
  const { kind, ...options } = task()
  const scheduled = await taken(() => node.schedule(options))
  if (scheduled !== undefined) note(`A ${kind} ${scheduled.id} ${options.payload.made}`)
  return scheduled !== undefined
}

/** Treats each input line as a liveness probe, and responds once a new task is acknowledged. */
async function answers(): Promise<void> {
  for await (const _ of createInterface(process.stdin)) {
    const late = setTimeout(
      async () => console.error(`it does not go on: ${(await node.status()).refusal}`),
      30_000,
    )
    while (!(await single()));
    clearTimeout(late)
    console.log('goes on')
  }
  // The parent process has exited.
  process.exit(1)
}

async function singles(): Promise<never> {
  for (;;) {
    await single()
    await sleep(random.float() * 3)
  }
}

async function bulks(): Promise<never> {
  for (;;) {
    const list = Array.from({ length: 1 + Math.floor(random.float() * 300) }, task)
    const tasks = await taken(() => node.schedule(list.map(({ kind: _, ...options }) => options)))
    if (tasks !== undefined)
      note(tasks.map(({ id }, i) => `A ${list[i]?.kind} ${id} ${list[i]?.payload.made}`).join('\n'))
    await sleep(random.float() * 100)
  }
}
