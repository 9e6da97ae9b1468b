import { expect, test } from 'vitest'
import { nodeClock } from '../../../sim/mesh/node-clock.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { GuardedClock } from '../../../src/engine/guarded-clock.ts'
import { RecordTimers } from '../../../src/engine/timers/record-timers.ts'
import type { Run, TaskRecord } from '../../../src/model/task/record.ts'

test('arming a record just before a wake-up leaves only one timer', async () => {
  const virtual = new VirtualClock()
  const record = { timer: -1, definition: { policy: { precision: 'normal' } } } as TaskRecord<Run>
  let [isArmed, dues] = [false, 0]
  const clock = new GuardedClock(virtual, {
    // An owner arms records at this point when it detects that it was suspended.
    begins: () => {
      if (!isArmed) timers.arm(record, virtual.now() - 10)
      isArmed = true
    },
    failed: error => expect.unreachable(String(error)),
    turned: () => undefined,
  })
  const host = { due: () => void dues++, onWakeEnd: () => undefined, clockJumped: () => undefined }
  const timers = new RecordTimers<Run>(
    { clock },
    { sleepMsMax: 1000, sliceMax: 16, sliceMs: 5, groupedFromRate: 10 },
    host,
  )
  timers.start()
  await virtual.advanceBy(10_000)
  expect([dues, virtual.pending]).toEqual([1, 1])
  timers.stop()
  expect(virtual.pending).toBe(0)
})

test.each([-175, 800, 3600_000])('a clock step of %i ms takes effect before the next wake-up', stepMs => {
  const virtual = new VirtualClock()
  let skewMs = -stepMs
  const clock = nodeClock(virtual, virtual, () => skewMs)
  const host = { due: () => undefined, onWakeEnd: () => undefined, clockJumped: () => undefined }
  const timers = new RecordTimers<Run>(
    { clock },
    { sleepMsMax: 1000, sliceMax: 16, sliceMs: 5, groupedFromRate: 10 },
    host,
  )
  timers.start()
  skewMs = 0
  expect(timers.now()).toBe(virtual.now())
  timers.stop()
})

test('a timer that is cleared or replaced while its batch fires does not fire at its old time', async () => {
  const clock = new VirtualClock()
  const [first, cleared, replaced] = ['first', 'cleared', 'replaced'].map(
    id => ({ id, timer: -1, definition: { policy: { precision: 'normal' } } }) as TaskRecord<Run>,
  )
  const start = clock.now()
  const fired: string[] = []
  const due = (record: TaskRecord<Run>) => {
    fired.push(`${record.id} at ${clock.now() - start}`)
    if (record !== first) return
    timers.disarm(cleared)
    timers.arm(replaced, start + 500)
  }
  const timers = new RecordTimers<Run>(
    { clock },
    { sleepMsMax: 1000, sliceMax: 16, sliceMs: 5, groupedFromRate: 10 },
    { due, onWakeEnd: () => undefined, clockJumped: () => undefined },
  )
  timers.start()
  for (const record of [first, cleared, replaced]) timers.arm(record, start + 100)
  await clock.advanceBy(1000)
  expect(fired).toEqual(['first at 100', 'replaced at 500'])
  timers.stop()
})
