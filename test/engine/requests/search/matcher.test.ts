import fc from 'fast-check'
import { expect, test } from 'vitest'
import { ContentMatcher } from '../../../../src/engine/requests/search/matcher.ts'
import type { ContentFilter } from '../../../../src/model/task/search.ts'

const CONTENTS = {
  task: 'order-1',
  payload: { customer: 'cust-5', n: 5, none: null, items: [{ sku: 'a' }, { sku: 'b' }], note: 'ÄRGER "x"' },
  meta: { 'http.route': '/buy' },
  error: { name: 'Error', message: 'card declined', stack: 'at charge' },
}

test.each<[ContentFilter, boolean]>([
  [{ where: { 'payload.customer': 'cust-5', 'payload.n': '5' } }, true],
  [{ where: { 'payload.customer': 'cust-5', 'payload.n': 6 } }, false],
  [{ where: { 'payload.customer': 'cust' } }, false],
  [{ where: { 'payload.customer': 'CUST-5' } }, false],
  [{ where: { 'payload.none': null } }, true],
  [{ where: { 'payload.absent': null } }, false],
  [{ where: { 'payload.items.sku': 'b' } }, true],
  [{ where: { 'payload.items.0.sku': 'b' } }, false],
  [{ where: { 'payload.items.length': 2 } }, false],
  [{ where: { 'payload.__proto__.__proto__': null } }, false],
  [{ where: { 'meta.http.route': '/buy' } }, true],
  [{ text: 'ärger "X' }, true],
  [{ text: 'DECLINED' }, true],
  [{ text: 'customer' }, false],
  [{ text: 'charge' }, false],
  [{ text: 'cust.*' }, false],
  [{ text: 'order', where: { 'payload.n': 6 } }, false],
])('the filter %j matches: %s', (filter, expected) => {
  expect(new ContentMatcher(filter).matches(CONTENTS, false)).toBe(expected)
})

test('the byte filter never rejects a match', () => {
  const part = fc.string({
    unit: fc.constantFrom(...'aAkKi5_@.([*- "\\\n/äÄΣςİ\u212a😀'),
    minLength: 1,
    maxLength: 4,
  })
  fc.assert(
    fc.property(part, part, part, (before, middle, after) => {
      const payload = before + middle + after
      const bytes = Buffer.from(JSON.stringify(payload))
      for (const filter of [{ text: middle }, { where: { payload } }])
        expect(new ContentMatcher(filter).matches({ task: '', payload }, false)).toBe(true)
      for (const filter of [
        { text: middle.toLowerCase() },
        { text: middle.toUpperCase() },
        { where: { payload } },
      ]) {
        const matcher = new ContentMatcher(filter)
        if (!matcher.matches({ task: '', payload }, false)) continue
        expect([matcher.mayMatch(bytes), matcher.mayMatchText(bytes.toString())]).toEqual([true, true])
      }
    }),
    { numRuns: 500 },
  )
})

test('an arbitrary filter either works or is rejected as invalid', () => {
  const field = fc.string({ unit: fc.constantFrom('payload', 'meta', 'items', '.', '0') })
  fc.assert(
    fc.property(fc.oneof(fc.jsonValue(), fc.dictionary(field, fc.jsonValue(), { maxKeys: 1 })), where => {
      try {
        new ContentMatcher({ where } as ContentFilter).matches(CONTENTS, false)
      } catch (error) {
        expect(error).toMatchObject({ code: 'INVALID' })
      }
    }),
  )
})

test('a deeply nested payload does not overflow the stack', () => {
  const payload: unknown = JSON.parse(`${'['.repeat(50_000)}"x"${']'.repeat(50_000)}`)
  expect(
    new ContentMatcher({ text: 'x', where: { payload: 'x' } }).matches({ task: '', payload }, false),
  ).toBe(true)
})
