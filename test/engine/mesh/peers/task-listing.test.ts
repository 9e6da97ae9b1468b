/** Task listing retries after a malformed or failed response from a peer, and waits for a range that is moving. */

import { beforeEach, expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import type { LinkResponder, PeerLink } from '../../../../src/engine/mesh/peers/links.ts'
import { MeshTaskListing } from '../../../../src/engine/mesh/peers/task-listing.ts'
import { CarillonError } from '../../../../src/errors.ts'
import { encodeRangeSet } from '../../../../src/model/wire/range-set.ts'

let clock: VirtualClock
let answers: Array<(asker: LinkResponder) => void>
let listing: MeshTaskListing
let owner: string | undefined
let isRebalancing: boolean

const ALL = encodeRangeSet([0, 1, 2, 3])
const GOOD = JSON.stringify({ tasks: [{ id: 't' }], after: null, ranges: ALL })

beforeEach(() => {
  clock = new VirtualClock()
  answers = []
  owner = 'far'
  isRebalancing = false
  const link = {
    isFullForQueries: false,
    forget: () => undefined,
    call: (_: unknown, asker: LinkResponder) => {
      clock.defer(() => answers.shift()?.(asker))
      return 1
    },
  } as unknown as PeerLink
  listing = new MeshTaskListing(
    {
      clock,
      self: 'here',
      ranges: 4,
      rangeOf: () => 2,
      ownerOf: () => owner,
      checkOwner: () => undefined,
      isRebalancing: () => isRebalancing,
      link: () => link,
      here: () => Promise.reject(new CarillonError('STORE_UNREACHABLE', 'no database')),
    },
    { callDeadlineMs: 1000, again: { firstMs: 10, maxMs: 100 } },
  )
})

async function page(after?: string) {
  const promise = listing.page({}, after, 10).catch((error: unknown) => error)
  await clock.advanceBy(2000)
  return promise
}

const says = (json: string) => (asker: LinkResponder) => asker.answered(json)

test.each([
  '{',
  'null',
  '{}',
  '{"tasks":7,"after":null,"ranges":"AA=="}',
  '{"tasks":[null],"after":null,"ranges":"AA=="}',
  '{"tasks":[{"id":1}],"after":null,"ranges":"AA=="}',
  '{"tasks":[],"after":7,"ranges":"AA=="}',
  '{"tasks":[],"after":"nowhere","ranges":"AA=="}',
  '{"tasks":[],"after":null,"ranges":{}}',
  '{"tasks":[],"after":null}',
])('retries after the malformed response %s', async json => {
  answers.push(says(json), says(GOOD))
  expect(await page()).toEqual({ tasks: [{ id: 't' }], after: null })
  answers.push(...Array.from({ length: 100 }, () => says(json)))
  expect(await page()).toMatchObject({ code: 'NOT_OWNER' })
})

test("retries after a peer's disk failure", async () => {
  answers.push(asker => asker.refused(new CarillonError('STORE_FAILED', 'a disk')), says(GOOD))
  expect(await page()).toEqual({ tasks: [{ id: 't' }], after: null })
})

test("retries after a peer's database outage", async () => {
  answers.push(asker => asker.refused(new CarillonError('STORE_UNREACHABLE', 'no database')), says(GOOD))
  expect(await page()).toEqual({ tasks: [{ id: 't' }], after: null })
})

test("reports this node's database outage", async () => {
  owner = 'here'
  expect(await page()).toMatchObject({ code: 'STORE_UNREACHABLE' })
})

test('an oversized first response is returned whole and ends the page', async () => {
  const large = { id: 't', payload: 'x'.repeat(9 * 1024 * 1024) }
  answers.push(says(JSON.stringify({ tasks: [large], after: '2/t', ranges: ALL })))
  expect(await page()).toEqual({ tasks: [large], after: '2/t' })
  answers.push(says(JSON.stringify({ tasks: [large], after: '2/t', ranges: encodeRangeSet([2]) })))
  expect(await page('2/a')).toEqual({ tasks: [large], after: '2/t' })
})

test.each([
  [10_000, { tasks: [{ id: 't' }] }],
  [22_000, { code: 'NOT_OWNER' }],
])('a page waits at most 20 s beyond its deadline for a range that moves for %i ms', async (ms, expected) => {
  owner = undefined
  isRebalancing = true
  const promise = listing.page({}, undefined, 10).catch((error: unknown) => error)
  await clock.advanceBy(ms)
  owner = 'far'
  answers.push(says(GOOD))
  await clock.advanceBy(200)
  expect(await promise).toMatchObject(expected)
})
