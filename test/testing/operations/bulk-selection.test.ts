/** Which tasks a bulk operation selects, and what happens when the selection fails. */

import { afterEach, expect, test, vi } from 'vitest'
import { Queries } from '../../../src/engine/requests/queries/queries.ts'
import { TaskStore } from '../../../src/engine/store/task-store.ts'
import { CarillonError } from '../../../src/errors.ts'
import { listed } from '../../node/fixture.ts'
import { meshOf } from '../meshes.ts'

afterEach(() => vi.restoreAllMocks())

const handlers = { pass: () => undefined, fail: () => Promise.reject(new Error('It failed.')) }
const apply = async ({ node }, ...args) => node.bulk.wait((await node.bulk.start(...args)).id)

const MATCH = { name: 'pass', tenant: 'acme', tags: ['eu', 'mail'], payload: { plan: 'free', note: 'hello' } }
/** Each task except the first differs from MATCH in one field. */
const TASKS = Object.entries({
  match: {},
  'other-name': { name: 'passed' },
  'other-tenant': { tenant: 'acme-2' },
  'no-tenant': { tenant: undefined },
  'other-tag': { tags: ['eu', 'mails'] },
  'no-tag': { tags: undefined },
  'other-plan': { payload: { plan: 'paid', note: 'hello' } },
  'other-note': { payload: { plan: 'free', note: 'bye' } },
}).map(([id, fields]) => ({ id, after: '1h', ...MATCH, ...fields }))

test.each([
  [{ name: 'pass' }, ['other-name']],
  [{ tenant: 'acme' }, ['no-tenant', 'other-tenant']],
  [{ tag: 'mail' }, ['no-tag', 'other-tag']],
  [{ where: { 'payload.plan': 'free' } }, ['other-plan']],
  [{ text: 'hello' }, ['other-note']],
  [{ name: 'pass', tag: 'mail', text: 'hello' }, ['no-tag', 'other-name', 'other-note', 'other-tag']],
])('a cancellation by %j spares exactly %j', async (filter, spared) => {
  const mesh = await meshOf({ nodes: 1, handlers })
  await mesh.node.schedule(TASKS)
  const changed = TASKS.length - spared.length
  expect(await mesh.node.bulk.count('cancel', filter)).toBe(changed)
  expect(await apply(mesh, 'cancel', filter)).toMatchObject({ state: 'completed', total: changed, changed })
  expect((await listed(mesh.node.tasks())).map(({ id }) => id).sort()).toEqual(spared)
})

async function meshWithEachState() {
  const mesh = await meshOf({ nodes: 1, handlers })
  await mesh.node.schedule([
    { id: 'completed', name: 'pass' },
    { id: 'dead', name: 'fail', retry: false },
    { id: 'paused', name: 'pass', after: '1h' },
    { id: 'healthy', name: 'pass', cron: '@yearly', first: 'now' },
    { id: 'failing', name: 'fail', cron: '@yearly', first: 'now', retry: false },
  ])
  await mesh.node.pause('paused')
  await mesh.advance('2s')
  return mesh
}

test('each action selects only the tasks to which it applies', async () => {
  const { bulk } = (await meshWithEachState()).node
  expect(await bulk.count('retry', {})).toBe(2)
  expect(await bulk.count('retry', { state: 'dead' })).toBe(1)
  expect(await bulk.count('retry', { failure: 'other' })).toBe(0)
  expect(await bulk.count('retry', {}, { ignoreStepChanges: true })).toBe(0)
  expect(await bulk.count('resume', {})).toBe(1)
  expect(await bulk.count('cancel', {})).toBe(3)
  expect(await bulk.count('cancel', { state: 'paused' })).toBe(1)
})

test.each([1, 3])('the preview on %i nodes counts the schedules that a cancellation deletes', async nodes => {
  const mesh = await meshOf({ nodes, handlers })
  const schedules = Array.from({ length: 20 }, (_, i) => ({ id: `s${i}`, name: 'pass', cron: '@yearly' }))
  await mesh.node.schedule([...schedules, ...TASKS])
  const { bulk } = mesh.node
  expect(await bulk.preview('cancel', {})).toEqual({ count: 28, recurring: 20 })
  expect(await bulk.preview('cancel', { tenant: 'acme' })).toEqual({ count: 6, recurring: 0 })
})

test('a recurring task that disappears during the selection is left out', async () => {
  const { bulk } = (await meshWithEachState()).node
  vi.spyOn(Queries.prototype, 'runs').mockRejectedValue(new CarillonError('NOT_FOUND', 'No such task.'))
  expect(await bulk.count('retry', {})).toBe(1)
})

test.each([
  ['the run history', Queries.prototype, 'runs'],
  ['the tasks', TaskStore.prototype, 'page'],
])('a failed read of %s fails a count, and only delays an operation', async (_what, target, method) => {
  const mesh = await meshWithEachState()
  const { bulk } = mesh.node
  const read = vi
    .spyOn(target, method)
    .mockRejectedValue(new CarillonError('STORE_UNREACHABLE', 'No response.'))
  await expect(bulk.count('retry', {})).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
  const { id } = await bulk.start('retry', {})
  await mesh.advance('10s')
  read.mockRestore()
  expect(await bulk.get(id)).toMatchObject({ state: 'running', changed: 0 })
  expect(await bulk.wait(id)).toMatchObject({ state: 'completed', total: 2, changed: 2 })
})
