/**
 * Replaces a node with one that has an empty disk. The old member either leaves gracefully, or crashes and is removed
 * with `forget`.
 */

import { below } from '../../seeded-random.ts'
import { type MeshFault, type MeshFaultContext, randomDuration } from './fault.ts'

/** Retry interval for `forget`, which fails while the mesh still considers the member live. */
const FORGET_RETRY_MS = 3000
const FORGET_ATTEMPTS = 30

export const replace: MeshFault = {
  name: 'replace',
  meanMs: 90_000,
  disablesNodes: true,
  removesMember: true,
  plan: ({ random, size }) =>
    size < 4
      ? undefined
      : {
          nodes: [below(random, size)],
          lastsMs: randomDuration(random, 8000, 30_000),
          amount: random.float(),
        },
  strike(context, { nodes, amount = 0 }) {
    const [node] = context.nodesOf(nodes)
    if (node === undefined) return () => {}
    const { store } = node
    const isGraceful = amount < 0.5
    if (isGraceful) void node.leave()
    else node.kill()
    return () => {
      node.kill()
      node.wipe()
      node.start()
      if (!isGraceful && store !== undefined)
        forgetMemberWithRetries(context, store, node.number, FORGET_ATTEMPTS)
    }
  },
}

function forgetMemberWithRetries(
  context: MeshFaultContext,
  store: Parameters<MeshFaultContext['nodes'][number]['forget']>[0],
  replacedNode: number,
  attemptsLeft: number,
): void {
  const { clock, nodes, history } = context
  if (attemptsLeft === 0) return
  const other = nodes.find(each => each.isUp && !each.isPaused && each.number !== replacedNode)
  const again = (): void => {
    clock.setTimer(FORGET_RETRY_MS, () =>
      forgetMemberWithRetries(context, store, replacedNode, attemptsLeft - 1),
    )
  }
  if (other === undefined) return again()
  other.forget(store).then(() => history.count('stores forgotten'), again)
}
