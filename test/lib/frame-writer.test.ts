import fc from 'fast-check'
import { expect, test } from 'vitest'
import { FrameWriter } from '../../src/lib/frame-writer.ts'

const part = fc.record({
  length: fc.constantFrom(0, 1, 4095, 4096, 10_000),
  fill: fc.integer({ min: 1, max: 255 }),
  isBorrowed: fc.boolean(),
})

test('a frame holds its written and borrowed parts in order, in a buffer of its own', () => {
  fc.assert(
    fc.property(fc.array(fc.array(part, { maxLength: 6 }), { maxLength: 3 }), frames => {
      const out = new FrameWriter(64)
      for (const parts of frames) {
        const bodies = parts.map(({ length, fill }) => new Uint8Array(length).fill(fill))
        for (const [i, body] of bodies.entries()) {
          if (parts[i]?.isBorrowed === true) out.borrow(body)
          else out.bytes(body)
        }
        const expected = Buffer.concat(bodies)
        const frame = out.takeFrame()
        // The lenders may reuse their buffers now.
        for (const body of bodies) body.fill(0)
        expect(frame?.buffer.byteLength).toBe(expected.length === 0 ? undefined : expected.length)
        expect(expected.equals(frame ?? new Uint8Array(0))).toBe(true)
      }
    }),
  )
})
