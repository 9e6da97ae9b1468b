/** The commands about a mesh, with a fake node. */

import { expect, test } from 'vitest'
import type { DrainView, MeshView, RingView } from '../../src/model/task/views.ts'
import { carillon, FakeNode, NOW } from './fake-node.ts'

const store = { boot: 1, suspect: false, zone: '', weight: 1, skewMs: 0 }
const mesh: MeshView = {
  id: 'f'.repeat(32),
  admitted: true,
  view: '0'.repeat(16),
  quorum: 2,
  ranges: { owned: 130, unsure: 2, kept: 256, of: 256, belowReplicas: 0, belowQuorum: 0, copying: 0 },
  stores: [
    { ...store, store: 'a'.repeat(32), node: 'n1-abcdefgh', state: 'live', addresses: ['10.0.0.1:7400'] },
    { ...store, store: 'b'.repeat(32), node: 'n2-ijklmnop', state: 'away', addresses: [], suspect: true },
  ],
  draining: null,
  refusals: [{ code: 'SECRET_DIFFERS', line: '10.0.0.9 knows another secret' }],
}

test('peers lists nodes, owned ranges and rejected nodes', async () => {
  const node = new FakeNode()
  node.mesh = mesh
  const { out, code } = await carillon(['peers'], { node })
  expect(code).toBe(0)
  expect(out).toMatch(/^abcdefgh +live +10\.0\.0\.1:7400/m)
  expect(out).toMatch(/^ijklmnop +away\?/m)
  expect(out).toContain('owns 130 of 256 hash ranges (2 unconfirmed) and stores replicas of 256')
  expect(out).toContain('SECRET_DIFFERS: 10.0.0.9 knows another secret')
  expect(JSON.parse((await carillon(['peers', '--json'], { node })).out)).toEqual(mesh)
})

test('peers fails with an explanation on a standalone node', async () => {
  const { err, code } = await carillon(['peers'])
  expect([err, code]).toEqual([
    'carillon: This is a standalone node, so it has no peers. Start it with --listen or --join to form a mesh.\n',
    1,
  ])
})

test('token prints the token alone, or as JSON', async () => {
  expect((await carillon(['token'])).out).toBe('crl1.10m\n')
  expect((await carillon(['token', '--ttl', '1h', '--json'])).out).toBe('{"token":"crl1.1h"}\n')
})

function nodeOf(more: Partial<MeshView> = {}): FakeNode {
  const node = new FakeNode()
  node.mesh = { ...mesh, ...more }
  return node
}

test('status shows members, ranges, replicas and the write quorum', async () => {
  const three: MeshView['stores'] = [
    ...mesh.stores,
    { ...mesh.stores[0], state: 'gone', store: 'c'.repeat(32) } as never,
  ]
  const ranges = { ...mesh.ranges, belowReplicas: 12, copying: 5 }
  const { out } = await carillon(['status'], { node: nodeOf({ stores: three, ranges }) })
  expect(out).toMatch(/^mesh +members: 1 live, 1 away, 1 gone \(membership view 0{16}\)$/m)
  expect(out).toMatch(/^ranges +owns 130 of 256 \(2 unconfirmed\), stores replicas of 256$/m)
  expect(out).toMatch(/^replicas +12 of 256 ranges under-replicated, 5 syncing on this node$/m)
  expect(out).toMatch(/^writes +acknowledged once stored on 2 replicas$/m)
  expect(out).toContain('If it will not return, run: carillon forget cccccccc')
  expect(out).not.toContain('two members')
})

test('status warns about unwritable ranges and two-member meshes', async () => {
  const ranges = { ...mesh.ranges, belowQuorum: 256 }
  const { out } = await carillon(['status'], { node: nodeOf({ ranges }) })
  expect(out).toMatch(/^writes +acknowledged once stored on 1 replica$/m)
  expect(out).toContain('two members. While one is down, new writes have a single replica and can be lost')
  expect(out).toContain('256 hash ranges cannot accept writes')
  const none = await carillon(['status'], { node: nodeOf({ quorum: null, admitted: false, stores: [] }) })
  expect(none.out).toMatch(/^mesh +not joined yet/m)
})

const drain = (step: DrainView['step'], more: Partial<DrainView> = {}): DrainView => ({
  step,
  acting: 0,
  running: 0,
  holding: 0,
  ...more,
})

test('drain prints each step once until the node has left', async () => {
  const node = new FakeNode()
  node.drains = [
    drain('ranges', { acting: 80, running: 1 }),
    drain('runs', { running: 1 }),
    drain('runs', { running: 1 }),
    drain('copies', { holding: 256 }),
    drain('copies', { holding: 200 }),
    drain('left'),
  ]
  const { out, code } = await carillon(['drain'], { node })
  expect(code).toBe(0)
  expect(out.split('\n')).toEqual([
    'transferring ownership: 80 ranges left',
    'waiting for 1 run to finish',
    'waiting for other nodes to replicate 256 hash ranges',
    'left the mesh: all data is replicated on the other nodes',
    '',
  ])
})

