/**
 * Decides whether a set of nodes may act for the whole mesh: change tasks and settings, grant permits and start
 * runs. The nodes must include a majority of the Raft voters, as a strict commit does. Unlike the roster, the
 * voters do not accumulate nodes that have stopped.
 *
 * Invariant: in a mesh of three or more nodes, two sets that may act at the same time have a node in common. During a
 * voter change, a set therefore needs a majority of both the old and the new voters.
 */

export interface MajorityBasis {
  /** All nodes in the roster. */
  readonly nodes: readonly string[]
  /** The current voters, and any proposed voters. Empty if most voters have been removed from the mesh. */
  readonly voterSets: ReadonlyArray<readonly string[]>
}

/** Describes what the reachable nodes lack, or returns undefined if they may act. */
export function missingMajority(
  { nodes, voterSets }: MajorityBasis,
  reachable: readonly string[],
): string | undefined {
  // Either node of a pair must survive the loss of the other.
  if (nodes.length <= 2) return undefined
  for (const voters of voterSets) {
    const count = voters.filter(node => reachable.includes(node)).length
    if (2 * count <= voters.length) return `only ${count} of ${voters.length} voting nodes are reachable`
  }
  if (voterSets.length > 0 || 2 * reachable.length > nodes.length) return undefined
  // Of two equal halves, only the half with the smallest node ID may act.
  const hasSmallest = reachable.some(node => nodes.every(other => node <= other))
  if (2 * reachable.length === nodes.length && hasSmallest) return undefined
  return `only ${reachable.length} of ${nodes.length} nodes are reachable`
}
