/** A member receives one copy of a range at a time, but a stopped sender must not block other copies. */

import { expect, test } from 'vitest'
import { REPLICATION_DEFAULTS } from '../../../../src/protocols/replication/options.ts'
import { ReplicationFixture } from '../fixture.ts'

test('an offer replaces a stalled copy from a member that is not live', () => {
  const { copy } = REPLICATION_DEFAULTS
  const bed = new ReplicationFixture({}, { copy })
  const [owner, receiver, stopped] = bed.list()
  const { process } = bed.site(receiver)
  const senderAfterOffer = (from: string): string | undefined => {
    process.receive(from, { type: 'copy-offer', range: 0 })
    return process.replication.replica(0).activeCopies.incoming?.from
  }
  bed.crash(stopped)
  bed.pass(1500)
  expect(process.replication.view.isLive(stopped)).toBe(false)
  expect(senderAfterOffer(stopped)).toBe(stopped)
  expect(senderAfterOffer(owner)).toBe(stopped)
  bed.pass(copy.retryMs + 1)
  expect(senderAfterOffer(owner)).toBe(owner)
})
