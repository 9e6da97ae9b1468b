/**
 * Rejects members older than version 0.5.0. Only a running member is rejected, so the stored roster may list members of any version.
 *
 * A rejected member counts as disconnected, and its frames are dropped. Its connection stays open, because the member would otherwise
 * reconnect and rejoin in a loop. The rejection ends with the connection, so the member is accepted after its upgrade.
 */

import { shortNode } from '../../../lib/text.ts'
import { isSupportedPeer, unsupportedVersionText } from '../../../model/wire/capabilities.ts'
import type { NetworkEvents } from '../../../ports/network.ts'
import { askOnLink } from './ask.ts'
import type { PeerLinks } from './links.ts'

export class VersionGate {
  readonly #onRejected: (node: string, reason: string) => void
  /** The reason for each current rejection, by node. */
  readonly rejections = new Map<string, string>()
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
        if (!this.rejections.delete(node)) events.disconnected(node, why)
      },
    }
  }

  /** Implements `MembershipPorts.checkVersion`. */
  checkBeforeJoin(
    node: string,
    links: Pick<PeerLinks, 'openTemporary'>,
    done: (rejection: string | undefined) => void,
  ): void {
    const link = this.#asked.has(node) ? undefined : links.openTemporary(node)
    if (link === undefined) return
    this.#asked.add(node)
    askOnLink(link, { method: 'clock' }, status => {
      this.#asked.delete(node)
      link.close()
      if (status !== undefined) done(isSupportedPeer(status.capabilities) ? undefined : rejectionOf(node))
    })
    link.flush()
  }

  /** Returns false if the node is rejected. */
  admit(node: string, capabilities: readonly string[] | undefined): boolean {
    if (isSupportedPeer(capabilities)) return true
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
