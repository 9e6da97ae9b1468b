import { expect, test } from 'vitest'
import { ADMISSION_WAIT_MS_MAX, AdmissionOrder } from '../../../src/protocols/membership/admission-order.ts'

function orderOf(state: string, stores: string[]) {
  const peers = stores.map(store => ({ since: 0, hello: { record: { store } } }))
  const order = new AdmissionOrder({ retryMs: 1000, replicaSets: () => state, newNodes: () => peers })
  return { peers, order, ask: (now: number) => peers.map(peer => order.isNext(peer, now)) }
}

test.each([
  ['empty', [true, true]],
  ['settled', [false, true]],
  ['copying', [false, false]],
  ['unreachable', [false, false]],
])('with %s replica sets, the requests of the members b and a get the answers %j', (state, answers) => {
  expect(orderOf(state, ['b', 'a']).ask(1000)).toEqual(answers)
})

test('a node that never asks loses its place', () => {
  const { order, peers } = orderOf('settled', ['a', 'b'])
  expect([2999, 3000].map(now => order.isNext(peers[1], now))).toEqual([false, true])
})

test('a node that keeps asking keeps its place', () => {
  const { ask } = orderOf('settled', ['a', 'b'])
  expect(ask(10_000)).toEqual([true, false])
})

test('a copy that never ends delays a node only for a limited time', () => {
  const { ask } = orderOf('copying', ['a'])
  expect([ask(ADMISSION_WAIT_MS_MAX - 1), ask(ADMISSION_WAIT_MS_MAX)]).toEqual([[false], [true]])
})
