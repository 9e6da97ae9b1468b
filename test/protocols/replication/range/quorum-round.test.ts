/** A busy member is not flooded with repeats of the queries that it has yet to read. */

import { expect, test, vi } from 'vitest'
import { ReplicationFixture } from '../fixture.ts'

test('an unanswered query is repeated with backoff, and the takeover completes once the member responds', () => {
  const bed = new ReplicationFixture({}, { unsureAfterMs: 60_000, unsureWhenActsMs: 60_000 })
  const [owner, busy] = bed.list()
  const { process } = bed.site(owner)
  const { network, agenda, protocol } = bed.world
  // The member's messages are held up, but the view still shows it as live.
  const send = network.send.bind(network)
  const held: Array<() => void> = []
  const spy = vi.spyOn(network, 'send').mockImplementation((from, to, message) => {
    if (from === owner && to === busy) held.push(() => send(from, to, message))
    else send(from, to, message)
  })
  process.replication.replica(0).reactivate(process.monotonic())
  const queries = (): number =>
    spy.mock.calls.filter(([, to, message]) => to === busy && message.type === 'tail' && message.number > 0)
      .length
  agenda.runUntil(agenda.now + 20 * protocol.resendMs)
  expect(bed.role(owner)).toBe('activating')
  expect(queries()).toBeGreaterThan(3)
  expect(queries()).toBeLessThan(10)
  spy.mockRestore()
  for (const deliver of held) deliver()
  bed.pass(100)
  expect(bed.role(owner)).toBe('owner')
})
