/** Backups of busy simulated meshes. Links have latency, so deliveries are in flight during the cut, and work continues between pages. */

import { expect, test, vi } from 'vitest'
import { SimulatedSwitch } from '../../../sim/network/switch.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import type { Handlers } from '../../../src/api/types.ts'
import type { RemoteNode } from '../../../src/cli/remote.ts'
import { BackupParticipant } from '../../../src/engine/requests/backup/backup-participant.ts'
import type { Inbox } from '../../../src/model/wire/backup.ts'
import { FollowUpDelivery } from '../../../src/protocols/replication/follow-up-delivery.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../../testing/meshes.ts'
import { fileOf } from '../commands/real-node.ts'
import { carillon } from '../fake-node.ts'

vi.setConfig({ testTimeout: 120_000, restoreMocks: true })

const CHAINS = [...Array(12).keys()]
const LINKS = 24
const ROUNDS = 5
const NEVER = '0 0 29 2 *'

const guaranteeOf = (i: number): 'exactly-once' | 'at-least-once' =>
  i % 2 === 0 ? 'exactly-once' : 'at-least-once'

const handlers: Handlers = {
  job: () => undefined,
  fail: () => Promise.reject(new Error('failed on purpose')),
  link: run => {
    const [chain, n] = run.payload as [number, number]
    const guarantee = chain % 3 === 0 || (chain % 3 === 1 && n % 2 === 0) ? 'exactly-once' : 'at-least-once'
    run.schedule(
      n < LINKS
        ? { name: 'link', payload: [chain, n + 1], after: 30, guarantee }
        : { name: 'tail', payload: chain, after: '1d' },
    )
  },
  parent: async run => {
    const results: unknown[] = []
    for (let round = 0; round < ROUNDS; round++)
      results.push(await run.all([0, 1].map(i => ({ name: 'child', payload: 2 * round + i, after: 50 * i }))))
    return results.flat()
  },
  fan: run => {
    for (let i = 0; i < 100; i++)
      run.schedule({
        name: 'job',
        guarantee: 'exactly-once',
        ...(i % 2 === 0 ? { after: '1h' } : { every: '1h', max: 1 }),
      })
  },
  child: run => run.payload,
}

async function meshWithLatency(nodes: number, seed: number): Promise<TestMesh> {
  const mesh = await meshOf({ nodes, seed, handlers })
  // The last node is far from the first, which coordinates, so it takes its snapshot much later than the others.
  const far = ['node-0', `node-${nodes - 1}`]
  const { link } = SimulatedSwitch.prototype
  vi.spyOn(SimulatedSwitch.prototype, 'link').mockImplementation(function (this: SimulatedSwitch, from, to) {
    return {
      ...link.call(this, from, to),
      latencyMs: far.includes(from.name) && far.includes(to.name) ? 61 : 3,
    }
  })
  // Connections read their link again after any change of the network.
  mesh.partition([0])()
  return mesh
}

const clientOf = (mesh: TestMesh): LocalNode => mesh.node as unknown as LocalNode

function cli(mesh: TestMesh, argv: string[], overrides: Partial<RemoteNode> = {}) {
  const node = clientOf(mesh)
  const empty = { list: async () => [] }
  const own = {
    alerts: empty,
    keys: empty,
    close: undefined,
    scheduleTasks: (tasks: []) => node.scheduleEach(tasks, {}),
    ...overrides,
  }
  const remote = new Proxy(own, { get: (_, name) => Reflect.get(name in own ? own : node, name) })
  const connect = async () => remote as unknown as RemoteNode
  return carillon(argv, { nodes: { connect }, now: () => mesh.now, sleep: ms => mesh.advance(ms) })
}

async function restoredFrom(source: TestMesh, file: string, nodes: number): Promise<TestMesh> {
  const mesh = await meshOf({ nodes, handlers, startAt: source.now + 1000 })
  expect(await cli(mesh, ['restore', file, '--yes'])).toMatchObject({ code: 0, err: '' })
  return mesh
}

async function backUp(mesh: TestMesh, overrides?: Partial<RemoteNode>): Promise<string> {
  const file = fileOf('')
  expect(await cli(mesh, ['backup', file], overrides)).toMatchObject({ code: 0, err: '' })
  return file
}

