/** Tests shared settings on a standalone node. */

import { afterEach, beforeEach, expect, test } from 'vitest'
import type { LocalNode } from '../../src/api/local-node.ts'
import type { SettingEntries, SharedSettings } from '../../src/api/settings/settings.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from './fixture.ts'

let bed: NodeFixture

beforeEach(async () => {
  bed = new NodeFixture(SHORT_SEGMENTS)
  await bed.start()
})

afterEach(() => bed.stop())

const settings = (): SharedSettings => (bed.node as unknown as LocalNode).settings
const valuesOf = (entries: SettingEntries) =>
  Object.fromEntries([...entries].map(([name, { value }]) => [name, value]))
const values = async () => valuesOf(await bed.done(settings().read('alerts')))

test('changing a setting requires its current version', async () => {
  const made = await bed.done(settings().change('alerts', 'late', { on: true }, null))
  await expect(bed.done(settings().change('alerts', 'late', 1, null))).rejects.toMatchObject({
    code: 'CONFLICT',
  })
  const changed = await bed.done(settings().change('alerts', 'late', { on: false }, made))
  await expect(bed.done(settings().change('alerts', 'late', 1, made))).rejects.toMatchObject({
    code: 'CONFLICT',
  })
  expect(await values()).toEqual({ late: { on: false } })
  expect(await bed.done(settings().change('alerts', 'late', null, changed))).toBeNull()
  expect(await values()).toEqual({})
  expect(await bed.done(settings().read('limits'))).toEqual(new Map())
})

test('acknowledged settings survive power failures and index flushes', async () => {
  for (let i = 0; i < 5; i++) {
    await bed.done(settings().update('alerts', `a${i}`, () => i))
    await bed.done(settings().update('alerts', 'count', (n: number | undefined) => (n ?? 0) + 1))
    bed.crash({ powerCut: true })
    await bed.start()
  }
  expect(await values()).toEqual({ a0: 0, a1: 1, a2: 2, a3: 3, a4: 4, count: 5 })
})

test('concurrent updates from two clients are not lost', async () => {
  const other = (bed.attach().node as unknown as LocalNode).settings
  const add = (by: SharedSettings) => by.update('alerts', 'count', (n: number | undefined) => (n ?? 0) + 1)
  await bed.done(Promise.all(Array.from({ length: 40 }, (_, i) => add(i % 2 === 0 ? settings() : other))))
  expect(await values()).toEqual({ count: 40 })
})

test('a watcher receives the initial value and each change until it unsubscribes', async () => {
  const heard: object[] = []
  const end = settings().watch('alerts', entries => heard.push(valuesOf(entries)))
  await bed.until(20_000)
  await bed.done(settings().change('alerts', 'late', 1, null))
  await bed.until(bed.now + 10)
  expect(heard).toEqual([{}, { late: 1 }])
  end()
  await bed.done(settings().change('alerts', 'other', 1, null))
  await bed.until(bed.now + 10_000)
  expect(heard).toHaveLength(2)
})

test('settings are hidden from task lists, counters, events and commands', async () => {
  const { node } = bed
  const before = await bed.done(node.status())
  await bed.done(settings().change('alerts', 'late', 1, null))
  const { tasks, counters } = await bed.done(node.status())
  expect({ tasks, created: counters.created }).toEqual({ tasks: before.tasks, created: 0 })
  for (const filter of [{}, { state: 'paused' }, { name: 'setting' }] as const)
    expect(await bed.done(listed(node.tasks(filter)))).toEqual([])
  for (const call of ['task', 'cancel', 'resume', 'trigger', 'runs'] as const)
    await expect(node[call]('~/alerts')).rejects.toMatchObject({ code: 'INVALID' })
  expect(bed.events.map(({ type }) => type)).toEqual(['started'])
  expect(bed.engine.nextDueAt).toBe(Number.POSITIVE_INFINITY)
})

test('invalid entry names and values are rejected', async () => {
  await expect(settings().change('alerts', '', 1, null)).rejects.toMatchObject({
    code: 'INVALID',
    field: 'entry',
  })
  await expect(settings().change('alerts', 'a', { n: Number.NaN }, null)).rejects.toMatchObject({
    code: 'INVALID',
    field: 'value.n',
  })
  const tooLong = bed.done(settings().change('alerts', 'a', 'x'.repeat(300_000), null))
  await expect(tooLong).rejects.toMatchObject({ code: 'TOO_MANY' })
  expect(await values()).toEqual({})
})
