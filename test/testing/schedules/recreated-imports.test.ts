/** An import continues a recurring task that startup code has created again. */

import { expect, test } from 'vitest'
import { toExportedTask } from '../../../src/model/task/options/export.ts'
import { meshOf } from '../meshes.ts'

test.each([
  [1, 'at-least-once'],
  [3, 'at-least-once'],
  [3, 'exactly-once'],
] as const)('the skips and the run count survive crashes on %i nodes, %s', async (nodes, guarantee) => {
  const handlers = { report: () => undefined }
  const task = { id: 'report', name: 'report', cron: '*/5 * * * *', max: 4, guarantee }
  const source = await meshOf({ handlers, startAt: '2030-01-07T09:01Z' })
  await source.node.schedule(task)
  await source.advance('10m')
  await source.node.skip('report', '2030-01-07T09:20')
  const exported = (await Array.fromAsync(source.node.tasks({ whole: true }))).map(toExportedTask)

  const mesh = await meshOf({ nodes, handlers, startAt: '2030-01-07T09:12Z' })
  await mesh.node.schedule(task)
  await mesh.until(mesh.node.scheduleEach(exported))
  for (let index = 0; index < nodes; index++) {
    mesh.crash(index)
    await mesh.restart(index)
    await mesh.advance('20s')
  }
  await mesh.advance('25m')
  expect(mesh.ran('report').map(({ at }) => new Date(at).toISOString().slice(11, 16))).toEqual([
    '09:15',
    '09:25',
  ])
})
