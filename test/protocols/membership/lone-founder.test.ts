import { expect, test } from 'vitest'
import { MembershipFixture } from '../../support/membership-mesh.ts'

/** A host at which no process listens. */
const NOBODY = 'nobody:7400'

test('a node bootstraps alone only after foundsAlone has been true for a while', async () => {
  const mesh = new MembershipFixture('lone')
  const lone = mesh.add({ join: [NOBODY], foundsAlone: () => true })
  const other = mesh.add({ join: [lone.host.address], foundsAlone: () => false })
  other.start()
  await mesh.run(60_000)
  expect(other.founded).toEqual([])
  lone.start()
  await mesh.run(2900)
  expect(lone.founded).toEqual([])
  await mesh.until(() => mesh.agreed(), 10_000)
  expect(new Set([...lone.founded, ...other.founded]).size).toBe(1)
})

test('the wait restarts whenever foundsAlone becomes true again', async () => {
  const mesh = new MembershipFixture('since')
  let stands = false
  const lone = mesh.add({ join: [NOBODY], foundsAlone: () => stands })
  lone.start()
  await mesh.run(10_000)
  for (let times = 0; times < 3; times++) {
    stands = true
    await mesh.run(2500)
    stands = false
    await mesh.run(200)
  }
  expect(lone.founded).toEqual([])
  stands = true
  await mesh.until(() => lone.founded.length > 0, 3500)
})

test('a node that waits to bootstrap alone joins a mesh that contacts it', async () => {
  for (const afterMs of [0, 1000, 2500]) {
    const mesh = new MembershipFixture(`found after ${afterMs}`)
    const [member] = await mesh.mesh(2)
    const lone = mesh.add({ join: [NOBODY], foundsAlone: () => true })
    lone.start()
    await mesh.run(afterMs)
    member?.network?.connect(lone.host.address)
    await mesh.until(() => mesh.agreed(), 10_000)
    expect(lone.founded).toEqual([member?.it.meshId])
  }
})

test('a node that has seen a mesh does not bootstrap another when that mesh disappears', async () => {
  const mesh = new MembershipFixture('seen')
  let stands = false
  const first = mesh.add({ mayAdmit: () => false })
  const late = mesh.add({ join: [first.host.address], foundsAlone: () => stands })
  first.start()
  late.start()
  await mesh.until(() => late.refused.includes('NOT_ADMITTED'), 10_000)
  first.crash()
  stands = true
  await mesh.run(60_000)
  expect(late.founded).toEqual([])
  // The restriction lasts only until the node restarts.
  await late.stop()
  late.start()
  await mesh.until(() => late.founded.length > 0, 10_000)
})

test('with expect, a node bootstraps alone only if it has met no other node', async () => {
  const mesh = new MembershipFixture('expect')
  const members = [0, 1].map(() => mesh.add())
  const [first, second] = members.map(({ host }) => host.address) as [string, string]
  for (const member of members) member.options = { join: [first, second], expect: 3, foundsAlone: () => true }
  for (const member of members) member.start()
  await mesh.run(30_000)
  expect(members.flatMap(({ founded }) => founded)).toEqual([])
  const alone = new MembershipFixture('expect, alone')
  const one = alone.add({ join: [NOBODY], expect: 3, foundsAlone: () => true })
  one.start()
  await alone.until(() => one.founded.length === 1, 10_000)
  const few = new MembershipFixture('expect, too few')
  const three = few.add({ join: [NOBODY], expect: 5, foundsAlone: () => true })
  const four = few.add({ join: [three.host.address], expect: 5, foundsAlone: () => false })
  four.start()
  three.start()
  await few.run(60_000)
  expect([...three.founded, ...four.founded]).toEqual([])
})
