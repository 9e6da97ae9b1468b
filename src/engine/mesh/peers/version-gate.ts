/**
 * Rejects members older than version 0.6.0. Only a running member is rejected, so the stored roster may list members of any version.
 *
 * A rejected member counts as disconnected, and its frames are dropped. Its connection stays open, because the member would otherwise
 * reconnect and rejoin in a loop. The rejection ends with the connection, so the member is accepted after its upgrade.
 */

import { shortNode } from '../../../lib/text.ts'
import { isSupportedPeer, unsupportedVersionText } from '../../../model/wire/capabilities.ts'
import type { NetworkEvents } from '../../../ports/network.ts'
import type { PeerChannels } from './channels.ts'
import { queryVersion } from './version-query.ts'

export class VersionGate {
  readonly #onRejected: (node: string, reason: string) => void
  /** The reason for each current rejection, by node. */
  readonly rejections = new Map<string, string>()
  /** The connected nodes that have announced a supported version. */
  readonly accepted = new Set<string>()
  /** The nodes that have yet to respond to `checkBeforeJoin`. */
  readonly #asked = new Set<string>()
  #events: NetworkEvents | undefined

  constructor(onRejected: (node: string, reason: string) => void) {
    this.#onRejected = onRejected
  }

  /** Wraps the mesh's network listener, so that it receives nothing from rejected members. */
  filter(events: NetworkEvents): NetworkEvents {
    this.#events = events
    return {
      ...events,
      frame: (node, channel, frame) => {
        if (!this.rejections.has(node)) events.frame(node, channel, frame)
      },
      disconnected: (node, why) => {
        this.accepted.delete(node)
        if (!this.rejections.delete(node)) events.disconnected(node, why)
      },
    }
  }

  /** Implements `MembershipPorts.checkVersion`. */
  checkBeforeJoin(
    node: string,
    channels: Pick<PeerChannels, 'open'>,
    done: (rejection: string | undefined) => void,
  ): void {
    const channel = this.#asked.has(node) ? undefined : channels.open(node, 'client')
    if (channel === undefined) return
    this.#asked.add(node)
    queryVersion(channel, support => {
      this.#asked.delete(node)
      if (support !== 'unknown') done(support === 'supported' ? undefined : rejectionOf(node))
    })
  }

  /** Returns false if the node is rejected. */
  admit(node: string, capabilities: readonly string[] | undefined): boolean {
    if (isSupportedPeer(capabilities)) {
      this.accepted.add(node)
      return true
    }
    if (this.rejections.has(node)) return false
    const reason = rejectionOf(node)
    this.rejections.set(node, reason)
    this.#onRejected(node, reason)
    this.#events?.disconnected(node, 'closed')
    return false
  }
}

function rejectionOf(node: string): string {
  return unsupportedVersionText(`node ${shortNode(node)}`)
}
