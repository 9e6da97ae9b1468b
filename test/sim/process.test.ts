import { expect, test } from 'vitest'
import { SimulatedProcess } from '../../sim/process.ts'
import { Trace } from '../../sim/trace.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'

function started(): { clock: VirtualClock; process: SimulatedProcess; told: string[]; from: number } {
  const clock = new VirtualClock()
  return {
    clock,
    process: new SimulatedProcess(clock, new Trace(clock, {})),
    told: [],
    from: clock.monotonic(),
  }
}

test('frames reach a process on a busy machine late and in order, also once it is no longer busy', async () => {
  const { clock, process, told, from } = started()
  const tell = (what: string) => (): void => void told.push(`${what} ${clock.monotonic() - from}`)
  process.lag(3000)
  process.clock.setTimer(1000, tell('timer'))
  process.deliver(tell('frame'))
  await clock.advanceBy(500)
  process.lag(0)
  process.deliver(tell('behind it'))
  void process.wrapPromise(Promise.resolve()).then(tell('write'))
  await clock.advanceBy(2400)
  expect(told).toEqual([])
  await clock.advanceBy(5000)
  expect(told).toEqual(['frame 3000', 'behind it 3000', 'write 3000', 'timer 3000'])
  process.deliver(tell('at once'))
  expect(told.at(-1)).toBe(`at once ${clock.monotonic() - from}`)
})

test('a delayed timer can be cancelled, and a dead process receives nothing', async () => {
  const { clock, process, told } = started()
  process.lag(2000)
  const timer = process.clock.setTimer(100, () => told.push('timer'))
  await clock.advanceBy(1000)
  timer.cancel()
  process.deliver(() => told.push('frame'))
  await clock.advanceBy(2500)
  expect(told).toEqual(['frame'])
  process.deliver(() => told.push('again'))
  process.die()
  await clock.advanceBy(5000)
  expect(told).toEqual(['frame'])
})

test('delayed frames wait until a suspended process resumes', async () => {
  const { clock, process, told } = started()
  process.lag(1000)
  process.deliver(() => told.push('a'))
  process.stop(true)
  process.deliver(() => told.push('b'))
  await clock.advanceBy(5000)
  expect(told).toEqual([])
  process.stop(false)
  await clock.advanceBy(1)
  expect(told).toEqual(['a', 'b'])
})

test('machine suspension stops the monotonic clock and timers', async () => {
  const { clock, process, told, from } = started()
  const tell = (what: string) => (): void => void told.push(`${what} ${clock.monotonic() - from}`)
  const before = process.clock.monotonic()
  process.clock.setTimer(1000, tell('due while it sleeps'))
  process.clock.setTimer(9000, tell('due later'))
  const cancelled = process.clock.setTimer(1500, tell('cancelled'))
  await clock.advanceBy(400)
  process.suspend(true)
  process.deliver(tell('frame'))
  await clock.advanceBy(5000)
  expect(told).toEqual([])
  process.suspend(false)
  expect(process.clock.monotonic() - before).toBe(400)
  await clock.advanceBy(100)
  cancelled.cancel()
  await clock.advanceBy(20_000)
  expect(told).toEqual(['frame 5400', 'due while it sleeps 6000', 'due later 14000'])
})
