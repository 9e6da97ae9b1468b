import { expect, test } from 'vitest'
import { withoutRejectedEscapes } from '../../../../../src/adapters/stores/databases/postgres/sql/jsonb.ts'

test('only NUL and unpaired surrogates are replaced, in every sequence of four escapes', () => {
  const parts = ['\\\\', '\\u0000', 'u0000', '\\ud83d', '\\uDE00', '\\u0001', '\\"', '😀']
  let texts = ['']
  for (let i = 0; i < 4; i++) texts = texts.flatMap(text => parts.map(part => text + part))
  for (const json of texts.map(text => `"${text}"`))
    expect(JSON.parse(Buffer.from(withoutRejectedEscapes(Buffer.from(json))).toString())).toBe(
      JSON.parse(json).toWellFormed().replaceAll('\0', '\ufffd'),
    )
})
