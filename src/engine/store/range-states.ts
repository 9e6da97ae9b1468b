/**
 * Persists each range's replication state: its version vector, replica sets and readiness. The value under c/<range> is
 * the state as of the last flushed segment, and replay updates it from the journal. Version vectors are immutable, so
 * an identity comparison finds the states that need no write.
 */

import { CarillonError } from '../../errors.ts'
import { CorruptBytes } from '../../lib/bytes.ts'
import { addChecksum, verifyChecksum } from '../../lib/checksum.ts'
import type { Actors, Dot } from '../../model/task/versions.ts'
import type { Store, StoreOp } from '../../ports/store.ts'
import { FormerReplicaSets } from '../../protocols/replication/former-replica-sets.ts'
import type { RangeState } from '../../protocols/replication/replica-host.ts'
import { decodeState, encodeState } from '../../protocols/replication/state-codec.ts'
import { VersionVector } from '../../protocols/replication/version-vector.ts'
import { INDEX_VECTOR_KEY, META_KEY, rangeOfKey, rangeStateKeys, stateKey } from './keys.ts'
import { type IndexVector as AloneVector, encodeMeta, type StoreMeta } from './meta.ts'

/** The changes of the states since the previous segment. */
export interface StateChanges {
  readonly changed: ReadonlyArray<readonly [range: number, state: RangeState]>
  readonly deleted: readonly number[]
}

/** The maximum number of missing changes that are recorded as holes for one gap. */
const MISSING_CHANGES_PER_GAP_MAX = 1000

/** Tracks the range states during journal replay. */
export class RangeStates {
  readonly all: Map<number, RangeState>
  /** For each range, the unreadable changes that no saved state records as holes yet. */
  readonly #unreadableChanges = new Map<number, Dot[]>()

  constructor(states: ReadonlyMap<number, RangeState> = new Map()) {
    this.all = new Map(states)
  }

  /**
   * Applies a state entry from the journal. After a gap, its version vector may cover lost changes, so it is limited to
   * the changes that were replayed (trace 66).
   */
  applySaved(range: number, state: RangeState, hasGap: boolean): void {
    const known = this.all.get(range)?.vector ?? VersionVector.EMPTY
    const dots = this.#unreadableChanges.get(range)
    let vector = hasGap ? state.vector.intersect(known) : state.vector
    if (dots !== undefined) {
      const isHole = (dot: Dot): boolean =>
        vector.holes.some(({ actor, n }) => actor === dot.actor && n === dot.n)
      this.#unreadableChanges.set(
        range,
        dots.filter(dot => !isHole(dot)),
      )
      for (const { actor, n } of dots) vector = vector.withHoleAt(actor, n)
    }
    this.all.set(range, vector === state.vector ? state : { ...state, vector })
  }

  deleted(range: number): void {
    this.all.delete(range)
    this.#unreadableChanges.delete(range)
  }

  /** Records an unreadable change as a hole. A state saved before the change was decoded may claim to cover it. */
  unreadable(range: number, actor: number, n: number, fillsGaps: boolean): void {
    this.change(range, actor, n, fillsGaps)
    const state = this.all.get(range)
    if (state === undefined) return
    this.all.set(range, { ...state, vector: state.vector.withHoleAt(actor, n) })
    this.#unreadableChanges.set(range, [...(this.#unreadableChanges.get(range) ?? []), { actor, n }])
  }

  /**
   * Adds a change to the version vector. Missing earlier changes become holes if `fillsGaps` is set, and throw
   * CorruptBytes otherwise.
   */
  change(range: number, actor: number, n: number, fillsGaps = false): void {
    const state = this.all.get(range)
    if (state === undefined || state.vector.of(actor) >= n) return
    let { vector } = state
    // Leave the version vector unchanged if the gap is too large to list. That many changes must have come from a range
    // copy, so other replicas have them and this change too.
    if (fillsGaps && n - vector.of(actor) > MISSING_CHANGES_PER_GAP_MAX) return
    for (let missing = vector.of(actor) + 1; missing < n; missing++) {
      if (!fillsGaps)
        throw new CorruptBytes(
          `changes ${missing} to ${n - 1} of actor ${actor} are missing from range ${range}`,
        )
      vector = vector.withHole(actor, missing)
    }
    this.all.set(range, { ...state, vector: vector.advance(actor, n) })
  }

  dropped(range: number, life: number): void {
    const state = this.all.get(range)
    if (state !== undefined) this.all.set(range, { ...state, vector: state.vector.withGeneration(life) })
  }

  covers(range: number, actor: number, n: number): boolean {
    return this.all.get(range)?.vector.covers(actor, n) === true
  }
}

