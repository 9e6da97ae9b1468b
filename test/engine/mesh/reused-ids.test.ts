/** An owner that lacks a task must not mistake the end of an earlier task with the same ID for the end of that task. */

import { expect, test, vi } from 'vitest'
import { OtherNodes } from '../../../src/engine/mesh/peers/fan-out.ts'
import { QuorumContact } from '../../../src/engine/mesh/ranges/quorum-contact.ts'
import { EXACTLY_ONCE, StrictFixture } from './strict/strict-fixture.ts'

test('cancel() does not return false if only an outdated replica responds', async () => {
  const bed = await StrictFixture.start({ report: () => undefined })
  const task = { id: 't', name: 'report', every: '1d', ...EXACTLY_ONCE } as const
  const owner = bed.ownerOf('t')
  const [peer] = bed.othersThan(owner)
  bed.isolate(owner)
  await bed.advance(20_000)
  await bed.done(peer.api.schedule(task), 10_000)
  await bed.done(peer.api.cancel('t'))
  const runs = await bed.done(peer.api.runs('t'))
  expect(runs).toMatchObject([{ state: 'cancelled' }])
  await bed.done(peer.api.schedule(task))

  // The first member to reconnect restores the write quorum, but has missed the second task.
  const quorum = vi.spyOn(QuorumContact.prototype, 'hasWriteQuorum', 'get').mockReturnValue(true)
  const reports = vi
    .spyOn(OtherNodes.prototype, 'known')
    .mockResolvedValue({ answers: [{ task: null, runs }], isWhole: false })
  const cancelling = owner.api.cancel('t')
  await bed.advance(1000)
  quorum.mockRestore()
  reports.mockRestore()

  await bed.heal()
  expect(await bed.done(cancelling)).toBe(true)
})
