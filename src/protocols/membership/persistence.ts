/**
 * Persists membership state under the store's key prefix `v` (engine/store/keys.ts):
 *
 *   vm              the mesh's bootstrap decision
 *   vf              the Paxos acceptor state: promise, accepted value and known new members
 *   vs              this member's latest starts: (store, boot, start ID)
 *   vr<store>       a member's record and known starts, or its removal marker
 *
 * Each value is checksummed JSON. Writes are batched while another write is in flight (group commit). A message that
 * depends on a write is sent from the commit's callback. A failed write stops the membership protocol.
 */

import { CarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../lib/checksum.ts'
import type { Store, StoreOp } from '../../ports/store.ts'
import type { BootstrapDecision, BootstrapState } from './bootstrap-paxos.ts'
import { START_HISTORY_LENGTH_MAX } from './messages.ts'
import type { StartHistory } from './rollback-check.ts'
import type { MemberRecord, StoreId } from './view.ts'

export interface StartupRecord {
  readonly store: StoreId
  readonly boot: number
  readonly startId: string
}

/**
 * The persisted state of one member. `memory` holds its last known startup, and is missing if the member is known only
 * from gossip. `record` is missing if the member only asked to join.
 */
export interface StoredMember {
  readonly record: MemberRecord | undefined
  readonly memory: StartHistory | undefined
  readonly removed: boolean
  /** Orders the removal markers by age. Versions before 0.5.0 neither write nor read this field. */
  readonly removalNumber?: number | undefined
}

interface StoredMembership {
  readonly mesh: BootstrapDecision | undefined
  readonly founding: BootstrapState | undefined
  readonly starts: readonly StartupRecord[]
  readonly members: ReadonlyMap<StoreId, StoredMember>
}

const MEMBERSHIP_PREFIX = 0x76
/** Key of the bootstrap decision. It exists permanently in every store that has joined a mesh. */
export const MESH_KEY = Uint8Array.of(MEMBERSHIP_PREFIX, 0x6d)
const BOOTSTRAP_KEY = Uint8Array.of(MEMBERSHIP_PREFIX, 0x66)
const START_HISTORY_KEY = Uint8Array.of(MEMBERSHIP_PREFIX, 0x73)
const PAGE_SIZE = 500

export class MembershipDisk {
  readonly #store: Pick<Store, 'getMany' | 'cursor' | 'write'>
  readonly #onWriteFailed: (error: unknown) => void
  #ops: StoreOp[] = []
  #afterSyncCallbacks: Array<() => void> = []
  #writing = false
  #closed = false
  #idleWaiters: Array<() => void> = []
  /** Reject functions of the pending `synced()` promises. Cleared when all commits are complete. */
  #pendingRejecters: Array<(error: unknown) => void> = []

  /** `failed` is called if a write fails. Nothing is written after that. */
  constructor(store: Pick<Store, 'getMany' | 'cursor' | 'write'>, failed: (error: unknown) => void) {
    this.#store = store
    this.#onWriteFailed = failed
  }

  async load(): Promise<StoredMembership> {
    const [mesh, founding, starts] = await this.#store.getMany([MESH_KEY, BOOTSTRAP_KEY, START_HISTORY_KEY])
    const members = new Map<StoreId, StoredMember>()
    const cursor = this.#store.cursor({
      gte: Uint8Array.of(MEMBERSHIP_PREFIX, 0x72),
      lt: Uint8Array.of(MEMBERSHIP_PREFIX, 0x73),
    })
    try {
      for (;;) {
        const page = await cursor.next(PAGE_SIZE)
        if (page.length === 0) break
        for (const [key, value] of page) {
          const store = Buffer.from(key.subarray(2)).toString('hex') as StoreId
          members.set(
            store,
            parseChecksummedJson(value, `the member ${store}`, json => parseStoredMember(json)),
          )
        }
      }
    } finally {
      await cursor.close()
    }
    return {
      mesh: mesh && parseMesh(mesh),
      founding:
        founding &&
        parseChecksummedJson(
          founding,
          'the bootstrap record',
          json => objectOf(json) as unknown as BootstrapState,
        ),
      starts:
        starts === undefined
          ? []
          : parseChecksummedJson(starts, 'the list of node starts', json => json as StartupRecord[]),
      members,
    }
  }

  putMesh(value: BootstrapDecision): void {
    this.#put(MESH_KEY, value)
  }

  putBootstrapState(state: BootstrapState): void {
    this.#put(BOOTSTRAP_KEY, state)
  }

  putStarts(starts: readonly StartupRecord[]): void {
    this.#put(START_HISTORY_KEY, starts)
  }

  putMember(store: StoreId, stored: StoredMember): void {
    this.#put(memberKey(store), stored)
  }

  /** Adds another component's write to the next batch. */
  add(op: StoreOp): void {
    this.#ops.push(op)
  }

  /** Syncs the buffered writes, then calls `after`. */
  commit(after?: () => void): void {
    if (this.#closed) return
    if (after !== undefined) this.#afterSyncCallbacks.push(after)
    void this.#write()
  }

  /** Resolves when the buffered writes are synced. */
  synced(): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#closed) return reject(new CarillonError('CLOSED', 'The node has stopped.'))
      this.#pendingRejecters.push(reject)
      this.commit(resolve)
    })
  }

  /** Starts writing any buffered changes. */
  flush(): void {
    if (!this.#closed && this.#ops.length > 0) void this.#write()
  }

  /** Allows no further commit; resolves when the current write is done. */
  async close(): Promise<void> {
    this.#closed = true
    if (this.#writing) await new Promise<void>(resolve => this.#idleWaiters.push(resolve))
  }

  #put(key: Uint8Array, value: unknown): void {
    this.#ops.push({ type: 'put', key, value: toChecksummedJson(value) })
  }

  async #write(): Promise<void> {
    if (this.#writing) return
    this.#writing = true
    try {
      while (this.#ops.length > 0 || this.#afterSyncCallbacks.length > 0) {
        // Yield first, so that all changes of this turn go into one atomic batch.
        await Promise.resolve()
        const ops = this.#ops
        const after = this.#afterSyncCallbacks
        this.#ops = []
        this.#afterSyncCallbacks = []
        // If there are no operations, an earlier batch has already synced the data that these callbacks wait for.
        if (ops.length > 0) await this.#store.write(ops, { sync: true })
        if (!this.#closed) for (const callback of after) callback()
        if (this.#afterSyncCallbacks.length === 0) this.#pendingRejecters = []
      }
    } catch (error) {
      this.#closed = true
      for (const reject of this.#pendingRejecters.splice(0)) reject(error)
      this.#onWriteFailed(error)
    } finally {
      this.#writing = false
      for (const resolve of this.#idleWaiters.splice(0)) resolve()
    }
  }
}

/** Returns this member's most recent starts, oldest first, with the given start appended. */
export function appendStart(
  stored: readonly StartupRecord[],
  { store, boot, startId }: StartupRecord,
): StartupRecord[] {
  const own = stored.filter(start => start.store === store && start.boot !== boot)
  return [...own, { store, boot, startId }].slice(-START_HISTORY_LENGTH_MAX)
}

/** Returns the ID of the mesh that the store has joined, if any. */
export async function readMeshId(store: Pick<Store, 'get'>): Promise<string | undefined> {
  const bytes = await store.get(MESH_KEY)
  return bytes && parseMesh(bytes).meshId
}

function parseMesh(bytes: Uint8Array): BootstrapDecision {
  return parseChecksummedJson(
    bytes,
    'the mesh identity record',
    json => objectOf(json) as unknown as BootstrapDecision,
  )
}

function memberKey(store: StoreId): Uint8Array {
  return Uint8Array.from([MEMBERSHIP_PREFIX, 0x72, ...Buffer.from(store, 'hex')])
}

function parseStoredMember(json: unknown): StoredMember {
  const { record, memory, removalNumber, removed } = objectOf(json) as Partial<StoredMember>
  return { record, memory, removalNumber, removed: removed === true }
}

function objectOf(json: unknown): Record<string, unknown> {
  if (typeof json !== 'object' || json === null)
    throw new CorruptBytes('the stored membership state is not a JSON object')
  return json as Record<string, unknown>
}