test.each([
  [1, 3, 1],
  [3, 1, 2],
  [3, 3, 3],
  [4, 1, 4],
])(
  'chains, children and `when` continue exactly once from %i busy nodes on %i nodes',
  async (from, to, seed) => {
    const source = await meshWithLatency(from, seed)
    const at = source.now + 5000
    await source.node.schedule(
      CHAINS.flatMap(i => [
        { name: 'link', payload: [i, 0], at: at + 7 * i },
        { id: `parent-${i}`, name: 'parent', at: at + 11 * i, guarantee: guaranteeOf(i) },
        { id: `load-${i}`, name: 'job', at: at + 70 * i },
        { id: `report-${i}`, name: 'job', when: { all: [`load-${i}`, 'rates'] }, guarantee: guaranteeOf(i) },
      ]),
    )
    await source.advanceTo(at + 23 * seed)
    const file = await backUp(source, {
      readBackup: (id, read) => source.advance(100).then(() => clientOf(source).readBackup(id, read)),
    })

    const target = await meshOf({ nodes: to, handlers, startAt: source.now })
    await target.node.freeze({ for: '1h' })
    expect((await cli(target, ['restore', file, '--yes'])).code).toBe(0)
    const heads = await Array.fromAsync(target.node.tasks({ name: 'link' }))
    expect(heads.map(({ payload }) => (payload as number[])[0]).sort()).toEqual(CHAINS.toSorted())
    const past = await Array.fromAsync(target.node.runs({}))
    await target.node.thaw()

    for (const mesh of [source, target]) {
      await mesh.node.schedule({ id: 'rates', name: 'job', after: '10s' })
      await mesh.advance('20s')
      expect(await Array.fromAsync(mesh.node.tasks({ name: 'tail' }))).toHaveLength(CHAINS.length)
      for (const i of CHAINS) {
        expect(mesh.ran({ task: `parent-${i}` }).at(-1)?.result).toEqual([...Array(2 * ROUNDS).keys()])
        expect(mesh.ran({ task: `report-${i}` })).toHaveLength(1)
      }
    }
    const children = [...past.filter(({ name }) => name === 'child'), ...target.ran('child')]
    expect(children).toHaveLength(CHAINS.length * 2 * ROUNDS)
  },
)

test('a repeated restore does not count a collected completion twice', async () => {
  const source = await meshOf({ handlers })
  await source.node.schedule([
    ...['load', 'rates'].map(id => ({ id, name: 'job', cron: NEVER })),
    { id: 'report', name: 'job', when: { all: ['load', 'rates'] } },
  ])
  await source.node.result(await source.node.trigger('load'))
  const file = await backUp(source)
  const target = await restoredFrom(source, file, 3)
  expect((await target.node.task('report'))?.waitsFor).toEqual(['rates'])
  await target.node.trigger('rates')
  await target.advance('1s')
  await cli(target, ['restore', file, '--yes'])
  expect(target.ran({ task: 'report' })).toHaveLength(1)
  expect((await target.node.task('report'))?.waitsFor).toEqual(['load', 'rates'])
})

test('a parent that is restored into a mesh which has already worked gets the results of its children', async () => {
  const source = await meshOf({ handlers })
  await source.node.schedule({ id: 'parent', name: 'parent' })
  await source.advance(10)
  const file = await backUp(source)
  const target = await meshOf({ nodes: 3, handlers, startAt: source.now + 1000 })
  await target.node.schedule(Array.from({ length: 100 }, (_, i) => ({ id: `earlier-${i}`, name: 'job' })))
  await target.advance('1s')
  await target.node.schedule(Array.from({ length: 100 }, (_, i) => ({ id: `earlier-${i}`, name: 'job' })))
  await target.advance('10s')
  await cli(target, ['restore', file, '--yes'])
  await target.advance('10s')
  expect(target.ran('parent').at(-1)?.result).toHaveLength(2 * ROUNDS)
})

test.each([1, 3])(
  'each last run is restored on %i nodes, also a triggered run or one that the history has expired',
  async nodes => {
    const source = await meshOf({ handlers })
    await source.node.schedule([
      { id: 'yearly', name: 'job', cron: '0 0 2 1 *' },
      { id: 'triggered', name: 'fail', cron: NEVER, retry: false },
    ])
    await source.advance('60 days')
    await source.node.result(await source.node.trigger('triggered'))
    await source.advance('1h')
    expect(await Array.fromAsync(source.node.runs({ name: 'job' }))).toEqual([])
    const target = await restoredFrom(source, await backUp(source), nodes)
    await target.advance('1h')
    const lastRuns = (mesh: TestMesh) => Array.fromAsync(mesh.node.tasks(), ({ lastRun }) => lastRun)
    expect(await lastRuns(source)).not.toContain(undefined)
    expect(await lastRuns(target)).toEqual(await lastRuns(source))
  },
)

async function meshWithTasks(): Promise<TestMesh> {
  const mesh = await meshOf({ nodes: 3, handlers })
  await mesh.node.schedule(CHAINS.map(i => ({ name: 'link', payload: [i, LINKS], after: '1m' })))
  return mesh
}

test('a backup starts again when a node dies before its snapshot is read', async () => {
  const mesh = await meshWithTasks()
  const readBackup = vi.fn(clientOf(mesh).readBackup).mockImplementationOnce((id, read) => {
    mesh.crash(2)
    return clientOf(mesh).readBackup(id, read)
  })
  expect((await cli(mesh, ['backup', fileOf('')], { readBackup })).out).toContain('contains 12 tasks')
})

