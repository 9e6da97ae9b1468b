/** Tests the filters and the JSON output that scripts rely on, against a real node. */

import { expect, test } from 'vitest'
import { realNode } from './real-node.ts'

async function jsonNode() {
  const { node, cli } = await realNode({
    echo: run => run.payload,
    picky: run => (run.payload.ok ? run.payload : Promise.reject(new Error('no luck'))),
  })
  const out = async (line: string) => (await cli(...line.split(' '), '--json')).out.trim()
  const json = async (line: string) => JSON.parse(await out(line))
  const lines = async (line: string) => (await out(line)).split('\n').map(each => JSON.parse(each))
  return { node, json, lines }
}

test('ls filters by tenant, and explain accepts a time after the id', async () => {
  const { node, json } = await jsonNode()
  for (const id of ['a', 'b']) await node.schedule({ id, name: 'echo', tenant: id, cron: '0 9 * * *' })
  expect(await json('ls --tenant b')).toMatchObject([{ id: 'b', tenant: 'b' }])
  expect(await json('explain a@2050-01-01T09:00:00Z')).toMatchObject({
    at: Date.UTC(2050, 0, 1, 9),
    verdict: 'will-run',
    reasons: [{ code: 'scheduled' }],
  })
})

test('pause, resume and trigger print one object per task, and --wait adds the run', async () => {
  const { node, json, lines } = await jsonNode()
  const start = Date.UTC(2050, 0, 1)
  await node.schedule({ id: 'a', name: 'echo', payload: 5, every: '1h', start })
  expect(await json('pause a')).toEqual({ id: 'a', ok: true })
  expect(await json('resume a')).toEqual({ id: 'a', ok: true, nextAt: start })
  expect(await json('resume a')).toEqual({ id: 'a', ok: false })
  const [triggered, run] = await lines('trigger a --wait')
  expect(triggered).toEqual({ id: 'a', ok: true, run: run.id })
  expect(run).toMatchObject({ state: 'completed', manual: true, result: 5 })
})

test('retry replaces the payload of one task, or merges changes into it', async () => {
  const { node, lines } = await jsonNode()
  for (const id of ['a', 'b']) {
    await node.schedule({ id, name: 'picky', payload: { n: 1, old: 1 }, retry: false })
    await node.result(id)
  }
  const [, replaced] = await lines('retry a --payload {"ok":true} --wait')
  const [, merged] = await lines('retry b --merge {"ok":true,"old":null} --wait')
  expect([replaced.result, merged.result]).toEqual([{ ok: true }, { n: 1, ok: true }])
})

test('runs filters the history, and --counts counts it by handler and hour', async () => {
  const { node, json } = await jsonNode()
  await node.schedule({ id: 'good', name: 'echo', tags: ['seen'] })
  await node.schedule({ id: 'bad', name: 'picky', payload: {}, retry: false })
  await expect.poll(() => json('runs --since 1h')).toHaveLength(2)
  for (const filter of ['--state completed', '--name echo', '--tag seen'])
    expect(await json(`runs ${filter}`), filter).toMatchObject([{ task: 'good' }])
  expect(await json('runs --key nothing')).toEqual([])
  await expect
    .poll(() => json('runs --since yesterday --name echo --counts'))
    .toMatchObject([{ hour: expect.any(Number), name: 'echo', completed: 1, failed: 0 }])
})
