import fc from 'fast-check'
import { expect, test } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { addChecksum } from '../../../src/lib/checksum.ts'
import { Definition, writeDefinition } from '../../../src/model/task/definition.ts'
import {
  decodeDeferredRow,
  decodeInboxRow,
  encodeDeferredRow,
  encodeInboxRow,
} from '../../../src/model/wire/inbox-row.ts'

function task(id: string, isGenerated = false): Definition {
  const out = new ByteWriter()
  const input = { id, isGenerated, ifAbsent: false, keyTtlMs: 0, name: 'mail', madeAt: 1, payload: '"é"' }
  writeDefinition(
    out,
    { ...input, schedule: { kind: 'at', at: 2 }, policyText: '{"priority":1}' },
    new Uint8Array(8),
    3,
  )
  return new Definition(new ByteReader(out.view()), out.position)
}

const CANCEL = { caller: '0123456789abcdef', n: 2 ** 40, madeAt: 1.5, id: 'a' }
const ROW = encodeDeferredRow({ process: 'wéb', calls: [task('a'), CANCEL, task('b')] })
const withBody = (body: Uint8Array): Uint8Array => Uint8Array.of(2, ...addChecksum(body))

/** The same row as release 0.6.0 stores it. Every later release must read these bytes. */
const STORED_ROW = new Uint8Array(
  Buffer.from(
    'AhCM06cEd8OpYgE1AAAAASQAAAAAAADwPwAAAAAAAAAAAwFhBG1haWwAAAAAAAAAQA57InByaW9yaXR5IjoxfSLDqSICASNFZ4mrze+AgICAgCAAAAAAAAD4PwFhATUAAAABJAAAAAAAAPA/AAAAAAAAAAADAWIEbWFpbAAAAAAAAABADnsicHJpb3JpdHkiOjF9IsOpIg==',
    'base64',
  ),
)

test.each([ROW, STORED_ROW])('a row of deferred calls keeps their order and their request IDs (%#)', row => {
  expect(decodeDeferredRow(row)).toMatchObject({
    process: 'wéb',
    calls: [{ id: 'a', requestNumber: 3 }, CANCEL, { id: 'b', name: 'mail' }],
  })
})

test('neither kind of row is mistaken for the other', () => {
  const calls = [task('a', true)]
  expect(decodeInboxRow(encodeInboxRow(calls))).toHaveLength(1)
  expect(decodeInboxRow(encodeDeferredRow({ process: '', calls }))).toBeUndefined()
  expect(decodeDeferredRow(encodeInboxRow(calls))).toBeUndefined()
})

test('a row with an unknown kind of call is unreadable as a whole', () => {
  expect(decodeDeferredRow(withBody(ROW.subarray(5)))).toBeDefined()
  expect(decodeDeferredRow(withBody(Uint8Array.of(...ROW.subarray(5), 3)))).toBeUndefined()
})

test('decoding a damaged or truncated row never throws, even with a valid checksum', () => {
  const body = ROW.subarray(5)
  const damage = fc.array(fc.tuple(fc.nat(body.length - 1), fc.nat(255)), { maxLength: 3 })
  const property = fc.property(damage, fc.nat(2 * body.length), (changes, length) => {
    const bytes = new Uint8Array(body)
    for (const [at, value] of changes) bytes[at] = value
    decodeDeferredRow(withBody(bytes.subarray(0, length)))
  })
  fc.assert(property, { numRuns: 5000 })
})
