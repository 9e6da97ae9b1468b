/** A child process of the `payloads` benchmark. It runs one node, and prints its figures as JSON. */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import type { createNode as create, Run } from '../src/index.ts'
import { stopwatch } from './measure.ts'

export interface PayloadFigures {
  /** The tasks per second of each round. */
  readonly perSec: readonly number[]
  /** The CPU time of the whole process per task, over all rounds. */
  readonly cpuUs: number
  readonly peakRssBytes: number
}

const LIST_LENGTH = 1000
const CALLERS = 3
const ROUNDS = 3
/** Payloads repeat only after this many bytes, which is far beyond the window of any compressor in the store. */
const DISTINCT_BYTES = 1024 * 1024

/** `entry` is Carillon's entry file, `size` the bytes of a payload's JSON, and `count` the tasks of a round. */
const [entry, dataDir, size, count] = process.argv.slice(2) as [string, string, string, string]
const { createNode } = (await import(pathToFileURL(entry).href)) as { createNode: typeof create }

const bodyLength = Number(size) - '{"body":""}'.length
const payloads = Array.from({ length: Math.min(LIST_LENGTH, DISTINCT_BYTES / Number(size)) }, () => ({
  body: randomBytes(bodyLength).toString('base64').slice(0, bodyLength),
}))
let scheduled = 0
let receivedCharacters = 0

const node = await createNode({
  dataDir,
  concurrency: 2000,
  handlers: {
    work: (run: Run<{ body: string }>) => {
      receivedCharacters += run.payload.body.length
    },
  },
})

/** Schedules the tasks, and resolves when all of them have completed. */
async function round(tasks: number): Promise<void> {
  const goal = scheduled + tasks
  const next = (): { name: 'work'; payload: { body: string } } => ({
    name: 'work',
    payload: payloads[scheduled++ % payloads.length] as { body: string },
  })
  const caller = async (): Promise<void> => {
    while (scheduled < goal)
      await node.schedule(Array.from({ length: Math.min(LIST_LENGTH, goal - scheduled) }, next))
  }
  await Promise.all(Array.from({ length: CALLERS }, caller))
  while ((await node.status()).counters.completed < goal) await sleep(2)
}

const tasks = Number(count)
// Let V8 optimize the code before the measurement.
await round(tasks / 2)
const perSec: number[] = []
const total = stopwatch()
for (let i = 0; i < ROUNDS; i++) {
  const elapsed = stopwatch()
  await round(tasks)
  perSec.push((tasks / elapsed().ms) * 1000)
}
const cpuUs = total().cpuUs / (ROUNDS * tasks)
const peakRssBytes = process.resourceUsage().maxRSS * 1024
if (receivedCharacters !== scheduled * bodyLength) throw new Error('The handler missed or repeated payloads.')
await node.close()
console.log(JSON.stringify({ perSec, cpuUs, peakRssBytes } satisfies PayloadFigures))
