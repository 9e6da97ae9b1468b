import { expect, test } from 'vitest'
import { type MemberFixture, MembershipFixture } from '../../support/membership-mesh.ts'

function advertise(member: MemberFixture, addresses: readonly string[]): void {
  Object.defineProperty(member.network, 'addresses', { value: addresses })
}

function addressesAt(observer: MemberFixture, member: MemberFixture): string | undefined {
  return observer.it.view.stores.find(({ store }) => store === member.store)?.addresses.join()
}

test('a changed address reaches a member that has no connection to the node', async () => {
  const mesh = new MembershipFixture('moved')
  const [hub, moved, far] = (await mesh.mesh(3)) as [MemberFixture, MemberFixture, MemberFixture]
  mesh.switch.partition([moved.host], [far.host])
  advertise(moved, ['elsewhere:7400'])
  await mesh.until(() => [hub, far].every(each => addressesAt(each, moved) === 'elsewhere:7400'), 3000)
  expect(far.sees(moved)).toBe('live')
})

test('a member that missed an address change learns it after the partition', async () => {
  for (let seed = 0; seed < 5; seed++) {
    const mesh = new MembershipFixture(`missed ${seed}`)
    const members = await mesh.mesh(4)
    const [absent, moved] = members as [MemberFixture, MemberFixture]
    const others = members.slice(1).map(({ host }) => host)
    const heal = mesh.switch.partition([absent.host], others)
    const addresses = ['another:7400', moved.host.address]
    advertise(moved, addresses)
    await mesh.run(seed * 10_000)
    heal()
    await mesh.until(() => members.every(each => addressesAt(each, moved) === addresses.join()), 30_000)
  }
})

test('a member record has only the first four addresses', async () => {
  const mesh = new MembershipFixture('five addresses')
  const [observer, member] = (await mesh.mesh(2)) as [MemberFixture, MemberFixture]
  advertise(member, ['a:1', 'b:1', 'c:1', 'd:1', 'e:1'])
  await mesh.until(() => addressesAt(observer, member) === 'a:1,b:1,c:1,d:1', 3000)
})
