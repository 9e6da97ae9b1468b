/** A restarted exactly-once attempt ends its suspicion even if its node has lost the task. */

import { expect, test } from 'vitest'
import { restore } from '../../../src/engine/requests/backup/restore.ts'
import { EXACTLY_ONCE, StrictFixture } from './strict/strict-fixture.ts'

test.each([
  ['its node', 90_000, [1, 2, 3]],
  ['all nodes', 90_000, [1, 2, 3]],
  ['its node', 20_000, [1, 2]],
])('a second crash of %s after %i ms leads to the attempts %j', async (who, afterMs, attempts) => {
  const bed = await StrictFixture.start({ work: (_, node) => node.sleep(3_600_000) })
  await bed.done(bed.api.schedule({ id: 't', name: 'work', ...EXACTLY_ONCE }), 10_000)
  await bed.advance(1000)
  const first = bed.ownerOf('t')
  first.crash()
  await bed.until(() => bed.entered.length === 2)
  const second = bed.ownerOf('t')
  await bed.restart(first)
  await bed.advance(afterMs)
  expect(bed.ownerOf('t')).toBe(first)
  const crashed = who === 'all nodes' ? bed.nodes : [second]
  for (const node of crashed) node.crash()
  for (const node of crashed) await bed.restart(node)
  await bed.advance(30_000)
  expect(bed.attemptsOf('t')).toEqual(attempts)
  expect((await bed.done(bed.api.runs('t')))[0]).not.toHaveProperty('steps')
  await bed.expectConverged()
})

/** Returns once the attempt of task `t` has survived on a former owner. The attempt fails 30 seconds later. */
async function withSurvivor() {
  const bed = await StrictFixture.start({
    work: (_, node) => node.sleep(120_000).then(() => Promise.reject(new Error('failed'))),
  })
  await bed.done(bed.api.schedule({ id: 't', name: 'work', retry: false, ...EXACTLY_ONCE }), 10_000)
  await bed.advance(1000)
  const owner = bed.ownerOf('t')
  owner.crash()
  await bed.until(() => bed.entered.length === 2)
  await bed.restart(owner)
  await bed.advance(90_000)
  return { bed, owner, record: owner.engine.storage.store.inMemory('t')! }
}

test('an import does not resume a dead plain run with the note as a workflow', async () => {
  const { bed, owner, record } = await withSurvivor()
  expect(record.runs[0]!.steps?.size).toBe(1)
  await bed.advance(40_000)
  const { source, start, end } = record.definition
  const definition = Buffer.from(source.subarray(start, end)).toString('base64')
  const [dead] = await bed.done(owner.engine.storage.store.loadStored(['t']))
  const { answer } = restore({ ownership: {} } as never, { method: 'restore', id: 't', definition }, dead)
  expect([dead?.runs[0]?.state, answer.status]).toEqual(['failed', 'known'])
})
