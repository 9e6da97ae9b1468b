/** A one-off task can be paused wherever it waits. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { meshOf } from '../../testing/meshes.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const TINY = { ...SHORT_SEGMENTS, dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 }
const KINDS = [{}, { guarantee: 'exactly-once' }, { tenant: 'a', inOrder: true }] as const
const RETRY = { kind: 'fixed', base: '10s', jitter: false } as const

function failOnce({ attempt }: { attempt: number }): void {
  if (attempt === 1) throw new Error('down')
}

test.each(KINDS.flatMap(kind => [[kind, false] as const, [kind, true] as const]))(
  'queued and backlogged tasks leave memory, and hold up only their FIFO queue (%j, crash: %s)',
  async (kind, crashes) => {
    const bed = new NodeFixture(TINY)
    await bed.start()
    const tasks = await bed.done(
      bed.node.schedule(Array.from({ length: 41 }, () => ({ name: 'work', ...kind }))),
    )
    const paused = tasks.slice(0, 40)
    await bed.until(2000)
    for (const { id } of paused) await bed.done(bed.node.pause(id))
    if (crashes) {
      bed.crash()
      await bed.start()
    }
    bed.handle('work')
    await bed.until(120_000)
    const isOrdered = 'inOrder' in kind
    expect(bed.entered).toHaveLength(isOrdered ? 0 : 1)
    const status = await bed.done(bed.node.status())
    expect(status.runs.queued).toBe(isOrdered ? 40 : 0)
    expect(status.tasks.inMemory).toBeLessThan(4)
    for (const { id } of paused) await bed.done(bed.node.resume(id))
    await bed.until(130_000)
    expect(tasks.map(({ id }) => bed.startsOf(id).length)).toEqual(tasks.map(() => 1))
    await bed.stop()
  },
)

test.each(KINDS)('a retry waits for the resume (%j)', async kind => {
  const bed = new NodeFixture(TINY)
  bed.handle('work', failOnce)
  await bed.start()
  const task = { name: 'work', retry: RETRY, ...kind }
  const [first, second] = await bed.done(bed.node.schedule([task, task]))
  await bed.until(2000)
  await bed.done(bed.node.pause(first.id))
  await bed.until(30_000)
  await bed.away(1000)
  await bed.until(120_000)
  expect([first, second].map(({ id }) => bed.startsOf(id).length)).toEqual([1, 'inOrder' in kind ? 0 : 2])
  expect((await bed.done(bed.node.explain(first.id))).reasons[0].code).toBe('paused')
  await bed.done(bed.node.resume(first.id))
  await bed.until(140_000)
  expect(bed.entered).toHaveLength(4)
  await bed.stop()
})

test('a paused run still misses its startWithin deadline', async () => {
  const mesh = await meshOf()
  await mesh.node.schedule({ id: 'a', name: 'work', startWithin: '1h' })
  await mesh.advance('1s')
  await mesh.node.pause('a')
  await mesh.advance('2h')
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'missed' }])
})

test('queued tasks stay paused when another node takes over', async () => {
  const mesh = await meshOf({ nodes: 3 })
  const tasks = await mesh.node.schedule(
    [...KINDS, ...KINDS, ...KINDS].map(kind => ({ name: 'work', ...kind })),
  )
  await mesh.advance('2s')
  for (const { id } of tasks) await mesh.node.pause(id)
  mesh.crash(2)
  mesh.node.handle('work', () => 0)
  await mesh.advance('30s')
  expect(mesh.runs).toHaveLength(0)
  for (const { id } of tasks) await mesh.node.resume(id)
  await mesh.advance('5s')
  expect(mesh.runs).toHaveLength(9)
})
