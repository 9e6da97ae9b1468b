import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { createNode } from '../../../../src/index.ts'

/** These tests use LevelDB, because the number of entries per read depends on the value sizes. */

let dataDir: string

beforeEach(async () => {
  dataDir = await mkdtemp(join(tmpdir(), 'carillon-queries-'))
})
afterEach(() => rm(dataDir, { recursive: true, force: true }))

async function idsOf(tasks: AsyncIterable<{ readonly id: string }>): Promise<string[]> {
  const ids: string[] = []
  for await (const { id } of tasks) ids.push(id)
  return ids.sort()
}

test('large tasks on disk are all listed, in pages of bounded size', async () => {
  const ids = Array.from({ length: 120 }, (_, i) => `large-${String(i).padStart(3, '0')}`)
  const large = (id: string) => ({ id, name: 'later', after: '2h' as const, payload: 'x'.repeat(250_000) })
  const first = await createNode({ dataDir })
  for (let at = 0; at < ids.length; at += 50) await first.schedule(ids.slice(at, at + 50).map(large))
  await first.close()
  // After the restart, no task is in memory.
  await using node = await createNode({ dataDir, http: '127.0.0.1:0' })
  expect(await idsOf(node.tasks({ name: 'later' }))).toEqual(ids)
  // All tasks together are 30 MB, so the page must end early with a cursor.
  const { url, token } = node.http!
  const answer = await fetch(`${url}/v1/tasks?limit=1000`, { headers: { authorization: `Bearer ${token}` } })
  const { tasks, after } = (await answer.json()) as { tasks: object[]; after: string | null }
  expect(tasks.length).toBeLessThan(100)
  expect(after).not.toBeNull()
})

test('listing continues past cancelled tasks that are still in the index', async () => {
  const ids = Array.from({ length: 3000 }, (_, i) => `t-${String(i).padStart(4, '0')}`)
  const first = await createNode({ dataDir })
  await first.schedule(ids.map(id => ({ id, name: 'later', after: '2h' as const })))
  await first.close()
  await using node = await createNode({ dataDir })
  await Promise.all(ids.slice(0, 1500).map(id => node.cancel(id)))
  expect(await idsOf(node.tasks())).toEqual(ids.slice(1500))
})

test('dead tasks are listed across pages', async () => {
  const ids = Array.from({ length: 620 }, (_, i) => `dead-${String(i).padStart(3, '0')}`)
  await using node = await createNode({
    dataDir,
    handlers: {
      fail() {
        throw new Error('it failed')
      },
    },
  })
  const tasks = await node.schedule(ids.map(id => ({ id, name: 'fail', retry: false as const })))
  await Promise.allSettled(tasks.map(task => task.result()))
  expect(await idsOf(node.tasks({ state: 'dead' }))).toEqual(ids)
})

test('a listing of running tasks does not show a skipped occurrence as the next run', async () => {
  const [started, finish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const work = (): Promise<void> => {
    started.resolve()
    return finish.promise
  }
  await using node = await createNode({ store: 'memory', handlers: { work } })
  await node.schedule({ id: 'yearly', name: 'work', cron: '0 0 1 1 *', tz: 'UTC', start: '2090-06-01' })
  await node.trigger('yearly')
  await started.promise
  await node.skip('yearly')
  const listed = await Array.fromAsync(node.tasks({ state: 'running' }))
  finish.resolve()
  expect(listed.map(({ nextAt }) => nextAt)).toEqual([Date.UTC(2092, 0, 1)])
})
