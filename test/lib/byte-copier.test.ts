import fc from 'fast-check'
import { expect, test } from 'vitest'
import { ByteCopier } from '../../src/lib/byte-copier.ts'
import { ByteWriter } from '../../src/lib/bytes.ts'
import { collectGarbage } from '../support/collect-garbage.ts'

const SOURCE_BYTES = 600

test('a copy changes exactly its target range, for any length, alignment and order of sources', () => {
  const pool = Uint8Array.from({ length: 3 * SOURCE_BYTES }, (_, i) => (i * 31) % 251)
  // Two of the sources start in the middle of their buffer.
  const sources = [0, 601, 1199].map(at => pool.subarray(at, at + SOURCE_BYTES))
  const copy = fc.record({
    source: fc.constantFrom(0, 0, 1, 2),
    start: fc.nat(300),
    length: fc.oneof(fc.nat(9), fc.nat(300), fc.integer({ min: 254, max: 258 })),
    at: fc.nat(300),
    isReleased: fc.constantFrom(false, false, false, true),
  })
  fc.assert(
    fc.property(fc.array(copy, { minLength: 2, maxLength: 30 }), copies => {
      const copier = new ByteCopier()
      const target = new Uint8Array(SOURCE_BYTES).fill(255)
      const view = new DataView(target.buffer)
      const expected = target.slice()
      for (const { source, start, length, at, isReleased } of copies) {
        if (isReleased) copier.release()
        copier.copy(sources[source], start, start + length, target, view, at)
        expected.set(sources[source].subarray(start, start + length), at)
        expect(Buffer.compare(target, expected)).toBe(0)
      }
    }),
    { seed: 1, numRuns: 300 },
  )
})

test('a copy reads the current bytes of a source that has changed', () => {
  const copier = new ByteCopier()
  const source = new Uint8Array(16)
  const target = new Uint8Array(8)
  for (const value of [1, 2, 3]) {
    copier.copy(source.fill(value), 3, 11, target, new DataView(target.buffer), 0)
    expect([...target]).toEqual(Array(8).fill(value))
  }
})

test.each(['view', 'take', 'reset', 'truncate'])(
  'a writer releases its last source after %s()',
  async method => {
    const out = new ByteWriter()
    const copyFromNewSource = () => {
      const source = new Uint8Array(1000)
      out.slice(source, 0, 100)
      out.slice(source, 100, 200)
      return new WeakRef(source.buffer)
    }
    const buffer = copyFromNewSource()
    out[method](0)
    await collectGarbage()
    expect(buffer.deref()).toBeUndefined()
    // Use the writer here, so that it stays alive during the collection.
    expect(out.position).toBeLessThanOrEqual(200)
  },
)
