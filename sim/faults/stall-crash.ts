/** Stalls the disk and then cuts the power. This exposes acknowledgements that were sent before their fsync. */

import type { Fault } from './fault.ts'

const SLOWDOWN_FACTOR = 300

export const stallCrash: Fault = {
  name: 'stall-crash',
  meanMs: 10_000,
  inject({ diskSlowdown: diskPace, node, random, history, trace }) {
    if (diskPace.factor !== 1 || !node.isUp) return undefined
    diskPace.factor = SLOWDOWN_FACTOR
    const over = history.beginFault('slow-disk')
    trace.note('the disk stalls')
    return {
      lastsMs: 100 + random.float() * 400,
      end: () => {
        node.crash()
        diskPace.factor = 1
        over()
      },
    }
  },
}
