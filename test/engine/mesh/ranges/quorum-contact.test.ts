import { expect, test } from 'vitest'
import { QuorumContact } from '../../../../src/engine/mesh/ranges/quorum-contact.ts'
import type { ReplicationView } from '../../../../src/protocols/replication/replica-host.ts'

/** Returns the contact of a process that has just started with a view in which all members are live. */
function started(members: readonly string[], quorum: number): QuorumContact {
  const contact = new QuorumContact({ monotonic: () => 0, now: () => 0 }, { probeMs: 3000, goneRetireMs: 1 })
  const view = { quorum, roster: () => members, live: () => members } as unknown as ReplicationView
  contact.viewChanged(view, members, 3)
  return contact
}

test('a restarted node has no write quorum until it receives a frame from a member', () => {
  const contact = started(['a', 'b', 'c'], 2)
  expect(contact.hasWriteQuorum).toBe(false)
  contact.received('client')
  expect(contact.hasWriteQuorum).toBe(false)
  contact.received('b')
  expect(contact.hasWriteQuorum).toBe(true)
})

test('a mesh of one or two members accepts calls without any frame', () => {
  expect(started(['a'], 1).hasWriteQuorum).toBe(true)
  expect(started(['a', 'b'], 2).hasWriteQuorum).toBe(true)
})
