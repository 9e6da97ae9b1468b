import { expect, test } from 'vitest'
import { missingMajority } from '../../../../src/engine/mesh/ranges/majority.ts'

test.each([
  ['most voters suffice', 'abcdefg', ['abc'], 'ab', true],
  ['most nodes do not suffice', 'abcdefg', ['abc'], 'cdefg', false],
  ['a voter change needs the new majority', 'abcde', ['abc', 'abcd'], 'ab', false],
  ['a voter change needs the old majority', 'abcde', ['abcd', 'bcd'], 'cd', false],
  ['without voters, the half with the smallest ID may act', 'abcd', [], 'ad', true],
  ['without voters, the other half may not act', 'abcd', [], 'bc', false],
  ['either node of a pair may act', 'ab', ['a'], 'b', true],
])('%s', (_, nodes, sets, reachable, mayAct) => {
  const basis = { nodes: [...nodes], voterSets: sets.map(voters => [...voters]) }
  expect(missingMajority(basis, [...reachable]) === undefined).toBe(mayAct)
})
