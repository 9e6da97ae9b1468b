import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import {
  CALLER_MEMORY_BYTES,
  CALLERS_MAX,
  RequestLog,
} from '../../../../src/engine/store/requests/request-log.ts'
import type { TaskOptions } from '../../../../src/index.ts'
import { parseChecksummedJson } from '../../../../src/lib/checksum.ts'
import { NodeFixture } from '../../../node/fixture.ts'

const WINDOW_MS = 60_000
const hex = (n: number): string => (n >>> 0).toString(16).padStart(8, '0')

test('a standalone log packs its callers, and remembers them across a restart until they expire', () => {
  const callers = Array.from({ length: 2 * CALLERS_MAX + 1 }, (_, i) => hex(i * 0x9e3779b1) + hex(i))
  const answerOf = (i: number): string | undefined => (i % 1000 === 0 ? 'exists' : undefined)
  const log = new RequestLog(WINDOW_MS)
  for (const [i, caller] of callers.entries()) log.add(caller, 0, 1, 1000, answerOf(i))
  expect(log.callerBytes).toBeLessThan((callers.length * CALLER_MEMORY_BYTES) / 3)
  log.add(callers[1]!, 5, 5, 1000)

  const bytes = log.encode()
  // Version 0.5.0 reads the same list.
  const stored = new Map(parseChecksummedJson(bytes, 'the log', value => value as Array<[string, object]>))
  expect(stored.size).toBe(callers.length)
  const spans = [{ from: 0, to: 1, at: 1000 }]
  expect(stored.get(callers[2]!)).toEqual({ mark: 0, highest: 1, forgotten: -1, seenAt: 1000, spans })
  const restarted = new RequestLog(WINDOW_MS)
  restarted.decode(bytes)
  for (const each of [log, restarted]) {
    for (const i of [0, 1, 2, 1000, CALLERS_MAX + 7]) {
      expect(each.find(callers[i]!, 1, 2000, 2000)).toEqual({ answer: answerOf(i) })
      expect(each.find(callers[i]!, 2, 2000, 2000)).toBeUndefined()
    }
    expect(each.peek(callers[1]!, 5)).toBeDefined()
    each.sweep(2 * WINDOW_MS)
    expect(each.callerBytes).toBe(0)
  }
})

async function nodeWithRoomFor(callers: number): Promise<NodeFixture> {
  const store = { ...DEFAULT_OPTIONS.store, requestWindowMs: WINDOW_MS }
  const bed = new NodeFixture({ store: { ...store, unflushedBytesMax: callers * CALLER_MEMORY_BYTES } })
  bed.handle('work', () => undefined)
  await bed.start()
  return bed
}

const importRows = (bed: NodeFixture, from: number, length: number, task: TaskOptions = { name: 'work' }) =>
  Promise.all(Array.from({ length }, (_, i) => bed.node.schedule(task, { requestId: `row-${from + i}` })))

test('an import with more request IDs than the log holds slows down instead of failing', async () => {
  const bed = await nodeWithRoomFor(2.2 * CALLERS_MAX)
  // The log cannot pack the response `exists`.
  const duplicate = { name: 'work', key: 'same' }
  for (let from = 0; from < 3.5 * CALLERS_MAX; from += 250)
    await bed.done(importRows(bed, from, 250, duplicate), 5000)
  await bed.stop()
})

test.each(['cancel', 'pause', 'recurring'])(
  '%s calls with request IDs slow down before the log is full',
  async kind => {
    const bed = await nodeWithRoomFor(2.2 * CALLERS_MAX)
    const task = { id: 't', name: 'work', every: '1d' } as const
    await bed.done(bed.node.schedule(task))
    const call = (requestId: string): Promise<unknown> =>
      kind === 'recurring'
        ? bed.node.schedule(task, { requestId })
        : bed.node[kind]('t', { requestId }).catch(({ code }) => expect(code).toBe('NOT_FOUND'))
    const { requests, options } = bed.engine.storage.store
    for (let from = 0; from < 2.5 * CALLERS_MAX; from += 250) {
      await bed.done(Promise.all(Array.from({ length: 250 }, (_, i) => call(`call-${from + i}`))), 5000)
      expect(requests.callerBytes).toBeLessThan(options.unflushedBytesMax)
    }
    await bed.stop()
  },
)

test.each(['cancel', 'recurring'])(
  'a burst of %s calls with request IDs is rejected beyond the limit',
  async kind => {
    const bed = await nodeWithRoomFor(50)
    const task = { id: 't', name: 'work', every: '1d' } as const
    await bed.done(bed.node.schedule(task))
    const call = (requestId: string): Promise<unknown> =>
      kind === 'cancel' ? bed.node.cancel('t', { requestId }) : bed.node.schedule(task, { requestId })
    const results = await bed.done(
      Promise.allSettled(Array.from({ length: 200 }, (_, i) => call(`call-${i}`))),
      5000,
    )
    expect(results[55].status).toBe('fulfilled')
    expect(results[65]).toMatchObject({ reason: { code: 'TOO_MANY' } })
    const { requests, options } = bed.engine.storage.store
    expect(requests.callerBytes).toBeLessThan(1.25 * options.unflushedBytesMax)
    expect(await bed.done(call('call-0'), 5000)).toEqual(results[0].value)
    await bed.clock.advanceBy(11 * WINDOW_MS)
    await bed.done(call('later'), 5000)
    await bed.stop()
  },
)

test('a closing node sends the responses that it has delayed', async () => {
  const bed = await nodeWithRoomFor(40)
  await bed.done(importRows(bed, 0, 19))
  let isAnswered = false
  const late = importRows(bed, 19, 5).then(() => {
    isAnswered = true
  })
  await bed.clock.advanceBy(500)
  expect(isAnswered).toBe(false)
  await bed.done(bed.node.close({ graceMs: 0 }))
  await late
})
