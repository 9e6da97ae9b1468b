/**
 * The engine that goes on in the slot of a node that is gone (failover.ts). It is made when it is needed, in the thread of this node's own engine: its
 * code is loaded there, and it uses the same connections. It has no user: its runs go to the workers of other engines, and its events to this node's.
 *
 * The trade: while it reads a long journal, this node's own engine has a part of the thread only.
 */

import type { Engine } from '../../engine/engine.ts'
import { isOfRuns } from '../../engine/events/event-types.ts'
import { CarillonError, isCarillonError } from '../../errors.ts'
import { lackText } from '../../model/task/lost-changes.ts'
import type { Clock } from '../../ports/clock.ts'
import type { ViewStore } from '../../protocols/membership/view.ts'
import { openAlerts } from '../alerts/open-alerts.ts'
import { DATABASE, endpointText, parseAddress } from '../network/addresses.ts'
import type { OpenDatabase } from '../stores/open-store.ts'
import type { SystemClock } from '../system/system-clock.ts'
import { type OpenedEngine, openEngine, startInTime } from '../threads/open-engine.ts'
import type { EngineThreadData, MeshSettings } from '../threads/thread-data.ts'
import type { FailoverTarget, SlotEngine } from './failover.ts'

/** So long what runs may end when the slot is released. More: nothing new of its tasks starts meanwhile. */
const GRACE_MS = 1000
/** A database that is away must not keep this node from closing. */
const STOP_MS_MAX = 15_000
/** No instance has come for the slot, so there are fewer for good. Less: a slow deploy has tasks copied. */
const LEAVES_MS = 20 * 60_000
/** Of several slots one after the other leaves. */
const LEAVES_APART_MS = 60_000
/** A store can leave only while another node is there to have its tasks. */
const LEAVE_AGAIN_MS = 60_000

/** The node that takes the slot. */
interface FailoverHost {
  readonly data: EngineThreadData
  readonly open: OpenDatabase
  readonly engine: Pick<Engine, 'tellOf' | 'wantsRuns'>
  readonly clock: SystemClock
  readonly log: (line: string) => void
}

/** Takes the slot, and goes on as its member. Rejects with STORE_LOCKED if another node was faster; nothing is left of it then. */
export async function startFailoverEngine(host: FailoverHost, target: FailoverTarget): Promise<SlotEngine> {
  const { data, clock, log } = host
  const open = await host.open.openBeside(target.known)
  let opened: OpenedEngine | undefined
  const end = async (): Promise<void> => {
    await opened?.network?.network.stop().catch(() => undefined)
    await open.close().catch(() => undefined)
  }
  try {
    const mesh = meshOf(data.mesh as MeshSettings, target.member)
    opened = await openEngine({ ...data, mesh, repair: false }, open, clock, true)
    opened.engine.events.subscribe({
      read: event => {
        if (isOfRuns(event)) host.engine.tellOf(event)
      },
      get wantsRuns() {
        return host.engine.wantsRuns
      },
    })
    await startInTime(opened.engine, data)
    await open.shared?.announce(opened.network?.network.addresses ?? [])
    await openAlerts(opened.engine, clock, { commands: data.commands, log })
  } catch (error) {
    opened?.engine.failed(error)
    await end()
    throw error
  }
  const { engine } = opened
  const { lack } = engine.status
  if (lack !== undefined) log(lackText(lack))
  leaveLater(engine, clock, LEAVES_MS + target.known.slot * LEAVES_APART_MS)
  const ended = engine.stopped
    .then(
      () => true,
      // It may have lost its slot.
      () => false,
    )
    .finally(end)
  let tooLong: NodeJS.Timeout | undefined
  void ended.then(() => clearTimeout(tooLong))
  // What could not be written is written by who takes the slot next: it is in the journal, or was never acknowledged.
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
      tooLong ??= setTimeout(giveUp, STOP_MS_MAX).unref()
      engine.stop(GRACE_MS).catch(giveUp)
      return ended
    },
  }
}

/** The placement follows from weights and zones: they stay as they were. The port is this node's own. */
function meshOf(mesh: MeshSettings, { zone, weight }: ViewStore): MeshSettings {
  const { listen = DATABASE } = mesh
  const ownPort = { listen: endpointText({ host: parseAddress(listen, 'listen').host, port: 0 }) }
  return { ...mesh, zone, weight, join: [], advertise: undefined, ...(listen === DATABASE ? {} : ownPort) }
}

/**
 * Has a store that nobody came for leave its mesh, with all that it holds: fewer instances than before are then as many
 * engines. Once it has left its engine stops.
 */
export function leaveLater(engine: Engine, clock: Clock, afterMs: number): void {
  const leave = (): void => {
    engine.mesh?.answer({ method: 'drain' }).catch((error: unknown) => {
      if (!isCarillonError(error, 'CONFLICT')) throw error
      clock.setTimer(LEAVE_AGAIN_MS, leave)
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
