/** Tests calls that an owner on a shared database has received, but not answered. */

import { beforeEach, expect, test } from 'vitest'
import { DEADLINE_MS, definition, ForwarderFixture, StubClient } from '../../requests/forwarder-fixture.ts'

let bed: ForwarderFixture
let client: StubClient

const codes = () => client.answers.get(0)?.flatMap(errors => errors.map(error => error?.code ?? 'ok'))

beforeEach(async () => {
  bed = new ForwarderFixture(1)
  client = new StubClient()
  bed.open('a')
  bed.owners[0] = 'a'
  bed.mute.add('a')
  bed.working.add('a')
  bed.forwarder.schedule(client, 0, [definition('0-0-0')], 0)
  await bed.clock.advanceBy(100 * DEADLINE_MS + 1)
})

test('a call waits for a working owner, and fails once that owner has stopped working', async () => {
  expect(codes()).toBeUndefined()
  bed.working.clear()
  await bed.clock.advanceBy(2 * DEADLINE_MS)
  expect(codes()).toEqual(['NOT_DURABLE'])
})

test('a call that has waited is sent to the successor of a failed owner', async () => {
  bed.working.clear()
  bed.lose('a')
  bed.owners[0] = 'b'
  bed.open('b')
  await bed.clock.advanceBy(DEADLINE_MS)
  expect(codes()).toEqual(['ok'])
})
