/**
 * Rejects members older than version 0.5.0. Only a running member is rejected, so the stored roster may list members of any version.
 *
 * A rejected member counts as disconnected, and its frames are dropped. Its connection stays open, because the member would otherwise
 * reconnect and rejoin in a loop. The rejection ends with the connection, so the member is accepted after its upgrade.
 */

import { shortNode } from '../../../lib/text.ts'
import { isSupportedPeer, unsupportedVersionText } from '../../../model/wire/capabilities.ts'
import type { NetworkEvents } from '../../../ports/network.ts'

export class VersionGate {
  readonly #onRejected: (node: string, reason: string) => void
  /** The reason for each current rejection, by node. */
  readonly rejections = new Map<string, string>()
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
        if (!this.rejections.delete(node)) events.disconnected(node, why)
      },
    }
  }

  /** Returns false if the node is rejected. */
  admit(node: string, capabilities: readonly string[] | undefined): boolean {
    if (isSupportedPeer(capabilities)) return true
    if (this.rejections.has(node)) return false
    const reason = unsupportedVersionText(`node ${shortNode(node)}`)
    this.rejections.set(node, reason)
    this.#onRejected(node, reason)
    this.#events?.disconnected(node, 'closed')
    return false
  }
}
