/** Tests the guarantees of strict tasks during crashes and partitions. */

import { afterEach, expect, test } from 'vitest'
import type { Run } from '../../../../src/api/handlers/run.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  await bed.stop()
})

const STRICT = ['exactly-once', 'at-most-once'] as const

test.each(STRICT)('fencing tokens of an %s task increase strictly across a failover', async guarantee => {
  bed = new MeshFixture(3, { routed: true })
  const fences: string[] = []
  bed.handle('work', (run: Run) => void fences.push(run.fence as string))
  await bed.found()
  await bed.call(node => node.schedule({ name: 'work', id: 't', every: '10s', guarantee }))
  await bed.advance(25_000)
  bed.ownerOf('t').crash()
  await bed.advance(40_000)
  expect(fences.length).toBeGreaterThanOrEqual(5)
  expect(new Set(fences).size).toBe(fences.length)
  expect(fences.toSorted()).toEqual(fences)
})

test('after a node crash, an exactly-once run is retried and an at-most-once run is unknown', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('slow', (_, node: FixtureNode) => node.sleep(4000))
  await bed.found()
  for (const guarantee of STRICT) {
    await bed.call(node => node.schedule({ name: 'slow', id: `t-${guarantee}`, guarantee }))
    await bed.advance(1000)
    const [entered] = bed.entered.filter(({ task }) => task === `t-${guarantee}`)
    const node = bed.nodes.find(({ number }) => number === entered?.node) as FixtureNode
    node.crash()
    await bed.advance(8000)
    await bed.restart(node)
    await bed.settled()
  }
  await bed.advance(10_000)
  const stateOf = async (id: string) => (await bed.call(node => node.runs(id)))[0]?.state
  expect(await stateOf('t-exactly-once')).toBe('completed')
  expect(await stateOf('t-at-most-once')).toBe('unknown')
  expect(bed.entered.filter(({ task }) => task === 't-at-most-once')).toHaveLength(1)
})

test('an isolated node starts no strict run, and its active attempt is superseded', async () => {
  bed = new MeshFixture(3, { routed: true })
  const owned: string[] = []
  bed.handle('slow', async (run: Run, node: FixtureNode) => {
    await node.sleep(60_000)
    const asked = run.assertOwned().then(
      () => 'ours',
      (error: { code: string }) => error.code,
    )
    owned.push(`${run.attempt} ${await asked}`)
    return run.attempt
  })
  bed.handle('work')
  await bed.found()
  await bed.call(node => node.schedule({ name: 'slow', id: 'long', guarantee: 'exactly-once' }))
  await bed.call(node =>
    node.schedule({ name: 'work', id: 'long-2', after: 30_000, guarantee: 'exactly-once' }),
  )
  await bed.advance(1000)
  const first = bed.nodes.find(({ number }) => number === bed.entered[0]?.node) as FixtureNode
  bed.isolate(first)
  await bed.advance(50_000)
  expect(bed.entered.filter(({ task }) => task === 'long-2')).toHaveLength(1)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(60_000)
  const runs = await bed.call(node => node.runs('long'))
  expect(runs).toMatchObject([{ state: 'completed', result: 2, attempt: 2 }])
  expect(owned).toEqual(['1 NOT_OWNER', '2 ours'])
})

test.each([
  { guarantee: 'exactly-once', away: 'was cut off' },
  { guarantee: 'exactly-once', away: 'slept' },
  { guarantee: 'at-least-once', away: 'was cut off' },
  { guarantee: 'at-least-once', away: 'slept' },
] as const)(
  'after a node $away, only the newest attempt of an $guarantee run passes assertOwned',
  async each => {
    bed = new MeshFixture(3, { routed: true })
    const told: string[] = []
    let isOver = false
    bed.handle('transfer', async (run: Run, node: FixtureNode) => {
      while (!isOver) {
        const code = await run.assertOwned().then(
          () => 'counts',
          error => error.code,
        )
        told.push(`${run.attempt} ${code}`)
        if (code === 'NOT_OWNER') return
        await node.sleep(200)
      }
    })
    await bed.found()
    const owner = bed.ownerOf('t')
    await bed.done(owner.api.schedule({ name: 'transfer', id: 't', guarantee: each.guarantee }))
    await bed.advance(1000)
    const first = bed.nodes.find(({ number }) => number === bed.entered[0]?.node) as FixtureNode
    if (each.away === 'slept') first.pause(true)
    else bed.isolate(first)
    for (let i = 0; i < 600 && bed.entered.length < 2; i++) await bed.advance(100)
    expect(bed.entered.map(({ attempt }) => attempt)).toEqual([1, 2])
    told.length = 0
    first.pause(false)
    bed.switch.heal()
    await bed.advance(30_000)
    isOver = true
    await bed.advance(1000)
    expect(new Set(told)).toEqual(new Set(['2 counts', '1 NOT_OWNER']))
  },
)

