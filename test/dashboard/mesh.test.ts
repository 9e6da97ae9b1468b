/** Tests how the dashboard reports mesh health. */

import { expect, test } from 'vitest'
import { arcsOf } from '../../dashboard/mesh/arcs.ts'
import { meshIssues } from '../../dashboard/mesh/mesh-issues.ts'
import type { MeshView, RingView, StatusView } from '../../src/model/task/views.ts'

const NOW = Date.UTC(2026, 9, 24, 12)

function statusOf(more: Partial<MeshView> = {}, ranges: Partial<MeshView['ranges']> = {}): StatusView {
  const counts = { owned: 8, unsure: 0, kept: 16, of: 16, belowReplicas: 0, belowQuorum: 0, copying: 0 }
  const mesh = { quorum: 2, stores: ['a', 'b', 'c'].map(each => storeOf(each)), refusals: [], ...more }
  return { now: NOW, mesh: { ...mesh, ranges: { ...counts, ...ranges } } } as unknown as StatusView
}

function storeOf(store: string, more: Partial<MeshView['stores'][number]> = {}): MeshView['stores'][number] {
  const of = {
    store,
    node: `node-${store}`,
    boot: 1,
    state: 'live',
    suspect: false,
    zone: '',
    weight: 1,
  } as const
  return { ...of, addresses: [], skewMs: 3, ...more }
}

const titles = (status: StatusView, now = NOW): string[] =>
  meshIssues(status, null, now).map(({ title }) => title)

test('a lost node and its missing replicas are one issue with a forget action', () => {
  const stores = [storeOf('a'), storeOf('b', { skewMs: -700 }), storeOf('c', { state: 'gone' })]
  const ring = { nodes: [{ node: 'node-c', kept: 12 }] } as unknown as RingView
  const needs = meshIssues(statusOf({ stores }, { belowReplicas: 12 }), ring, NOW)
  expect(needs.map(({ title }) => title)).toEqual([
    'Node node-c is presumed lost',
    'The clock of node node-b is 700ms behind',
  ])
  expect(needs[0]).toMatchObject({
    forget: 'c',
    reason: expect.stringContaining('12 ranges have one replica fewer'),
  })
  expect(needs[1]?.reason).toContain('late')
})

test('missing replicas are an issue only if they are not being synced', () => {
  expect(titles(statusOf())).toEqual([])
  expect(titles(statusOf({}, { belowReplicas: 1, copying: 1 }))).toEqual([])
  expect(titles(statusOf({}, { belowReplicas: 1 }))).toEqual(['1 range of 16 has too few replicas'])
})

test('issues that stop work are marked as severe', () => {
  const stopped = statusOf({ ready: false, missing: 'two nodes are expected' })
  expect(meshIssues(stopped, null, NOW)[0]).toMatchObject({
    isBad: true,
    reason: expect.stringContaining('Two nodes'),
  })
  expect(meshIssues(statusOf({}, { belowQuorum: 4 }), null, NOW)[0]?.isBad).toBe(true)
  expect(titles(statusOf(), NOW - 60_000)).toEqual(["This browser's clock is 1m behind the node's clock"])
})

test('neighbours on the ring with the same owner are one arc', () => {
  expect(arcsOf([0, 0, 1, null, null, 0])).toEqual([
    { from: 0, to: 2, owner: 0 },
    { from: 2, to: 3, owner: 1 },
    { from: 3, to: 5, owner: null },
    { from: 5, to: 6, owner: 0 },
  ])
})
