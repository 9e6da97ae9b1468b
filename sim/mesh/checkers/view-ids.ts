/** Checks that two membership views have the same ID if and only if they have the same content. */

import type { MemberView } from '../../../src/protocols/membership/view.ts'
import type { MeshChecker } from './checker.ts'

export const viewIdsChecker: MeshChecker = {
  name: 'view-ids',
  check(history, _plan, fail) {
    const byId = new Map<string, string>()
    const byContent = new Map<string, string>()
    for (const { view } of history.views) {
      if (view.meshId === undefined) continue
      const content = contentOf(view)
      if ((byId.get(view.id) ?? content) !== content) {
        fail(`view ${view.id} is both ${byId.get(view.id)} and ${content}`)
      }
      if ((byContent.get(content) ?? view.id) !== view.id) {
        fail(`one view has the ids ${byContent.get(content)} and ${view.id}: ${content}`)
      }
      byId.set(view.id, content)
      byContent.set(content, view.id)
    }
  },
}

function contentOf({ ranges, replicas, stores }: MemberView): string {
  const lines = stores.map(
    ({ node, store, boot, state, weight, zone }) => `${store} ${node} ${boot} ${state} ${weight} ${zone}`,
  )
  return `${ranges} ${replicas} ${lines.join(', ')}`
}
