/**
 * Waits until every healthy replica has confirmed a write, so that the sentinels can promote any of them
 * (docs/internals/redis-failover.md, rule F7).
 *
 * Invariant: only the sentinels can lower the number of required replicas. An isolated primary also sees no replicas, but
 * a failover discards its writes.
 */

import { endpointText } from '../../../network/addresses.ts'
import type { ReplicaCount } from './replica-count.ts'

/** Sends a command on the connection that has made the write. */
export type Send = (args: string[]) => Promise<unknown>

interface ReplicasParts {
  readonly primary: string
  /** Resolves to undefined if no sentinel names this primary. */
  readonly askSentinels: () => Promise<ReplicaCount | undefined>
  readonly warn: (line: string) => void
}

/** WAIT blocks the connection, so its timeout must be below that of a lost connection (../database-server.ts). */
const WAIT_MS = 1000
/** Replicas can connect, and an operator can change the settings, at any time. */
const INFO_MAX_AGE_MS = 1000
/** A replica reports its progress once a second. */
const CURRENT_REPLICA = /^slave\d+:ip=(.*),port=(\d+),state=online,offset=(\d+),lag=[01]\b/gm

/** The replicas of one primary. */
export class Replicas {
  readonly #parts: ReplicasParts
  /** Undefined until a sentinel has responded. */
  #healthyCount: number | undefined
  /** 1 if the primary has `min-replicas-to-write`. That setting alone lets an isolated primary write for 10 more seconds. */
  #requiredMin = 0
  #unpromotable: ReadonlySet<string> = new Set()
  /** The addresses of the replicas that had reached the primary's offset of the previous INFO. */
  #upToDate: readonly string[] = []
  #primaryOffset = 0
  #infoReadAt = Number.NEGATIVE_INFINITY
  #asking: Promise<void> | undefined
  /** Each connection's latest WAIT. Later writes share it until it is sent. */
  readonly #waits = new WeakMap<object, { readonly confirmed: Promise<number>; isSent: boolean }>()

  constructor(parts: ReplicasParts) {
    this.#parts = parts
  }

  /** Resolves when the earlier writes of this connection may be acknowledged. */
  async confirm(connection: object, send: Send): Promise<void> {
    if (this.#healthyCount === undefined) await this.#askSentinels()
    await this.#readInfo(send)
    // The store treats these errors like the server's own NOREPLICAS reply.
    if (this.#healthyCount === undefined)
      throw new Error(
        `NOREPLICAS No sentinel lists the replicas of ${this.#parts.primary}. Check the sentinels.`,
      )
    const required = this.#required
    if (required === 0) return
    const confirmed = await this.#wait(connection, send)
    if (confirmed >= Math.min(required, this.#required)) return
    await this.#readInfo(send)
    await this.#askSentinels()
    if (confirmed >= this.#required) return
    throw new Error(
      `NOREPLICAS Only ${confirmed} of ${this.#required} replicas confirmed the write within ${WAIT_MS} ms. Check the replicas, min-replicas-to-write, and that a majority of the sentinels is up.`,
    )
  }

  get #required(): number {
    if (!this.#healthyCount) return this.#requiredMin
    // WAIT also counts unpromotable replicas, so one that keeps up could otherwise confirm in place of a healthy replica.
    return this.#healthyCount + this.#upToDate.filter(each => this.#unpromotable.has(each)).length
  }

  /** Resolves to the number of replicas that have the connection's earlier writes. */
  #wait(connection: object, send: Send): Promise<number> {
    const latest = this.#waits.get(connection)
    if (latest?.isSent === false) return latest.confirmed
    const start = (): Promise<number> => {
      next.isSent = true
      return send(['WAIT', String(this.#required), String(WAIT_MS)]).then(Number)
    }
    const next = { confirmed: Promise.resolve(latest?.confirmed).then(start, start), isSent: false }
    this.#waits.set(connection, next)
    return next.confirmed
  }

  async #readInfo(send: Send): Promise<void> {
    const now = performance.now()
    if (now - this.#infoReadAt < INFO_MAX_AGE_MS) return
    const info = String(await send(['INFO', 'replication']))
    // A concurrent write has read it too. A replica needs a second to reach the offset of that response.
    if (now - this.#infoReadAt < INFO_MAX_AGE_MS) return
    this.#infoReadAt = now
    // INFO has this field only while the setting is in effect. CONFIG GET may be forbidden.
    this.#requiredMin = info.includes('min_slaves_good_slaves:') ? 1 : 0
    const current = Array.from(info.matchAll(CURRENT_REPLICA), ([, host = '', port, offset]) => ({
      address: endpointText({ host, port: Number(port) }),
      offset: Number(offset),
    }))
    this.#upToDate = current.flatMap(({ address, offset }) => (offset >= this.#primaryOffset ? address : []))
    this.#primaryOffset = Number(/^master_repl_offset:(\d+)/m.exec(info)?.[1] ?? 0)
    // The sentinels notice a new replica up to 10 seconds later.
    const promotable = current.filter(({ address }) => !this.#unpromotable.has(address))
    if (this.#healthyCount !== undefined) this.#healthyCount = Math.max(this.#healthyCount, promotable.length)
  }

  #askSentinels(): Promise<void> {
    const { primary, askSentinels, warn } = this.#parts
    this.#asking ??= askSentinels().then(count => {
      this.#asking = undefined
      const before = this.#healthyCount
      this.#unpromotable = count?.unpromotable ?? this.#unpromotable
      this.#healthyCount = count?.healthy ?? before ?? count?.listed
      if (this.#healthyCount === 0 && before !== 0)
        warn(
          `The Redis primary ${primary} has no healthy replica. Until it has one, a failover can lose tasks.`,
        )
    })
    return this.#asking
  }
}
