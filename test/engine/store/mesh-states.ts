/** Range state helpers for tests of replicated stores. */

import { FormerReplicaSets } from '../../../src/protocols/replication/former-replica-sets.ts'
import type { RangeState } from '../../../src/protocols/replication/replica-host.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import type { StoreFixture } from './fixture.ts'

export const STORES = ['0', '1', '2'].map(digit => digit.repeat(32))

export function stateOf(vector: VersionVector = VersionVector.EMPTY): RangeState {
  return { vector, lists: FormerReplicaSets.NONE, list: STORES, quorum: 2, ready: true }
}

/** Journals a range state and makes it current, as replication does. */
export function save(bed: StoreFixture, range: number, state: RangeState = stateOf()): void {
  bed.states.all.set(range, state)
  bed.tasks.mesh.saveState(range, state)
}

interface Named {
  readonly tasks: { readonly actors: { nameOf(actor: number): string } }
}

/** Returns a state in comparable form. It uses actor names, because actor indexes change between restarts. */
export function shownState({ tasks }: Named, { vector, list, quorum, ready }: RangeState): object {
  const name = (actor: number): string => tasks.actors.nameOf(actor)
  return {
    ...{ list, quorum, ready, life: vector.life },
    dots: [...vector.dots()].map(({ actor, n }) => `${name(actor)} ${n}`).sort(),
    holes: vector.holes.map(({ actor, n }) => `${name(actor)} ${n}`).sort(),
  }
}
