/**
 * A node whose strict handlers log each start and end with the fence, and whose callers log the outcome that they
 * receive. It schedules the tasks that the parent sends, and reports its status five times per second
 * (node-process.ts).
 */

import { existsSync, openSync, writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { createNode, isCarillonError, type Run } from '../../src/index.ts'
import { inMemoryByDefault } from './in-memory.ts'
import type { StrictTask } from './strict-checker.ts'
import './bundled-threads.ts'

const { story, ...options } = JSON.parse(process.argv[2] as string) as { story: string }
const file = openSync(story, 'a')
/** Writes each line in one synchronous call, because the processes share the file. */
const note = (...words: readonly (string | undefined)[]): void => void writeSync(file, `${words.join(' ')}\n`)

const node = await createNode(
  inMemoryByDefault({
    ...options,
    concurrency: 1000,
    handlers: {
      work: async (run: Run<{ id: string; ms: number }>) => {
        note('starts', run.payload.id, run.fence)
        await sleep(run.payload.ms)
        while (run.payload.id.includes('-long-') && existsSync(`${story}.hold`)) await sleep(20)
        note('ends', run.payload.id, run.fence)
        return run.fence
      },
    },
  }),
)

/**
 * Schedules the task and waits for its outcome. Rejected and unanswered calls are retried. The task has a key, because
 * a late retry with only an ID would create a second task once the first has finished.
 */
async function scheduleAndWait({ id, guarantee, at, ms }: StrictTask): Promise<void> {
  for (;;) {
    try {
      const task = await node.schedule({ key: id, name: 'work', payload: { id, ms }, guarantee, at })
      return note('result', id, (await task.result()) as string)
    } catch (error) {
      if (isCarillonError(error, 'RUN_LOST')) return note('lost', id)
      if (isCarillonError(error, 'CLOSED')) return
      note('error', id, isCarillonError(error) ? error.code : 'unexpected')
      await sleep(200)
    }
  }
}

process.on('message', (tasks: readonly StrictTask[]) => {
  for (const task of tasks) void scheduleAndWait(task)
})
process.on('disconnect', () => process.exit())
setInterval(async () => {
  const { mesh } = await node.status()
  const live = mesh?.stores.filter(({ state }) => state === 'live').length
  console.log(
    JSON.stringify({ live, owned: mesh?.ranges.owned, refused: mesh?.refusals.map(({ code }) => code) }),
  )
}, 200)
