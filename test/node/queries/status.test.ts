import { describe, expect, test } from 'vitest'
import { membersToForget } from '../../../src/engine/mesh/drain.ts'
import { Placement } from '../../../src/engine/mesh/ranges/placement/placement.ts'
import { countUnderReplicated, type KnownRange, ringView } from '../../../src/engine/mesh/status.ts'
import type { MemberState, MemberView, StoreId, ViewMember } from '../../../src/protocols/membership/view.ts'

const RANGES = 64

/** Builds a membership view. The key `a` is a member of node a, and `a2` is a second member of that node. */
function viewOf(states: Readonly<Record<string, MemberState>>, replicas = 3): MemberView {
  const stores = Object.entries(states).map(
    ([name, state]): ViewMember => ({
      store: name.padEnd(32, '0') as StoreId,
      node: `node-of-${name[0]}`,
      boot: 1,
      startId: '0'.repeat(16),
      state,
      zone: '',
      weight: 1,
      addresses: [],
    }),
  )
  return { id: '1'.repeat(16), meshId: '0'.repeat(32), ranges: RANGES, replicas, stores }
}

function partsOf(view: MemberView, unready: readonly string[] = [], knows = true) {
  const placement = new Placement(view.stores, {
    ranges: RANGES,
    replicas: view.replicas,
    ownership: 'spread',
  })
  const isReadyAt = (store: string): boolean => !unready.includes(store)
  const known = (range: number): KnownRange | undefined => {
    const list = placement.list(range)
    return knows
      ? {
          list: list.map(({ store }) => store),
          owner: () => placement.owner(range, ({ store }) => isReadyAt(store))?.store,
          isReadyAt,
        }
      : undefined
  }
  return { view, placement, known }
}

const id = (name: string): string => name.padEnd(32, '0')

describe('the ring', () => {
  test('reports the owned and replicated ranges of each node across all its members', () => {
    const parts = partsOf(viewOf({ a: 'live', a2: 'gone', b: 'live', c: 'live', d: 'away' }))
    const ring = ringView(parts)
    expect(ring.nodes.map(({ node, stores }) => [node, stores.length])).toEqual([
      ['node-of-a', 2],
      ['node-of-b', 1],
      ['node-of-c', 1],
      ['node-of-d', 1],
    ])
    const kept = [...Array(RANGES).keys()].flatMap(range =>
      parts.placement.list(range).map(({ node }) => node),
    )
    for (const { node, owned, share, kept: count } of ring.nodes) {
      expect(count).toBe(kept.filter(each => each === node).length)
      expect(share).toBe(owned / RANGES)
    }
    expect(ring.nodes.reduce((sum, { owned }) => sum + owned, 0)).toBe(RANGES)
    expect(ring.nodes[3]?.owned).toBe(0)
    expect([ring.unowned, ring.range]).toEqual([0, null])
    for (const [range, place] of ring.owners.entries())
      expect(ring.nodes[place as number]?.node).toBe(parts.placement.owner(range)?.node)
  })

  test('counts ranges without an owner', () => {
    const { nodes, unowned } = ringView(partsOf(viewOf({ a: 'away', b: 'away' })))
    expect([nodes.map(({ owned }) => owned), unowned]).toEqual([[0, 0], RANGES])
  })

  test('reports the replicas, their readiness and the owner for a task ID', () => {
    const view = viewOf({ a: 'live', b: 'live', c: 'live' })
    const range = ringView(partsOf(view, [id('a')]), { id: 'x', range: 5 }).range
    expect(range?.list.map(({ store }) => store).toSorted()).toEqual([id('a'), id('b'), id('c')])
    expect(range?.list.find(({ store }) => store === id('a'))).toMatchObject({ ready: false, acts: false })
    expect(range?.list.filter(({ acts }) => acts)).toMatchObject([{ ready: true }])
    const elsewhere = ringView(partsOf(view, [], false), { id: 'x', range: 5 }).range
    expect(elsewhere?.list.map(({ ready }) => ready)).toEqual([null, null, null])
    expect(elsewhere?.list[0]?.acts).toBe(true)
  })
})

test.each<[string, Readonly<Record<string, MemberState>>, number, number]>([
  ['all are there', { a: 'live', b: 'live', c: 'live' }, 0, 0],
  ['one of three is away', { a: 'live', b: 'live', c: 'away' }, RANGES, 0],
  ['one of three is gone', { a: 'live', b: 'live', c: 'gone' }, RANGES, 0],
  ['a fourth is gone', { a: 'live', b: 'live', c: 'live', d: 'gone' }, 0, 0],
  ['two of three are away', { a: 'live', b: 'away', c: 'away' }, RANGES, RANGES],
  ['one of a pair is away, where one copy counts', { a: 'live', b: 'away' }, RANGES, 0],
  ['there is only one', { a: 'live' }, 0, 0],
  ['there is none yet', {}, 0, RANGES],
])(
  'shortages counts the ranges below the replica count and below quorum: %s',
  (_, states, belowReplicas, belowQuorum) => {
    expect(countUnderReplicated(partsOf(viewOf(states)))).toEqual({ belowReplicas, belowQuorum })
  },
)

test('a replica that is still syncing counts for the quorum but not for the replica count', () => {
  const parts = partsOf(viewOf({ a: 'live', b: 'live', c: 'live' }), [id('c')])
  expect(countUnderReplicated(parts)).toEqual({ belowReplicas: RANGES, belowQuorum: 0 })
})

describe('storesToForget', () => {
  const { stores } = viewOf({ a1111111: 'live', a2222222: 'away', b1111111: 'live', c1111111: 'gone' })
  const named = (who: string): string[] => membersToForget(stores, who).map(({ store }) => store)

  test.each([
    [id('c1111111'), ['c1111111']],
    ['c11111', ['c1111111']],
    ['node-of-c', ['c1111111']],
    ['de-of-c', ['c1111111']],
    ['node-of-a', ['a2222222']],
  ])('resolves %s to %j', (who, names) => {
    expect(named(who)).toEqual(names.map(id))
  })

  test.each([
    ['c1111', 'NOT_FOUND'],
    ['of-c', 'NOT_FOUND'],
    ['x'.repeat(32), 'NOT_FOUND'],
    ['node-of-b', 'CONFLICT'],
    [id('a1111111'), 'CONFLICT'],
  ])('rejects %s with %s', (who, code) => {
    expect(() => named(who)).toThrow(expect.objectContaining({ code }))
  })

  test('rejects a suffix that matches two nodes', () => {
    const twins = stores.map(each => ({ ...each, node: `${each.store.slice(0, 2)}-same-end` }))
    expect(() => membersToForget(twins, 'same-end')).toThrow('more than one node')
  })
})
