/**
 * WorkerChannel: an ordered channel of byte frames between an engine and one client of it (the user's thread, or a client of
 * the mesh). It carries calls and the worker protocol (wire/).
 *
 * Contract: frames arrive whole and in order, or the channel closes. `send` takes ownership of the frame: the sender must
 * not use it again. After `closed` nothing arrives. Receivers are called from the event loop, never inside send.
 */

export interface WorkerChannelEvents {
  frame(bytes: Uint8Array): void
  /**
   * Called when the channel closes. `death` describes how the thread or process at the other end died, if that is
   * known.
   */
  closed(death?: string): void
}

export interface WorkerChannel {
  start(events: WorkerChannelEvents): void
  send(bytes: Uint8Array): void
  /** Returns false if an event must be dropped, because the receiver is too far behind. The channel reports the loss. */
  admitEvent?(type: string, bytes: number): boolean
  /** Closes the channel, which calls `closed` on the other side. Closing it again has no effect. */
  close(): void
}
