import { describe, expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { Ticker } from '../../../src/protocols/membership/timings.ts'

const BEAT_MS = 50

/** Starts a heartbeat and records each beat as [time, lateness]. */
function started() {
  const clock = new VirtualClock()
  const host = { isBusy: true, nextAt: 1000 }
  const beats: [number, number][] = []
  const heartbeat = new Ticker(clock, BEAT_MS, {
    isBusy: () => host.isBusy,
    nextAt: () => host.nextAt,
    tick: (now, lateMs) => beats.push([now, lateMs]),
  })
  heartbeat.start()
  return { clock, host, beats, heartbeat }
}

describe('Heartbeat', () => {
  test('beats frequently while busy, and otherwise only at the next deadline', async () => {
    const { clock, host, beats } = started()
    await clock.advanceTo(160)
    expect(beats.map(([at]) => at)).toEqual([51, 102, 153])
    host.isBusy = false
    await clock.advanceTo(1000)
    expect(beats.map(([at]) => at)).toEqual([51, 102, 153, 204])
    await clock.advanceTo(1001)
    expect(beats.at(-1)).toEqual([1001, 1])
  })

  test('retime() cancels the pending beat when idle, and schedules one when busy', async () => {
    const { clock, host, beats, heartbeat } = started()
    await clock.advanceTo(10)
    host.isBusy = false
    heartbeat.reschedule()
    await clock.advanceTo(500)
    expect(beats).toEqual([])
    host.isBusy = true
    heartbeat.reschedule()
    // A call meanwhile does not delay the beat.
    await clock.advanceTo(540)
    heartbeat.reschedule()
    await clock.advanceTo(551)
    expect(beats).toEqual([[551, 1]])
  })

  test('an overdue beat still fires and reports its lateness', async () => {
    const { clock, host, beats, heartbeat } = started()
    // The process was suspended, and its first event after resuming is a response.
    const monotonic = clock.monotonic.bind(clock)
    clock.monotonic = () => monotonic() + 5000
    host.isBusy = false
    heartbeat.reschedule()
    await clock.advanceTo(60)
    expect(beats).toEqual([[5051, 5001]])
  })
})
