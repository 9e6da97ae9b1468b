/**
 * Message formats must not change, because released versions share a mesh with this one. recorded-messages.json holds
 * their encoded bytes, the decoded values and a hash of the results for damaged bytes. Never regenerate the file. Add a
 * line for each new message kind.
 */

import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { CODECS, type Codec, verdictOf, verdictsOnDamage } from './message-codecs.ts'

type Recorded = [codec: string, kind: string, hex: string, damage: string, value: unknown]

const RECORDED: Recorded[] = JSON.parse(
  readFileSync(new URL('recorded-messages.json', import.meta.url), 'utf8'),
)

test.each(RECORDED)(
  '%s %s decodes, encodes and handles damage as recorded',
  (name, _, hex, damage, value) => {
    const codec = CODECS[name] as Codec
    const bytes = Uint8Array.from(Buffer.from(hex, 'hex'))
    expect(verdictOf(codec, bytes)).toEqual(value)
    expect(Buffer.from(codec.write(codec.read(bytes) as never)).toString('hex')).toBe(hex)
    expect(verdictsOnDamage(codec, bytes)).toBe(damage)
  },
)

test('each codec has recorded bytes', () => {
  expect(new Set(RECORDED.map(([name]) => name))).toEqual(new Set(Object.keys(CODECS)))
})
