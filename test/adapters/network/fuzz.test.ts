/** Fuzzes the network decoders. Malformed input must use bounded memory and fail with CorruptBytes or INVALID. */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import {
  ADMISSION_VERSION,
  type AdmissionMessage,
  decodeAdmission,
  encodeAdmission,
  MESSAGE_BYTES_MAX,
} from '../../../src/adapters/network/admission-messages.ts'
import {
  creditFrame,
  emptyFrame,
  FRAME_HEADER_BYTES,
  FrameDecoder,
  writeFrameHeader,
} from '../../../src/adapters/network/frames.ts'
import { readToken, writeToken } from '../../../src/adapters/network/join-token.ts'
import { isCarillonError } from '../../../src/errors.ts'
import { CorruptBytes } from '../../../src/lib/bytes.ts'

const BYTES_MAX = 64

type Told = string

/** The messages that a decoder returned, and whether it gave up. */
function decode(parts: readonly Uint8Array[]): {
  readonly told: readonly Told[]
  readonly isBroken: boolean
} {
  const told: Told[] = []
  const decoder = new FrameDecoder(BYTES_MAX, {
    data: frame => told.push(`data ${Buffer.from(frame).toString('hex')}`),
    credit: bytes => told.push(`credit ${bytes}`),
    ping: () => told.push('ping'),
    pong: () => told.push('pong'),
  })
  try {
    for (const part of parts) decoder.push(part)
    return { told, isBroken: false }
  } catch (error) {
    if (!(error instanceof CorruptBytes)) throw error
    return { told, isBroken: true }
  }
}

function dataFrame(body: Uint8Array): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES + body.length)
  writeFrameHeader(frame, 0, 'data', body.length)
  frame.set(body, FRAME_HEADER_BYTES)
  return frame
}

/** Splits the bytes at the given offsets. */
function cutAt(bytes: Uint8Array, places: readonly number[]): Uint8Array[] {
  const ends = [...new Set(places.map(place => place % (bytes.length + 1)))].toSorted((a, b) => a - b)
  return [...ends, bytes.length].map((end, i) => bytes.slice(i === 0 ? 0 : ends[i - 1], end))
}

const body = fc.uint8Array({ minLength: 1, maxLength: BYTES_MAX })
const frame = fc.oneof(
  body.map(bytes => ({ bytes: dataFrame(bytes), told: `data ${Buffer.from(bytes).toString('hex')}` })),
  fc.integer({ min: 0, max: 2 ** 32 - 1 }).map(n => ({ bytes: creditFrame(n), told: `credit ${n}` })),
  fc.constantFrom('ping' as const, 'pong' as const).map(type => ({ bytes: emptyFrame(type), told: type })),
)
const places = fc.array(fc.nat(), { maxLength: 20 })

describe('frames', () => {
  test.each([
    { spareBytes: 100, isView: true },
    { spareBytes: 1000, isView: false },
  ])('a frame beside $spareBytes other bytes shares their buffer: $isView', ({ spareBytes, isView }) => {
    const chunk = new Uint8Array(spareBytes + FRAME_HEADER_BYTES + 200).subarray(spareBytes).fill(7)
    writeFrameHeader(chunk, 0, 'data', 200)
    const frames = []
    new FrameDecoder(200, { data: frame => frames.push(frame) }).push(chunk)
    expect(frames).toEqual([new Uint8Array(200).fill(7)])
    expect(frames[0].buffer === chunk.buffer).toBe(isView)
  })

  test('arrive complete and in order however the stream is split', () => {
    fc.assert(
      fc.property(fc.array(frame, { maxLength: 12 }), places, (frames, cuts) => {
        const stream = Buffer.concat(frames.map(({ bytes }) => bytes))
        expect(decode(cutAt(stream, cuts))).toEqual({ told: frames.map(({ told }) => told), isBroken: false })
      }),
    )
  })

  test('followed by garbage decode identically for any split and throw only CorruptBytes', () => {
    fc.assert(
      fc.property(
        fc.array(frame, { maxLength: 4 }),
        fc.uint8Array({ maxLength: 40 }),
        places,
        (frames, noise, cuts) => {
          const stream = Buffer.concat([...frames.map(({ bytes }) => bytes), noise])
          const { told, isBroken } = decode([stream])
          expect(told.slice(0, frames.length)).toEqual(frames.map(each => each.told))
          expect(decode(cutAt(stream, cuts))).toEqual({ told, isBroken })
        },
      ),
    )
  })

  test('above the size limit are rejected from the header alone', () => {
    fc.assert(
      fc.property(fc.integer({ min: BYTES_MAX + 1, max: 2 ** 32 - 1 }), length => {
        const head = new Uint8Array(FRAME_HEADER_BYTES)
        writeFrameHeader(head, 0, 'data', length)
        expect(decode([head])).toEqual({ told: [], isBroken: true })
      }),
    )
  })

  test('with a corrupt header byte never decode as the original frame', () => {
    fc.assert(
      fc.property(
        body,
        fc.nat(FRAME_HEADER_BYTES - 1),
        fc.integer({ min: 1, max: 255 }),
        (bytes, at, flip) => {
          const stream = dataFrame(bytes)
          stream[at] = (stream[at] as number) ^ flip
          const { told, isBroken } = decode([stream])
          const isWhole = told.some(each => each === `data ${Buffer.from(bytes).toString('hex')}`)
          expect(isBroken || !isWhole).toBe(true)
        },
      ),
    )
  })
})

