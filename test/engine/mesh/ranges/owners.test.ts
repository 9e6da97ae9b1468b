/** Tests the table of ranges that this node owns, and its changes per turn. */

import { expect, test } from 'vitest'
import { Owners, type OwnersParts } from '../../../../src/engine/mesh/ranges/owners.ts'

const ORPHAN_MS = 1000

function bed() {
  const at = { now: 0 }
  const told: Array<readonly [range: number, owns: boolean]> = []
  const parts = {
    clock: { monotonic: () => at.now },
    self: 'here',
    ranges: 4,
    actors: { nameOf: (actor: number) => `${actor}` },
    rebalancing: { progressed: () => undefined },
    incarnations: { isLive: (start: string) => (start === '7' ? undefined : start === '1') },
    replication: () => ({
      owner: (range: number) => (range === 3 ? 'here' : 'there'),
      replica: () => undefined,
    }),
    nodeOf: (store: string) => `node ${store}`,
    changed: (range: number, owns: boolean) => told.push([range, owns]),
  }
  return { owners: new Owners(parts as unknown as OwnersParts, ORPHAN_MS), at, told }
}

test('takeChanges reports each acquired or released range once', () => {
  const { owners, told } = bed()
  expect(owners.takeChanges()).toBeUndefined()
  owners.acquire(1)
  owners.acquire(1)
  owners.acquire(2)
  owners.release(2)
  owners.release(0)
  expect(told).toEqual([
    [1, true],
    [2, true],
    [2, false],
  ])
  expect(owners.takeChanges()).toEqual({
    acquired: [1],
    released: new Set([2]),
    owned: { of: 4, ranges: [1] },
  })
  expect([owners.takeChanges(), owners.count]).toEqual([undefined, 1])
})

test("the rejection for another node's range names the owner", () => {
  const { owners } = bed()
  owners.acquire(1)
  expect(owners.rejection(1)).toBeUndefined()
  expect(owners.rejection(2)).toMatchObject({ code: 'NOT_OWNER', owner: 'node there' })
  // This node is about to acquire range 3.
  expect(owners.rejection(3)).toMatchObject({ code: 'NOT_OWNER', owner: undefined })
})

test('an attempt of an unknown node is awaited for a limited time after the range is acquired', () => {
  const { owners, at } = bed()
  at.now = 5000
  owners.acquire(1)
  const mayRun = (): boolean[] => [0, 1, 7, -1].map(actor => owners.mayRunElsewhere(1, actor))
  expect(mayRun()).toEqual([false, true, true, true])
  at.now += ORPHAN_MS
  expect(mayRun()).toEqual([false, true, false, false])
})

test('a node does not own a range that does not exist, even if a peer names it', () => {
  const { owners } = bed()
  owners.acquire(3)
  expect([3, 4].map(range => owners.owns(range))).toEqual([true, false])
})