test('assertOwned rejects with UNCONFIRMED on an isolated node', async () => {
  bed = new MeshFixture(3, { routed: true })
  const told: string[] = []
  bed.handle('transfer', async (run: Run, node: FixtureNode) => {
    if (run.attempt > 1) return
    // Wait until the start is replicated.
    await node.sleep(200)
    bed.isolate(node)
    await run.assertOwned().catch(error => told.push(error.code))
  })
  await bed.found()
  for (const guarantee of ['exactly-once', 'at-least-once'] as const) {
    await bed.call(node => node.schedule({ name: 'transfer', guarantee, after: 2000 }))
    await bed.advance(20_000)
    bed.switch.heal()
    await bed.settled()
  }
  expect(told).toEqual(['UNCONFIRMED', 'UNCONFIRMED'])
})

test('an acknowledged cancel prevents the run on both sides of a partition', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work')
  await bed.found()
  await bed.call(node => node.schedule({ name: 'work', id: 't', after: 30_000, guarantee: 'exactly-once' }))
  const owner = bed.ownerOf('t')
  bed.isolate(owner)
  await bed.advance(15_000)
  const other = bed.nodes.find(node => node !== owner) as FixtureNode
  expect(await bed.done(other.api.cancel('t'), 20_000)).toBe(true)
  await bed.advance(40_000)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(20_000)
  expect(bed.entered).toEqual([])
})

test('strict tasks resume within seconds of recover(), including on non-voters', async () => {
  bed = new MeshFixture(4, { routed: true })
  bed.handle('work')
  await bed.found()
  const ids = Array.from({ length: 40 }, (_, i) => `t${i}`)
  const tasks = ids.map(id => ({ name: 'work', id, after: 20_000, guarantee: 'exactly-once' }) as const)
  await bed.call(node => node.schedule(tasks))
  const voters = (await bed.call(node => node.status())).mesh?.strict?.voters ?? []
  const [left, ...lost] = bed.nodes.filter(({ host }) => voters.includes(host.name)) as [
    FixtureNode,
    ...FixtureNode[],
  ]
  expect(lost).toHaveLength(2)
  // Wait until each task has three replicas.
  await bed.advance(2000)
  for (const node of lost) node.crash()
  await bed.advance(80_000)
  expect(bed.entered).toEqual([])
  await bed.done(left.api.recover({ acceptDuplicates: true }))
  await bed.advance(8000)
  expect(bed.entered.map(({ task }) => task).sort()).toEqual(ids.sort())
})

test('an available minority runs only at-least-once tasks, and strict calls name the missing nodes', async () => {
  bed = new MeshFixture(3, { routed: true, partitions: 'available' })
  bed.handle('work')
  await bed.found()
  await bed.call(node =>
    node.schedule({ name: 'work', id: 'strict', after: 20_000, guarantee: 'exactly-once' }),
  )
  await bed.call(node => node.schedule({ name: 'work', id: 'plain', after: 20_000 }))
  const [last, ...others] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  for (const node of others) node.crash()
  await bed.advance(60_000)
  expect(bed.entered.map(({ task }) => task)).toEqual(['plain'])
  const refused = bed.done(last.api.schedule({ name: 'work', id: 'new', guarantee: 'at-most-once' }), 30_000)
  await expect(refused).rejects.toMatchObject({
    code: 'NOT_OWNER',
    message: expect.stringContaining(others[0].host.name),
  })
  for (const node of others) await bed.restart(node)
  await bed.settled()
  await bed.advance(30_000)
  expect(bed.entered.map(({ task }) => task)).toEqual(['plain', 'strict'])
})

test('a strict follow-up is created when its parent completes, and runs once', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('first', run => {
    for (let i = 0; i < 4; i++) run.schedule({ name: 'second', guarantee: 'at-most-once' })
  })
  bed.handle('second')
  await bed.found()
  await bed.call(node => node.schedule({ name: 'first', id: 'parent', after: 10 }))
  await bed.advance(10_000)
  expect(bed.entered).toHaveLength(5)
})
