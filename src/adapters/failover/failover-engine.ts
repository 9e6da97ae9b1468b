/**
 * Starts a failover engine, which takes over the database slot of a stopped node (see failover.ts). It runs in this
 * node's engine thread and shares the loaded code and the database connections. No application is attached to it, so it
 * dispatches runs to other engines' workers and forwards events to this node's engine.
 *
 * Sharing the thread has a cost: replaying a long journal slows down this node's own engine.
 */

import type { Engine } from '../../engine/engine.ts'
import { concernsRuns } from '../../engine/events/event-types.ts'
import { CarillonError, isCarillonError } from '../../errors.ts'
import { dataLossText } from '../../model/task/monitoring/lost-changes.ts'
import { isBuiltInQueue } from '../../model/task/record-kind.ts'
import type { Clock } from '../../ports/clock.ts'
import type { ViewMember } from '../../protocols/membership/view.ts'
import { openAlerts } from '../alerts/open-alerts.ts'
import { DATABASE, endpointText, parseAddress } from '../network/addresses.ts'
import type { OpenDatabase } from '../stores/open-store.ts'
import type { SystemClock } from '../system/system-clock.ts'
import { type OpenedEngine, openEngine, startWithStoreTimeout } from '../threads/open-engine.ts'
import type { EngineThreadData, MeshSettings } from '../threads/thread-data.ts'
import { IncidentStore } from '../watchdog/incident-store.ts'
import type { FailoverTarget, SlotEngine } from './failover.ts'
import { drainIfSurplus } from './surplus-slots.ts'

/** Time for running attempts to finish before the slot is released. A longer time would delay the slot's new runs. */
const SHUTDOWN_GRACE_MS = 1000
/** Shutdown timeout, so that an unreachable database cannot prevent this node from closing. */
const SHUTDOWN_TIMEOUT_MS = 15_000
/**
 * If no instance claims the slot within this time, the scale-down counts as permanent and the member drains. A shorter
 * time would move tasks needlessly during a slow deploy.
 */
const DRAIN_AFTER_MS = 20 * 60_000
/** Extra delay per slot number, so that members drain one at a time. */
const DRAIN_STAGGER_MS = 60_000
/** Delay before a drain is retried. Draining requires another node that can receive the tasks. */
const DRAIN_RETRY_MS = 60_000

/** The running node that takes over a stopped node's database slot and hosts the failover engine. */
interface FailoverHost {
  readonly data: EngineThreadData
  readonly open: OpenDatabase
  readonly engine: Pick<Engine, 'forwardEvent' | 'wantsRuns' | 'standIns' | 'slotHandover'>
  readonly clock: SystemClock
  readonly log: (line: string) => void
  /** The earliest start of a scheduler that this process has seen alive, in epoch ms. */
  readonly servedSince: number
}

/**
 * Acquires the slot and starts an engine as its member. If another node acquires the slot first, cleans up and rejects
 * with STORE_LOCKED.
 */
export async function startFailoverEngine(host: FailoverHost, target: FailoverTarget): Promise<SlotEngine> {
  const { data, clock, log } = host
  const open = await host.open.openBeside(target.known)
  let opened: OpenedEngine | undefined
  const end = async (): Promise<void> => {
    await opened?.network?.network.stop().catch(() => undefined)
    await open.close().catch(() => undefined)
  }
  try {
    const mesh = failoverMeshSettings(data.mesh as MeshSettings, target.member)
    opened = await openEngine({ ...data, mesh, repair: false }, open, clock, { isStandIn: true })
    opened.engine.events.subscribe({
      read: event => {
        const needsBuiltInHandler = event.type === 'no-worker' && isBuiltInQueue(event.name)
        if (concernsRuns(event) || needsBuiltInHandler) host.engine.forwardEvent(event)
      },
      get wantsRuns() {
        return host.engine.wantsRuns
      },
    })
    const wasReleased = target.known.held === undefined
    opened.engine.execution.dispatcher.reconciler.expectsHosted = wasReleased
    if (wasReleased) opened.engine.slotHandover.servedSince = host.servedSince
    await startWithStoreTimeout(opened.engine, data)
    const network = opened.network?.network
    await open.shared?.publishAddresses(() => network?.addresses ?? [])
    await new IncidentStore(opened.engine).open()
    await openAlerts(opened.engine, clock, { commands: data.commands, log, copiedAt: open.copiedAt })
  } catch (error) {
    opened?.engine.failed(error)
    await end()
    throw error
  }
  const { engine } = opened
  host.engine.standIns.add(engine)
  const { lack } = engine.status
  if (lack !== undefined) log(dataLossText(lack))
  scheduleDrain(engine, clock, DRAIN_AFTER_MS + target.known.slot * DRAIN_STAGGER_MS)
  drainIfSurplus(engine, open.shared, data.mesh?.schedulers ?? Number.POSITIVE_INFINITY)
  const ended = engine.stopped
    .then(
      () => true,
      // The engine failed, for example because it lost the slot.
      () => false,
    )
    .finally(end)
  let stopTimer: NodeJS.Timeout | undefined
  void ended.then(() => clearTimeout(stopTimer))
  // Stops the engine abruptly if its graceful shutdown fails or times out. This is safe, because every acknowledged
  // change is already in the journal, which the slot's next holder replays.
  const giveUp = (cause?: unknown): void =>
    engine.failed(
      new CarillonError(
        'ENGINE_STOPPED',
        'This process took over the tasks of a stopped node, and could not shut down their scheduler cleanly.',
        { cause },
      ),
    )
  return {
    ended,
    stop: () => {
      stopTimer ??= setTimeout(giveUp, SHUTDOWN_TIMEOUT_MS).unref()
      // This engine loses the workers of its host when the host begins to stop.
      engine.slotHandover.servedUntil ??= host.engine.slotHandover.servedUntil
      engine.stop(SHUTDOWN_GRACE_MS).catch(giveUp)
      return ended
    },
  }
}

/**
 * Builds the mesh settings of a failover engine. They keep the stopped member's zone and weight, so that range
 * placement does not change. They use a free port, because the hosting node occupies the configured one.
 */
function failoverMeshSettings(mesh: MeshSettings, { zone, weight }: ViewMember): MeshSettings {
  const { listen = DATABASE } = mesh
  const ownPort = { listen: endpointText({ host: parseAddress(listen, 'listen').host, port: 0 }) }
  return { ...mesh, zone, weight, join: [], advertise: undefined, ...(listen === DATABASE ? {} : ownPort) }
}

/**
 * Drains the member after `afterMs` and then stops its engine. After a scale-down, this reduces the number of engines
 * to the number of instances.
 */
export function scheduleDrain(engine: Engine, clock: Clock, afterMs: number): void {
  const leave = (): void => {
    engine.mesh?.answer({ method: 'drain' }).catch((error: unknown) => {
      if (!isCarillonError(error, 'CONFLICT')) throw error
      clock.setTimer(DRAIN_RETRY_MS, leave)
    })
  }
  const timer = clock.setTimer(afterMs, leave)
  engine.events.subscribe({
    read: ({ type }) => {
      if (type === 'drained') void engine.stop(0)
    },
  })
  const end = (): void => timer.cancel()
  engine.stopped.then(end, end)
}
