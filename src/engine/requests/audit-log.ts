/**
 * Records and lists audit entries. Entries are immutable and every member stores all of them, so two copies of the log
 * merge by union.
 *
 * Invariant: an entry is listed as long as one reachable node stores it. A new entry is sent to all live members. A
 * member that is new, has reconnected or has missed an entry is offered the whole log. A listing merges the logs of all
 * members, and names those that did not respond. Tested by test/testing/operations/audit.test.ts.
 */

import { CarillonError } from '../../errors.ts'
import type {
  AuditChange,
  AuditMatches,
  AuditPage,
  AuditQuery,
  StoredAuditEntry,
} from '../../model/wire/audit.ts'
import type { MeshCalls, PeerRequest } from '../../model/wire/calls/mesh-calls.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import type { PeerMethod } from '../../model/wire/responses.ts'
import type { EngineContext } from '../runs/context.ts'
import type { AuditStore } from '../store/audit-store.ts'

/** The change has already taken effect, so a slow peer or a full disk may delay its response only briefly. */
const RECORD_TIMEOUT_MS = 2000
const PEER_TIMEOUT_MS = 5000
const NO_MATCHES: AuditMatches = { entries: [], truncatedAt: 0 }

interface AuditLogParts extends Pick<EngineContext, 'clock' | 'store'> {
  readonly auditStore: AuditStore
  readonly mesh: () => MeshCalls | undefined
}

export class AuditLog {
  readonly #parts: AuditLogParts
  /** The link on which each peer was offered the whole log. A peer is removed when it misses an entry. */
  readonly #offeredOn = new Map<string, object>()

  constructor(parts: AuditLogParts) {
    this.#parts = parts
  }

  async record(changes: readonly AuditChange[]): Promise<void> {
    const { auditStore, clock } = this.#parts
    const entries = changes.map(change => auditStore.stamp(change))
    const { promise: stored, resolve, reject } = Promise.withResolvers<void>()
    const timer = clock.setTimer(RECORD_TIMEOUT_MS, () =>
      reject(new CarillonError('NOT_DURABLE', 'The write is still waiting for the disk or database.')),
    )
    auditStore.add(entries).then(resolve, reject)
    const copies = this.#peers.map(node => this.#copy(node, entries, RECORD_TIMEOUT_MS))
    await Promise.all([stored.finally(() => timer.cancel()), ...copies])
  }

  async page(query: AuditQuery): Promise<AuditPage> {
    const peers = this.#peers
    const others = this.#parts.mesh()?.others
    const live = peers.filter(node => others?.live.includes(node))
    const [own, remote] = await Promise.all([
      this.read(query),
      others?.askAll(live, { method: 'audit-read', query }, PEER_TIMEOUT_MS),
    ])
    const logs = [own, ...(remote?.responses.values() ?? [])]
    const merged = [...new Map(logs.flatMap(log => log.entries))].sort(([a], [b]) => (a < b ? -1 : 1))
    const page = merged.slice(0, query.limit)
    return {
      entries: page.map(([, entry]) => entry),
      after: merged.length > page.length ? (page.at(-1)?.[0] ?? null) : null,
      unreachable: peers.filter(node => !remote?.responses.has(node)).sort(),
      truncatedAt: Math.max(...logs.map(log => log.truncatedAt)) || null,
    }
  }

  read(query: AuditQuery): Promise<AuditMatches> {
    const { store, auditStore } = this.#parts
    return store.readHistory(() => auditStore.find(query), NO_MATCHES)
  }

  /** Called for each of a peer's regular clock responses, so a failed offer is repeated. */
  peerResponded(node: string, link: object | undefined): void {
    if (link === undefined || this.#offeredOn.get(node) === link) return
    const { nodes = [] } = this.#parts.mesh() ?? {}
    for (const known of this.#offeredOn.keys()) if (!nodes.includes(known)) this.#offeredOn.delete(known)
    this.#offeredOn.set(node, link)
    if (this.#parts.auditStore.isUsed) void this.#offer(node)
  }

  /** Offers the log to all members before this node leaves the mesh. Returns undefined if the log is unused. */
  handOver(): Promise<unknown> | undefined {
    return this.#parts.auditStore.isUsed ? Promise.all(this.#peers.map(node => this.#offer(node))) : undefined
  }

  async #offer(node: string): Promise<void> {
    if (!(await this.#sendMissing(node).catch(() => false))) this.#offeredOn.delete(node)
  }

  async #sendMissing(node: string): Promise<boolean> {
    const { auditStore } = this.#parts
    for await (const positions of auditStore.positions()) {
      const { missing } = (await this.#ask(node, { method: 'audit-offer', positions })) ?? {}
      if (missing === undefined) return false
      if (missing.length > 0 && !(await this.#copy(node, await auditStore.get(missing)))) return false
    }
    return true
  }

  async #copy(node: string, entries: readonly StoredAuditEntry[], withinMs?: number): Promise<boolean> {
    const { truncatedAt } = this.#parts.auditStore
    const response = await this.#ask(node, { method: 'audit-copy', entries, truncatedAt }, withinMs)
    if (response === undefined) this.#offeredOn.delete(node)
    return response !== undefined
  }

  get #peers(): string[] {
    const mesh = this.#parts.mesh()
    return mesh?.nodes.filter(node => node !== mesh.others.self) ?? []
  }

  /** Returns undefined if the node is unreachable, fails or has no audit log. */
  async #ask<M extends PeerMethod>(
    node: string,
    request: PeerRequest<M>,
    withinMs = PEER_TIMEOUT_MS,
  ): Promise<CallResponses[M] | undefined> {
    const others = this.#parts.mesh()?.others
    if (!others?.live.includes(node)) return undefined
    return (await others.askAll<M>([node], request, withinMs)).responses.get(node)
  }
}
