/** Restores a node's disk from an image taken one or two restarts earlier. The mesh must detect the rollback. */

import { below } from '../../seeded-random.ts'
import type { MeshNode } from '../node.ts'
import { type MeshFault, randomDuration } from './fault.ts'

export const rollback: MeshFault = {
  name: 'rollback',
  meanMs: 60_000,
  disablesNodes: true,
  removesMember: true,
  plan: ({ random, size }) => ({
    nodes: [below(random, size)],
    lastsMs: randomDuration(random, 5000, 30_000),
    amount: 1 + below(random, 2),
  }),
  strike({ nodes: all, nodesOf, clock, history }, { nodes, lastsMs, amount = 1 }) {
    const [node] = nodesOf(nodes)
    if (node === undefined) return () => {}
    const image = node.image()
    let isOver = false
    // Restart the node, so that the image's boot counter becomes outdated.
    const again = (left: number): void => {
      if (isOver) return
      node.kill()
      node.start()
      if (left > 1) clock.setTimer(lastsMs / (amount + 1), () => again(left - 1))
    }
    again(amount)
    const imageBoot = history.starts.findLast(each => each.node === node.number)?.boot ?? 0
    const knowsLaterBoot = ({ number }: MeshNode): boolean =>
      history.views
        .findLast(each => each.node === number)
        ?.view.stores.some(({ store, boot }) => store === node.store && boot > imageBoot) === true
    // No design keeps its commits if the old disk can form a majority with nodes that have missed all later boots.
    const mayFork = (): boolean => {
      const others = all.filter(each => each !== node && !each.isRetired)
      const witnesses = others.filter(knowsLaterBoot).length
      const lacksWitnesses = witnesses > 0 && 2 * witnesses <= others.length
      return history.tasks !== undefined && lacksWitnesses && history.now < history.healedAt
    }
    const startWhenDetectable = (): void => {
      if (mayFork()) return void clock.setTimer(1000, startWhenDetectable)
      node.holds.delete(mayFork)
      node.start()
    }
    return () => {
      isOver = true
      node.kill()
      node.restore(image)
      history.count('disks put back')
      node.holds.add(mayFork)
      startWhenDetectable()
    }
  },
}
