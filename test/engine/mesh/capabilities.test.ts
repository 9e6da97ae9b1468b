/** Meshes in which some members respond like earlier releases. test/released/upgrade.mjs runs the real packages. */

import { afterEach, expect, test, vi } from 'vitest'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { CarillonError } from '../../../src/errors.ts'
import { type FixtureNode, MeshFixture } from './fixture.ts'

const UPGRADE_STEP = expect.stringContaining('Upgrade every node to 0.3.0 first, or stop all nodes')

let bed: MeshFixture

afterEach(() => bed.stop())

/** Starts a mesh with recurring tasks. Returns its first node, which runs the current version and has just restarted. */
async function meshWith(...others: ReadonlyArray<'0.2.0' | '0.3.0' | 'current'>): Promise<FixtureNode> {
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

function imitate({ engine }: FixtureNode, version: string): void {
  const { mesh } = engine
  const { calls } = engine.requests
  const answer = calls.handle.bind(calls)
  mesh!.capabilities.announced = () => {}
  calls.handle = async (asker, call, request, round) => {
    if (request.method === 'clock') return asker.answer(call, { now: bed.clock.now(), group: mesh?.voters })
    if (request.method === 'freeze-state' && version === '0.2.0')
      throw new CarillonError('INVALID', 'unknown method "freeze-state"', { field: 'method' })
    return answer(asker, call, request, round)
  }
}

const refusalsOf = (node: number) => bed.nodes[node]?.engine.mesh?.status().refusals
const recentRunsOn = (node: number) =>
  bed.entered.filter(run => run.node === node && run.at > bed.now - 20_000)

test('a member of version 0.3.0 is accepted, and has no capabilities', async () => {
  const { engine, api } = await meshWith('current', '0.3.0')
  expect(refusalsOf(0)).toEqual([])
  expect(['n1', 'n2'].map(node => engine.mesh?.capabilities.lacks(node, 'strict-commit'))).toEqual([
    false,
    true,
  ])
  await expect(bed.done((api as unknown as LocalNode).openBackup())).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringContaining('node n2 does not support consistent backups'),
  })
  await expect(bed.done(api.pauseQueue('work'))).rejects.toThrow('Upgrade all nodes first')
  expect(await bed.done(api.resumeQueue('work'))).toMatchObject({ resumed: false, unconfirmed: [] })
})

test('a queued task cannot be paused while an older member could run it', async () => {
  const { api } = await meshWith('0.3.0')
  await bed.done(
    api.schedule([
      { id: 'due', name: 'idle' },
      { id: 'later', name: 'idle', after: '1h' },
    ]),
  )
  await bed.advance(1000)
  // The older member runs the current code, so it must also see an older peer.
  vi.spyOn(bed.nodes[1].engine.mesh!.capabilities, 'lacks').mockReturnValue(true)
  await expect(bed.done(api.pause('due'))).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringContaining('Upgrade all nodes first'),
  })
  await bed.done(api.pause('later'))
})

test.each(['before', 'after'])(
  'options that 0.3.0 would ignore are rejected %s its version is known, without affecting other tasks',
  async moment => {
    const { api, engine } = await meshWith('0.3.0')
    await bed.done(api.calendars.set('office', { hours: ['mon'] }))
    if (moment === 'before') {
      const supports = vi.spyOn(engine.mesh!.capabilities, 'supports')
      const lacks = vi.spyOn(engine.mesh!.capabilities, 'lacks').mockReturnValue(true)
      supports.mockReturnValue(undefined)
      bed.clock.setTimer(200, () => {
        supports.mockRestore()
        lacks.mockRestore()
      })
    }
    const kinds = [
      { when: { any: ['a'] } },
      { when: { all: ['a'], per: 'day' } },
      { only: 'office' },
      {},
    ] as const
    const calls = Array.from({ length: 40 }, (_, i) =>
      api.schedule({ id: `new-${i}`, name: 'work', ...kinds[i % 4] }).then(() => 'accepted', String),
    )
    expect(await bed.done(Promise.all(calls))).toEqual(
      calls.map((_, i) => (i % 4 === 3 ? 'accepted' : expect.stringContaining('Upgrade all nodes first'))),
    )
  },
)

test.each([1, 2])(
  'a node beside %i members of version 0.2.0 starts no runs until they are upgraded',
  async count => {
    const first = await meshWith(...Array.from({ length: count }, () => '0.2.0' as const))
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

test('a majority continues without a member of version 0.2.0, and both sides report the upgrade step', async () => {
  const { engine } = await meshWith('current', '0.2.0')
  expect(refusalsOf(0)).toEqual([{ code: 'OTHER_VERSION', line: UPGRADE_STEP }])
  expect(refusalsOf(2)).toEqual([{ code: 'NOT_ADMITTED', line: UPGRADE_STEP }])
  expect(engine.mesh?.others.live).toEqual(['n1'])
  expect(engine.mesh?.missing).toBeUndefined()
  expect(recentRunsOn(0)).not.toEqual([])
})

test('a task for every host is rejected while an older member would be left out', async () => {
  const { api } = await meshWith('0.3.0')
  const calls = Array.from({ length: 12 }, (_, i) =>
    api.schedule({ id: `all-${i}`, name: 'work', on: 'all' }),
  )
  expect(await bed.done(Promise.allSettled(calls))).toMatchObject(
    calls.map(() => ({ reason: { code: 'CONFLICT', field: 'on' } })),
  )
})
