/** Records each node's actual state over time, derived from its process and links instead of from membership views. */

import type { EngineNode } from './engine-node.ts'
import type { MeshHistory, NodeState } from './history.ts'
import type { GroundTruth } from './truth.ts'

export class NodeStates {
  readonly #nodes: readonly EngineNode[]
  readonly #truth: GroundTruth
  readonly #history: MeshHistory
  readonly #latestStateByNode = new Map<number, NodeState>()

  constructor(nodes: readonly EngineNode[], truth: GroundTruth, history: MeshHistory) {
    this.#nodes = nodes
    this.#truth = truth
    this.#history = history
  }

  /** Records any state changes. Call it whenever a node or link changes. */
  update(): void {
    for (const node of this.#nodes) {
      const state = this.#stateOf(node)
      if (this.#latestStateByNode.get(node.number) === state) continue
      this.#latestStateByNode.set(node.number, state)
      this.#history.states.push({ at: this.#history.now, node: node.number, state })
    }
  }

  #stateOf(node: EngineNode): NodeState {
    if (node.isStopping) return 'stopping'
    if (!node.isUp) return node.isRetired ? 'apart' : 'down'
    if (node.isPaused) return 'paused'
    if (node.life === undefined) return 'starting'
    return this.#truth.healthyMs(node.number) === undefined ? 'cut-off' : 'up'
  }
}
