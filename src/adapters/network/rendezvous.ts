/**
 * Lets processes on one host discover each other (`join: 'local'`). Every node dials a well-known loopback port. A node
 * that finds the port free listens on it, in addition to its own address. Only new nodes need the port, because
 * connected nodes learn about each other from the roster.
 *
 * Invariants
 * - R1 The kernel ensures that at most one process holds the port.
 * - R2 If the holder dies, another `local` node takes the port within a second, so new nodes can still find the mesh.
 * - R3 A node that does not hold the port never bootstraps a mesh by itself (see `foundsAlone`). If another mesh or
 *   program holds the port, the node logs a warning and keeps dialling.
 *
 * If all of a host's nodes are down and a new node starts first, it bootstraps a second mesh. Returning nodes then get
 * OTHER_MESH. A container has its own loopback interface and counts as a separate host.
 */

import type { Endpoint } from './addresses.ts'
import type { DialResult } from './dialler.ts'
import { listenError } from './libp2p.ts'

interface RendezvousParts {
  /** Rejects with the system's error. */
  listen(endpoint: Endpoint): Promise<unknown>
  /** Logs a warning for the operator. */
  warn(line: string): void
}

/** Consecutive failed dials before a warning. A few failures are normal while the holder starts or stops. */
const FAILURES_BEFORE_WARNING = 3

export class Rendezvous {
  readonly #address: string
  readonly #endpoint: Endpoint
  readonly #parts: RendezvousParts
  #isHeld = false
  #failures = 0

  /** `address` is the configured value: `local`, with or without a port. */
  constructor(address: string, endpoint: Endpoint, parts: RendezvousParts) {
    this.#address = address
    this.#endpoint = endpoint
    this.#parts = parts
  }

  get isHeld(): boolean {
    return this.#isHeld
  }

  /** Takes the result of a dial of the port, and returns what the dialler should do. Never rejects. */
  async onDialResult(result: DialResult): Promise<DialResult> {
    if (result.kind === 'self') this.#isHeld = true
    if (result.kind !== 'failed') {
      this.#failures = 0
      return result
    }
    if (result.why === 'refused') return (await this.#tryListen()) ? { kind: 'self' } : result
    this.#failures += result.why === 'timeout' ? FAILURES_BEFORE_WARNING : 1
    if (result.isReported !== true && this.#failures >= FAILURES_BEFORE_WARNING)
      this.#warn('the process on that port is overloaded or is not a Carillon node. Check that process')
    return result
  }

  async #tryListen(): Promise<boolean> {
    try {
      await this.#parts.listen(this.#endpoint)
      this.#isHeld = true
      return true
    } catch (error) {
      const why = listenError(error)
      // Another process bound the port first. The next dial will reach that process.
      if (why === 'EADDRINUSE') return false
      this.#warn(
        `this node cannot listen on that port (${why}). Start another node that is able to listen there`,
      )
      return false
    }
  }

  #warn(what: string): void {
    const { host, port } = this.#endpoint
    const where = `Local discovery (join "${this.#address}") failed at ${host}:${port}`
    this.#parts.warn(`${where}: ${what}, or set another port on all nodes, like "local:7500".`)
  }
}
