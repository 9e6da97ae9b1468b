/** Tests how membership views determine which process incarnations have ended. */

import { expect, test } from 'vitest'
import { FORMER_INCARNATIONS_MAX, IncarnationTracker } from '../../../../src/engine/mesh/ranges/owners.ts'
import { GoneSince } from '../../../../src/engine/mesh/ranges/ranges.ts'
import type { MemberState, MemberView, StoreId } from '../../../../src/protocols/membership/view.ts'

function view(...entries: Array<readonly [store: string, startId: string, state: MemberState]>): MemberView {
  const stores = entries.map(([store, startId, state]) => ({
    ...{ store: store as StoreId, node: store, boot: 1, startId, state },
    ...{ zone: '', weight: 1, addresses: [] },
  }))
  return { id: '', meshId: '', ranges: 16, replicas: 3, stores }
}

test('an incarnation ends when its member is unreachable, restarts or leaves', () => {
  const endedStarts = new IncarnationTracker('me', { monotonic: () => 0 }, 1000)
  endedStarts.update(view(['a', 'a1', 'live'], ['b', 'b1', 'live'], ['c', 'c1', 'live']))
  expect(['a1', 'b1', 'c1', 'x'].map(id => endedStarts.isLive(id))).toEqual([true, true, true, undefined])
  endedStarts.update(view(['a', 'a1', 'away'], ['b', 'b2', 'live']))
  expect(['a1', 'b1', 'b2', 'c1'].map(id => endedStarts.isLive(id))).toEqual([false, false, true, false])
  endedStarts.update(view(['a', 'a1', 'live'], ['b', 'b2', 'live']))
  expect(endedStarts.isLive('a1')).toBe(true)
})

test('the local incarnation never counts as live elsewhere', () => {
  const endedStarts = new IncarnationTracker('me', { monotonic: () => 0 }, 1000)
  endedStarts.update(view(['a', 'me', 'live']))
  expect(endedStarts.isLive('me')).toBe(false)
})

test('only current incarnations and the most recently ended ones are remembered', () => {
  const endedStarts = new IncarnationTracker('me', { monotonic: () => 0 }, 1000)
  const idOf = (n: number): string => `${n}`.padStart(8, '0')
  const count = FORMER_INCARNATIONS_MAX + 10
  for (let n = 0; n < count; n++)
    endedStarts.update(view(['a', idOf(n), 'live'], ['b', 'b1', 'away'], ['c', 'c1', 'live']))
  expect(['b1', 'c1', idOf(count - 1)].map(id => endedStarts.isLive(id))).toEqual([false, true, true])
  const past = Array.from({ length: count - 1 }, (_, n) => endedStarts.isLive(idOf(n)))
  expect(past.filter(isLive => isLive === false)).toHaveLength(FORMER_INCARNATIONS_MAX)
  expect(past.slice(0, 9)).toEqual(new Array(9).fill(undefined))
})

test('an incarnation that reappears in the view is live again', () => {
  const endedStarts = new IncarnationTracker('me', { monotonic: () => 0 }, 1000)
  for (const stores of [['a'], [], ['a']])
    endedStarts.update(view(...stores.map(a => [a, 'a1', 'live'] as const)))
  expect(endedStarts.isLive('a1')).toBe(true)
})

test('a member is gone from when that was first observed, and a removed member since time zero', () => {
  const gone = new GoneSince(store => store === 'c')
  gone.update(view(['a', 'a1', 'live'], ['b', 'b1', 'gone']), 100)
  gone.update(view(['a', 'a1', 'gone'], ['b', 'b1', 'gone']), 200)
  expect([gone.of('a'), gone.of('b'), gone.of('c'), gone.of('new')]).toEqual([200, 100, 0, undefined])
  gone.update(view(['a', 'a1', 'live'], ['b', 'b1', 'gone']), 300)
  expect(gone.of('a')).toBeUndefined()
})

test('a store replaced on its node counts as gone since time zero, even if the replacement is unreachable', () => {
  const gone = new GoneSince(() => false)
  const of = (old: 'live' | 'gone', other: 'live' | 'away') => {
    const { stores, ...rest } = view(['old', 'a1', old], ['other', 'a2', other])
    return { ...rest, stores: stores.map(each => ({ ...each, node: 'n' })) }
  }
  gone.update(of('gone', 'away'), 100)
  expect(gone.of('old')).toBe(100)
  gone.update(of('gone', 'live'), 200)
  gone.update(of('gone', 'away'), 300)
  expect(gone.of('old')).toBe(0)
  gone.update(of('live', 'away'), 400)
  expect(gone.of('old')).toBeUndefined()
})
