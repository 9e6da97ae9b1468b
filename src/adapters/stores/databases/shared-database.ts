/** Discovery, the mesh secret and messaging for nodes that share a database. */

import { DATABASE } from '../../network/addresses.ts'
import type { MailboxInfo, MessageTable } from '../../network/database/messages.ts'
import type { DatabaseLeases } from '../../network/lease-check.ts'
import type { MeshAccess } from '../../network/mesh-secret.ts'
import type { Lease, SlotsWatcher } from './lease.ts'
import { MeshRecord } from './mesh-record.ts'
import { type DatabaseSlots, type HeldSlot, hasHolderExited, type KnownSlot, SLOTS_MAX } from './slots.ts'

/** Minimum interval between queries for nodes that are waiting for bootstrap. */
const WAITERS_REFRESH_MS = 1000

export class SharedDatabase {
  readonly #databaseSlots: DatabaseSlots
  readonly #lease: Lease

  constructor(databaseSlots: DatabaseSlots, lease: Lease) {
    this.#databaseSlots = databaseSlots
    this.#lease = lease
  }

  /** This node's slot number. */
  get slot(): number {
    return this.#lease.slot
  }

  /** All slots that were ever taken. */
  slots(): Promise<readonly KnownSlot[]> {
    return this.#databaseSlots.all()
  }

  /** Reports all slots after each renewal of this node's lease. Returns a function that unsubscribes. */
  watchSlots(watcher: SlotsWatcher): () => void {
    const { watchers } = this.#lease
    watchers.add(watcher)
    return () => void watchers.delete(watcher)
  }

  /**
   * Whether the database has been reachable for long enough that an outage cannot explain another node's missed
   * renewals.
   */
  get isSteady(): boolean {
    return this.#lease.contact.isSteady
  }

  /** The monotonic time since which this node's database connection was uninterrupted. Infinity during an interruption. */
  get connectedSince(): number {
    return this.#lease.contact.connectedSince
  }

  /** Returns whether any slot belongs to a mesh. Until then, this node is the only slot holder. */
  isBootstrapped(): Promise<boolean> {
    return this.#databaseSlots.isBootstrapped('all')
  }

  /**
   * Returns a function that reports whether other nodes are waiting for bootstrap. It refreshes at most once a second.
   */
  trackBootstrapWaiters(): () => boolean {
    let isAwaited = false
    let queriedAt = Number.NEGATIVE_INFINITY
    return () => {
      const now = performance.now()
      if (now - queriedAt >= WAITERS_REFRESH_MS) {
        queriedAt = now
        this.#databaseSlots.hasWaitingNodes().then(
          result => {
            isAwaited = result
          },
          () => undefined,
        )
      }
      return isAwaited
    }
  }

  /** Returns the stored mesh name and secrets, if any. */
  access(): Promise<MeshAccess | undefined> {
    return new MeshRecord(this.#databaseSlots).access()
  }

  /** Returns whether this database is a copy. If so, stored member addresses may belong to the original deployment. */
  async isCopy(): Promise<boolean> {
    return (await new MeshRecord(this.#databaseSlots).copiedAt()) !== undefined
  }

  async leases(): Promise<DatabaseLeases> {
    return {
      origin: await new MeshRecord(this.#databaseSlots).origin(),
      token: this.#lease.token,
      heldTokens: async () => (await this.#databaseSlots.held(SLOTS_MAX)).map(({ token }) => token),
    }
  }

  /** Stores the mesh secrets unless some already exist, and resolves to the stored value. */
  keep(access: MeshAccess): Promise<MeshAccess> {
    return new MeshRecord(this.#databaseSlots).keep(access)
  }

  discardRotated(configured: readonly string[]): Promise<void> {
    return new MeshRecord(this.#databaseSlots).discardRotated(configured)
  }

  /** Publishes this node's addresses until its store is closed. */
  announce(addresses: readonly string[]): Promise<void> {
    return this.#lease.announce(addresses)
  }

  /** Like `announce`, but also publishes later changes. A failed update is repeated after the next lease renewal. */
  async publishAddresses(current: () => readonly string[]): Promise<void> {
    let published = current()
    await this.announce(published)
    this.watchSlots(() => {
      const addresses = current()
      if (addresses.join() === published.join()) return
      published = addresses
      this.announce(addresses).catch(() => {
        published = []
      })
    })
  }

  /** Returns the addresses of all other nodes with unexpired leases. */
  async addresses(): Promise<readonly string[]> {
    const held = await this.#databaseSlots.held(SLOTS_MAX)
    return held.flatMap(({ slot, isOver, addresses = [] }) =>
      isOver || slot === this.#lease.slot ? [] : addresses,
    )
  }

  /** Opens this node's mailbox, for nodes that cannot dial each other. */
  async messages(): Promise<MessageTable> {
    const { token } = this.#lease
    const box = await this.#databaseSlots.messages(token)
    return {
      box: token,
      open: address => this.announce([address]),
      boxes: async () => mailboxesOf(await this.#databaseSlots.held(SLOTS_MAX)),
      watch: watcher =>
        this.watchSlots((slots, queriedAt) =>
          watcher(mailboxesOf(slots.flatMap(({ held }) => held ?? [])), queriedAt),
        ),
      send: messages => box.send(messages),
      receive: () => box.receive(),
      clear: () => box.clear(),
      close: async () => {
        await this.announce([]).catch(() => undefined)
        await box.close()
      },
    }
  }

  /** This node's address for messaging through the database. */
  get address(): string {
    return `${DATABASE}:${this.#lease.slot}`
  }
}

function mailboxesOf(held: readonly HeldSlot[]): ReadonlyMap<string, MailboxInfo> {
  return new Map(
    held
      .filter(each => !hasHolderExited(each))
      .flatMap(({ token: name, isOver: isSilent, addresses = [] }) =>
        addresses.map(each => [each, { name, isSilent }]),
      ),
  )
}
