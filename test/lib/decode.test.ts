import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { isCarillonError } from '../../src/errors.ts'
import { textOfBytes, textOfFile } from '../../src/lib/decode.ts'

describe('decoding external text', () => {
  test('preserves UTF-8 and strips a leading byte order mark', () => {
    expect(textOfBytes(Buffer.from('M\u00fcller \ud83d\ude80\r\n'), 'it')).toBe(
      'M\u00fcller \ud83d\ude80\r\n',
    )
    expect(textOfBytes(Buffer.from('\ufeff{"a":"\ufeff"}'), 'it')).toBe('{"a":"\ufeff"}')
    expect(textOfBytes(Buffer.from(''), 'it')).toBe('')
    expect(textOfBytes(Buffer.from('\ufffd'), 'it')).toBe('\ufffd')
  })

  test.each([
    ['Latin-1', Buffer.from('{"to":"a",\n"name":"M\u00fcller"}', 'latin1'), 'line 2 has an invalid byte'],
    ['Latin-1 before another letter', Buffer.from('caf\u00e9s', 'latin1'), 'line 1 has an invalid byte'],
    ['a strange byte behind a whole letter', Buffer.from([0xc3, 0xa9, 0xff]), 'line 1 has an invalid byte'],
    ['a letter that is cut off', Buffer.from('\u00fc').subarray(0, 1), 'line 1 has an invalid byte'],
    ['a surrogate', Buffer.from([0x61, 0xed, 0xa0, 0x80]), 'line 1 has an invalid byte'],
    ['UTF-16 with a mark', Buffer.from('\ufeff{"a":1}', 'utf16le'), 'invalid byte'],
    ['UTF-16 without one', Buffer.from('{"a":1}', 'utf16le'), 'UTF-16 without a byte order mark'],
    ['UTF-16 the other way round', Buffer.from('\ufeff{"a":1}', 'utf16le').swap16(), 'invalid byte'],
  ])('rejects %s with the cause or position', (_, bytes, why) => {
    expect(() => textOfBytes(bytes, 'the payload file p.json')).toThrow(
      expect.objectContaining({
        code: 'INVALID',
        field: 'the payload file p.json',
        message: expect.stringMatching(
          new RegExp(`^the payload file p.json is not UTF-8 \\(.*${why}\\). Save or send it as UTF-8.$`),
        ),
      }),
    )
  })

  test('reads a file as UTF-16 if it has a byte order mark', () => {
    const bytes = Buffer.from('\ufeffM\u00fcller', 'utf16le')
    expect(textOfFile(bytes, 'it')).toBe('M\u00fcller')
    expect(textOfFile(bytes.swap16(), 'it')).toBe('M\u00fcller')
  })

  test('never alters the input silently', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 12 }), bytes => {
        let text: string
        try {
          text = textOfBytes(bytes, 'it')
        } catch (error) {
          expect(isCarillonError(error, 'INVALID')).toBe(true)
          return
        }
        const hasMark = bytes[0] === 0xef && bytes[1] === 0xbb && bytes[2] === 0xbf
        expect(Buffer.from(text)).toEqual(Buffer.from(hasMark ? bytes.subarray(3) : bytes))
      }),
      { numRuns: 2000 },
    )
  })
})