test('drain fails on timeout or if the node stops responding', async () => {
  const node = new FakeNode()
  node.drains = Array.from({ length: 9 }, () => drain('copies', { holding: 3 }))
  let now = NOW
  const sleep = async (ms: number): Promise<void> => {
    now += ms
  }
  const late = await carillon(['drain', '--timeout', '1s'], { node, sleep, now: () => now })
  expect(late.code).toBe(1)
  expect(late.err).toContain(
    'did not drain within 1s (waiting for other nodes to replicate 3 hash ranges). Draining continues',
  )
  node.drains = [drain('copies', { holding: 3 })]
  const dead = await carillon(['drain', '--json'], { node })
  expect(dead.code).not.toBe(0)
  expect(JSON.parse(dead.out)).toEqual(drain('copies', { holding: 3 }))
  expect(JSON.parse(dead.err).error.code).toBe('UNREACHABLE')
})

test('recover requires --i-accept-duplicates, and prints the lost nodes', async () => {
  const refused = await carillon(['recover'])
  expect([refused.code, refused.err]).toEqual([2, expect.stringContaining('--i-accept-duplicates')])
  const { code, out } = await carillon(['recover', '--i-accept-duplicates', '--json'])
  expect([code, out]).toEqual([0, '{"missed":["12D3-lost"]}\n'])
})

test('forget prints the removed member or the reason for rejection', async () => {
  const { out } = await carillon(['forget', 'abcdefgh'])
  expect(out).toBe(`removed member ${'b'.repeat(32)} (node abcdefgh) from the mesh\n`)
  const { err, code } = await carillon(['forget', 'live'])
  expect([err, code]).toEqual(['carillon: live is live\n', 1])
})

const RING: RingView = {
  view: '0'.repeat(16),
  ranges: 256,
  replicas: 3,
  nodes: [
    {
      node: 'n1-abcdefgh',
      stores: [{ store: 'a'.repeat(32), state: 'live' }],
      weight: 1,
      owned: 96,
      kept: 256,
      share: 0.375,
    },
    {
      node: 'n2-ijklmnop',
      stores: [{ store: 'b'.repeat(32), state: 'live' }],
      weight: 1,
      owned: 160,
      kept: 256,
      share: 0.625,
    },
  ],
  owners: [],
  unowned: 0,
  range: {
    id: 'nightly',
    range: 17,
    list: [
      { store: 'a'.repeat(32), node: 'n1-abcdefgh', state: 'live', acts: false, ready: false },
      { store: 'b'.repeat(32), node: 'n2-ijklmnop', state: 'live', acts: true, ready: true },
    ],
  },
}

test("ring shows each node's owned and replicated ranges and the balance", async () => {
  const node = new FakeNode()
  node.ringView = RING
  const { out } = await carillon(['ring'], { node })
  expect(out).toMatch(/^abcdefgh +aaaaaaaa live +1 +96 +37\.5 % +256$/m)
  expect(out).toContain('256 hash ranges, with up to 3 replicas each. The busiest node owns 1.25 times')
  expect(JSON.parse((await carillon(['ring', '--json'], { node })).out)).toEqual({ ...RING, range: null })
})

test('ring with an id shows its range, replicas and owner', async () => {
  const node = new FakeNode()
  node.ringView = RING
  const { out } = await carillon(['ring', 'nightly'], { node })
  expect(out.split('\n').map(line => line.split(/ {2,}/))).toEqual([
    ['nightly is in range 17 of 256'],
    [''],
    ['node', 'state', 'replica'],
    ['abcdefgh', 'live', 'syncing'],
    ['ijklmnop', 'live', 'ready', 'owner'],
    [''],
  ])
})

test('status shows clock skew and warns if it is large', async () => {
  const node = new FakeNode()
  const [first, second] = mesh.stores as [MeshView['stores'][number], MeshView['stores'][number]]
  const live = { ...second, state: 'live', suspect: false } as const
  node.mesh = { ...mesh, stores: [first, { ...live, skewMs: -12_000 }] }
  const { out } = await carillon(['status'], { node })
  expect(out).toMatch(/clocks +skew of at most 12s/)
  expect(out).toContain("The clock of node ijklmnop is 12s behind this node's")
  node.mesh = { ...mesh, stores: [first, { ...live, skewMs: 3 }] }
  const well = await carillon(['status'], { node })
  expect(well.out).toMatch(/clocks +skew of at most 3ms/)
  expect(well.out).not.toContain('The clock of node')
})
