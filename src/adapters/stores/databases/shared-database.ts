/** The meeting point of nodes whose stores are in one database: they find each other there without an address. */

import { sleep } from '../../../lib/try-again.ts'
import { DATABASE } from '../../network/addresses.ts'
import type { Box, MessageTable } from '../../network/database/messages.ts'
import { accessIn, type MeshAccess } from '../../network/mesh-secret.ts'
import { REAL_TIME } from '../../system/real-time.ts'
import type { Lease, SlotsWatcher } from './lease.ts'
import { type DatabaseSlots, type HeldSlot, isOfEnded, type KnownSlot } from './slots.ts'

/** Of a mesh: more nodes than it can have. */
export const SLOTS_MAX = 1000
const LOOK_MS = 25
/** How long a start waits until the node is let in. Lower: the last member may die afterwards, and the next start has to go on as that one. */
const ENTRY_MS = 10_000
/** How old it may be that nobody waits for a mesh. */
const AWAITED_MS = 1000

export class SharedDatabase {
  readonly #databaseSlots: DatabaseSlots
  readonly #lease: Lease

  constructor(databaseSlots: DatabaseSlots, lease: Lease) {
    this.#databaseSlots = databaseSlots
    this.#lease = lease
  }

  /** That of this node. */
  get slot(): number {
    return this.#lease.slot
  }

  /** All slots that were ever taken. */
  slots(): Promise<readonly KnownSlot[]> {
    return this.#databaseSlots.all()
  }

  /** Shows them after each renewal of this node's lease, until the returned function is called. */
  watchSlots(watcher: SlotsWatcher): () => void {
    const { watchers } = this.#lease
    watchers.add(watcher)
    return () => void watchers.delete(watcher)
  }

  /** The database has answered this node for so long that the silence of another one is that one's own. */
  get isSteady(): boolean {
    return this.#lease.isSteady
  }

  /** False: no store here is of a mesh yet, and this node is the only one that has a slot. */
  isFounded(): Promise<boolean> {
    return this.#databaseSlots.isFounded('all')
  }

  /** Whether other nodes wait at this database for a mesh; asked again each second. */
  awaitedMesh(): () => boolean {
    let isAwaited = false
    let askedAt = Number.NEGATIVE_INFINITY
    return () => {
      const now = performance.now()
      if (now - askedAt >= AWAITED_MS) {
        askedAt = now
        this.#databaseSlots.isMeshAwaited().then(
          answer => {
            isAwaited = answer
          },
          () => undefined,
        )
      }
      return isAwaited
    }
  }

  /** Lets its reader into the mesh. */
  async access(): Promise<MeshAccess | undefined> {
    const text = await this.#databaseSlots.access()
    const hasSecrets = text !== undefined && (JSON.parse(text) as { secrets?: unknown }).secrets !== undefined
    return hasSecrets ? accessIn(text) : undefined
  }

  /** It is a copy, whose original may be in use: addresses of members in its stores may be those of nodes there. */
  isCopy(): Promise<boolean> {
    return this.#databaseSlots.isCopy()
  }

  /** Resolves to the access that was kept first. */
  async keep(access: MeshAccess): Promise<MeshAccess> {
    const { name: mesh, secrets } = access
    await this.#databaseSlots.keepAccess(JSON.stringify({ mesh, secrets }))
    return (await this.access()) ?? access
  }

  /** Where the others can dial this node, until its store is closed. */
  announce(addresses: readonly string[]): Promise<void> {
    return this.#lease.announce(addresses)
  }

  /** Where the others can be dialled. */
  async addresses(): Promise<readonly string[]> {
    const held = await this.#databaseSlots.held(SLOTS_MAX)
    return held.flatMap(({ slot, isOver, addresses = [] }) =>
      isOver || slot === this.#lease.slot ? [] : addresses,
    )
  }

  /** For nodes that can't dial each other. */
  async messages(): Promise<MessageTable> {
    const { token } = this.#lease
    const box = await this.#databaseSlots.messages(token)
    return {
      box: token,
      open: address => this.announce([address]),
      boxes: async () => boxesOf(await this.#databaseSlots.held(SLOTS_MAX)),
      watch: watcher =>
        this.watchSlots((slots, askedAt) =>
          watcher(boxesOf(slots.flatMap(({ held }) => held ?? [])), askedAt),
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

  /** The address of this node in the database. */
  get address(): string {
    return `${DATABASE}:${this.#lease.slot}`
  }

  /** False: the node is no member of its mesh yet, and none is left that could let it in. */
  async letsIn(isMember: () => boolean): Promise<boolean> {
    const until = performance.now() + ENTRY_MS
    while (!isMember() && performance.now() < until) {
      if (!(await this.#databaseSlots.isFounded('held'))) return isMember()
      await sleep(REAL_TIME, LOOK_MS)
    }
    return true
  }
}

function boxesOf(held: readonly HeldSlot[]): ReadonlyMap<string, Box> {
  return new Map(
    held
      .filter(each => !isOfEnded(each))
      .flatMap(({ token: name, isOver: isSilent, addresses = [] }) =>
        addresses.map(each => [each, { name, isSilent }]),
      ),
  )
}
