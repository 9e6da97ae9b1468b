import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { pad, tableLines, truncate, widthOf } from '../../src/cli/table.ts'
import { printable } from '../../src/lib/text.ts'

const text = fc.oneof(
  fc.string({ unit: 'grapheme', maxLength: 60 }),
  fc.string({ unit: 'binary', maxLength: 60 }),
  fc.constantFrom(
    '👨‍👩‍👧‍👦'.repeat(9),
    '漢字かな',
    'e\u0301'.repeat(30),
    '🇫🇷🇫🇷',
    '\x1b[31mred\x1b[0m',
    'a\tb\r\n',
    '\ud800',
  ),
)

/**
 * An independent oracle for unsafe characters: controls that terminals interpret, and controls that reverse text
 * direction.
 */
const isUnsafe = (char: string): boolean => /\p{Cc}|\p{Zl}|\p{Zp}|\p{Bidi_Control}/u.test(char)

describe('a string', () => {
  test('is escaped safely and idempotently', () => {
    fc.assert(
      fc.property(text, given => {
        const shown = printable(given)
        expect([...shown].some(isUnsafe)).toBe(false)
        expect(shown.isWellFormed()).toBe(true)
        expect(printable(shown)).toBe(shown)
      }),
    )
    expect(printable('a\n\x1b[31m\u202e')).toBe('a\\n\\u001b[31m\\u202e')
    expect(printable('日本 🙂')).toBe('日本 🙂')
  })

  test('is truncated at grapheme boundaries and padded to a width', () => {
    fc.assert(
      fc.property(text, fc.integer({ min: 0, max: 70 }), (given, width) => {
        const shown = printable(given)
        const short = truncate(shown, width)
        expect(widthOf(short)).toBeLessThanOrEqual(width)
        if (widthOf(shown) <= width) expect(short).toBe(shown)
        else if (width > 0) expect(short.endsWith('…') && shown.startsWith(short.slice(0, -1))).toBe(true)
        expect(widthOf(pad(short, width))).toBe(width)
      }),
    )
    expect(truncate('👨‍👩‍👧‍👦👨‍👩‍👧‍👦', 3)).toBe('👨‍👩‍👧‍👦…')
  })
})

describe('a table', () => {
  const columns = fc
    .array(
      fc.record({
        title: fc.constantFrom('ID', 'NAME', 'STATE', '漢'),
        right: fc.boolean(),
        yields: fc.integer({ min: 0, max: 3 }),
        least: fc.integer({ min: 1, max: 12 }),
      }),
      { minLength: 1, maxLength: 6 },
    )
    .chain(list =>
      fc.record({
        list: fc.constant(list),
        rows: fc.array(fc.array(text, { minLength: list.length, maxLength: list.length }), { maxLength: 5 }),
      }),
    )

  test('is never wider than its terminal, a line for each row', () => {
    fc.assert(
      fc.property(columns, fc.integer({ min: 20, max: 150 }), ({ list, rows }, width) => {
        const lines = tableLines(list, rows, width)
        expect(lines).toHaveLength(rows.length + 1)
        for (const line of lines) expect(widthOf(line)).toBeLessThanOrEqual(width)
      }),
    )
  })

  test('is not truncated when piped or when it fits', () => {
    fc.assert(
      fc.property(columns, ({ list, rows }) => {
        const whole = tableLines(list, rows, undefined)
        rows.forEach((row, r) => {
          for (const cell of row) expect(whole[r + 1]).toContain(printable(cell).trimEnd())
        })
        expect(tableLines(list, rows, Math.max(...whole.map(widthOf)) + 20 * list.length)).toEqual(whole)
      }),
    )
  })

  test('truncates columns in the order given by `yields`', () => {
    const list = [{ title: 'ID' }, { title: 'NAME', yields: 1 }, { title: 'TEXT', yields: 2, least: 4 }]
    const row = ['an-id-of-20-letters.', 'a-name-of-20-letters', 'a-text-of-20-letters']
    expect(tableLines(list, [row], 60)[1]).toBe(
      'an-id-of-20-letters.  a-name-of-20-letters  a-text-of-20-le…',
    )
    expect(tableLines(list, [row], 40)[1]).toBe('an-id-of-20-letters.  a-name-of-2…  a-t…')
    expect(tableLines(list, [row], 30)[1]).toBe('an-id-of-20-l…  a-name-…  a-t…')
  })
})
