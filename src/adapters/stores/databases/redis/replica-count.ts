/** Asks the sentinels how many replicas of a primary a failover could promote. */

import { type Endpoint, endpointText } from '../../../network/addresses.ts'
import { replyToMap } from './replies.ts'
import type { SentinelUrl } from './url.ts'

export interface ReplicaCount {
  /** All promotable replicas that a sentinel knows, including dead ones. */
  readonly listed: number
  /** Undefined unless a sentinel is in contact with the primary and with a majority of the sentinels. */
  readonly healthy: number | undefined
  /** The addresses of the replicas with `replica-priority 0`, which the sentinels never promote. */
  readonly unpromotable: ReadonlySet<string>
}

/** The part of the driver's client that this file uses. Only server.ts imports the driver. */
interface Client {
  on(event: 'error', listener: (error: unknown) => void): unknown
  duplicate(options: object): Client
  connect(): Promise<unknown>
  sendCommand(args: string[]): Promise<unknown>
  destroy(): void
  readonly isOpen: boolean
}

/** A sentinel's description of a server or of another sentinel. */
type Report = ReadonlyMap<string, string>

const TIMEOUT_MS = 2000
/** A sentinel does not promote a replica that has been silent for this long. */
const REPLICA_SILENCE_MS = 5000
/** This limit is lower, so that an isolated sentinel loses its majority before it gives up on a replica. */
const CONTACT_SILENCE_MS = 2500

export class ReplicaCounter {
  readonly #url: SentinelUrl
  /**
   * Never connects. The driver needs 0.1 s of CPU time for a new client, which would count against the timeouts of the
   * other sentinels. A duplicate is cheap.
   */
  readonly #template: Client
  /** The other sentinels that the latest response has listed. The URL need not list all of them. */
  #discovered: readonly Endpoint[] = []

  constructor(url: SentinelUrl, createClient: (options: object) => Client) {
    this.#url = url
    this.#template = createClient({})
  }

  /** Resolves to undefined if no sentinel names this primary. Never rejects. */
  count(primary: string): Promise<ReplicaCount | undefined> {
    const sentinels = new Map(
      [...this.#url.sentinels, ...this.#discovered].map(each => [endpointText(each), each]),
    )
    return new Promise(resolve => {
      const counts = [...sentinels.values()].map(async sentinel => {
        const count = await this.#ask(sentinel, primary).catch(() => undefined)
        if (count?.healthy !== undefined) resolve(count)
        return count ?? []
      })
      void Promise.all(counts).then(all => resolve(all.flat().sort((a, b) => b.listed - a.listed)[0]))
    })
  }

  async #ask(sentinel: Endpoint, primary: string): Promise<ReplicaCount | undefined> {
    const [master, replicas, others] = await this.#read(sentinel)
    if (endpointText(addressOf(master)) !== primary) return undefined
    this.#discovered = others.map(addressOf)
    const reachable = others.filter(each => isUp(each, CONTACT_SILENCE_MS))
    const isTrusted = isUp(master, CONTACT_SILENCE_MS) && 2 * (reachable.length + 1) > others.length + 1
    const count = countReplicas(replicas)
    return isTrusted ? count : { ...count, healthy: undefined }
  }

  async #read(sentinel: Endpoint): Promise<[master: Report, replicas: Report[], sentinels: Report[]]> {
    const { masterName, usesTls, sentinelLogin } = this.#url
    const { username, password } = sentinelLogin
    const client = this.#template.duplicate({
      ...(username && { username }),
      ...(password && { password }),
      socket: {
        ...sentinel,
        ...(usesTls && { tls: true }),
        connectTimeout: TIMEOUT_MS,
        reconnectStrategy: false,
      },
    })
    const { promise: failed, reject } = Promise.withResolvers<never>()
    client.on('error', reject)
    const timer = setTimeout(() => reject(new Error(`no answer within ${TIMEOUT_MS} ms`)), TIMEOUT_MS)
    const send = (what: string): Promise<unknown> => client.sendCommand(['SENTINEL', what, masterName])
    try {
      const replies = client.connect().then(() => Promise.all(['MASTER', 'REPLICAS', 'SENTINELS'].map(send)))
      const [master, replicas, sentinels] = await Promise.race([replies, failed])
      return [
        replyToMap(master),
        (replicas as unknown[]).map(replyToMap),
        (sentinels as unknown[]).map(replyToMap),
      ]
    } finally {
      clearTimeout(timer)
      if (client.isOpen) client.destroy()
    }
  }
}

/** A sentinel can list one server under several addresses. It knows the run ID of every server that has responded. */
export function countReplicas(replicas: readonly Report[]): ReplicaCount {
  const address = (report: Report): string => endpointText(addressOf(report))
  const distinct = (reports: readonly Report[]): number =>
    new Set(reports.map(each => each.get('runid') || address(each))).size
  const isPromotable = (report: Report): boolean => report.get('slave-priority') !== '0'
  const promotable = replicas.filter(isPromotable)
  return {
    listed: distinct(promotable),
    healthy: distinct(
      promotable.filter(each => isUp(each, REPLICA_SILENCE_MS) && each.get('master-link-status') === 'ok'),
    ),
    unpromotable: new Set(replicas.filter(each => !isPromotable(each)).map(address)),
  }
}

function addressOf(report: Report): Endpoint {
  return { host: report.get('ip') ?? '', port: Number(report.get('port')) }
}

function isUp(report: Report, silenceMsMax: number): boolean {
  const isDown = /s_down|o_down|disconnected|failover_in_progress/.test(report.get('flags') ?? '')
  return !isDown && Number(report.get('last-ok-ping-reply')) <= silenceMsMax
}
