import { expect, test } from 'vitest'
import { encode, Message } from '../../../../../src/adapters/stores/databases/etcd/protobuf.ts'

test('numbers, texts and messages have the bytes of the format', () => {
  const bytes = encode([
    [1, 300],
    [2, 'é'],
    [16, [[1, 0]]],
  ])
  expect(bytes.toString('hex')).toBe('08ac02' + '1202c3a9' + '8201020800')
})

test('what was written is read, and what is missing is zero or empty', () => {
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

test('fields of a fixed size are passed over', () => {
  expect(new Message(Buffer.from('090102030405060708' + '1501020304' + '1805', 'hex')).number(3)).toBe(5)
})

test.for(['08', '0880', '120261', '0b'])('%s is no message', hex => {
  expect(() => new Message(Buffer.from(hex, 'hex'))).toThrow(RangeError)
})