/** Finds the range states that changed from one journal segment to the next. */
export class StateSnapshots {
  readonly #read: () => Iterable<readonly [number, RangeState]>
  #previousStates: ReadonlyMap<number, RangeState>

  constructor(last: ReadonlyMap<number, RangeState>, read: () => Iterable<readonly [number, RangeState]>) {
    this.#previousStates = last
    this.#read = read
  }

  take(): StateChanges {
    const now = new Map(this.#read())
    const changes = diffStates(this.#previousStates, now)
    this.#previousStates = now
    return changes
  }
}

export function diffStates(
  before: ReadonlyMap<number, RangeState>,
  now: ReadonlyMap<number, RangeState>,
): StateChanges {
  const changed = [...now].filter(([range, state]) => !isSame(before.get(range), state))
  return { changed, deleted: [...before.keys()].filter(range => !now.has(range)) }
}

function isSame(a: RangeState | undefined, b: RangeState): boolean {
  if (a === b) return true
  if (a === undefined || a.vector !== b.vector || a.lists !== b.lists) return false
  return a.list === b.list && a.quorum === b.quorum && a.ready === b.ready
}

/** Whether the state is equivalent to having no saved state. */
export function isEmptyState({ vector, lists, list, ready }: RangeState): boolean {
  return (
    vector.isEmpty &&
    vector.life === Number.NEGATIVE_INFINITY &&
    lists.all.length === 0 &&
    list.length === 0 &&
    !ready
  )
}

export function stateOps({ changed, deleted }: StateChanges, actors: Actors): StoreOp[] {
  const ops: StoreOp[] = deleted.map(range => ({ type: 'del', key: stateKey(range) }))
  for (const [range, state] of changed)
    ops.push({ type: 'put', key: stateKey(range), value: addChecksum(encodeState(state, actors)) })
  return ops
}

/** Reads the states on disk. Throws STORE_CORRUPT; with `repair` it leaves out unreadable ones. */
export async function readStates(
  store: Store,
  actors: Actors,
  repair: boolean,
): Promise<Map<number, RangeState>> {
  const states = new Map<number, RangeState>()
  const cursor = store.cursor(rangeStateKeys())
  try {
    for (;;) {
      const page = await cursor.next(1000)
      if (page.length === 0) return states
      for (const [key, value] of page) {
        try {
          states.set(rangeOfKey(key), decodeState(verifyChecksum(value), actors))
        } catch (cause) {
          if (!(cause instanceof CorruptBytes)) throw cause
          if (repair) continue
          throw new CarillonError(
            'STORE_CORRUPT',
            `The stored replication state is corrupt: ${cause.message}.`,
            {
              cause,
            },
          )
        }
      }
    }
  } finally {
    await cursor.close()
  }
}

/**
 * Converts a standalone store to a mesh store. The index's version vector becomes each range's state, with an empty
 * replica set. Every range gets a state, so that replay also counts the changes in the journal.
 */
export async function convertToMesh(
  store: Store,
  vector: AloneVector,
  meta: StoreMeta,
  actors: Actors,
): Promise<Map<number, RangeState>> {
  const states = new Map<number, RangeState>()
  for (let range = 0; range < meta.ranges; range++) {
    const dots = [...vector]
      .map(([actor, ns]) => ({ actor, n: ns[range] as number }))
      .filter(({ n }) => n > 0)
    states.set(range, newState(VersionVector.from(dots)))
  }
  await store.write(
    [
      { type: 'del', key: INDEX_VECTOR_KEY },
      { type: 'put', key: META_KEY, value: encodeMeta({ ...meta, mesh: true }) },
      ...stateOps({ changed: [...states], deleted: [] }, actors),
    ],
    { sync: true },
  )
  return states
}

function newState(vector: VersionVector): RangeState {
  return { vector, lists: FormerReplicaSets.NONE, list: [], quorum: 0, ready: false }
}
