import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { WriteBatcher } from '../../../src/adapters/network/write-batcher.ts'

/** A node whose event loop fires each sampling timer `lateMs` late. */
function node() {
  const clock = new VirtualClock()
  const loop = { lateMs: 0 }
  const batcher = new WriteBatcher({
    now: () => clock.now(),
    monotonic: () => clock.monotonic(),
    defer: callback => clock.defer(callback),
    setTimer: (ms, callback) => clock.setTimer(ms > 10 ? ms + loop.lateMs : ms, callback),
  })
  /** Sends a frame every millisecond, and returns how long each frame has waited. */
  async function send(forMs: number) {
    const queued: number[] = []
    const waits: number[] = []
    let writes = 0
    const connection = {
      flush() {
        writes++
        waits.push(...queued.splice(0).map(at => clock.monotonic() - at))
      },
    }
    for (let ms = 0; ms < forMs; ms++) {
      queued.push(clock.monotonic())
      batcher.add(connection)
      await clock.advanceBy(1)
    }
    await clock.advanceBy(20)
    expect(queued).toEqual([])
    return { writes, longestMs: Math.max(...waits), firstMs: waits[0] }
  }
  return { clock, loop, batcher, send }
}

test('the frames of one event-loop iteration share one write per connection', async () => {
  const { clock, batcher } = node()
  const flushed: string[] = []
  const [a, b] = ['a', 'b'].map(name => ({ flush: () => flushed.push(name) }))
  for (const connection of [a, b, a, a]) batcher.add(connection)
  await clock.advanceBy(0.5)
  expect(flushed).toEqual(['a', 'b'])
})

test.each([0, 12])('a node whose event loop is %i ms late delays no frame', async lateMs => {
  const { loop, send } = node()
  loop.lateMs = lateMs
  const { writes, longestMs } = await send(2000)
  expect(writes).toBe(2000)
  expect(longestMs).toBeLessThan(1)
})

test('a busy node gathers frames for at most 10 ms, and stops when its event loop recovers', async () => {
  const { loop, send } = node()
  loop.lateMs = 200
  await send(5000)
  const busy = await send(1000)
  expect(busy.writes).toBeLessThan(130)
  expect(busy.longestMs).toBeLessThanOrEqual(10)
  expect(busy.firstMs).toBeLessThan(1)
  loop.lateMs = 0
  await send(2000)
  expect((await send(100)).writes).toBe(100)
})
