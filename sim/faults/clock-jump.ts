/** Sets the wall clock forwards or backwards, usually by less than a second and occasionally by up to 90 s. */

import type { Fault } from './fault.ts'

export const clockJump: Fault = {
  name: 'clock-jump',
  meanMs: 45_000,
  inject({ clock, random, history, trace }) {
    const roll = random.float()
    const far = roll < 0.6 ? 900 : roll < 0.9 ? 15_000 : 90_000
    const by = Math.round((random.float() * 2 - 1) * far)
    const over = history.beginFault('clock-jump')
    clock.jump(by)
    history.recordClockJump()
    trace.note(`the wall clock jumps by ${by} ms`)
    return { lastsMs: 2000, end: over }
  },
}
