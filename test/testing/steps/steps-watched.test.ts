/** Watchers receive the step events of a run in order. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { MeshEvent, WatchFilter } from '../../../src/api/types.ts'
import { meshOf } from '../meshes.ts'

type TestMesh = Awaited<ReturnType<typeof meshOf>>

/** Collects all future matching events on the last node. */
async function watched(mesh: TestMesh, filter: WatchFilter): Promise<MeshEvent[]> {
  const events: MeshEvent[] = []
  const node = mesh.nodes.at(-1) as TestMesh['node']
  const watch = async (): Promise<void> => {
    for await (const event of node.watch(filter)) events.push(event)
  }
  void watch()
  await mesh.advance('5s')
  return events
}

/** Formats an event as a short string. */
function textOf(event: MeshEvent): string {
  if (event.type === 'step') return `${event.kind} ${event.step} ${event.state}`
  return event.type === 'wait' ? `wait for ${event.steps.join(', ')}` : event.type
}

describe.each([1, 3])('with %i nodes', nodes => {
  test('events report completed steps, waits and resumption', async () => {
    const order = async (run: Run) => {
      await run.step('charge', () => 'paid')
      await run.waitFor('approved')
      await run.sleep('1 day')
      return run.step('ship', () => 'shipped')
    }
    const mesh = await meshOf({ nodes, handlers: { order } })
    const events = await watched(mesh, { name: 'order' })
    await mesh.node.schedule({ id: 'a', name: 'order' })
    await mesh.advance('1h')
    const sentAt = mesh.now
    await mesh.node.send('a', 'approved')
    await mesh.advance('2 days')
    expect(events.map(textOf)).toEqual([
      ...['scheduled', 'start', 'step charge completed', 'wait for approved'],
      ...['go-on', 'wait approved completed', 'wait for sleep'],
      ...['go-on', 'sleep sleep completed', 'step ship completed', 'run'],
    ])
    const about = { task: 'a', run: expect.stringMatching(/^a@\d+$/), attempt: 1, node: expect.any(String) }
    expect(events).toMatchObject(events.slice(1).reduce<object[]>(all => [...all, about], [{}]))
    const [first, second] = events.filter(({ type }) => type === 'wait')
    expect(first).toMatchObject({ nextAt: null })
    expect((second as { nextAt: number }).nextAt - sentAt).toBeCloseTo(86_400_000, -4)
  })
})

test('events report step retries, failures and compensations', async () => {
  const tries: number[] = []
  const order = async (run: Run) => {
    await run.step('car', () => 'booked', { undo: () => undefined })
    await run.step('check', () => (run.attempt === 1 ? Promise.reject(new Error('busy')) : undefined))
    await run.step(
      'pay',
      ({ attempt }) => {
        tries.push(attempt)
        throw new Error('no money')
      },
      { retry: { kind: 'fixed', base: 100, max: 2 } },
    )
  }
  const mesh = await meshOf({ handlers: { order } })
  const events = await watched(mesh, { name: 'order', types: ['step', 'start', 'retry', 'run'] })
  await mesh.node.schedule({ id: 'a', name: 'order', retry: { kind: 'fixed', base: '1m', max: 2 } })
  await mesh.advance('10m')
  expect(events.map(textOf)).toEqual([
    ...['start', 'step car completed', 'step check failed', 'retry'],
    ...['start', 'step check completed', 'step pay retrying', 'step pay failed', 'undo car completed', 'run'],
  ])
  expect(tries).toEqual([1, 2])
  const failed = events.filter(event => event.type === 'step' && event.step === 'pay')
  for (const event of failed) expect(event).toMatchObject({ error: { name: 'Error', message: 'no money' } })
})

test('events report a caught timeout and the loser of a race', async () => {
  const race = async (run: Run) => {
    const first = await Promise.race([
      run.waitFor('a', { timeout: '1h' }).catch(() => 'too late'),
      run.waitFor('b'),
    ])
    await run.sleep('1h')
    return first
  }
  const mesh = await meshOf({ handlers: { race } })
  const events = await watched(mesh, { types: ['step', 'wait'] })
  await mesh.node.schedule({ name: 'race' })
  await mesh.advance('1 day')
  expect(events.map(textOf)).toEqual([
    'wait for a, b',
    ...['wait a failed', 'wait b cancelled', 'wait for sleep'],
    'sleep sleep completed',
  ])
  expect(events[1]).toMatchObject({ error: { code: 'TIMEOUT' } })
})
