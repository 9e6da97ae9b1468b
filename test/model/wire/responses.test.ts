/** The response shapes, checked against real responses of each supported release (data/record-responses.mjs). */

import { readFileSync } from 'node:fs'
import fc from 'fast-check'
import { expect, test } from 'vitest'
import { decodeResponse } from '../../../src/engine/mesh/peers/ask.ts'
import { mergedStatus, remoteResult, remoteRuns } from '../../../src/engine/requests/merge-responses.ts'
import { CarillonError } from '../../../src/errors.ts'
import { type PeerMethod, RESPONSES } from '../../../src/model/wire/responses.ts'

const recordedBy = (version: string) =>
  readFileSync(new URL(`data/responses-${version}.jsonl`, import.meta.url), 'utf8')
    .trim()
    .split('\n')
    .map(line => JSON.parse(line))
const RECORDED = recordedBy('0.6.1')
const decode = (method: PeerMethod, response: unknown) =>
  decodeResponse('n1', method, JSON.stringify(response))

/** Yields one copy of the value for each nested field or item, with that field or item replaced. */
function* withEachFieldReplaced(value: unknown, replacement: unknown): Generator<unknown> {
  yield replacement
  if (typeof value !== 'object' || value === null) return
  for (const [key, field] of Object.entries(value))
    for (const changed of withEachFieldReplaced(field, replacement))
      yield Array.isArray(value) ? value.with(Number(key), changed) : { ...value, [key]: changed }
}

test.each([['0.6.1', 30]])('the responses of version %s are accepted unchanged', (version, methods) => {
  const recorded = recordedBy(version)
  expect(new Set(recorded.map(([method]) => method)).size).toBe(methods)
  for (const [method, response] of recorded) expect(decode(method, response)).toEqual(response)
})

test('a newer version may add fields', () => {
  for (const [method, response] of RECORDED)
    expect(decode(method, { ...response, added: 1 })).toHaveProperty('added')
})

test.each([
  ['clock', '{"now":', ' is not valid JSON'],
  ['permits', '[]', ' is an array (expected an object)'],
  ['clock', '{"now":1e999}', '.now is a number (expected a finite number)'],
  ['clock', '{"now":1,"group":{"generation":1,"index":2}}', '.group.voters is missing (expected an array)'],
  ['permits', '{"rivals":[[1,2],[3,"secret"]]}', '.rivals[1][1] is a string (expected a finite number)'],
  ['known', '{"task":null,"runs":[null]}', '.runs[0] is null (expected an object)'],
  [
    'attempt',
    '{"state":"secret","news":null}',
    '.state is a string (expected one of pending, running, cancelled, over)',
  ],
] as const)(
  'the %s response %s is rejected with the field but without its value',
  (method, json, problem) => {
    expect(decodeResponse('n1', method, json)).toMatchObject({
      code: 'UNREACHABLE',
      message: `Node n1 sent a malformed response to the "${method}" call: response${problem}.`,
    })
  },
)

test('a response with random JSON in any field is rejected or returned unchanged', () => {
  const target = fc.constantFrom(...RECORDED).map(([method, response]) => ({ method, response }))
  fc.assert(
    fc.property(target, fc.jsonValue({ maxDepth: 2 }), fc.nat(), ({ method, response }, junk, n) => {
      const copies = [...withEachFieldReplaced(response, junk)]
      const damaged = copies[n % copies.length]
      const decoded = decode(method, damaged)
      if (decoded instanceof CarillonError) expect(decoded.code).toBe('UNREACHABLE')
      else expect(JSON.stringify(decoded)).toBe(JSON.stringify(damaged))
    }),
    { numRuns: 500 },
  )
})

test.each([
  ['status', (damaged, intact) => mergedStatus(intact.status, [damaged.status])],
  ['known', damaged => remoteResult('recurring', { answers: [damaged], isWhole: true })],
  ['known', damaged => remoteRuns({ answers: [damaged], isWhole: true })],
] as const)('a damaged %s response that passes validation can be merged', (method, merge) => {
  const counts = { accepted: 0, rejected: 0 }
  for (const [, intact] of RECORDED.filter(([each]) => each === method))
    for (const junk of [undefined, null, 'x', -1, {}, [null]])
      for (const damaged of withEachFieldReplaced(intact, junk)) {
        const isValid = RESPONSES[method](damaged) === undefined
        counts[isValid ? 'accepted' : 'rejected']++
        if (isValid) merge(damaged, intact)
      }
  expect(Math.min(counts.accepted, counts.rejected)).toBeGreaterThan(100)
})
