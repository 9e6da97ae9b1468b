/** Chooses the standby that takes over from a scheduler, and hands the slot over to it. */

import { waitUntil } from '../../lib/time/try-again.ts'
import type { InstanceState } from '../../model/wire/instances.ts'
import type { Clock } from '../../ports/clock.ts'
import type { HostedScheduler } from './ports.ts'

/** How long a closing scheduler waits to see whether its standbys are closing too. */
const JOINT_SHUTDOWN_WINDOW_MS = 300
const POLL_MS = 20
/** The engine needs this long for the claims that it has begun, even if the grace period is over. */
const ENGINE_GRACE_MS_MIN = 1000

/**
 * A running scheduler keeps its `current` successor, so that only one standby loads the engine's code. A closing
 * scheduler prefers the newest version and then the youngest instance, because a deploy stops that instance last.
 */
export function chooseSuccessor(
  states: ReadonlyMap<string, InstanceState>,
  current: string | undefined,
): string | undefined {
  const standbys = [...states].filter(
    ([, { role, isClosing, isIneligible }]) => role === 'standby' && !isClosing && isIneligible !== true,
  )
  if (standbys.some(([id]) => id === current)) return current
  standbys.sort(([, a], [, b]) => compareReleases(b.version, a.version) || b.startedAt - a.startedAt)
  return standbys[0]?.[0]
}

function compareReleases(a: string, b: string): number {
  const [first = [], second = []] = [a, b].map(text =>
    text.split('.', 3).map(part => Number.parseInt(part, 10)),
  )
  return first.map((part, at) => part - (second[at] ?? 0)).find(difference => difference !== 0) ?? 0
}

interface HandoverParts {
  readonly clock: Clock
  readonly scheduler: HostedScheduler
  readonly states: ReadonlyMap<string, InstanceState>
  readonly successor: () => InstanceState | undefined
  /** Tells the other instances to open no further sessions here. */
  readonly leave: () => void
}

/** The grace period of a closing instance, in monotonic ms. */
export interface GracePeriod {
  readonly from: number
  readonly until: number
}

/**
 * Stops the scheduler of a closing instance. The scheduler keeps serving until its successor has loaded the engine's
 * code. Without a successor, it outlasts the other closing instances, whose handlers need it.
 */
export async function handOver(
  { clock, scheduler, states, successor, leave }: HandoverParts,
  { from, until }: GracePeriod,
): Promise<void> {
  const { engine } = scheduler
  const mayStop = (): boolean => {
    if (engine.state !== 'running' || engine.isDatabaseUnreachable || states.size === 0) return true
    if (clock.monotonic() - from < JOINT_SHUTDOWN_WINDOW_MS) return false
    return successor()?.isPrepared ?? ![...states.values()].some(({ role }) => role === 'standby')
  }
  const wait = (): Promise<void> =>
    waitUntil(clock, mayStop, { pauseMs: POLL_MS, forMs: until - clock.monotonic() })
  await wait()
  if (successor() !== undefined && engine.state === 'running') {
    // The engine's timers never fire after it has failed.
    await Promise.race([engine.shutdown.flushJournal(until), scheduler.ended])
    await scheduler.reserveForStandby()
    await wait()
  }
  leave()
  const graceMs = Math.max(0, until - clock.monotonic())
  const stopped =
    successor() === undefined
      ? engine.stop(graceMs)
      : engine.shutdown.stopForStandby(Math.max(graceMs, ENGINE_GRACE_MS_MIN))
  const ended = Promise.race([stopped.catch(error => engine.failed(error)), scheduler.ended])
  if (successor() === undefined) {
    // A standby that starts during the wait for the clients' attempts must not wait for the rest of the grace period.
    const polling = new AbortController()
    const isPrepared = (): boolean => successor()?.isPrepared === true
    const prepared = waitUntil(clock, isPrepared, { pauseMs: POLL_MS, signal: polling.signal })
    await Promise.race([ended, prepared]).finally(() => polling.abort())
    if (isPrepared()) engine.shutdown.standbyArrived()
  }
  await ended
  if (engine.state === 'stopped') await scheduler.ended
}
