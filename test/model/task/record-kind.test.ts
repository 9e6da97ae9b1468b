import { expect, test } from 'vitest'
import { recordKind } from '../../../src/model/task/record-kind.ts'

// The IDs and names are literals, because released versions have stored them.
test.each([
  ['report', 'work', 'task'],
  ['report', 'setting', 'task'],
  ['report', 'carillon.piece', 'task'],
  ['report/>1.abc.0', 'carillon.piece', 'chunk'],
  ['report/>abc', '/child', 'notice'],
  ['~/calendars/>abc', '/inherit', 'notice'],
  ['~when/abc.3', 'when/needs-a-newer-carillon', 'marker'],
  ['~strict-protocol-range-0-of-64-7/>intent.k.0.1', 'strict/needs-a-newer-carillon', 'staged'],
  ['~strict-receipts-range-0-of-64-7/>receipt.k.0.1', 'receipt/needs-a-newer-carillon', 'receipt'],
  ['~/calendars', 'setting', 'setting'],
])('the record %s with the handler %s has the kind %s', (id, name, kind) => {
  expect(recordKind({ id, name })).toBe(kind)
})
