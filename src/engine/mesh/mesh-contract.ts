/** What the mesh (mesh.ts) needs from the engine: its options, its ports and the engine's other parts. */

import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import type { MembershipOptions } from '../../protocols/membership/options.ts'
import type { RelayNetwork } from '../../protocols/relay/relay-network.ts'
import type { ForwardedRuns } from '../dispatch/remote/forwarded-runs.ts'
import type { Events } from '../events/events.ts'
import type { CallServices } from '../requests/call-services.ts'
import type { CalendarCache } from '../requests/controls/calendars.ts'
import type { Freeze } from '../requests/controls/freeze.ts'
import type { QueueControls } from '../requests/controls/queue-controls.ts'
import type { RequestRouter, Subscribers } from '../requests/request-router.ts'
import type { FollowUps } from '../requests/schedule/follow-ups.ts'
import type { StrictRunsParts } from '../runs/strict/strict-runs.ts'
import type { Takeover } from '../runs/takeover.ts'
import type { OpenedStore } from '../store/task-store-contract.ts'
import type { DepartureHost } from './departure.ts'
import type { SessionKind } from './peers/channels.ts'
import type { ForwarderOptions } from './peers/forwarder.ts'
import type { LinkLimits } from './peers/links.ts'
import type { PeerStatusOptions } from './peers/peer-status.ts'
import type { RangesOptions } from './ranges/ranges.ts'

export interface MeshOptions extends Omit<MembershipOptions, 'ranges'> {
  /**
   * With `spread`, each range has its own owner. With `single`, one node owns all tasks and the others are hot
   * standbys. Defaults to the stored mode.
   */
  readonly ownership: 'spread' | 'single' | undefined
  /**
   * Members that are `gone` for this long are removed once the mesh is healthy without them. If undefined, only an
   * operator removes members.
   */
  readonly forgetAfterMs?: number | undefined
  /** Which sides of a partition change named tasks and advance workflows. Defaults to `majority`. */
  readonly partitions?: 'majority' | 'available' | undefined
  readonly tasks: RangesOptions
  /** `link` limits the pending calls to each node. */
  readonly requests: ForwarderOptions & PeerStatusOptions & { readonly link: LinkLimits }
}

export interface MeshPorts {
  readonly clock: Clock
  readonly random: Random
  readonly network: RelayNetwork
  readonly events: Events
}

/** The parts of the engine that the mesh depends on. */
export interface MeshHost extends DepartureHost {
  readonly takeover: Takeover
  readonly strictParts: StrictRunsParts
  readonly followUps: FollowUps
  readonly requestRouter: RequestRouter
  readonly subscribers: Pick<Subscribers, 'peerLoad'>
  readonly services: CallServices
  readonly forwardedRuns: ForwardedRuns
  /** The node's display name. */
  readonly name: string | undefined
  readonly queueControls: Pick<QueueControls, 'joined' | 'merge'>
  readonly calendars: Pick<CalendarCache, 'announced'>
  readonly freeze: Pick<
    Freeze,
    'joined' | 'admissionWrite' | 'receiveState' | 'awaitsMeshState' | 'waitsForWord'
  >
  /** The state in which the store was found at startup. */
  readonly started: OpenedStore
  /** Whether synced writes survive a restart. */
  readonly durable: boolean
  /** Called when a peer opens a session with this engine. */
  readonly attach: (node: string, kind: SessionKind, channel: WorkerChannel) => void
  readonly uncorrectedClock: Clock
  /** Sets the offset that the engine adds to a wrong system clock, ms. */
  readonly correctClock: (byMs: number) => void
}
