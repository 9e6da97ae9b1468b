/** Batches the `permits` messages of one turn. */

import type { PermitGrant, PermitsRequest, QuotaRequest } from '../../model/wire/limits.ts'

/** The requests and grants for one node in one turn. */
interface PermitMessage {
  readonly asks: QuotaRequest[]
  readonly grants: PermitGrant[]
}

/** Collects a turn's outgoing messages by node. */
export class OutgoingPermitMessages {
  readonly #from: string
  readonly #incarnation: number
  readonly #byNode = new Map<string, PermitMessage>()
  /** The ranges whose limits this node claims to coordinate. */
  keeps: readonly number[] | undefined

  constructor(from: string, life: number) {
    this.#from = from
    this.#incarnation = life
  }

  to(node: string): PermitMessage {
    let message = this.#byNode.get(node)
    if (message === undefined) {
      message = { asks: [], grants: [] }
      this.#byNode.set(node, message)
    }
    return message
  }

  ask(node: string, ask: QuotaRequest): void {
    this.to(node).asks.push(ask)
  }

  grant(node: string, grant: PermitGrant): void {
    this.to(node).grants.push(grant)
  }

  get all(): Array<{ readonly node: string; readonly message: PermitsRequest }> {
    return [...this.#byNode].map(([node, message]) => ({
      node,
      message: {
        method: 'permits',
        from: this.#from,
        life: this.#incarnation,
        ...message,
        ...(this.keeps === undefined ? {} : { keeps: this.keeps }),
      },
    }))
  }
}
