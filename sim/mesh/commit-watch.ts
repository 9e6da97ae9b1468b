/**
 * Compares the strict changes that nodes publish with the commits that the Raft state machines accept. Callers rarely
 * see an uncommitted change, because a retry usually commits an equivalent change, and the two merge.
 */

import { MeshRecords } from '../../src/engine/store/mesh-records.ts'
import { type EpochResult, Epochs } from '../../src/protocols/consensus/epochs.ts'
import type { EngineNode } from './engine-node.ts'
import type { MeshHistory } from './history.ts'

/** Records each uncommitted publication in the history. Returns a function that stops watching. */
export function watchCommits(nodes: readonly EngineNode[], history: MeshHistory): () => void {
  /** The last committed change, by range and actor. */
  const committed = new Map<string, number>()
  const { apply } = Epochs.prototype
  const { publish } = MeshRecords.prototype
  Epochs.prototype.apply = function (steps): EpochResult[] {
    const results = apply.call(this, steps)
    for (const [i, step] of steps.entries()) {
      if (step.kind !== 'commit' || results[i]?.ok !== true) continue
      for (const [actor, n] of step.marks) {
        const key = `${step.range} ${actor}`
        committed.set(key, Math.max(n, committed.get(key) ?? 0))
      }
    }
    return results
  }
  MeshRecords.prototype.publish = function (range, batch): void {
    const node = nodes.findIndex(({ taskStore }) => taskStore?.mesh === this)
    const actor = nodes[node]?.taskStore?.actors.nameOf(batch.actor)
    const n = batch.n + batch.count - 1
    history.count('published strict changes', batch.count)
    if (n > (committed.get(`${range} ${actor}`) ?? 0))
      history.uncommittedChanges.push({
        at: history.now,
        node,
        text: `change ${n} of actor ${actor} in range ${range}`,
      })
    publish.call(this, range, batch)
  }
  return () => {
    Epochs.prototype.apply = apply
    MeshRecords.prototype.publish = publish
  }
}
