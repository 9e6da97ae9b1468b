/** A strict follow-up is created once. The staged records and receipts that ensure this are hidden, and are removed afterwards. */

import { expect, test, vi } from 'vitest'
import { FollowUps } from '../../../../src/engine/requests/schedule/follow-ups.ts'
import { MeshRequestLog } from '../../../../src/engine/store/requests/mesh-request-log.ts'
import { TaskStore } from '../../../../src/engine/store/task-store.ts'
import { AT_MOST_ONCE, EXACTLY_ONCE, StrictFixture } from './strict-fixture.ts'

/** This many follow-ups reach both the run's own range and other ranges. */
const NUMBERS = Array.from({ length: 60 }, (_, i) => i)

async function start() {
  const sent: number[] = []
  const bed = await StrictFixture.start({
    parent: async (run, node) => {
      await node.sleep(1000)
      for (const payload of NUMBERS) run.schedule({ name: 'text', payload, ...AT_MOST_ONCE })
    },
    text: run => void sent.push(run.payload as number),
  })
  return { bed, sent: () => sent.toSorted((a, b) => a - b) }
}

test('the follow-ups of an at-least-once run wait for a majority, and survive a restart', async () => {
  const { bed, sent } = await start()
  const owner = bed.ownerOf('t')
  await bed.done(owner.api.schedule({ id: 't', name: 'parent' }))
  await bed.until(() => bed.entered.length === 1)
  for (const node of bed.othersThan(owner)) node.crash()
  await bed.advance(15_000)
  expect(await bed.storedIds('follow-up')).not.toEqual([])
  expect(sent()).toEqual([])
  owner.crash()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.heal()
  expect(sent()).toEqual(NUMBERS)
  expect(await bed.storedIds()).toEqual(await bed.storedIds('receipt'))
})

test('receipts are hidden, and disappear even after a restart', async () => {
  const { bed, sent } = await start()
  await bed.done(bed.api.schedule({ id: 't', name: 'parent', ...EXACTLY_ONCE }), 10_000)
  await bed.advance(5000)
  expect(await bed.storedIds('receipt')).not.toEqual([])
  expect(await bed.done(Array.fromAsync(bed.api.tasks()))).toEqual([])
  for (const node of bed.nodes) node.crash()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.advance(200_000)
  expect(await bed.storedIds()).toEqual([])
  expect(sent()).toEqual(NUMBERS)
})

test('a follow-up that is redelivered after its target has forgotten it does not run again', async () => {
  const sent: unknown[] = []
  const bed = await StrictFixture.start({
    parent: run => void run.schedule({ name: 'text', payload: 'follow-up', ...AT_MOST_ONCE }),
    text: run => void sent.push(run.payload),
  })
  // The source never receives the acknowledgement, so it keeps delivering.
  using acknowledged = vi.spyOn(FollowUps.prototype, 'removeFromOutbox').mockReturnValue()
  // The ends of other tasks have displaced the follow-up from the recent results and the request log.
  using _forgotten = vi.spyOn(TaskStore.prototype, 'lastGenerationOf').mockReturnValue(undefined)
  using _expired = vi.spyOn(MeshRequestLog.prototype, 'find').mockReturnValue(undefined)
  await bed.done(bed.api.schedule({ id: 't', name: 'parent', ...EXACTLY_ONCE }), 10_000)
  await bed.advance(200_000)
  expect(acknowledged.mock.calls.length).toBeGreaterThan(10)
  expect(sent).toEqual(['follow-up'])
  expect(await bed.storedIds('receipt')).toHaveLength(1)
})
