/**
 * Tracks the capabilities that other members announce, and rejects members older than version 0.3.0.
 *
 * A rejected member counts as disconnected, and its frames are dropped. Its connection stays open, because the member would otherwise
 * reconnect and rejoin in a loop. The rejection ends with the connection, so the member is accepted after its upgrade.
 */

import { shortNode } from '../../../lib/text.ts'
import { type Capability, unsupportedVersionText } from '../../../model/wire/capabilities.ts'
import type { NetworkEvents } from '../../../ports/network.ts'
import type { PeerLink } from './links.ts'

interface PeerCapabilitiesParts {
  readonly link: (node: string) => PeerLink | undefined
  readonly rejected: (node: string, reason: string) => void
}

export class PeerCapabilities {
  readonly #parts: PeerCapabilitiesParts
  /** The latest announcement of each node. It remains valid while the node is unreachable. */
  readonly #announced = new Map<string, readonly unknown[]>()
  /** The reason for each current rejection, by node. */
  readonly rejections = new Map<string, string>()
  #events: NetworkEvents | undefined

  constructor(parts: PeerCapabilitiesParts) {
    this.#parts = parts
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

  /**
   * Whether the node is known to lack the capability. Returns false if the node has not announced its capabilities yet.
   */
  lacks(node: string, capability: Capability): boolean {
    return this.supports(node, capability) === false
  }

  /** Returns undefined if the node has not announced its capabilities yet. */
  supports(node: string, capability: Capability): boolean | undefined {
    return this.#announced.get(node)?.includes(capability)
  }

  announced(node: string, capabilities: unknown): void {
    this.#announced.set(node, Array.isArray(capabilities) ? capabilities : [])
    if (capabilities === undefined) this.#rejectIfUnsupported(node)
  }

  /**
   * Rejects the node if it is older than 0.3.0. Those releases all report the same version number, so this sends a
   * harmless `freeze-state` call, a method that was added in 0.3.0.
   */
  #rejectIfUnsupported(node: string): void {
    const { link, rejected } = this.#parts
    link(node)?.call(
      { method: 'freeze-state' },
      {
        answered: () => {},
        // Nothing to do if the link is lost, because the version check repeats on the next link.
        lost: () => {},
        refused: ({ field }) => {
          if (field !== 'method') return
          const reason = unsupportedVersionText(`node ${shortNode(node)}`)
          this.rejections.set(node, reason)
          rejected(node, reason)
          this.#events?.disconnected(node, 'closed')
        },
      },
    )
  }
}
