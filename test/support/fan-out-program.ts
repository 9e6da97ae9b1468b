/** A node process that runs one `run.all()` call. It appends each start of a child to a file synchronously. */

import { appendFileSync } from 'node:fs'
import { createNode, type Run } from '../../src/index.ts'
import './bundled-threads.ts'

interface Options {
  readonly dataDir: string
  readonly file: string
  readonly count: number
  /** The child that kills the process. */
  readonly killer?: number
}

const { dataDir, file, count, killer } = JSON.parse(process.argv[2] as string) as Options

// Each start of an exactly-once child is stored first, so only a child that was created again can repeat an attempt number.
const parent = (run: Run): Promise<number[]> =>
  run.all<number>(
    Array.from({ length: count }, (_, payload) => ({ name: 'child', payload, guarantee: 'exactly-once' })),
  )

function child({ payload, attempt, idempotencyKey }: Run<number>): number {
  appendFileSync(file, `${JSON.stringify([payload, attempt, idempotencyKey])}\n`)
  if (payload === killer) process.kill(process.pid, 'SIGKILL')
  return payload
}

await using node = await createNode({ dataDir, log: false, handlers: { parent, child } })
const task = await node.schedule({ name: 'parent', key: 'once' })
console.log(JSON.stringify(await task.result()))
