/**
 * A node process with a workflow handler. It appends each event to a file synchronously, so the file is accurate
 * whenever the process is killed.
 */

import { appendFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { createNode, type Run } from '../../src/index.ts'
import './bundled-threads.ts'

interface Life {
  readonly dataDir: string
  readonly file: string
  /** The number of tasks to schedule. Tasks from earlier starts are already stored. */
  readonly tasks: number
}

const { dataDir, file, tasks } = JSON.parse(process.argv[2] as string) as Life
const note = (...words: unknown[]): void => appendFileSync(file, `${words.join(' ')}\n`)

const work = async (run: Run): Promise<number> => {
  const step = async (name: string): Promise<number> => {
    const value = await run.step(name, async () => {
      note('begins', run.taskId, name)
      await sleep(Math.random() * 20)
      return Math.random()
    })
    note('given', run.taskId, name, value)
    return value
  }
  const first = await step('first')
  await Promise.all([step('left'), step('right')])
  // The sleep is long enough to suspend the run, so the handler is replayed.
  await run.sleep(1100 + Math.random() * 3000)
  note('given', run.taskId, 'message', await run.waitFor('go'))
  const last = await step('last')
  note('ends', run.taskId)
  return first + last
}

const RETRY = { kind: 'immediate', max: 100 } as const

const node = await createNode({ dataDir, handlers: { work } })
const ids = Array.from({ length: tasks }, (_, i) => `t${i}`)
await node.schedule(ids.map(id => ({ id, name: 'work', retry: RETRY })))
await Promise.all(ids.map((id, i) => node.send(id, 'go', i)))
console.log('{}')
// Polls must not overlap, or both would retry the same dead task.
for (;;) {
  await sleep(250)
  let open = 0
  for await (const { id, state } of node.tasks()) {
    // The test's kills can make a healthy run fail as poison.
    if (state === 'dead') await node.retry(id)
    open++
  }
  console.log(JSON.stringify({ open }))
}
