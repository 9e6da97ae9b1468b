/** Routes network events to the components of a mesh. Membership, calls and replication each have their own channels. */

import type { NetworkEvents } from '../../ports/network.ts'
import type { Membership } from '../../protocols/membership/membership.ts'
import type { PeerChannels } from './peers/channels.ts'
import type { PeerLinks } from './peers/links.ts'
import type { Ranges } from './ranges/ranges.ts'
import type { MeshRejection, Readiness } from './readiness.ts'

interface Receivers {
  readonly membership: Pick<Membership, 'events'>
  readonly ranges: Pick<Ranges, 'transport' | 'contact' | 'primacy' | 'frame'>
  readonly channels: PeerChannels
  readonly links: PeerLinks
  readonly readiness: Readiness
  readonly meshRejection: MeshRejection
}

/** An error that a receiver throws goes to `failed` instead of the network. */
export function routeNetworkEvents(
  { membership, ranges, channels, links, readiness, meshRejection }: Receivers,
  failed: (error: unknown) => void,
): NetworkEvents {
  const guard = (act: () => void): void => {
    try {
      act()
    } catch (error) {
      failed(error)
    }
  }
  return {
    connected: (node, address) => {
      readiness.connected(address)
      meshRejection.connected(node)
      ranges.transport.connected(node)
      channels.connected(node)
      guard(() => links.connected(node))
      membership.events.connected(node, address)
    },
    disconnected: (node, why) => {
      meshRejection.disconnected(node)
      ranges.transport.disconnected(node)
      guard(() => links.disconnected(node))
      guard(() => channels.disconnected(node))
      membership.events.disconnected(node, why)
    },
    dialFailed: (address, why) => {
      readiness.dialFailed(address, why)
      membership.events.dialFailed(address, why)
    },
    frame: (node, channel, frame) => {
      ranges.contact.received(node)
      guard(() => ranges.primacy.received(node))
      if (channel === 'calls') guard(() => channels.frame(node, frame))
      else if (channel !== 'liveness') guard(() => ranges.frame(node, channel, frame))
      else membership.events.frame(node, channel, frame)
    },
    drained: (node, channel) => {
      if (channel === 'calls') guard(() => channels.drained(node))
      else if (channel !== 'liveness') guard(() => ranges.transport.drained(node, channel))
    },
  }
}
