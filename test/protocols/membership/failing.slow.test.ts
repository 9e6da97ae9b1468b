import { expect, test } from 'vitest'
import { suspicionMsMax, suspicionMsMin, TIMINGS } from '../../../src/protocols/membership/timings.ts'
import { type MemberFixture, MembershipFixture } from '../../support/membership-mesh.ts'

const LAN = TIMINGS.lan

function others(mesh: MembershipFixture, ...dead: MemberFixture[]): MemberFixture[] {
  return mesh.members.filter(member => !dead.includes(member))
}

/** Asserts every second that all members are live, and finally that at least one suspicion occurred. */
async function nobodyIsAway(mesh: MembershipFixture, seconds: number): Promise<void> {
  const { members } = mesh
  let wrong = 0
  for (let second = 0; second < seconds; second++) {
    await mesh.run(1000)
    for (const a of members) for (const b of members) if (a.sees(b) !== 'live') wrong++
  }
  expect(members.reduce((sum, member) => sum + member.suspected.length, 0)).toBeGreaterThan(0)
  expect(wrong).toBe(0)
}

for (const count of [2, 3, 10, 30]) {
  test(`a crash among ${count} members is detected within a second and then spreads to all`, async () => {
    const mesh = new MembershipFixture(`crash ${count}`)
    const members = await mesh.mesh(count)
    await mesh.run(5000)
    const dead = members[count - 1] as MemberFixture
    dead.crash()
    const left = others(mesh, dead)
    const first = await mesh.until(() => left.some(member => member.sees(dead) === 'away'), 1000)
    expect(first).toBeLessThan(1000)
    await mesh.until(() => left.every(member => member.sees(dead) === 'away'), 1000)
    expect(left.every(member => member.it.suspects.length === 0)).toBe(true)
  })

  test(`a power failure among ${count} members is detected within the suspicion timeout`, async () => {
    const mesh = new MembershipFixture(`silence ${count}`)
    const members = await mesh.mesh(count)
    await mesh.run(5000)
    const dead = members[count - 1] as MemberFixture
    dead.crash(true)
    const left = others(mesh, dead)
    const min = suspicionMsMin(LAN, count)
    const first = await mesh.until(() => left.some(member => member.sees(dead) !== 'live'), 60_000)
    // The member is probed by the second round, and the suspicion lasts at most its maximum timeout.
    expect(first).toBeGreaterThan(min)
    expect(first).toBeLessThan(Math.min(2 * count, 20) * LAN.probeMs + suspicionMsMax(LAN, count))
    await mesh.until(() => left.every(member => member.sees(dead) === 'away'), 2000)
    // Later, every member marks the dead member as `gone`.
    await mesh.until(() => left.every(member => member.sees(dead) === 'gone'), 62_000)
    expect(new Set(left.map(member => member.it.viewId)).size).toBe(1)
  })
}

for (const [count, dead] of [
  [3, 2],
  [5, 4],
  [5, 3],
] as const) {
  test(`${dead} of ${count} crash at once, and the others see it within a second`, async () => {
    const mesh = new MembershipFixture(`${dead} of ${count}`)
    const members = await mesh.mesh(count)
    await mesh.run(5000)
    for (const member of members.slice(count - dead)) member.crash()
    await mesh.until(() => mesh.agreed(), 1000)
  })
}

test('a partitioned node does not mistake the partition for crashes', async () => {
  const mesh = new MembershipFixture('cut off from both')
  const [a, b, c] = (await mesh.mesh(3)) as [MemberFixture, MemberFixture, MemberFixture]
  await mesh.run(5000)
  mesh.switch.disturb([a.host], [b.host, c.host], { cut: true })
  mesh.switch.disturb([b.host, c.host], [a.host], { cut: true })
  await mesh.run(suspicionMsMin(LAN, 3) - 500)
  expect([a.sees(b), a.sees(c)]).toEqual(['live', 'live'])
})

test('ten of thirty crash at once, and the others agree on it', async () => {
  const mesh = new MembershipFixture('ten of thirty')
  const members = await mesh.mesh(30)
  await mesh.run(3000)
  for (const member of members.slice(20)) member.crash()
  await mesh.until(() => mesh.agreed(), 3000)
})

test('ten of thirty lose their power at once, and the others agree on it', async () => {
  const mesh = new MembershipFixture('ten of thirty dark')
  const members = await mesh.mesh(30)
  await mesh.run(3000)
  for (const member of members.slice(20)) member.crash(true)
  await mesh.until(() => mesh.agreed(), 45_000)
})

