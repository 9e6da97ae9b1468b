/**
 * The JSON record that describes a database's mesh: its name, its generated secret, and whether the data is a copy.
 *
 * A restored dump contains the addresses, secret and alerts of the original deployment. Its nodes dial only the
 * addresses that the copy lists as live (network/addresses.ts), and do not send the copied alerts
 * (alerts/copied-alerts.ts). A file-level copy keeps the original's identity, so the operator must mark it.
 */

import { hash, randomUUID } from 'node:crypto'
import { CarillonError } from '../../../errors.ts'
import { sleep } from '../../../lib/time/try-again.ts'
import {
  continuesRotation,
  DEFAULT_MESH_NAME,
  generateSecret,
  isRotatingFrom,
  type MeshAccess,
  parseMeshAccess,
} from '../../network/mesh-secret.ts'
import { REAL_TIME } from '../../system/real-time.ts'
import { type DatabaseSlots, LEASE_MS, SLOTS_MAX } from './slots.ts'

/** The mesh that a starting process expects to find in the database. */
export interface ExpectedMesh {
  readonly name?: string | undefined
  readonly previousName?: string | undefined
  /** A client never names the mesh. Without a name, a client accepts any mesh. */
  readonly isClient?: boolean | undefined
}

interface StoredMesh {
  /** The `mesh.name` that every node must have. Absent until a mesh node has started on this copy of the data. */
  readonly name?: string | undefined
  /** The generated secrets, and the name from which their keys are derived. */
  readonly secrets?: readonly string[]
  readonly mesh?: string
  /** A checksum of the new secret, between the two steps of a rotation that replaces `secrets`. */
  readonly rotatesTo?: string | undefined
  /** The database's identity. */
  readonly home?: string | undefined
  /** A random ID that copies retain (network/lease-check.ts). Absent until a node has used TCP. */
  readonly origin?: string
  readonly isCopy?: boolean
  /** When a process first used the copy, in epoch milliseconds. Null until then, and absent up to release 0.4.0. */
  readonly copiedAt?: number | null
  /** The format of the data outside the slots (docs/internals/storage.md#formats). Absent means 1. */
  readonly format?: number | undefined
}

/** Versions 0.6.0 and 0.6.1 write format 2 while the inbox has deferred calls. Both formats have the same fields. */
const FORMAT_MAX = 2
/** In format 2, those versions append this text to the mesh name. */
const NAME_SUFFIX = / \(The mesh name is not the cause\. .*\)$/

type Storage = Pick<DatabaseSlots, 'name' | 'held' | 'identity' | 'readMeshRecord' | 'swapMeshRecord'>

export class MeshRecord {
  readonly #storage: Storage

  constructor(storage: Storage) {
    this.#storage = storage
  }

  /** Stores the mesh name if the database has none. Rejects with CONFLICT if the database belongs to another mesh. */
  async checkName({ name: given, previousName, isClient }: ExpectedMesh): Promise<void> {
    if (isClient === true && given === undefined) return
    await this.#update(stored => {
      const name = given ?? stored.mesh ?? DEFAULT_MESH_NAME
      if (![undefined, name, previousName].includes(stored.name))
        throw new CarillonError(
          'CONFLICT',
          `${this.#storage.name} belongs to the mesh "${stored.name}", but this process has the mesh name "${name}". To keep two meshes in one database, add a parameter like ?namespace=staging to the store URL of the new mesh. To rename the mesh, set mesh.previousName.`,
          { field: 'mesh.name' },
        )
      return isClient === true ? stored : { ...stored, name }
    })
  }

  /** Returns the generated secrets, if any. */
  async access(): Promise<MeshAccess | undefined> {
    const stored = await this.#update()
    return stored.secrets && parseMeshAccess(JSON.stringify(stored))
  }

  /** Stores the secrets unless some already exist, and resolves to the stored value. */
  async keep({ name: mesh, secrets }: MeshAccess): Promise<MeshAccess> {
    const kept = await this.#update(stored => (stored.secrets ? stored : { ...stored, mesh, secrets }))
    return parseMeshAccess(JSON.stringify(kept))
  }

  /**
   * Overwrites the stored secrets in the second step of a rotation. During the first step, instances with the old
   * settings may still start. A random secret takes their place, so that no process redeems a spent join token.
   */
  async discardRotated(configured: readonly string[]): Promise<void> {
    // The checksum detects a mistyped secret, and is too short to confirm a guess.
    const checksum = hash('sha256', configured[0] ?? '').slice(0, 4)
    await this.#update(stored => {
      const { secrets = [], rotatesTo } = stored
      if (isRotatingFrom(secrets, configured)) return { ...stored, rotatesTo: checksum }
      if (rotatesTo !== checksum || continuesRotation(secrets, configured)) return stored
      return { ...stored, secrets: [generateSecret()], rotatesTo: undefined }
    })
  }

  /** Returns when this copy was first used, in epoch milliseconds, or undefined if the data is not a copy. */
  async copiedAt(): Promise<number | undefined> {
    const { isCopy, copiedAt } = await this.#update()
    return isCopy === true ? (copiedAt ?? undefined) : undefined
  }

  /** Returns the ID that the database shares with its copies. The first call generates the ID. */
  async origin(): Promise<string> {
    const generated = randomUUID()
    const { origin } = await this.#update(stored => ({ ...stored, origin: stored.origin ?? generated }))
    return origin as string
  }

  /** Throws STORE_FORMAT. */
  #decode(text: string | undefined): StoredMesh {
    const stored = JSON.parse(text ?? '{}') as StoredMesh
    const { format = 1, name } = stored
    if (format > FORMAT_MAX)
      throw new CarillonError(
        'STORE_FORMAT',
        `${this.#storage.name} has format ${format}, but this Carillon version supports formats up to ${FORMAT_MAX}. Use the version that wrote the data.`,
      )
    return name === undefined ? stored : { ...stored, name: name.replace(NAME_SUFFIX, '') || undefined }
  }

  /** Detects a copy and applies the change, in a compare-and-set loop. Writes nothing if nothing changes. */
  async #update(change = (stored: StoredMesh): StoredMesh => stored): Promise<StoredMesh> {
    const storage = this.#storage
    const home = await storage.identity()
    for (;;) {
      const text = await storage.readMeshRecord()
      const stored = this.#decode(text)
      let current: StoredMesh = { ...upgraded(stored), home }
      if ((stored.home ?? home) !== home || (current.isCopy === true && current.copiedAt === null)) {
        current = { ...current, isCopy: true, copiedAt: Date.now(), name: undefined }
        // Wait for the leases that were copied from the original database to expire.
        if ((await storage.held(SLOTS_MAX)).some(({ isOver }) => !isOver)) await sleep(REAL_TIME, LEASE_MS)
      }
      const next = change(current)
      const nextText = JSON.stringify(next)
      const isUnchanged = nextText === JSON.stringify(stored)
      if (isUnchanged || (await storage.swapMeshRecord(text, nextText))) return next
    }
  }
}

/**
 * Adds the fields that release 0.4.0 lacks. A copy that 0.4.0 has used may be in production, so it keeps its alerts. The
 * default name does not bind the nodes, because 0.4.0 ignored a `mesh.name` that was added after the first start.
 */
function upgraded(stored: StoredMesh): StoredMesh {
  if (stored.copiedAt !== undefined) return stored
  if (stored.isCopy === true) return { ...stored, copiedAt: 0 }
  return { ...stored, copiedAt: null, name: stored.mesh === DEFAULT_MESH_NAME ? undefined : stored.mesh }
}
