import fc from 'fast-check'
import { afterEach, expect, test, vi } from 'vitest'
import { decodeMessage } from '../../../../../src/adapters/network/database/messages.ts'
import {
  INLINE_BYTES_MAX,
  InlineDecoder,
  InlineEncoder,
} from '../../../../../src/adapters/stores/databases/postgres/inline-messages.ts'

afterEach(() => vi.useRealTimers())

const toB = (bytes: Uint8Array) => ({ to: 'b', bytes })

/** Returns a sender and a receiver that has the sender's key. */
function connected() {
  const [encoder, decoder] = [new InlineEncoder(), new InlineDecoder('b')]
  const [key] = encoder.encode([toB(Uint8Array.of(1))])
  expect(decoder.acceptKey({ from: 'a', bytes: key.bytes })).toBe(true)
  return { encoder, decoder, key: key.bytes }
}

test('the largest inline message fits in a notification and decodes', () => {
  const { encoder, decoder } = connected()
  const bytes = new Uint8Array(INLINE_BYTES_MAX).fill(7)
  const id = '9'.repeat(18)
  const payload = `${id} ${encoder.encode([toB(bytes)])[0].payload}`
  expect(payload.length).toBeLessThan(8000)
  expect(decoder.decode(payload)).toEqual({ id, from: 'a', bytes })
})

test('no message is inline if its receiver must read the table anyway', () => {
  const { encoder } = connected()
  const batch = [toB(Uint8Array.of(1)), toB(new Uint8Array(INLINE_BYTES_MAX + 1))]
  expect(encoder.encode(batch).map(({ payload }) => payload)).toEqual(['', ''])
})

test('a sender repeats its key, in a message that older releases ignore', () => {
  vi.useFakeTimers()
  const { encoder, key } = connected()
  expect(decodeMessage(key)).toBeUndefined()
  expect(encoder.encode([toB(Uint8Array.of(1))])).toHaveLength(1)
  vi.advanceTimersByTime(10_000)
  expect(encoder.encode([toB(Uint8Array.of(1))]).map(({ bytes }) => bytes)).toEqual([key, Uint8Array.of(1)])
})

test("a receiver rejects another receiver's payload and a payload under an unknown key", () => {
  const { encoder, key } = connected()
  const payload = `1 ${encoder.encode([toB(Uint8Array.of(1))])[0].payload}`
  const other = new InlineDecoder('c')
  other.acceptKey({ from: 'a', bytes: key })
  expect(other.decode(payload)).toBeUndefined()
  expect(new InlineDecoder('b').decode(payload)).toBeUndefined()
})

test('a damaged payload never throws and never yields other contents', () => {
  const { encoder, decoder } = connected()
  const bytes = Uint8Array.of(1, 2, 3, 4)
  const payload = `12 ${encoder.encode([toB(bytes)])[0].payload}`
  fc.assert(
    fc.property(fc.nat(payload.length), fc.nat(90), fc.string(), (at, removed, inserted) => {
      const message = decoder.decode(payload.slice(0, at) + inserted + payload.slice(at + removed))
      expect(message?.bytes ?? bytes).toEqual(bytes)
    }),
    { seed: 60, numRuns: 2000 },
  )
})
