/** Which of two nodes dials the other, and when. */

import { describe, expect, test } from 'vitest'
import type { MemberHello } from '../../../src/protocols/membership/messages.ts'
import { type DialTargets, Peers } from '../../../src/protocols/membership/peers.ts'
import { recordOf } from '../../support/membership.ts'

const FALLBACK_MS = 3000

function bed(self: string) {
  const dialled = new Set<string>()
  const peers = new Peers({
    self,
    connect: address => dialled.add(address),
    forget: address => dialled.delete(address),
  })
  const wish: DialTargets = {
    seeds: [],
    own: [],
    members: [recordOf(2)],
    fallbackMs: FALLBACK_MS,
    awaitsRedial: () => false,
  }
  const isDialled = (now: number): boolean => {
    peers.dial(wish, now)
    return dialled.has('n2:7400')
  }
  return { peers, isDialled }
}

describe('a member that is not connected', () => {
  test('is dialled by the lower node id at once, and by the higher one after a while', () => {
    expect(bed('n1').isDialled(0)).toBe(true)
    const { peers, isDialled } = bed('n3')
    peers.connected('n2', undefined, 0)
    peers.disconnected('n2', 10_000)
    expect(isDialled(10_000)).toBe(false)
    expect(isDialled(10_000 + FALLBACK_MS)).toBe(true)
    peers.connected('n2', undefined, 14_000)
    expect(isDialled(14_000)).toBe(false)
  })

  test('is still dialled after the same delay once thousands of clients have disconnected', () => {
    const { peers, isDialled } = bed('n3')
    for (let i = 0; i < 5000; i++) {
      peers.connected(`client ${i}`, undefined, 0)
      peers.disconnected(`client ${i}`, 1)
    }
    peers.recordHello(peers.connected('n2', undefined, 0), { record: recordOf(2) } as MemberHello, undefined)
    peers.disconnected('n2', 10_000)
    expect(isDialled(10_000)).toBe(false)
    expect(isDialled(10_000 + FALLBACK_MS)).toBe(true)
  })
})
