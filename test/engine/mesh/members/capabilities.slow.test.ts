/** Meshes in which some members respond like earlier releases. test/released/0.6.1/upgrade.mjs runs a real package. */

import { afterEach, expect, test } from 'vitest'
import { CAPABILITIES } from '../../../../src/model/wire/capabilities.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

const UPGRADE_STEP = expect.stringContaining('Upgrade every node to 0.6.1 first, or stop all nodes')

/** Some of the capabilities that each version announces, including its newest. */
const CAPABILITIES_OF = {
  '0.3.0': undefined,
  '0.4.0': ['strict-commit', 'search'],
  '0.5.0': ['strict-commit', 'search', 'action-log', 'urgent-copies'],
}
type Version = keyof typeof CAPABILITIES_OF

let bed: MeshFixture

afterEach(() => bed?.stop())

/** Starts a mesh with recurring tasks. Returns its first node, which runs the current version and has just restarted. */
async function meshWith(...others: ReadonlyArray<Version | 'current'>): Promise<FixtureNode> {
  bed = new MeshFixture(1 + others.length, { routed: true })
  bed.handle('work')
  await bed.found()
  const first = bed.nodes[0] as FixtureNode
  for (let i = 0; i < 12; i++) await bed.done(first.api.schedule({ id: `t${i}`, name: 'work', every: '10s' }))
  const current = [first, ...bed.nodes.slice(1).filter((_, i) => others[i] === 'current')]
  for (const node of current) await node.stop()
  for (const [i, version] of others.entries())
    if (version !== 'current') imitate(bed.nodes[i + 1] as FixtureNode, version)
  for (const node of current) await bed.restart(node)
  await bed.done(first.sleep(60_000), 70_000)
  return first
}

function imitate({ engine }: FixtureNode, version: Version): void {
  const { mesh } = engine
  const { calls } = engine.requests
  const answer = calls.handle.bind(calls)
  mesh!.versionGate.admit = () => true
  mesh!.versionGate.checkBeforeJoin = (_node, _channels, done) => done(undefined)
  const capabilities = CAPABILITIES_OF[version]
  calls.handle = async (asker, call, request, round) => {
    if (request.method === 'clock')
      return asker.answer(call, { now: bed.clock.now(), group: mesh?.voters, capabilities })
    return answer(asker, call, request, round)
  }
}

const refusalsOf = (node: number) => bed.nodes[node]?.engine.mesh?.status().refusals
const recentRunsOn = (node: number) =>
  bed.entered.filter(run => run.node === node && run.at > bed.now - 20_000)

test.each([1, 2])(
  'a node beside %i members of version 0.5.0 starts no runs until they are upgraded',
  async count => {
    const first = await meshWith(...Array.from({ length: count }, () => '0.5.0' as const))
    expect(first.engine.mesh?.missing).toEqual(UPGRADE_STEP)
    expect(recentRunsOn(0)).toEqual([])
    expect(recentRunsOn(1)).not.toEqual([])

    for (const node of bed.nodes.slice(1)) await node.stop()
    for (const node of bed.nodes.slice(1)) await bed.restart(node)
    await bed.done(first.sleep(30_000), 40_000)
    expect(first.engine.mesh?.missing).toBeUndefined()
    expect(refusalsOf(0)).toEqual([])
    expect(recentRunsOn(0)).not.toEqual([])
  },
)

test.each(['0.3.0', '0.4.0', '0.5.0'] as const)(
  'a majority continues without a member of version %s, and both sides report the upgrade step',
  async version => {
    const { engine } = await meshWith('current', version)
    expect(refusalsOf(0)).toEqual([{ code: 'OTHER_VERSION', line: UPGRADE_STEP }])
    expect(refusalsOf(2)).toEqual([{ code: 'NOT_ADMITTED', line: UPGRADE_STEP }])
    expect(engine.mesh?.others.live).toEqual(['n1'])
    expect(engine.mesh?.missing).toBeUndefined()
    expect(recentRunsOn(0)).not.toEqual([])
  },
)

test.each([
  ['the mesh', 0],
  ['the empty node', 1],
])('an empty node does not become a member if %s runs version 0.5.0', async (_which, older) => {
  bed = new MeshFixture(2, { routed: true })
  const [member, empty] = bed.nodes
  await bed.done(member.start({}))
  await bed.settled()
  await bed.done(empty.start({ join: [member.host.address] }))
  imitate(bed.nodes[older], '0.5.0')
  await bed.advance(30_000)
  expect(refusalsOf(1)).toEqual([{ code: 'NOT_ADMITTED', line: UPGRADE_STEP }])
  expect(empty.engine.mesh?.membership.meshId).toBeUndefined()
  expect(member.engine.mesh?.status()).toMatchObject({ ready: true, stores: [{ state: 'live' }] })

  await bed.nodes[older].stop()
  await bed.restart(bed.nodes[older])
  await bed.advance(30_000)
  expect(empty.engine.mesh?.status()).toMatchObject({ ready: true, refusals: [] })
})

test('empty nodes of both versions bootstrap no mesh together, until the older node is upgraded', async () => {
  bed = new MeshFixture(2, { routed: true })
  const [current, older] = bed.nodes
  await bed.done(older.start({ expect: 2 }))
  imitate(older, '0.5.0')
  await bed.done(current.start({ expect: 2, join: [older.host.address] }))
  await bed.advance(30_000)
  for (const [i, { engine }] of bed.nodes.entries()) {
    expect(engine.mesh?.membership.meshId).toBeUndefined()
    expect(refusalsOf(i)).toEqual([{ code: 'NOT_ADMITTED', line: UPGRADE_STEP }])
  }

  await older.stop()
  await bed.done(older.start({ expect: 2 }))
  await bed.advance(30_000)
  expect(current.engine.mesh?.status()).toMatchObject({ ready: true, refusals: [] })
})

test('a stopped member of version 0.5.0 does not restrict the other members', async () => {
  const { api } = await meshWith('current', '0.5.0')
  await bed.nodes[2].stop()
  await bed.advance(1000)
  expect(refusalsOf(0)).toEqual([])
  await bed.done(api.schedule({ name: 'work', on: 'all' }))
  await bed.done(api.pauseQueue('work'))
})

test('a node announces every capability that version 0.6.1 checks', () => {
  expect(CAPABILITIES).toEqual(expect.arrayContaining(['urgent-copies', 'deferred-calls']))
})
