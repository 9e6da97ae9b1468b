import fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  type AttemptEvent,
  cloneEvent,
  decodeReport,
  encodeReport,
  type Report,
} from '../../../src/engine/runs/strict/report.ts'
import { CorruptBytes } from '../../../src/lib/bytes.ts'
import { OUTCOMES } from '../../../src/model/wire/worker-protocol.ts'

const text = fc.string({ unit: 'grapheme' })
const bytes = fc.uint8Array()
const time = fc.double({ min: 0, max: 4e12, noNaN: true })
const optional = <T>(value: fc.Arbitrary<T>) => fc.option(value, { nil: undefined })

const events: fc.Arbitrary<AttemptEvent> = fc.oneof(
  fc.record({ kind: fc.constant('steps'), bytes }),
  fc.record({
    kind: fc.constant('outcome'),
    outcome: fc.record({
      handle: fc.constant(0),
      kind: fc.constantFrom(...OUTCOMES),
      startedAt: time,
      endedAt: time,
      body: bytes,
      followUps: fc.array(bytes),
    }),
  }),
  fc.record({ kind: fc.constant('lost'), death: optional(text) }),
  fc.record({ kind: fc.constantFrom('timeout', 'interrupted') }),
)
const attempts = fc.record({
  attempt: fc.nat(),
  node: text,
  worker: text,
  startedAt: time,
  endedAt: time,
  end: fc.constantFrom('failed', 'open'),
})
const reports: fc.Arbitrary<Report> = fc.record({
  task: fc.string({ maxLength: 255, size: 'max' }),
  handler: fc.string(),
  run: text,
  attempt: fc.nat(),
  fence: fc.maxSafeNat(),
  enteredAt: time,
  by: optional(fc.record({ node: text, worker: text })),
  notes: optional(
    fc.record({
      attempts: fc.array(attempts, { maxLength: 2 }),
      lines: fc.array(fc.record({ at: time, line: text }), { maxLength: 2 }),
    }),
  ),
  event: events,
})

test('a report survives a round trip', () => {
  fc.assert(
    fc.property(reports, report => {
      expect(decodeReport(new Uint8Array(encodeReport(report)))).toEqual(report)
    }),
  )
})

test('a truncated report is rejected', () => {
  fc.assert(
    fc.property(reports, fc.nat(), (report, at) => {
      const encoded = encodeReport(report)
      expect(() => decodeReport(encoded.slice(0, at % encoded.length))).toThrow(CorruptBytes)
    }),
  )
})

test('a damaged report is either rejected as corrupt, or decodes to a valid report', () => {
  const damages = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 3 })
  fc.assert(
    fc.property(reports, damages, (report, damage) => {
      const encoded = new Uint8Array(encodeReport(report))
      for (const [at, byte] of damage) encoded[at % encoded.length] = byte
      let decoded: Report
      try {
        decoded = decodeReport(encoded)
      } catch (error) {
        expect(error).toBeInstanceOf(CorruptBytes)
        return
      }
      const again = new Uint8Array(encodeReport(decoded))
      expect(Buffer.compare(encodeReport(decodeReport(again)), again)).toBe(0)
    }),
    { numRuns: 500 },
  )
})

test('a retained event does not change when its frame is reused', () => {
  fc.assert(
    fc.property(reports, report => {
      const frame = Buffer.from(encodeReport(report))
      const event = cloneEvent(decodeReport(frame).event)
      frame.fill(0xaa)
      expect(event).toEqual(report.event)
    }),
  )
})
