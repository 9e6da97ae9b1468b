import fc from 'fast-check'
import { expect, test } from 'vitest'
import { chooseSuccessor } from '../../../src/engine/instance/succession.ts'
import { decodeInstanceState, type InstanceState } from '../../../src/model/wire/instances.ts'

const STATE: InstanceState = {
  name: 'web.1',
  version: '0.5.0',
  startedAt: 1,
  role: 'standby',
  isClosing: false,
  isPrepared: true,
  successor: 'i-1',
  hasReplicas: false,
}
const encode = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value))

test('accepts the additional fields of a later version', () => {
  expect(decodeInstanceState(encode({ ...STATE, later: [1] }))).toMatchObject(STATE)
})

test('decodes fuzzed bytes to a usable state or to undefined', () => {
  const valid = encode(STATE)
  const place = fc.nat(valid.length - 1)
  const fuzzed = fc.oneof(
    fc.uint8Array(),
    fc.jsonValue().map(encode),
    place.map(at => valid.subarray(0, at)),
    fc.tuple(place, fc.nat(255)).map(([at, byte]) => valid.with(at, byte)),
    fc
      .tuple(fc.constantFrom(...Object.keys(STATE)), fc.jsonValue())
      .map(([key, value]) => encode({ ...STATE, [key]: value })),
  )
  fc.assert(
    fc.property(fuzzed, bytes => {
      const state = decodeInstanceState(bytes)
      if (state === undefined) return
      for (const [key, value] of Object.entries({ successor: '', hasReplicas: true, ...state }))
        if (key in STATE) expect(typeof value).toBe(typeof Reflect.get(STATE, key))
      expect(chooseSuccessor(new Map(Object.entries({ a: state, b: STATE })), undefined)).toBeDefined()
    }),
    { numRuns: 2000 },
  )
})