const fixed = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })
const hex = (bytes: number) => fixed(bytes).map(each => Buffer.from(each).toString('hex'))
const hello = fc.record({
  startId: hex(8),
  seq: fc.nat(),
  connections: fc.array(hex(16), { maxLength: 8 }),
})
const token = fc.option(fc.record({ id: fixed(16), expiresAt: fc.nat() }), { nil: undefined })
const version = fc.constant(ADMISSION_VERSION)
const message: fc.Arbitrary<Exclude<AdmissionMessage, { type: 'foreign' }>> = fc.oneof(
  fc.record({ type: fc.constant('open' as const), version, nameHash: fixed(32), nonce: fixed(32), token }),
  fc.record({ type: fc.constant('challenge' as const), version, nonce: fixed(32) }),
  fc.record({
    type: fc.constant('prove' as const),
    proofs: fc.array(fixed(32), { minLength: 1, maxLength: 2 }),
  }),
  fc.record({ type: fc.constant('welcome' as const), proof: fixed(32), hello }),
  fc.record({ type: fc.constant('hello' as const), hello }),
  fc.record({ type: fc.constant('verdict' as const), isTaken: fc.boolean() }),
)

/** Size of the length prefix of each message. */
const LENGTH_BYTES = 2

/** Converts byte arrays to hex so that Buffer and Uint8Array compare equal. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex')
  if (Array.isArray(value)) return value.map(plain)
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, plain(each)]))
}

describe('admission', () => {
  test('messages round-trip and stay within the size limit', () => {
    fc.assert(
      fc.property(message, each => {
        const bytes = encodeAdmission(each)
        expect(bytes.length - LENGTH_BYTES).toBeLessThanOrEqual(MESSAGE_BYTES_MAX)
        expect(plain(decodeAdmission(bytes.slice(LENGTH_BYTES)))).toEqual(plain(each))
      }),
    )
  })

  test('corrupt input either decodes or throws CorruptBytes', () => {
    const mangled = fc
      .tuple(message, fc.nat(), fc.integer({ min: 1, max: 255 }), fc.nat())
      .map(([each, at, flip, end]) => {
        const bytes = encodeAdmission(each).slice(LENGTH_BYTES)
        bytes[at % bytes.length] = (bytes[at % bytes.length] as number) ^ flip
        return bytes.slice(0, end % (bytes.length + 1))
      })
    let refused = 0
    fc.assert(
      fc.property(fc.oneof(mangled, fc.uint8Array({ maxLength: MESSAGE_BYTES_MAX })), bytes => {
        try {
          expect(typeof decodeAdmission(bytes).type).toBe('string')
        } catch (error) {
          if (!(error instanceof CorruptBytes)) throw error
          refused++
        }
      }),
    )
    expect(refused).toBeGreaterThan(0)
  })
})

describe('join tokens', () => {
  const good = fc.record({
    id: fixed(16),
    expiresAt: fc.nat(),
    key: fixed(32),
    mesh: fc.string({ minLength: 1, maxLength: 20 }).filter(text => text.isWellFormed()),
    issuer: fc.stringMatching(/^[1-9A-HJ-NP-Za-km-z]{1,52}$/),
    addresses: fc.array(
      fc.nat(65_535).map(port => `10.0.0.1:${port}`),
      { maxLength: 4 },
    ),
  })

  test('round-trip through their text form', () => {
    fc.assert(
      fc.property(good, each => {
        expect(plain(readToken(writeToken(each)))).toEqual(plain(each))
      }),
    )
  })

  test('are rejected with INVALID if truncated or malformed', () => {
    const cut = fc.tuple(good, fc.nat()).map(([each, at]) => {
      const text = writeToken(each)
      return text.slice(0, at % text.length)
    })
    fc.assert(
      fc.property(
        fc.oneof(
          cut,
          fc.string().map(text => `crl1.${text}`),
          fc.string(),
        ),
        text => {
          try {
            readToken(text)
          } catch (error) {
            if (!isCarillonError(error, 'INVALID')) throw error
            return
          }
          throw new Error(`taken: ${text}`)
        },
      ),
    )
  })
})
