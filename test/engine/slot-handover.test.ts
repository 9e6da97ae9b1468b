import { expect, test } from 'vitest'
import { Rebalancing } from '../../src/engine/mesh/ranges/rebalancing.ts'
import { SlotHandover } from '../../src/engine/slot-handover.ts'

test.each([
  ['a new slot', { fresh: true }, true],
  ['a slot that was released before the occurrence', { fresh: false, servedUntil: 95_000 }, true],
  ['a slot whose engine stored no time', { fresh: false }, false],
])('whether a handover has delayed an occurrence that precedes the start in %s', (_, identity, isDelayed) => {
  const clock = { now: () => 100_000, monotonic: () => 100_000 }
  const rebalancing = new Rebalancing(clock)
  const handover = new SlotHandover({ clock, mesh: { ranges: { rebalancing } } } as never)
  handover.servedSince = 90_000
  handover.takeOver(identity)
  rebalancing.progressed()
  expect([2000, 20_000].map(lateMs => rebalancing.hasDelayed(lateMs))).toEqual([isDelayed, false])
})
