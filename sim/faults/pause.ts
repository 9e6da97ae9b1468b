/** Pauses the engine's process for a while, as SIGSTOP would. */

import type { Fault } from './fault.ts'

export const pause: Fault = {
  name: 'pause',
  meanMs: 40_000,
  inject({ node, random, history, trace }) {
    const { process } = node
    if (process === undefined || process.isDead) return undefined
    const over = history.beginFault('pause')
    process.stop(true)
    trace.note('the engine is stopped')
    return {
      lastsMs: 20 + random.float() ** 3 * 20_000,
      end: () => {
        process.stop(false)
        trace.note('the engine goes on')
        over()
      },
    }
  },
}
