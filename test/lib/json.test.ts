import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { isCarillonError } from '../../src/errors.ts'
import { readJson } from '../../src/lib/json.ts'
import { cpuMsOf } from '../support/cpu-time.ts'

describe('parsing external JSON', () => {
  test.each([
    '0',
    '-0',
    '1.0',
    '1e3',
    '100000000000000000000',
    '1E+2',
    '0.1',
    '0.30000000000000004',
    // The same doubles, as `%.17g` prints them.
    '0.10000000000000001',
    '52.520006600000002',
    '5e-324',
    '1.7976931348623157e308',
    '9007199254740992',
    '9007199254740994',
    JSON.stringify(2 ** 60),
    JSON.stringify(2 ** 100),
    '"1234567890123456789"',
    '"card 1234567890123456789, 1e999"',
    '"\\"1234567890123456789"',
    '{"1234567890123456789":[1e2]}',
  ])('accepts %s', text => {
    expect(readJson(text, 'it')).toEqual(JSON.parse(text))
  })

  test.each([
    ['1234567890123456789', 'it', '1234567890123456800'],
    ['-9007199254740993', 'it', '-9007199254740992'],
    // Python writes 2 ** 60 like this, and would get 1152921504606847000 back.
    ['1152921504606846976', 'it', '1152921504606847000'],
    ['0.12345678901234567890', 'it', '0.12345678901234568'],
    ['1e400', 'it', 'Infinity'],
    ['1e-400', 'it', '0'],
    ['{"payload": {"chat": 1234567890123456789}}', 'payload.chat', '1234567890123456800'],
    ['[{"id":1},\n{"ids":[1,12345678901234567,3]}]', '[1].ids[1]', '12345678901234568'],
    ['["12345678901234567 ",\t12345678901234567\r\n]', '[1]', '12345678901234568'],
  ])('rejects %s, reporting the path and the rounded value', (text, field, become) => {
    expect(() => readJson(text, 'it')).toThrow(
      expect.objectContaining({
        code: 'INVALID',
        field,
        message: expect.stringContaining(`, which would become ${become} as `),
      }),
    )
  })

  test('rejects invalid JSON and names the input', () => {
    expect(() => readJson('{to: 1}', 'the body')).toThrow(
      expect.objectContaining({
        code: 'INVALID',
        field: 'the body',
        message: expect.stringMatching(/^the body is not valid JSON: /),
      }),
    )
  })

  test('an integer is either preserved exactly or rejected', () => {
    fc.assert(
      fc.property(fc.bigInt({ min: -(10n ** 25n), max: 10n ** 25n }), fc.jsonValue(), (number, beside) => {
        const text = `{"a": ${JSON.stringify(beside)}, "n" :[ ${number}]}`
        try {
          const { n } = readJson(text, 'it') as { n: [number] }
          expect(n[0].toLocaleString('en', { useGrouping: false })).toBe(String(number))
        } catch (error) {
          if (!isCarillonError(error)) throw error
          expect(error.field).toBe('n[0]')
          expect(JSON.stringify(Number(number))).not.toBe(String(number))
        }
      }),
      { numRuns: 1000 },
    )
  })

  test('accepts any output of JSON.stringify', () => {
    fc.assert(
      fc.property(fc.jsonValue(), value => {
        const text = JSON.stringify(value)
        expect(readJson(text, 'it')).toEqual(JSON.parse(text))
      }),
      { numRuns: 1000 },
    )
  })

  test.each([
    ['zeros within a number', (zeros: string) => `{"a":1.${zeros}1}`],
    ['zeros before its point', (zeros: string) => `{"a":1${zeros}1.5}`],
    [
      'what looks like numbers within a text',
      (zeros: string) => `{"a":"${zeros.replaceAll('0', ', 1e5')}","b":1${zeros}}`,
    ],
  ])('rejects a long input quickly: %s', (_, textOf) => {
    const text = textOf('0'.repeat(200_000))
    const read = (): void =>
      expect(() => readJson(text, 'it')).toThrow(/would become .* as a JavaScript number/)
    expect(cpuMsOf(read)).toBeLessThan(1000)
  })
})

test('deep nesting is rejected before it is parsed, and brackets in strings do not count', () => {
  expect(() => readJson('['.repeat(8_000_000), 'the body')).toThrow('the body is nested more than')
  const texts = ['\\', `"${'['.repeat(2000)}`]
  expect(readJson(JSON.stringify(texts), 'the body')).toEqual(texts)
})
