import { expect, test } from 'vitest'
import { MemberFixture, MembershipFixture } from '../../support/membership-mesh.ts'

test('a rejected clone that rejoins as a new member does not stop its original (M4)', async () => {
  const mesh = new MembershipFixture('clone')
  const [first, , original] = (await mesh.mesh(3)) as [MemberFixture, MemberFixture, MemberFixture]
  const clone = new MemberFixture(mesh, original.name, original.options, 'copy')
  clone.restore(original.image())
  original.journal = 100
  await mesh.run(10_000)
  clone.start()
  await mesh.until(() => clone.rolledBack.length > 0, 10_000)
  expect(clone.boot).toBe(original.boot + 1)
  clone.crash(true)

  const renewed = mesh.add(original.options)
  renewed.disk = clone.disk
  renewed.start({ renew: true })
  await mesh.run(10_000)
  expect(original.rolledBack).toEqual([])
  expect(mesh.agreed()).toBe(true)
  expect(first.it.view.stores.find(({ store }) => store === original.store)?.boot).toBe(original.boot)
})

test('only a member of the mesh can reject a node as a clone', async () => {
  const mesh = new MembershipFixture('reports')
  const [peer, node] = (await mesh.mesh(2)) as [MemberFixture, MemberFixture]
  node.it.rejectedAsClone('a stranger', 'from a stranger')
  node.it.rejectedAsClone(peer.name, 'from a member')
  await mesh.run(1000)
  expect(node.rolledBack).toEqual(['from a member'])
})

test('a node that has taken over a store in a database is not a clone of the previous holder', async () => {
  const mesh = new MembershipFixture('takeover')
  const [peer, node] = (await mesh.mesh(2, { isAdoptable: true })) as [MemberFixture, MemberFixture]
  node.it.rejectedAsClone(peer.name, 'the previous holder still answers')
  await mesh.run(1000)
  expect(node.it.isAdmitted).toBe(true)
})
