/** Tests node.watch() on a standalone node. */

import { afterEach, beforeEach, expect, test } from 'vitest'
import type { MeshEvent, WatchFilter } from '../../../src/api/types.ts'
import { NodeFixture } from '../fixture.ts'

let bed: NodeFixture

beforeEach(async () => {
  bed = new NodeFixture()
  bed.handle('mail', run => run.payload)
  bed.handle('fail', () => {
    throw Object.assign(new Error('no such host'), { code: 'ENOTFOUND' })
  })
  await bed.start()
})

afterEach(() => bed.stop())

/** Collects all future events in the returned array. */
function watched(filter?: WatchFilter): MeshEvent[] {
  const events: MeshEvent[] = []
  const watch = async (): Promise<void> => {
    for await (const event of bed.node.watch(filter)) events.push(event)
  }
  void watch()
  return events
}

const typesOf = (events: readonly MeshEvent[]): string[] => events.map(({ type }) => type)

test('watch() reports task events with the handler, run, node and time', async () => {
  const events = watched()
  await bed.until(60)
  await bed.done(bed.node.schedule({ name: 'mail', id: 'm', after: 100, tags: ['eu'] }))
  await bed.until(500)
  expect(typesOf(events)).toEqual(['scheduled', 'start', 'run'])
  const { store } = await bed.done(bed.node.status())
  const about = { task: 'm', name: 'mail', tags: ['eu'], node: store, at: expect.any(Number) }
  const run = expect.stringMatching(/^m@\d+$/)
  expect(events).toEqual([
    { type: 'scheduled', ...about, nextAt: expect.any(Number) },
    { type: 'start', ...about, run, scheduledAt: expect.any(Number), attempt: 1 },
    {
      ...{ type: 'run', ...about, run, scheduledAt: expect.any(Number), attempt: 1 },
      ...{ state: 'completed', startedAt: expect.any(Number) },
    },
  ])
})

test('watch() reports retries, failures and missing handlers', async () => {
  const events = watched()
  await bed.until(60)
  await bed.done(bed.node.schedule({ name: 'fail', id: 'f', retry: { max: 2, base: 10, jitter: false } }))
  await bed.done(bed.node.schedule({ name: 'nobody', id: 'n' }))
  await bed.until(500)
  expect(typesOf(events).sort()).toEqual(
    ['failing', 'no-worker', 'retry', 'run', 'scheduled', 'scheduled', 'start', 'start'].sort(),
  )
  for (const event of events.filter(({ type }) => ['retry', 'run', 'failing'].includes(type)))
    expect(event).toMatchObject({
      ...{ task: 'f', name: 'fail' },
      error: { name: 'Error', message: 'no such host' },
    })
})

test('watch() reports an attempt that finishes after its timeout', async () => {
  bed.handle('slow', () => bed.sleep(200))
  const events = watched({ types: ['late-end'] })
  await bed.until(60)
  await bed.done(bed.node.schedule({ name: 'slow', id: 's', timeout: 50, retry: false }))
  await bed.until(1000)
  expect(events).toMatchObject([{ task: 's', attempt: 1, ended: 'completed' }])
})

test('watch() reports only events that match the filter', async () => {
  const ofMail = watched({ name: 'mail' })
  const ends = watched({ types: ['run'], tag: 'eu' })
  await bed.until(60)
  await bed.done(bed.node.schedule({ name: 'mail', id: 'a' }))
  await bed.done(bed.node.schedule({ name: 'fail', id: 'b', tags: ['eu'], retry: false }))
  await bed.until(500)
  expect(ofMail.map(event => 'task' in event && event.task)).toEqual(['a', 'a', 'a'])
  expect(ends).toMatchObject([{ type: 'run', task: 'b', state: 'failed' }])
})

test('watch() ends on break, on abort and when the node closes', async () => {
  const ends: string[] = []
  const aborts = new AbortController()
  const watch = async (what: string, filter?: WatchFilter, isShort = false): Promise<void> => {
    for await (const _ of bed.node.watch(filter)) if (isShort) break
    ends.push(what)
  }
  void watch('loop', {}, true)
  void watch('signal', { signal: aborts.signal })
  const last = watch('node')
  await bed.until(60)
  expect(bed.engine.events.watcher).toBeDefined()
  await bed.done(bed.node.schedule({ name: 'mail' }))
  await bed.until(100)
  expect(ends).toEqual(['loop'])
  aborts.abort()
  await bed.until(200)
  expect(ends).toEqual(['loop', 'signal'])
  await bed.stop()
  await last
  expect(ends).toEqual(['loop', 'signal', 'node'])
})

test('the engine stops recording events after the last watcher leaves', async () => {
  const events = bed.node.watch()
  await bed.until(100)
  expect(bed.engine.events.watcher).toBeDefined()
  await events.return?.()
  await bed.until(20_000)
  expect(bed.engine.events.watcher).toBeUndefined()
})

test('a slow reader receives a gap event and the newest events', async () => {
  const events = bed.node.watch({ types: ['scheduled'] })
  await bed.until(60)
  const count = 30_000
  for (let i = 0; i < count; i += 1000)
    await bed.done(
      bed.node.schedule(
        Array.from({ length: 1000 }, (_, j) => ({ name: 'mail', id: `t${i + j}`, after: '1d' })),
      ),
    )
  await bed.until(bed.now + 1000)
  await bed.done(bed.node.schedule({ name: 'mail', id: 'last', after: '1d' }))
  let told = 0
  for (;;) {
    const { value } = await bed.done(events.next())
    const event = value as MeshEvent
    told += event.type === 'gap' ? event.count : 1
    if (event.type === 'scheduled' && event.task === 'last') break
  }
  expect(told).toBe(count + 1)
})

test('watch() rejects invalid filters', () => {
  for (const [filter, field] of [
    [{ types: ['runs'] }, 'types'],
    [{ name: 'a b' }, 'name'],
    [{ tag: 3 }, 'tag'],
    [{ state: 'dead' }, 'state'],
  ])
    expect(() => bed.node.watch(filter as WatchFilter)).toThrow(
      expect.objectContaining({ code: 'INVALID', field }),
    )
})
