/** The number of concurrent copies follows the queueing delay, and a copy for which a caller waits goes first. */

import { expect, test } from 'vitest'
import { REPLICATION_DEFAULTS } from '../../../../src/protocols/replication/options.ts'
import {
  CopySlots,
  URGENT_SLOTS,
  WINDOW_MAX,
  WINDOW_MIN,
} from '../../../../src/protocols/replication/range/copy-slots.ts'
import { CopyReceiver } from '../../../../src/protocols/replication/range/range-copy.ts'

/** Queues the copies of 256 ranges from one sender. */
function queued(concurrency?: number) {
  const slots = new CopySlots(concurrency)
  const active: CopyReceiver[] = []
  const copies = Array.from({ length: 256 }, (_, range) => new CopyReceiver(range, range, 'sender', [], 0))
  for (const copy of copies) slots.acquire(copy, () => active.push(copy))
  /** Completes the oldest active copies. Each has one chunk, which takes `ms`. */
  const complete = (count: number, ms: number): void => {
    for (let i = 0; i < count; i++) {
      const [copy] = active
      copy.firstRequestedAt = 0
      slots.chunkArrived(copy, ms)
      active.shift()
      slots.release(copy)
    }
  }
  return { slots, copies, active, complete }
}

test('prompt chunks widen the window to its limit, and late chunks narrow it again', () => {
  const { active, complete } = queued()
  expect(active).toHaveLength(WINDOW_MIN)
  complete(50, 10)
  expect(active).toHaveLength(WINDOW_MAX)
  complete(50, 1000)
  expect(active).toHaveLength(WINDOW_MIN)
})

test('a long round trip without queueing does not narrow the window', () => {
  const { active, complete } = queued()
  complete(50, 800)
  expect(active).toHaveLength(WINDOW_MAX)
})

test('the memory limit caps the window, also for urgent copies', () => {
  const { slots, copies, active, complete } = queued(3)
  complete(50, 10)
  slots.prioritize(copies[255], 'urgent')
  expect(active).toHaveLength(3)
})

test('urgent copies get additional slots, and further ones wait ahead of all other copies', () => {
  const { slots, copies, active } = queued()
  slots.prioritize(copies[100], 'ownerless')
  for (let i = 0; i <= URGENT_SLOTS; i++) slots.prioritize(copies[200 + i], 'urgent')
  slots.prioritize(copies[200 + URGENT_SLOTS], 'ownerless')
  expect(active).toHaveLength(WINDOW_MIN + URGENT_SLOTS)
  for (const copy of active.splice(0)) slots.release(copy)
  expect(active).toEqual([copies[200 + URGENT_SLOTS]])
  slots.release(active.pop())
  expect(active).toEqual([copies[100]])
})

test("a sender's other frames postpone the timeout of its copies, but not indefinitely", () => {
  const { slots, copies } = queued()
  const { copy: options } = REPLICATION_DEFAULTS
  slots.frameArrived('other', 8000)
  expect(slots.timeoutOf(copies[0], options)).toBe(10_000)
  slots.frameArrived('sender', 8000)
  expect(slots.timeoutOf(copies[0], options)).toBe(18_000)
  slots.frameArrived('sender', 59_000)
  expect(slots.timeoutOf(copies[0], options)).toBe(60_000)
})
