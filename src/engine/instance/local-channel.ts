/** A channel whose two ends are in one thread. It connects an instance to the engine that the instance hosts. */

import type { Clock } from '../../ports/clock.ts'
import type { WorkerChannel, WorkerChannelEvents } from '../../ports/worker-channel.ts'

/** Start both ends in the current turn. */
export function localChannels(clock: Pick<Clock, 'defer'>): readonly [WorkerChannel, WorkerChannel] {
  const receivers: Array<WorkerChannelEvents | undefined> = []
  const close = (side: number): void => {
    const receiver = receivers[side]
    receivers[side] = undefined
    receiver?.closed()
  }
  const end = (own: number, other: number): WorkerChannel => ({
    start: events => {
      receivers[own] = events
    },
    // A deferred delivery would add two iterations of a busy event loop to every call and every run.
    send: bytes => void Promise.resolve().then(() => receivers[other]?.frame(bytes)),
    close: () => {
      receivers[own] = undefined
      clock.defer(() => close(other))
    },
  })
  return [end(0, 1), end(1, 0)]
}