for (const count of [2, 3, 4, 10]) {
  test(`with 30 percent loss for ten minutes, none of ${count} healthy members is marked away`, async () => {
    const mesh = new MembershipFixture(`loss of ${count}`)
    await mesh.mesh(count)
    const { hosts } = mesh.switch
    const heal = mesh.switch.disturb(hosts, hosts, { loss: 0.3 })
    await nobodyIsAway(mesh, 600)
    heal()
    await mesh.until(() => mesh.agreed(), 10_000)
  })
}

test('a member whose refutation was lost refutes again, as long as it is suspected', async () => {
  const mesh = new MembershipFixture('refuted in vain')
  const [mute, ...others] = (await mesh.mesh(12)) as [MemberFixture, ...MemberFixture[]]
  const suspecting = () => others.filter(({ it }) => it.suspects.includes(mute.store)).length
  const heal = mesh.switch.disturb(
    [mute.host],
    others.map(({ host }) => host),
    { loss: 1 },
  )
  await mesh.until(() => suspecting() === others.length, 20_000)
  // By then the refutation has used up its retransmissions.
  await mesh.run(1000)
  heal()
  await mesh.until(() => suspecting() === 0, 1000)
  expect(others.every(other => other.sees(mute) === 'live')).toBe(true)
})

test('no member is away after one-way loss between two of five', async () => {
  const mesh = new MembershipFixture('one way')
  const members = await mesh.mesh(5)
  const [a, b] = members as [MemberFixture, MemberFixture]
  mesh.switch.disturb([a.host], [b.host], { loss: 1 })
  for (let second = 0; second < 120; second++) {
    await mesh.run(1000)
    expect(members.every(member => members.every(other => member.sees(other) === 'live'))).toBe(true)
  }
})

test('no member is away after one-way loss between two of three, while each link loses 20 %', async () => {
  const mesh = new MembershipFixture('one way of three')
  const members = await mesh.mesh(3)
  const [a, b] = members as [MemberFixture, MemberFixture]
  const { hosts } = mesh.switch
  mesh.switch.disturb(hosts, hosts, { loss: 0.2 })
  mesh.switch.disturb([a.host], [b.host], { loss: 1 })
  for (let second = 0; second < 600; second++) {
    await mesh.run(1000)
    expect(members.every(member => members.every(other => member.sees(other) === 'live'))).toBe(true)
  }
})

test('no member is marked away in a partial partition that 5 of 25 members bridge', async () => {
  const mesh = new MembershipFixture('halves 2 8')
  const members = await mesh.mesh(25)
  const hosts = members.map(({ host }) => host)
  mesh.switch.partition(hosts.slice(0, 8), hosts.slice(8, 20))
  await nobodyIsAway(mesh, 60)
})

test('views converge after a link stops flapping', async () => {
  const mesh = new MembershipFixture('flip-flop')
  const members = await mesh.mesh(5)
  const [a, ...rest] = members.map(member => member.host)
  for (let flip = 0; flip < 6; flip++) {
    const heal = mesh.switch.partition([a!], rest)
    await mesh.run(20_000)
    heal()
    await mesh.run(20_000)
  }
  await mesh.until(() => mesh.agreed(), 10_000)
})

test('a node suspended for three seconds suspects no member and stays live', async () => {
  const mesh = new MembershipFixture('pause')
  const members = await mesh.mesh(5)
  const [a] = members as [MemberFixture]
  await mesh.run(3000)
  for (let pause = 0; pause < 5; pause++) {
    a.process?.stop(true)
    await mesh.run(3000)
    a.process?.stop(false)
    await mesh.run(5000)
    expect(a.suspected).toEqual([])
    expect(members.every(member => member.sees(a) === 'live')).toBe(true)
  }
})

test('a node that stops gracefully is marked away within a second', async () => {
  const mesh = new MembershipFixture('stop')
  const members = await mesh.mesh(4)
  const last = members[3] as MemberFixture
  await last.stop()
  await mesh.until(() => others(mesh, last).every(member => member.sees(last) === 'away'), 1000)
})

test('views converge after a partition, even if members were marked gone', async () => {
  const mesh = new MembershipFixture('heal')
  const members = await mesh.mesh(6)
  const hosts = members.map(member => member.host)
  const heal = mesh.switch.partition(hosts.slice(0, 3), hosts.slice(3))
  await mesh.run(120_000)
  expect(members[0]?.sees(members[5] as MemberFixture)).toBe('gone')
  expect(members[5]?.sees(members[0] as MemberFixture)).toBe('gone')
  expect(members[0]?.it.quorum).toBe(2)
  heal()
  await mesh.until(() => mesh.agreed(), 30_000)
})
