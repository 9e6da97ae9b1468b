import { expect, test } from 'vitest'
import { type MemberFixture, MembershipFixture } from '../../support/membership-mesh.ts'
import { permutations } from '../../support/permutations.ts'

/** Creates `count` fresh nodes that know each other's addresses. */
function fresh(mesh: MembershipFixture, count: number, expect: number | undefined): MemberFixture[] {
  const members = Array.from({ length: count }, () => mesh.add())
  const addresses = members.map(({ host }) => host.address)
  for (const member of members) {
    member.options = { expect, join: addresses.filter(address => address !== member.host.address) }
  }
  return members
}

function foundedMeshes(mesh: MembershipFixture): Set<string> {
  return new Set(mesh.members.flatMap(member => member.founded))
}

test('three nodes bootstrap one mesh in any start order', async () => {
  for (const order of permutations([0, 1, 2])) {
    const mesh = new MembershipFixture(`found ${order}`)
    const members = fresh(mesh, 3, 3)
    for (const i of order) {
      members[i]!.start()
      await mesh.run(mesh.random.float() * 700)
    }
    await mesh.until(() => mesh.agreed(), 20_000)
    expect(foundedMeshes(mesh).size).toBe(1)
    expect(members[0]!.it.view.stores).toHaveLength(3)
  }
})

test('two of three expected nodes wait for the third', async () => {
  const mesh = new MembershipFixture('two of three')
  const members = fresh(mesh, 3, 3)
  members[0]!.start()
  members[2]!.start()
  await mesh.run(120_000)
  expect(foundedMeshes(mesh).size).toBe(0)
  expect(members[0]!.it.bootstrapProgress).toEqual({ expect: 3, here: 2 })
  members[1]!.start()
  await mesh.until(() => mesh.agreed(), 20_000)
  expect(members[1]!.it.founders).toHaveLength(3)
})

test('one of three expected nodes never bootstraps alone', async () => {
  const mesh = new MembershipFixture('one of three')
  const members = fresh(mesh, 3, 3)
  members[0]!.start()
  await mesh.run(120_000)
  expect(members[0]!.it.meshId).toBeUndefined()
  expect(members[0]!.it.quorum).toBe(Number.POSITIVE_INFINITY)
  expect(members[0]!.it.view.stores).toEqual([])
})

test('four fresh nodes with expect 3 bootstrap one mesh, for any start order and timing', async () => {
  for (const order of permutations([0, 1, 2, 3])) {
    for (const paceMs of [0, 300, 2000, 8000]) {
      const mesh = new MembershipFixture(`four ${order} ${paceMs}`)
      const members = fresh(mesh, 4, 3)
      for (const i of order) {
        members[i]!.start()
        await mesh.run(mesh.random.float() * paceMs)
      }
      await mesh.run(30_000)
      expect(foundedMeshes(mesh).size).toBe(1)
      expect(mesh.agreed()).toBe(true)
    }
  }
})

test.each([
  [12, 3],
  [5, 1],
])('%i nodes with expect %i that know only one address bootstrap one mesh', async (count, expected) => {
  for (let seed = 0; seed < 10; seed++) {
    const mesh = new MembershipFixture(`many ${count} ${seed}`)
    const members = fresh(mesh, count, expected)
    for (const member of members) {
      member.options = { expect: expected, join: [members[0]!.host.address] }
      member.start()
      await mesh.run(mesh.random.float() * 40 * seed)
    }
    await mesh.until(() => mesh.agreed(), 20_000)
    expect(foundedMeshes(mesh).size).toBe(1)
    expect(members.flatMap(({ refused }) => refused)).toEqual([])
  }
})

test('two groups of the expected size that have met do not bootstrap during a partition (F3)', async () => {
  const mesh = new MembershipFixture('two halves')
  const members = fresh(mesh, 6, 3)
  const hosts = members.map(({ host }) => host)
  for (const member of members) member.start()
  await mesh.until(() => members.every(each => each.membership?.bootstrapProgress?.here === 6), 400)
  const heal = mesh.switch.partition(hosts.slice(0, 3), hosts.slice(3))
  await mesh.run(90_000)
  expect(foundedMeshes(mesh).size).toBe(0)
  for (const { refused } of members) expect(refused).toContain('TOO_MANY_FRESH')
  heal()
  await mesh.until(() => mesh.agreed(), 30_000)
  expect(foundedMeshes(mesh).size).toBe(1)
})

test('a node that loses its disk before the bootstrap does not block the others', async () => {
  const mesh = new MembershipFixture('wiped early')
  const [a, b, c] = fresh(mesh, 3, 3) as [MemberFixture, MemberFixture, MemberFixture]
  a.start()
  b.start()
  await mesh.run(2000)
  b.crash()
  b.wipe()
  b.start()
  c.start()
  await mesh.until(() => mesh.agreed(), 20_000)
  expect(a.it.view.stores).toHaveLength(3)
})

