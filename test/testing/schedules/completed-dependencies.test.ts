/** Dependencies with generated IDs that end before the dependent task is scheduled. */

import { expect, test } from 'vitest'
import type { LocalNode } from '../../../src/api/local-node.ts'
import type { Run } from '../../../src/index.ts'
import { toExportedTask } from '../../../src/model/task/options/export.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

async function start(nodes = 1): Promise<TestMesh> {
  const download = ({ payload }: Run): Promise<void> => mesh.sleep(Number(payload ?? 0))
  const mesh: TestMesh = await meshOf({ nodes, handlers: { download, report() {} } })
  return mesh
}

const reportsOf = (mesh: TestMesh): string[] =>
  mesh
    .ran('report')
    .map(({ task }) => task)
    .sort()

test.each([1, 3])('a completed dependency counts once on %i nodes, also after restarts', async nodes => {
  const mesh = await start(nodes)
  const { node } = mesh
  const [{ id: done }, { id: strict }, { id: slow }, { id: named }] = await node.schedule([
    { name: 'download' },
    { name: 'download', guarantee: 'exactly-once' },
    { name: 'download', payload: 15_000 },
    { id: 'named', name: 'download' },
  ])
  const { id: requested } = await node.schedule({ name: 'download' }, { requestId: 'request' })
  await mesh.advance('10s')
  const name = 'report'
  await node.schedule([
    { name, id: 'all', when: { all: [done, strict, slow, requested] }, max: 1 },
    { name, id: 'any', when: { any: [done, 'absent'] }, startWithin: '5s' },
    { name, id: 'per', when: { all: [done, strict], per: 'day' } },
    { name, id: 'strict', when: { all: [done] }, guarantee: 'exactly-once' },
    { name, id: 'waits', when: { all: [done, named] } },
  ])
  await mesh.advance('3s')
  expect(reportsOf(mesh)).toEqual(['any', 'per', 'strict'])
  await mesh.node.schedule({ name, id: 'any', when: { any: [done, 'other'] } })
  await mesh.advance('5s')
  mesh.crash(0)
  await mesh.advance('15s')
  await mesh.restart(0)
  await mesh.advance('15s')
  expect(reportsOf(mesh)).toEqual(['all', 'any', 'per', 'strict'])

  await mesh.node.cancel('strict')
  await mesh.node.schedule({ name, id: 'strict', when: { all: [done] } })
  await mesh.advance('3s')
  expect(mesh.ran({ task: 'strict' })).toHaveLength(2)
})

test.each(['at-least-once', 'exactly-once'] as const)(
  'an %s completion beside the subscription counts once',
  async guarantee => {
    const mesh = await start(3)
    await mesh.advance('3s')
    const ids: string[] = []
    for (let ms = 0; ms < 10; ms++) {
      const { id } = await mesh.node.schedule({ name: 'download', payload: ms % 2, guarantee })
      if (ms % 3 > 0) await mesh.advance(ms % 3)
      ids.push((await mesh.node.schedule({ id: `report-${ms}`, name: 'report', when: { all: [id] } })).id)
    }
    await mesh.advance('10s')
    expect(reportsOf(mesh)).toEqual(ids)
  },
)

test('a completion counts while a node is down', async () => {
  const mesh = await start(3)
  const tasks = await Promise.all([0, 1, 2, 3, 4, 5].map(() => mesh.node.schedule({ name: 'download' })))
  await mesh.advance('1s')
  mesh.crash(2)
  await mesh.advance('15s')
  await mesh.until(
    mesh.node.schedule({ id: 'report', name: 'report', when: { all: tasks.map(({ id }) => id) } }),
  )
  await mesh.advance('3s')
  expect(reportsOf(mesh)).toEqual(['report'])
})

test('a dependency that can no longer complete is rejected, unless the task already has it', async () => {
  const mesh = await start()
  const { node } = mesh
  const [{ id: old }, { id: cancelled }] = await node.schedule([
    { name: 'download' },
    { name: 'download', after: '1h' },
  ])
  await node.cancel(cancelled)
  await expect(node.schedule({ name: 'report', when: { all: [cancelled] } })).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringContaining('cancelled'),
  })
  const known = { id: 'known', name: 'report', when: { any: [old, cancelled] } }
  await node.schedule(known)
  await mesh.advance('400d')
  await expect(node.schedule({ ...known, id: 'new' })).rejects.toThrow('no longer known')
  expect(await node.task('new')).toBeNull()
  expect((await node.schedule(known)).status).toBe('exists')
})

test('an import may restore the dependent task before its dependency', async () => {
  const [source, target] = [await start(), await start()]
  const { id } = await source.node.schedule({ name: 'download', after: '1h' })
  await source.node.schedule({ id: 'report', name: 'report', when: { all: [id] } })
  const lines = (await Array.fromAsync(source.node.tasks({ whole: true }))).map(toExportedTask)
  for (const line of lines.sort((a, b) => b.name.localeCompare(a.name)))
    await (target.node as unknown as LocalNode).scheduleEach([line])
  await target.advance('2h')
  expect(reportsOf(target)).toEqual(['report'])
})
