/**
 * Network: sends frames between mesh nodes, over several channels per peer. One conformance suite checks the libp2p
 * adapter and the simulated network. A standalone node has no network.
 *
 * Contract:
 * - A peer is identified by its node ID, which the adapter has authenticated. An address is used only for dialing.
 * - `connect` maintains a connection to the address, redialing with backoff, until `forget`. Two nodes have at most one
 *   connection, dialed by either side. `connected` and `disconnected` alternate. Every failed dial is reported.
 * - On the `replication`, `bulk` and `calls` channels, frames arrive complete, once and in order, or the connection
 *   closes. After a close, frames in flight may or may not have arrived.
 * - The `liveness` channel is best effort. A frame may be lost, delayed, duplicated or reordered.
 * - All channels share one connection, so a stalled frame blocks later frames on every channel. A stalled connection
 *   therefore appears silent and is closed.
 * - `send` never blocks. It returns false without accepting the frame if there is no connection or the channel's credit
 *   is exhausted. In the second case, `drained` is called when credit is available again.
 * - A frame has 1 to `frameBytesMax` bytes. Sending a longer frame violates an invariant, and receiving one closes the
 *   connection. The event handler owns a received frame.
 * - Events never fire during a call to this interface, or after `stop` has resolved.
 */

export type NetworkChannel = 'liveness' | 'replication' | 'bulk' | 'calls'

/**
 * `reset` means that the peer's process exited or closed the connection. `timeout` means that the peer stopped
 * responding.
 */
export type DisconnectReason = 'closed' | 'reset' | 'timeout'

/**
 * `refused` means that the host has no listener at the address. `rejected` means that a listener denied this node
 * access.
 */
export type DialFailure = 'refused' | 'unreachable' | 'timeout' | 'rejected'

export interface NetworkEvents {
  /**
   * Called when a connection opens. `address` is the address that this node dialed, or undefined if the peer dialed.
   */
  connected(peer: string, address: string | undefined): void
  disconnected(peer: string, why: DisconnectReason): void
  dialFailed(address: string, why: DialFailure): void
  frame(peer: string, channel: NetworkChannel, frame: Uint8Array): void
  drained(peer: string, channel: NetworkChannel): void
}

export interface Network {
  /** This node's own id. */
  readonly self: string
  /**
   * The addresses at which others can dial this node, best first. The list is empty if the node does not listen. It is
   * known once start() has resolved, and may change later.
   */
  readonly addresses: readonly string[]
  readonly frameBytesMax: Readonly<Record<NetworkChannel, number>>
  /** Publish/subscribe over the same connections. */
  readonly topics?: Topics | undefined
  /** Only a network that runs through a database has this method. It returns the database's error during an outage. */
  databaseOutage?(): Error | undefined
  start(events: NetworkEvents): Promise<void>
  /** Holds a connection to the address until `forget`. Safe to call twice. */
  connect(address: string): void
  /** Stops dialling the address. An open connection stays. */
  forget(address: string): void
  /**
   * Returns true from `connect` until the address is first reached or refuses the connection. A timeout is
   * inconclusive, because the peer may be slow.
   */
  isFirstContactPending(address: string): boolean
  /** Only a network with relays has this method. It returns true while a third node carries the connection. */
  isRelayed?(peer: string): boolean
  /** Ends the connection with a peer, if there is one. */
  disconnect(peer: string): void
  send(peer: string, channel: NetworkChannel, frame: Uint8Array): boolean
  stop(): Promise<void>
}

// --- Topics: publish/subscribe for short messages. One conformance suite checks the gossipsub adapter and the
// simulated one.
//
// Contract:
// - Nodes exchange subscriptions over the Network's connections. While no other node subscribes to a topic,
//   `hasSubscribers` returns false and `publish` sends nothing.
// - Delivery is best effort. A message may be lost, delayed or reordered. It arrives at most once, unless the publisher
//   has only a relayed connection. A node does not receive its own messages.
// - `publish` never blocks. A slow subscriber loses messages without affecting other subscribers.
// - Events never fire during a call to this interface.

export interface TopicEvents {
  /** Called when the topic gains its first remote subscriber or loses its last. */
  subscribersChanged(topic: string, hasSubscribers: boolean): void
  message(topic: string, bytes: Uint8Array): void
}

export interface Topics {
  /** Registers the event handlers. Call it once, before the network starts. */
  listen(events: TopicEvents): void
  /** Starts receiving the topic's messages. Subscribing again has no effect. */
  subscribe(topic: string): void
  unsubscribe(topic: string): void
  /** Returns true if another node is known to subscribe to the topic. */
  hasSubscribers(topic: string): boolean
  /** Sends a message of at most `TOPIC_BYTES_MAX` bytes to the topic's subscribers. */
  publish(topic: string, bytes: Uint8Array): void
}

/** Maximum size of a published message. */
export const TOPIC_BYTES_MAX = 64 * 1024
