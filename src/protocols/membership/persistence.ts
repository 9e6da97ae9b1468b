/**
 * The data of membership on disk, under the letter `v` of the store (engine/store/keys.ts):
 *
 *   vm              the founding value of this store's mesh
 *   vf              the founding's acceptor: promise, acceptance, fresh stores seen
 *   vs              this store's own starts: (store, boot, start id), the latest ones
 *   vr<store>       a member: its record and the memory of its starts; or the mark of a removed one
 *
 * Each value is sealed JSON. Writes are gathered while one is under way (group commit). A message that must not be sent
 * before its data is on disk is sent in the callback of the commit. A failed write ends membership.
 */

import { CarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import { openJson, sealJson } from '../../lib/checksum.ts'
import type { Store, StoreOp } from '../../ports/store.ts'
import type { FoundingState, FoundingValue } from './founding.ts'
import { STARTS_MAX } from './messages.ts'
import type { StoreMemory } from './rollback-check.ts'
import type { MemberRecord, StoreId } from './view.ts'

export interface OwnStart {
  readonly store: StoreId
  readonly boot: number
  readonly startId: string
}

/** Under `vr`. A record may have no memory (gossip), and a memory no record (a store that asked to join). */
export interface KeptMember {
  readonly record: MemberRecord | undefined
  readonly memory: StoreMemory | undefined
  readonly removed: boolean
}

interface Kept {
  readonly mesh: FoundingValue | undefined
  readonly founding: FoundingState | undefined
  readonly starts: readonly OwnStart[]
  readonly members: ReadonlyMap<StoreId, KeptMember>
}

const V = 0x76
/** Every store that was let into a mesh has it, for ever. */
export const MESH_KEY = Uint8Array.of(V, 0x6d)
const FOUNDING_KEY = Uint8Array.of(V, 0x66)
const STARTS_KEY = Uint8Array.of(V, 0x73)
const PAGE = 500

export class MembershipDisk {
  readonly #store: Pick<Store, 'getMany' | 'cursor' | 'write'>
  readonly #failed: (error: unknown) => void
  #ops: StoreOp[] = []
  #after: Array<() => void> = []
  #writing = false
  #closed = false
  #idle: Array<() => void> = []
  /** Of the callers of `synced`; emptied when all commits are done. */
  #rejects: Array<(error: unknown) => void> = []

  /** `failed`: called when a write fails; nothing more is written then. */
  constructor(store: Pick<Store, 'getMany' | 'cursor' | 'write'>, failed: (error: unknown) => void) {
    this.#store = store
    this.#failed = failed
  }

  async load(): Promise<Kept> {
    const [mesh, founding, starts] = await this.#store.getMany([MESH_KEY, FOUNDING_KEY, STARTS_KEY])
    const members = new Map<StoreId, KeptMember>()
    const cursor = this.#store.cursor({ gte: Uint8Array.of(V, 0x72), lt: Uint8Array.of(V, 0x73) })
    try {
      for (;;) {
        const page = await cursor.next(PAGE)
        if (page.length === 0) break
        for (const [key, value] of page) {
          const store = Buffer.from(key.subarray(2)).toString('hex') as StoreId
          members.set(
            store,
            openJson(value, `the member ${store}`, json => keptOf(json)),
          )
        }
      }
    } finally {
      await cursor.close()
    }
    return {
      mesh:
        mesh &&
        openJson(mesh, 'the mesh identity record', json => objectOf(json) as unknown as FoundingValue),
      founding:
        founding &&
        openJson(founding, 'the bootstrap record', json => objectOf(json) as unknown as FoundingState),
      starts:
        starts === undefined ? [] : openJson(starts, 'the list of node starts', json => json as OwnStart[]),
      members,
    }
  }

  putMesh(value: FoundingValue): void {
    this.#put(MESH_KEY, value)
  }

  putFounding(state: FoundingState): void {
    this.#put(FOUNDING_KEY, state)
  }

  putStarts(starts: readonly OwnStart[]): void {
    this.#put(STARTS_KEY, starts)
  }

  putMember(store: StoreId, kept: KeptMember): void {
    this.#put(memberKey(store), kept)
  }

  /** Syncs what was put so far, then calls `after`. */
  commit(after?: () => void): void {
    if (this.#closed) return
    if (after !== undefined) this.#after.push(after)
    void this.#write()
  }

  /** Resolves when what was put so far is synced. */
  synced(): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#closed) return reject(new CarillonError('CLOSED', 'The node has stopped.'))
      this.#rejects.push(reject)
      this.commit(resolve)
    })
  }

  /** Writes what was put so far, if anything. */
  flush(): void {
    if (!this.#closed && this.#ops.length > 0) void this.#write()
  }

  /** Allows no further commit; resolves when the current write is done. */
  async close(): Promise<void> {
    this.#closed = true
    if (this.#writing) await new Promise<void>(resolve => this.#idle.push(resolve))
  }

  #put(key: Uint8Array, value: unknown): void {
    this.#ops.push({ type: 'put', key, value: sealJson(value) })
  }

  async #write(): Promise<void> {
    if (this.#writing) return
    this.#writing = true
    try {
      while (this.#ops.length > 0 || this.#after.length > 0) {
        // The changes of one turn go into one batch, all or nothing.
        await Promise.resolve()
        const ops = this.#ops
        const after = this.#after
        this.#ops = []
        this.#after = []
        // Without ops there is nothing to wait for: an earlier commit has covered them.
        if (ops.length > 0) await this.#store.write(ops, { sync: true })
        if (!this.#closed) for (const callback of after) callback()
        if (this.#after.length === 0) this.#rejects = []
      }
    } catch (error) {
      this.#closed = true
      for (const reject of this.#rejects.splice(0)) reject(error)
      this.#failed(error)
    } finally {
      this.#writing = false
      for (const resolve of this.#idle.splice(0)) resolve()
    }
  }
}

/** This store's starts including the given one, the latest last. */
export function startsWith(kept: readonly OwnStart[], { store, boot, startId }: OwnStart): OwnStart[] {
  const own = kept.filter(start => start.store === store && start.boot !== boot)
  return [...own, { store, boot, startId }].slice(-STARTS_MAX)
}

function memberKey(store: StoreId): Uint8Array {
  return Uint8Array.from([V, 0x72, ...Buffer.from(store, 'hex')])
}

function keptOf(json: unknown): KeptMember {
  const { record, memory, removed } = objectOf(json) as Partial<KeptMember>
  return { record, memory, removed: removed === true }
}

function objectOf(json: unknown): Record<string, unknown> {
  if (typeof json !== 'object' || json === null) throw new CorruptBytes('it is not an object')
  return json as Record<string, unknown>
}
