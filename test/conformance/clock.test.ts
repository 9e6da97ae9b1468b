import { VirtualClock } from '../../sim/virtual-clock.ts'
import { SystemClock } from '../../src/adapters/system/system-clock.ts'
import { clockConformance } from './clock.ts'

clockConformance('SystemClock', () => ({
  clock: new SystemClock(),
  // On a busy machine the timeout can fire before deferred callbacks run, so wait two more event-loop turns.
  pass: ms => new Promise(resolve => setTimeout(() => setImmediate(() => setImmediate(resolve)), ms)),
}))

clockConformance('VirtualClock', () => {
  const clock = new VirtualClock({ monotonicMs: 12.5 })
  return { clock, pass: ms => clock.advanceBy(ms) }
})