test('three nodes bootstrap exactly one mesh despite partitions, loss and crashes', async () => {
  for (let seed = 0; seed < 150; seed++) {
    const mesh = new MembershipFixture(`cut founding ${seed}`)
    const members = fresh(mesh, 3, 3)
    const { hosts } = mesh.switch
    const random = mesh.random.fork('faults')
    const heals: Array<() => void> = []
    for (const member of members) member.start()
    for (let step = 0; step < 12; step++) {
      await mesh.run(random.float() * 900)
      const [one, ...others] = hosts.toSorted(() => random.float() - 0.5)
      const member = members[Math.floor(random.float() * 3)]!
      const fault = random.float()
      if (fault < 0.3) heals.push(mesh.switch.partition([one!], others))
      else if (fault < 0.45) heals.push(mesh.switch.disturb([one!], others, { cut: true }))
      else if (fault < 0.6)
        heals.push(mesh.switch.disturb(hosts, hosts, { loss: 0.3, duplicate: 0.2, late: 0.2 }))
      else if (fault < 0.8) heals.pop()?.()
      else if (member.isUp) member.crash(random.float() < 0.5)
      else member.start()
    }
    expect(foundedMeshes(mesh).size).toBeLessThanOrEqual(1)
    mesh.switch.heal()
    for (const member of members) if (!member.isUp) member.start()
    await mesh.until(() => mesh.agreed(), 90_000)
    expect(foundedMeshes(mesh).size).toBe(1)
  }
})

test('nodes with different expect values reject each other', async () => {
  const mesh = new MembershipFixture('expect differs')
  const [a, b] = fresh(mesh, 2, 2) as [MemberFixture, MemberFixture]
  b.options = { ...b.options, expect: 3 }
  a.start()
  b.start()
  await mesh.until(() => a.refused.includes('EXPECT_DIFFERS') && b.refused.includes('EXPECT_DIFFERS'), 10_000)
  await mesh.run(20_000)
  expect(foundedMeshes(mesh).size).toBe(0)
})

test('a bootstrapped member stays in its mesh when restarted without expect', async () => {
  const mesh = new MembershipFixture('bound')
  const [a, b] = fresh(mesh, 2, 2) as [MemberFixture, MemberFixture]
  a.start()
  b.start()
  await mesh.until(() => mesh.agreed(), 20_000)
  // This node bootstraps a separate mesh without b.
  const other = mesh.add()
  other.start()
  await mesh.run(1000)
  b.crash()
  b.options = { join: [other.host.address] }
  b.start()
  await mesh.run(5000)
  expect(b.it.meshId).toBe(a.it.meshId)
  expect(b.refused).toContain('OTHER_MESH')
})

/**
 * Bootstraps a mesh of three, and creates `count` unstarted newcomers with `expect: 3` that are partitioned from it.
 */
async function newcomers(mesh: MembershipFixture, count: number) {
  const old = fresh(mesh, 3, 3)
  for (const member of old) member.start()
  await mesh.until(() => mesh.agreed(), 20_000)
  const late = Array.from({ length: count }, () => mesh.add())
  const addresses = mesh.members.map(({ host }) => host.address)
  for (const member of late) {
    member.options = { expect: 3, join: addresses.filter(address => address !== member.host.address) }
  }
  const hosts = (members: readonly MemberFixture[]) => members.map(({ host }) => host)
  return { old, late, cut: mesh.switch.partition(hosts(old), hosts(late)) }
}

test('newcomers that meet before reaching the existing mesh do not bootstrap another', async () => {
  for (const [count, cutMs] of [
    [3, 3000],
    [3, 12_000],
    [10, 3000],
  ] as const) {
    const mesh = new MembershipFixture(`newcomers ${count} ${cutMs}`)
    const { late, cut } = await newcomers(mesh, count)
    for (const member of late) {
      member.start()
      // Only three are up for a while.
      if (member === late[2]) await mesh.run(1500)
    }
    await mesh.run(cutMs)
    expect(late.flatMap(({ founded }) => founded)).toEqual([])
    cut()
    await mesh.until(() => mesh.agreed(), 30_000)
    expect(foundedMeshes(mesh).size).toBe(1)
  }
})

test('an unresponsive machine delays bootstrap but does not block it', async () => {
  const mesh = new MembershipFixture('never answers')
  const members = fresh(mesh, 3, 2)
  const hosts = members.map(({ host }) => host)
  mesh.switch.partition([hosts[2]!], hosts.slice(0, 2))
  for (const member of members) member.start()
  await mesh.run(10_000)
  expect(foundedMeshes(mesh).size).toBe(0)
  await mesh.until(() => members[0]!.founded.length + members[1]!.founded.length === 2, 20_000)
  expect(foundedMeshes(mesh).size).toBe(1)
})
