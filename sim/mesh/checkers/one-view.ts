/**
 * Checks that all running nodes agree on one membership view in bounded time after the faults end. Exactly the running
 * nodes must be live in that view, and the view must then stay stable.
 */

import type { MemberState, MemberView } from '../../../src/protocols/membership/view.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'

/** Time within which all nodes learn of a restart. */
const RESTART_PROPAGATION_MS = 5000

export const viewAgreementChecker: MeshChecker = {
  name: 'one-view',
  check(history, _plan, fail) {
    if (history.agreedAt === undefined) {
      fail(`the nodes did not agree on a view after recovery:\n${history.disagreement}`, 'liveness')
      return
    }
    // A graceful restart waits for its handlers, so it can finish after the fault phase has ended.
    const restarts = history.ends.filter(({ isOrderly, at }) => isOrderly === true && at < history.endedAt)
    const restsAt = Math.max(history.stableFrom, ...restarts.map(({ at }) => at + RESTART_PROPAGATION_MS))
    const latest = new Map<number, MemberView>()
    for (const { at, node, view } of history.views) {
      const before = latest.get(node)
      latest.set(node, view)
      if (before === undefined || at < restsAt || at > history.endedAt) continue
      const change = classifyViewChange(before, view)
      // The change from `away` to `gone` is allowed, because it is caused by a timeout alone.
      if (change !== undefined && change !== 'gone') {
        fail(`node ${node} changed its view at ${formatSeconds(at)} without a recent fault`, 'liveness')
      }
    }
  },
}

function classifyViewChange(before: MemberView, after: MemberView): MemberState | 'other' | undefined {
  const states = new Map(before.stores.map(({ store, boot, state }) => [store, { boot, state }]))
  let worst: 'gone' | undefined
  for (const { store, boot, state } of after.stores) {
    const was = states.get(store)
    if (was === undefined || was.boot !== boot) return 'other'
    if (was.state === state) continue
    if (was.state !== 'away' || state !== 'gone') return 'other'
    worst = 'gone'
  }
  return after.stores.length === before.stores.length ? worst : 'other'
}
