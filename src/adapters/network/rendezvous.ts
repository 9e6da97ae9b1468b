/**
 * Rendezvous: how processes of one host find each other without addresses (`join: 'local'`). One of them holds a well-known
 * port of the loopback, and each dials it. A node that finds the port free listens there, in addition to its own address.
 * Connected nodes know each other by the roster; the port is for new ones.
 *
 * Invariants
 * - R1 At most one process holds the port: the kernel sees to it.
 * - R2 While any node with `local` lives, the port is held, except for the second until one of them dials it next. So a new
 *   node finds the mesh, whichever node has died.
 * - R3 A node that does not hold the port founds no mesh by itself (membership's `foundsAlone`), even if another mesh or
 *   program holds it. Its operator is told, and it goes on dialling.
 *
 * Hazard: if all nodes of the mesh on this host are down and a new one starts first, it founds a second mesh, and those that
 * come back get OTHER_MESH. Each container has a loopback of its own, and so counts as a host.
 */

import type { Endpoint } from './addresses.ts'
import type { Dialled } from './dialler.ts'
import { listenError } from './libp2p.ts'

interface RendezvousParts {
  /** Rejects with the system's error. */
  listen(endpoint: Endpoint): Promise<unknown>
  /** Reports to the operator. */
  tell(line: string): void
}

/** Dials that may fail in a row while the holder starts or stops. */
const STRANGE_MAX = 3

export class Rendezvous {
  readonly #address: string
  readonly #endpoint: Endpoint
  readonly #parts: RendezvousParts
  #isHeld = false
  #strange = 0

  /** `address` as given: `local`, with or without a port. */
  constructor(address: string, endpoint: Endpoint, parts: RendezvousParts) {
    this.#address = address
    this.#endpoint = endpoint
    this.#parts = parts
  }

  get isHeld(): boolean {
    return this.#isHeld
  }

  /** Takes the result of a dial of the port, and returns what the dialler should do. Never rejects. */
  async dialled(how: Dialled): Promise<Dialled> {
    if (how.kind === 'self') this.#isHeld = true
    if (how.kind !== 'failed') {
      this.#strange = 0
      return how
    }
    if (how.why === 'refused') return (await this.#take()) ? { kind: 'self' } : how
    this.#strange += how.why === 'timeout' ? STRANGE_MAX : 1
    if (how.isTold !== true && this.#strange >= STRANGE_MAX)
      this.#tell('the process on that port is not a Carillon node. Stop that process')
    return how
  }

  async #take(): Promise<boolean> {
    try {
      await this.#parts.listen(this.#endpoint)
      this.#isHeld = true
      return true
    } catch (error) {
      const why = listenError(error)
      // Another process was quicker: the next dial finds it.
      if (why === 'EADDRINUSE') return false
      this.#tell(
        `this node cannot listen on that port (${why}). Start another node that is able to listen there`,
      )
      return false
    }
  }

  #tell(what: string): void {
    const { host, port } = this.#endpoint
    const where = `Local discovery (join "${this.#address}") failed at ${host}:${port}`
    this.#parts.tell(`${where}: ${what}, or set another port on all nodes, like "local:7500".`)
  }
}