test('concurrent backups both get a snapshot of every node', async () => {
  const mesh = await meshWithLatency(3, 1)
  const cuts = await Promise.all(mesh.nodes.slice(1).map(node => (node as unknown as LocalNode).openBackup()))
  expect(cuts.map(({ snapshots }) => snapshots.length)).toEqual([3, 3])
})

test('deliveries resume when the coordinator dies during the hold', async () => {
  const mesh = await meshWithTasks()
  await mesh.advance('59s')
  const { step } = BackupParticipant.prototype
  vi.spyOn(BackupParticipant.prototype, 'step').mockImplementation(function (
    this: BackupParticipant,
    id,
    name,
  ) {
    return name === 'hold' ? step.call(this, id, name) : new Promise(() => undefined)
  })
  const opened = clientOf(mesh)
    .openBackup()
    .catch(() => undefined)
  await mesh.advance('2s')
  mesh.crash(0)
  await opened
  const tails = async () => (await Array.fromAsync(mesh.nodes[1]!.tasks({ name: 'tail' }))).length
  expect(await tails()).toBeLessThan(CHAINS.length)
  await mesh.advance('20s')
  expect(await tails()).toBe(CHAINS.length)
})

test('follow-ups that cannot be delivered are included and reported', async () => {
  const mesh = await meshWithTasks()
  vi.spyOn(FollowUpDelivery.prototype, 'receive').mockImplementation(() => undefined)
  await mesh.advance('61s')
  const { out, err } = await cli(mesh, ['backup', fileOf('')])
  expect(out).toContain('contains 12 tasks')
  expect(err).toContain('still being sent to another node when the backup was made (tail)')
})

test('undelivered follow-ups with a key are restored as calls', async () => {
  const check = (run: Run<number>): void => {
    run.schedule({ name: 'alert', key: `${run.payload}`, payload: run.payload, after: '1h' })
    run.schedule({ name: 'alert', key: 'known', payload: 'duplicate' })
  }
  const source = await meshOf({ nodes: 3, handlers: { check } })
  await source.node.schedule({ name: 'alert', key: 'known', payload: 'first', after: '1h' })
  await source.node.schedule(CHAINS.map(payload => ({ name: 'check', payload, after: '1s' })))
  const receive = vi.spyOn(FollowUpDelivery.prototype, 'receive').mockImplementation(() => undefined)
  await source.advance('2s')
  const file = fileOf('')
  expect((await cli(source, ['backup', file])).err).toContain('when the backup was made (alert)')
  receive.mockRestore()
  const target = await meshOf({ handlers: { alert() {} }, startAt: source.now })
  expect(await cli(target, ['restore', file, '--yes'])).toMatchObject({ code: 0 })
  await target.advance('2h')
  expect(
    target
      .ran('alert')
      .map(({ payload }) => payload)
      .sort(),
  ).toEqual([...CHAINS, 'first'].sort())
})

test('strict follow-ups that wait for a commit in the range of their run are included', async () => {
  const source = await meshOf({ nodes: 3, handlers, partitions: 'available' })
  await source.node.schedule({ name: 'fan', after: '1m' })
  source.crash(1)
  source.crash(2)
  await source.advance('90s')
  const file = fileOf('')
  expect((await cli(source, ['backup', file])).out).toContain('contains 100 tasks')
  const target = await meshOf({ handlers, startAt: source.now })
  expect((await cli(target, ['restore', file])).code).toBe(0)
  await target.advance('2h')
  expect(target.ran('job')).toHaveLength(100)
})

test('a damaged inbox is rejected or ignored, and never stops the engine', async () => {
  const mesh = await meshOf({ handlers })
  await mesh.node.schedule({ id: 'report', name: 'job', when: { all: ['load'] } })
  const content = { parent: { task: 'report', life: 1, instant: 1, child: 'all/1' }, ok: true, body: '1' }
  const valid = {
    notices: ['child', 'sweep'].map(kind => ({ kind, at: 1, content })),
    when: { createdAt: mesh.now, lastAt: null, completions: [{ from: 'other', at: 1 }] },
  }
  const junk = [null, undefined, -1, 0.5, 1e300, '', 'ü', '{', [], {}, `"${'x'.repeat(2_000_000)}"`]
  const random = new SeededRandom('inbox')
  const outcomes = new Set<string>()
  for (let i = 0; i < 400; i++) {
    const damage = (key: string, value: unknown) =>
      key !== '' && random.float() < 0.04 ? junk[Math.floor(random.float() * junk.length)] : value
    const inbox: Inbox = JSON.parse(JSON.stringify(valid, damage))
    outcomes.add(
      await clientOf(mesh)
        .restoreInbox('report', inbox)
        .then(
          () => 'accepted',
          error => error.code,
        ),
    )
  }
  expect(outcomes).toEqual(new Set(['accepted', 'INVALID']))
  expect((await mesh.node.task('report'))?.waitsFor).toEqual(['load'])
})
