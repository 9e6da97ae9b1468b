/**
 * Ensures that two nodes with duplicate connections keep the same one. The node with the lower ID decides as each
 * connection is admitted.
 *
 * The existing connection normally wins. A new connection replaces it only if the peer's hello shows that the peer has
 * lost the old connection or restarted. A hello that is older than the existing connection's hello is ignored.
 */

import { CONNECTIONS_MAX, type ConnectionHello } from './admission-messages.ts'

/** The fields needed to compare connections. */
interface KnownConnection {
  readonly id: string
  readonly peer: string
  /** The peer's list of its connections to this node, as sent in this connection's handshake. */
  theirs: ConnectionHello | undefined
}

export class DuplicateConnections<T extends KnownConnection> {
  /** A unique ID for this incarnation of the node. */
  readonly #startId: string
  #seq = 0
  /** All admitted connections by peer, the current one included. */
  readonly #connectionsByPeer = new Map<string, Set<T>>()
  readonly #activeConnectionByPeer = new Map<string, T>()

  constructor(startId: string) {
    this.#startId = startId
  }

  add(connection: T): void {
    const all = this.#connectionsByPeer.get(connection.peer)
    if (all === undefined) this.#connectionsByPeer.set(connection.peer, new Set([connection]))
    else all.add(connection)
  }

  delete(connection: T): void {
    const all = this.#connectionsByPeer.get(connection.peer)
    all?.delete(connection)
    if (all?.size === 0) this.#connectionsByPeer.delete(connection.peer)
    if (this.#activeConnectionByPeer.get(connection.peer) === connection)
      this.#activeConnectionByPeer.delete(connection.peer)
  }

  current(peer: string): T | undefined {
    return this.#activeConnectionByPeer.get(peer)
  }

  get all(): readonly T[] {
    return [...this.#connectionsByPeer.values()].flatMap(all => [...all])
  }

  get currents(): Iterable<T> {
    return this.#activeConnectionByPeer.values()
  }

  hello(peer: string): ConnectionHello {
    const current = this.#activeConnectionByPeer.get(peer)
    const others = [...(this.#connectionsByPeer.get(peer) ?? [])].filter(each => each !== current)
    const newest = others.slice(1 - CONNECTIONS_MAX)
    const connections = [...newest, ...(current === undefined ? [] : [current])].map(({ id }) => id)
    return { startId: this.#startId, seq: this.#seq++, connections }
  }

  /** Returns whether this connection should become the current one. Only the node with the lower ID calls this. */
  becomesCurrent(connection: T): boolean {
    const current = this.#activeConnectionByPeer.get(connection.peer)
    if (current === undefined || current === connection) return true
    const [before, now] = [current.theirs, connection.theirs]
    if (before === undefined || now === undefined || before.startId !== now.startId) return true
    return now.seq > before.seq && !now.connections.includes(current.id)
  }

  /** Makes the connection current. Returns the previous connection, which the caller must close. */
  makeCurrent(connection: T): T | undefined {
    const old = this.#activeConnectionByPeer.get(connection.peer)
    this.#activeConnectionByPeer.set(connection.peer, connection)
    return old === connection ? undefined : old
  }
}
