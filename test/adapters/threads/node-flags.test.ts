import fc from 'fast-check'
import { expect, test } from 'vitest'
import { splitNodeOptions } from '../../../src/adapters/threads/node-flags.ts'

test('a backslash in NODE_OPTIONS escapes only inside quotes', () => {
  const words = splitNodeOptions(String.raw` -r  C:\app\a.cjs --import="C:\\my app\\b.mjs"`)
  expect(words).toEqual(['-r', 'C:\\app\\a.cjs', '--import=C:\\my app\\b.mjs'])
})

test('any quoted words in NODE_OPTIONS are read back unchanged', () => {
  const word = fc.string({ unit: fc.constantFrom(...'a-= "\\\n$'), minLength: 1 })
  fc.assert(
    fc.property(fc.array(word), words => {
      const text = words.map(each => `"${each.replace(/["\\]/g, '\\$&')}"`).join(' ')
      expect(splitNodeOptions(text)).toEqual(words)
    }),
  )
})
