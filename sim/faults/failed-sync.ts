/** The next fsync fails: the content of the disk is unknown, so the engine has to stop. */

import type { Fault } from './fault.ts'

export const failedSync: Fault = {
  name: 'failed-sync',
  meanMs: 90_000,
  hitCounter: 'died: fsync failed',
  inject({ disk, node, history, trace, random }) {
    if (!node.isUp || disk.isFull) return undefined
    const over = history.beginFault('failed-sync')
    node.expectedFailure = 'fsync failed'
    disk.failNextSync()
    trace.note('the next sync fails')
    return {
      lastsMs: 3000 + random.float(),
      end: () => {
        disk.failNextSync(false)
        over()
      },
    }
  },
}
