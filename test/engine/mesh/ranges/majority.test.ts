import { expect, test } from 'vitest'
import { missingMajority } from '../../../../src/engine/mesh/ranges/majority.ts'

test.each([
  ['most voters suffice', 'abcdefg', ['abc'], false, 'ab', true],
  ['most nodes do not suffice', 'abcdefg', ['abc'], false, 'cdefg', false],
  ['a voter change needs the new majority', 'abcde', ['abc', 'abcd'], false, 'ab', false],
  ['a voter change needs the old majority', 'abcde', ['abcd', 'bcd'], false, 'cd', false],
  ['with an older member, most nodes are needed', 'abcde', ['abc'], true, 'ab', false],
  ['with an older member, most voters are still needed', 'abcde', ['abc'], true, 'cde', false],
  ['with an older member, both majorities suffice', 'abcde', ['abc'], true, 'abe', true],
  ['without voters, the half with the smallest ID may act', 'abcd', [], false, 'ad', true],
  ['without voters, the other half may not act', 'abcd', [], false, 'bc', false],
  ['either node of a pair may act', 'ab', ['a'], false, 'b', true],
])('%s', (_, nodes, sets, hasOlderMember, reachable, mayAct) => {
  const basis = { nodes: [...nodes], voterSets: sets.map(voters => [...voters]), hasOlderMember }
  expect(missingMajority(basis, [...reachable]) === undefined).toBe(mayAct)
})
