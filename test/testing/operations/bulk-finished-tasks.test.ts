import { expect, test } from 'vitest'
import { meshOf } from '../meshes.ts'

test('a bulk pause skips a task with a key that finishes before its turn', async () => {
  const mesh = await meshOf({ handlers: { mail: () => undefined } })
  await mesh.node.schedule(['a', 'b', 'c'].map(key => ({ name: 'mail', key, after: '5s' })))
  const { id } = await mesh.node.bulk.start('pause', { name: 'mail' }, { rate: '1/m' })
  const operation = await mesh.until(mesh.node.bulk.wait(id), { within: '5m' })
  expect(operation).toMatchObject({ total: 3, changed: 1, skipped: 2, rejected: 0 })
})

test('a bulk cancellation keeps the dead letter of a task that fails before its turn', async () => {
  const mesh = await meshOf({ nodes: 1, handlers: { mail: () => Promise.reject(new Error('down')) } })
  await mesh.node.schedule(['a', 'b', 'c'].map(id => ({ name: 'mail', id, after: '5s', retry: false })))
  const { id } = await mesh.node.bulk.start('cancel', { name: 'mail' }, { rate: '1/m' })
  const operation = await mesh.until(mesh.node.bulk.wait(id), { within: '5m' })
  expect(operation).toMatchObject({ total: 3, changed: 1, skipped: 2, rejected: 0 })
  expect(await Array.fromAsync(mesh.node.tasks({ state: 'dead' }))).toHaveLength(2)
})
