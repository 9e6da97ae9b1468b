/** Tests which side counts as excluded when mesh members reject each other. */

import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { MeshRejection, REJECTION_TTL_MS } from '../../../src/engine/mesh/readiness.ts'

function made(others: readonly string[]) {
  const clock = new VirtualClock()
  const stores = ['self', ...others].map(node => ({ node }))
  const meshRejection = new MeshRejection({
    clock,
    self: 'self',
    membership: { meshId: 'm', view: { stores } },
  })
  return { clock, rejection: meshRejection }
}

const refuse = (meshRejection: MeshRejection, node: string, code = 'SECRET_DIFFERS'): void =>
  meshRejection.recordRejection(code, `${node} did not let this node in`, true, node)

test.each([
  { what: 'started again, and refused by both others', met: [], here: [], by: ['a', 'b'], out: true },
  { what: 'started again, and refused by the only one reached', met: [], here: [], by: ['a'], out: true },
  {
    what: 'connected with one, and refused by the other',
    met: ['a', 'b'],
    here: ['a'],
    by: ['b'],
    out: false,
  },
  {
    what: 'alone, refused by one that came back otherwise',
    met: ['a', 'b'],
    here: [],
    by: ['b'],
    out: false,
  },
  { what: 'left with the old secret by both others', met: ['a', 'b'], here: [], by: ['a', 'b'], out: true },
  { what: 'refused by nobody', met: ['a'], here: [], by: [], out: false },
  { what: 'refused by strangers', met: [], here: [], by: ['x', 'y'], out: false },
])('a member that is $what is excluded: $out', ({ met, here, by, out }) => {
  const { rejection } = made(['a', 'b'])
  for (const node of met) rejection.connected(node)
  for (const node of met) if (!here.includes(node)) rejection.disconnected(node)
  for (const node of by) refuse(rejection, node)
  expect(rejection.exclusionReason !== undefined).toBe(out)
})

test('exclusion ends when rejections stop or a peer connects, and a version mismatch never causes it', async () => {
  const { clock, rejection } = made(['a', 'b'])
  refuse(rejection, 'a', 'OTHER_VERSION')
  expect(rejection.exclusionReason).toBeUndefined()
  refuse(rejection, 'a', 'OTHER_MESH')
  expect(rejection.exclusionReason).toBe('a did not let this node in')
  await clock.advanceBy(REJECTION_TTL_MS + 1)
  expect(rejection.exclusionReason).toBeUndefined()
  refuse(rejection, 'a')
  rejection.connected('a')
  expect(rejection.exclusionReason).toBeUndefined()
})
