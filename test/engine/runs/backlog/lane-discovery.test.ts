import { expect, test } from 'vitest'
import { below, pickOf, SeededRandom } from '../../../../sim/seeded-random.ts'
import { LaneDiscovery } from '../../../../src/engine/runs/backlog/lane-discovery.ts'
import {
  handlerPrefixOf,
  LANE_LENGTH,
  laneKeyAt,
  lanePrefixOf,
  sequencePrefixOf,
} from '../../../../src/engine/store/indexes/lane-index.ts'

const PAGE = 4
const laneOf = (queue, priority, tenant) => lanePrefixOf({ queue, tenant, policy: { priority } })
const keysOf = (prefix, count) =>
  Array.from({ length: count }, (_, due) => `${laneKeyAt(prefix, due)}12345678id`)

/** Runs the skip scan, and returns the lanes in the order of their visits. */
function visitAll(discovery, keys, onRound = () => undefined) {
  const lanes = []
  keys.sort()
  while (!discovery.isFinished) {
    for (const span of discovery.nextSpans(true)) {
      const page = keys.filter(key => key >= span.from && key < span.to).slice(0, PAGE)
      lanes.push(...new Set(page.map(key => key.slice(0, LANE_LENGTH))))
      discovery.visited(span, page, page.length === PAGE)
    }
    onRound(lanes)
  }
  return lanes
}

test.each([1, 2, 3, 4, 5, 6])('the skip scan visits each lane once (seed %i)', seed => {
  const random = new SeededRandom(`discovery ${seed}`)
  const [handlers, tenants] = [pickOf(random, [1, 3, 60]), pickOf(random, [1, 200])]
  const lanes = new Set(
    Array.from({ length: 200 }, () => {
      const [name, tenant] = [`h${below(random, handlers)}`, `t${below(random, tenants)}`]
      const priority = pickOf(random, [-100, 0, 100, undefined])
      return priority === undefined ? sequencePrefixOf(`${name}\0${tenant}`) : laneOf(name, priority, tenant)
    }),
  )
  const keys = [...lanes].flatMap(prefix => keysOf(prefix, 1 + below(random, 2 * PAGE)))
  expect(visitAll(new LaneDiscovery(pickOf(random, [1, 8])), keys).sort()).toEqual([...lanes].sort())
})

test('many tenants do not delay the discovery of another priority or handler', () => {
  const crowd = Array.from({ length: 500 }, (_, i) => keysOf(laneOf('mail', 5, `t${i}`), PAGE)).flat()
  const others = [laneOf('mail', 0), laneOf('sync', 0), laneOf('bill', 0)]
  const discovery = new LaneDiscovery(2)
  let visitsUntilKnown = Number.POSITIVE_INFINITY
  visitAll(discovery, [...crowd, ...others.flatMap(prefix => keysOf(prefix, PAGE))], lanes => {
    if (discovery.levelsOf(handlerPrefixOf('mail')) === undefined) return
    expect(lanes).toEqual(expect.arrayContaining(others))
    visitsUntilKnown = Math.min(visitsUntilKnown, lanes.length)
  })
  expect(visitsUntilKnown).toBeLessThan(20)
})

test('the key prefixes never change, because they are stored', () => {
  const hex = prefix => Buffer.from(prefix, 'latin1').toString('hex')
  expect([laneOf('mail', 0), laneOf('mail@gpu', -7, '长'), sequencePrefixOf('mail\0a')].map(hex)).toEqual([
    '6c0055b14080005500000000',
    '6c0055b14087542e76b847f2',
    '6c0055b140000000a794933c',
  ])
})
