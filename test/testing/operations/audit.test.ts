import { expect, onTestFinished, test, vi } from 'vitest'
import { AuditStore } from '../../../src/engine/store/audit-store.ts'
import type { NodeCalls } from '../../../src/http/route.ts'
import type { Node } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const record = (node: unknown, ...ids: string[]) =>
  (node as NodeCalls).recordChanges(ids.map(id => ({ by: 'ann', call: 'pause', id, task: id })))
const idsOn = async (node: Pick<Node, 'audit'> | undefined) =>
  (await node?.audit())?.entries.map(({ id }) => id)

test('an entry survives a power failure and expires with the history', async () => {
  const mesh = await meshOf()
  await record(mesh.node, 'a')
  mesh.crash(0, { powerCut: true })
  await mesh.restart(0)
  await mesh.advance('29d')
  await record(mesh.node, 'b')
  expect(await idsOn(mesh.node)).toEqual(['b', 'a'])
  expect((await mesh.node.audit({ since: '1d' })).entries).toMatchObject([{ id: 'b' }])
  expect((await mesh.node.audit({ until: '1d' })).entries).toMatchObject([{ id: 'a' }])
  await mesh.advance('2d')
  expect(await mesh.node.audit()).toMatchObject({ entries: [{ id: 'b' }], truncatedAt: null })
})

test('pages list every entry once, even after the recording node is lost', async () => {
  const mesh = await meshOf({ nodes: 3 })
  const ids = Array.from({ length: 1200 }, (_, i) => `t${i}`)
  await record(mesh.nodes[1], ...ids)
  mesh.crash(1, { powerCut: true })
  const first = await mesh.node.audit({ limit: 600 })
  const second = await mesh.node.audit({ limit: 600, after: first.after as string })
  expect([...first.entries, ...second.entries].map(({ id }) => id)).toEqual(ids.toReversed())
  expect(second).toMatchObject({ after: null, unreachable: [expect.any(String)] })
})

test('both sides of a partition exchange their entries afterwards', async () => {
  const mesh = await meshOf({ nodes: 3 })
  mesh.partition([0], [1, 2])
  await record(mesh.nodes[0], 'a')
  await record(mesh.nodes[1], 'b')
  await mesh.advance('30s')
  expect(await idsOn(mesh.node)).toEqual(['a'])
  mesh.heal()
  await mesh.advance('90s')
  mesh.partition([0], [1], [2])
  for (const node of mesh.nodes) expect(await idsOn(node)).toEqual(['b', 'a'])
})

test('a node with an empty disk receives the log from a restarted node', async () => {
  const mesh = await meshOf({ nodes: 3 })
  await record(mesh.node, 'a')
  for (const i of [0, 1, 2]) {
    mesh.crash(i)
    await mesh.restart(i, { wipe: i === 2 })
    await mesh.advance('10s')
  }
  mesh.partition([2])
  expect(await idsOn(mesh.nodes[2])).toEqual(['a'])
})

test('a draining node hands over the entries that only it stores', async () => {
  const mesh = await meshOf({ nodes: 2 })
  // This entry imitates one from a third node that was lost while it sent its copies.
  const copy = vi.spyOn(AuditStore.prototype, 'add')
  onTestFinished(() => copy.mockRestore())
  await record(mesh.node, 'a')
  const store = copy.mock.contexts[0] as AuditStore
  await mesh.until(store.add([store.stamp({ by: 'ann', call: 'pause', id: 'b' })]))
  await mesh.node.drain()
  await mesh.advance('30s')
  expect(await mesh.nodes[1]?.audit()).toMatchObject({
    entries: [{ call: 'drain' }, { id: 'b' }, { id: 'a' }],
    unreachable: [],
  })
  expect((await mesh.nodes[1]?.ring())?.nodes).toHaveLength(1)
})

test("the application's changes are recorded in order, but not its regular traffic", async () => {
  const fail = (): never => {
    throw new Error('failed')
  }
  const mesh = await meshOf({ handlers: { work: () => 1, fail } })
  const { node } = mesh
  for (const payload of [1, 1, 2]) await node.schedule({ id: 'a', name: 'work', every: '1d', payload })
  await node.schedule([
    { id: 'b', name: 'fail', retry: false },
    { id: 'c', name: 'work', every: '1d' },
  ])
  for (const payload of [1, 2]) await node.schedule({ name: 'work', key: 'k', debounce: '1h', payload })
  await node.pause('a')
  await node.resume('a')
  await node.trigger('a')
  await mesh.advance('5s')
  await node.retry('b', { dryRun: true })
  await node.retry('b', { payload: 'private' })
  await expect(node.pause('unknown')).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect(await node.resume('a')).toBe(false)
  await node.cancel('a')
  await node.calendars.set('closed', { dates: ['2031-01-01'] })
  const { entries } = await node.audit({ by: 'app:' })
  expect(entries.toReversed().map(({ call, task, detail }) => [call, task, detail].join(' ').trim())).toEqual(
    [
      'schedule a created',
      'schedule a replaced',
      'schedule c created',
      'pause a',
      'resume a',
      'trigger a',
      'retry b with a new payload',
      'cancel a',
      'setCalendar',
    ],
  )
})

test('many cancellations cause few writes and one count, and hide no other action', async () => {
  const mesh = await meshOf()
  const { node } = mesh
  const tasks = await node.schedule(Array.from({ length: 1300 }, () => ({ name: 'work', after: '1d' })))
  const add = vi.spyOn(AuditStore.prototype, 'add')
  onTestFinished(() => add.mockRestore())
  await Promise.all(tasks.slice(1).map(({ id }) => node.cancel(id)))
  await node.pause(tasks[0]?.id as string)
  await mesh.advance('61s')
  // The first entry, two pages of entries, and the count.
  expect(add.mock.calls.map(([entries]) => entries.length)).toEqual([1, 500, 500, 1])
  await node.cancel(tasks[0]?.id as string)
  expect((await node.audit({ limit: 3 })).entries).toMatchObject([
    { call: 'cancel', id: tasks[0]?.id },
    { call: 'cancel', id: null, detail: '299 more, not listed' },
    { call: 'pause' },
  ])
})

test('a call does not wait for its entry, and a buffered entry keeps its time', async () => {
  const mesh = await meshOf()
  const { node } = mesh
  const add = vi.spyOn(AuditStore.prototype, 'add').mockReturnValueOnce(new Promise(() => undefined))
  onTestFinished(() => add.mockRestore())
  await node.schedule({ id: 'a', name: 'work', every: '1d' })
  await node.pause('a')
  await mesh.advance('500ms')
  expect(add).toHaveBeenCalledTimes(1)
  await record(node, 'b')
  await mesh.advance('5s')
  expect(await idsOn(node)).toEqual(['b', 'a'])
})

test.each([{ limit: 0 }, { call: 'paused' }, { after: 'x' }, { by: 1 }, { user: 'ann' }, 'nightly'])(
  'audit(%j) is rejected',
  async filter => {
    const { node } = await meshOf()
    await expect(node.audit(filter as never)).rejects.toMatchObject({ code: 'INVALID' })
  },
)
