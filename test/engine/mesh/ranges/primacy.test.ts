import { expect, test } from 'vitest'
import { Primacy } from '../../../../src/engine/mesh/ranges/primacy.ts'

test('an answer that a slow link has delayed beyond the lease does not make a node primary', () => {
  const now = 20_000
  const primacy = new Primacy({
    clock: { monotonic: () => now },
    self: 'a',
    probeMs: 1000,
    voterSets: () => [],
    isExempt: () => false,
    ping: () => {},
    gained: () => {},
  })
  primacy.viewChanged({ stores: ['a', 'b', 'c'].map(node => ({ node, store: node, state: 'live' })) }, 2)
  primacy.received('b')
  primacy.answered(now - 15_000)
  expect(primacy.isPrimary).toBe(false)
  primacy.answered(now - 100)
  expect(primacy.isPrimary).toBe(true)
  primacy.answered(now - 14_000)
  expect(primacy.isPrimary).toBe(true)
})
