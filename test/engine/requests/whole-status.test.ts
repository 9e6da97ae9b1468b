import { expect, test } from 'vitest'
import { mergedStatus } from '../../../src/engine/requests/merge-responses.ts'
import type { StatusView } from '../../../src/model/task/views.ts'

function status(
  store: string,
  waiting: Record<string, number>,
  belowReplicas = 0,
  lines: string[] = [],
): StatusView {
  return {
    store,
    withoutWorker: Object.entries(waiting).map(([name, count]) => ({ name, waiting: count })),
    startedAt: 5,
    runs: { queued: waiting.mail ?? 0, running: 1 },
    mesh: {
      id: 'm',
      stores: ['a', 'b', 'gone'].map(each => ({ store: each })),
      ranges: { owned: 1, belowReplicas, belowQuorum: 0, copying: 4 },
      refusals: lines.map(line => ({ code: 'SECRET_DIFFERS', line })),
    },
  } as unknown as StatusView
}

test('merged status has the same mesh-wide values on every node and keeps local values', () => {
  const all = [
    status('a', { mail: 2, old: 1 }, 0, ['x is not let in']),
    status('b', { mail: 3 }, 7),
    status('c', {}, 7, ['x is not let in', 'a stranger']),
  ]
  const told = all.map(own =>
    mergedStatus(
      own,
      all.filter(each => each !== own),
    ),
  )
  expect(told.map(({ store }) => store)).toEqual(['a', 'b', 'c'])
  for (const { withoutWorker, mesh } of told) {
    expect(withoutWorker).toEqual([
      { name: 'mail', waiting: 5 },
      { name: 'old', waiting: 1 },
    ])
    expect(mesh?.ranges).toEqual({ owned: 1, belowReplicas: 7, belowQuorum: 0, copying: 4 })
    expect(mesh?.stores).toEqual([
      { store: 'a', told: { startedAt: 5, queued: 2, running: 1, copying: 4 } },
      { store: 'b', told: { startedAt: 5, queued: 3, running: 1, copying: 4 } },
      { store: 'gone' },
    ])
    expect(mesh?.refusals.map(({ line }) => line)).toEqual(['a stranger', 'x is not let in'])
  }
})

test('the status of a standalone node is returned unchanged', () => {
  const alone = { ...status('a', { mail: 1 }), mesh: null }
  expect(mergedStatus(alone, [])).toBe(alone)
})
