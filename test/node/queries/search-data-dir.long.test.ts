/** Searches a real data directory, whose index is read as text. */

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { type ContentFilter, createNode } from '../../../src/index.ts'
import { listed } from '../fixture.ts'

test('a search finds the stored tasks of all ranges', async () => {
  const dataDir = await mkdtemp(join(tmpdir(), 'carillon-search-'))
  onTestFinished(() => rm(dataDir, { recursive: true }))
  const options = { dataDir, handlers: { work: () => undefined } }
  const ids = Array.from({ length: 600 }, (_, n) => `t-${n}`)
  const first = await createNode(options)
  await first.schedule(
    ids.map((id, n) => ({ id, name: 'work' as const, payload: { customer: `Müller-${n}` }, after: '1d' })),
  )
  await first.close()

  const node = await createNode(options)
  onTestFinished(() => node.close())
  // A check at startup briefly loads a page of tasks.
  await expect.poll(async () => (await node.status()).tasks.inMemory, { timeout: 20_000 }).toBe(0)
  const find = async (filter: ContentFilter) => (await listed(node.tasks(filter))).map(({ id }) => id).sort()
  expect(await find({ where: { 'payload.customer': 'Müller-5' } })).toEqual(['t-5'])
  expect(await find({ text: 'MÜLLER' })).toEqual(ids.toSorted())
})
