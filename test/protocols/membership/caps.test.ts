/** Membership beyond its caps on removal markers, members and remembered starts. */

import { expect, test } from 'vitest'
import { START_HISTORY_LENGTH_MAX } from '../../../src/protocols/membership/messages.ts'
import { DEFAULT_MEMBERSHIP_OPTIONS } from '../../../src/protocols/membership/options.ts'
import { type MemberFixture, MembershipFixture } from '../../support/membership-mesh.ts'

type Trio = [MemberFixture, MemberFixture, MemberFixture]

const LIMITS = DEFAULT_MEMBERSHIP_OPTIONS.limits
const agreed = (mesh: MembershipFixture) => mesh.until(() => mesh.agreed(), 60_000)

async function join(mesh: MembershipFixture, seed: MemberFixture): Promise<MemberFixture> {
  const member = mesh.add({ ...seed.options, join: [seed.host.address] })
  member.start()
  await agreed(mesh)
  return member
}

async function remove(mesh: MembershipFixture, member: MemberFixture): Promise<void> {
  await mesh.carryOut(member.it.leave())
  await member.stop()
}

test('a member that missed more removals than a full state lists restores no removed member', async () => {
  const mesh = new MembershipFixture('markers')
  const [first, absent, removed] = (await mesh.mesh(3, { limits: { ...LIMITS, marksMax: 2 } })) as Trio
  await absent.stop()
  await remove(mesh, removed)
  for (let i = 0; i < 4; i++) await remove(mesh, await join(mesh, first))
  await join(mesh, first)
  await mesh.run(30_000)
  absent.start()
  await agreed(mesh)
  expect(mesh.up.map(member => member.sees(removed))).toEqual([undefined, undefined, undefined])
})

test('a restarted member sends a new member only the most recent markers', async () => {
  const mesh = new MembershipFixture('order')
  const [first] = (await mesh.mesh(1, { limits: { ...LIMITS, marksMax: 2 } })) as Trio
  for (let i = 0; i < 8; i++) await remove(mesh, await join(mesh, first))
  await first.stop()
  first.start()
  const last = await join(mesh, first)
  await mesh.run(5000)
  const known = mesh.members.filter(({ store }) => last.it.isRemoved(store))
  expect(known.map(({ name }) => name)).toEqual(['n007', 'n008'])
})

test('a full roster rejects a new node, and admits it after a member is forgotten', async () => {
  const mesh = new MembershipFixture('full')
  const [first, , dead] = (await mesh.mesh(3, { limits: { ...LIMITS, membersMax: 3 } })) as Trio
  await dead.stop()
  const late = mesh.add({ ...first.options, join: [first.host.address] })
  late.start()
  await mesh.run(5000)
  expect(late.refused).toEqual(['NOT_ADMITTED'])
  await mesh.carryOut(first.it.forget(dead.store))
  await agreed(mesh)
  expect(late.it.isAdmitted).toBe(true)
})

test('a member accepts a peer after missing more starts than the peer lists', async () => {
  const mesh = new MembershipFixture('starts')
  const [absent, restarting] = (await mesh.mesh(2)) as Trio
  await absent.stop()
  for (let i = 0; i < START_HISTORY_LENGTH_MAX + 2; i++) {
    await restarting.stop()
    restarting.start()
    await mesh.run(200)
  }
  absent.start()
  await agreed(mesh)
  expect(restarting.rolledBack).toEqual([])
})
