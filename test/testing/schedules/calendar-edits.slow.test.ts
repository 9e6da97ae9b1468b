/** Tests that a calendar edit immediately wakes the tasks that it allows to run earlier. */

import { describe, expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const handlers = { job: (): void => undefined }
const startAt = '2030-01-24T08:00:00Z'
const PAYROLL = {
  name: 'job',
  cron: '0 9 25 * *',
  except: 'closed',
  otherwise: 'previous',
  misfire: 'skip',
} as const
const IDS = [...'abcdef']
const starts = (mesh: TestMesh): string[] =>
  mesh.runs.map(({ at }) => new Date(at).toISOString().slice(8, 16))

describe.each([
  [1, 'at-least-once'],
  [3, 'at-least-once'],
  [3, 'exactly-once'],
] as const)('on %i nodes, a moved %s run starts on time', (nodes, guarantee) => {
  test.each(['before', 'after'])('if a node crashes %s the edit', async when => {
    const mesh = await meshOf({ nodes, startAt, handlers })
    await mesh.node.calendars.set('closed', { dates: '2030-12-25' })
    await mesh.node.schedule([...IDS, 'paused'].map(id => ({ ...PAYROLL, id, guarantee })))
    await mesh.node.pause('paused')
    const crash = async (): Promise<void> => {
      await mesh.advance('5s')
      mesh.crash(nodes - 1)
      if (nodes === 1) await mesh.restart(0)
    }
    if (when === 'before') await crash()
    await mesh.node.calendars.set('closed', { dates: '2030-01-25' })
    if (when === 'after') await crash()
    await mesh.advance('26h')
    expect(starts(mesh)).toEqual(IDS.map(() => '24T09:00'))
  })
})

test('an edit wakes tasks that have been in storage since before a restart', async () => {
  const mesh = await meshOf({ startAt, handlers })
  await mesh.node.calendars.set('closed', { dates: '2030-12-25' })
  await mesh.node.calendars.set('office', { hours: '12:00-17:00' })
  await mesh.node.schedule(Array.from({ length: 300 }, (_, i) => ({ ...PAYROLL, id: `pay-${i}` })))
  await mesh.node.schedule({ name: 'job', only: 'office' })
  // The journal is flushed only if it has enough changes.
  await mesh.node.schedule(Array.from({ length: 1000 }, () => ({ name: 'job', after: '9d' })))
  await mesh.advance('10m')
  mesh.crash(0)
  await mesh.restart(0)
  await mesh.node.calendars.set('closed', { dates: '2030-01-25' })
  await mesh.node.calendars.set('office', { hours: '08:00-17:00' })
  await mesh.advance('1h')
  expect(starts(mesh)).toEqual(['24T08:10', ...Array(300).fill('24T09:00')])
})

test('a replacement or a cancellation on the other side of a partition survives an edit', async () => {
  const mesh = await meshOf({ nodes: 2, startAt, handlers })
  await mesh.node.calendars.set('closed', { dates: '2030-12-25' })
  await mesh.node.schedule(['replaced', 'cancelled'].map(id => ({ ...PAYROLL, id })))
  await mesh.advance('2s')
  mesh.partition([0], [1])
  await mesh.advance('30s')
  await mesh.nodes[1]!.schedule({ ...PAYROLL, id: 'replaced', payload: 'new' })
  await mesh.nodes[1]!.cancel('cancelled')
  await mesh.nodes[0]!.calendars.set('closed', { dates: '2030-01-25' })
  await mesh.advance('5s')
  mesh.heal()
  await mesh.advance('26h')
  expect(mesh.runs.map(({ payload }) => payload)).toEqual(['new'])
  expect(starts(mesh)).toEqual(['24T09:00'])
})

/** Moves the earlier tasks from the journal to the index, so that a restart does not load them. */
async function flush(mesh: TestMesh): Promise<void> {
  await mesh.node.schedule(Array.from({ length: 1000 }, () => ({ name: 'job', after: '9d' })))
  await mesh.advance('10m')
}

test('an edit applies if the only node crashes before it has searched its storage', async () => {
  const mesh = await meshOf({ startAt, handlers })
  await mesh.node.calendars.set('closed', { dates: '2030-12-25' })
  await mesh.node.calendars.set('other', { dates: '2030-12-25' })
  await mesh.node.schedule({ ...PAYROLL, id: 'pay' })
  await flush(mesh)
  // The second edit waits for the pause after the first search.
  await mesh.node.calendars.set('other', { dates: '2030-12-26' })
  await mesh.advance(100)
  await mesh.node.calendars.set('closed', { dates: '2030-01-25' })
  mesh.crash(0)
  await mesh.restart(0)
  await mesh.advance('1h')
  expect(starts(mesh)).toEqual(['24T09:00'])
})

test.each(['at-least-once', 'exactly-once'] as const)(
  'an edit releases an %s retry that was postponed before a restart',
  async guarantee => {
    const job = ({ attempt }: { attempt: number }): void => {
      if (attempt === 1) throw new Error('declined')
    }
    const mesh = await meshOf({ startAt, handlers: { job } })
    await mesh.node.calendars.set('office', { hours: '08:00-08:01' })
    const retry = { max: 2, base: '2m', kind: 'fixed', jitter: false } as const
    await mesh.node.schedule({ name: 'job', id: 'mail', only: 'office', guarantee, retry })
    await flush(mesh)
    mesh.crash(0)
    await mesh.restart(0)
    const [run] = await mesh.node.runs('mail')
    expect(run?.state).toBe('retrying')
    expect(run?.error).not.toHaveProperty('waitsForCalendar')
    await mesh.node.calendars.set('office', { hours: '08:00-17:00' })
    await mesh.advance('1m')
    expect(starts(mesh)).toEqual(['24T08:00', '24T08:10'])
  },
)

test('an edit does not shorten the backoff of a retry', async () => {
  const job = (): void => {
    throw new Error('declined')
  }
  const mesh = await meshOf({ startAt, handlers: { job } })
  await mesh.node.calendars.set('office', { hours: '08:00-08:01' })
  const retry = { max: 3, base: '10m', kind: 'fixed', jitter: false } as const
  await mesh.node.schedule({ name: 'job', only: 'office', retry })
  for (const hours of ['08:00-16:00', '08:00-17:00']) {
    await mesh.advance(hours.endsWith('16:00') ? '15m' : '5m')
    await mesh.node.calendars.set('office', { hours })
  }
  await mesh.advance('30m')
  expect(starts(mesh)).toEqual(['24T08:00', '24T08:15', '24T08:25'])
})
