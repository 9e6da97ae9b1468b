import { expect, test } from 'vitest'
import { encode, Message } from '../../../../../src/adapters/stores/databases/etcd/protobuf.ts'

test('numbers, strings and nested messages match the protobuf wire format', () => {
  const bytes = encode([
    [1, 300],
    [2, 'é'],
    [16, [[1, 0]]],
  ])
  expect(bytes.toString('hex')).toBe('08ac02' + '1202c3a9' + '8201020800')
})

test('fields round-trip, and missing fields default to zero or empty', () => {
  const long = new Uint8Array(20_000).fill(7)
  const message = new Message(
    encode([
      [1, 2 ** 50 + 1],
      [2, [[5, long]]],
      [2, []],
    ]),
  )
  expect([message.number(1), message.number(3)]).toEqual([2 ** 50 + 1, 0])
  expect(message.messages(2).map(each => [...each.bytes(5)])).toEqual([[...long], []])
})

test('fixed-size fields are skipped', () => {
  expect(new Message(Buffer.from('090102030405060708' + '1501020304' + '1805', 'hex')).number(3)).toBe(5)
})

test.for(['08', '0880', '120261', '0b'])('the malformed message %s is rejected', hex => {
  expect(() => new Message(Buffer.from(hex, 'hex'))).toThrow()
})
