/**
 * Checks that a member's boot counter never decreases undetected. No view may show a lower boot number than its node
 * has seen before. If a member starts from an old disk image and reuses a boot number, the nodes that knew that number
 * must detect it.
 *
 * Membership updates are gossiped before they are synced, so a node may forget updates from just before a crash. A
 * node also forgets the boot of its own rejected start, which must not reach the other nodes.
 */

import type { StoreId } from '../../../src/protocols/membership/view.ts'
import type { MeshHistory, NodeStart, ViewReport } from '../history.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { overloadDelayMs } from './fault-queries.ts'

/** Upper bound on the duration of a synced write. */
const SYNC_MS_MAX = 1000

export const bootCounterChecker: MeshChecker = {
  name: 'boots',
  check(history, _plan, fail) {
    const persistedBoots = new Map<string, number>()
    const seen = new Map<string, number>()
    for (const report of history.views) {
      const { at, node, view } = report
      const start = latestNodeStart(history, node, at)
      const isPersisted = wasPersisted(history, report)
      for (const { store, boot } of view.stores) {
        const ofDisk = `${node} ${start?.disk} ${store} ${wasRejectedBefore(history, start, store)}`
        const ofProcess = `${ofDisk} ${start?.at}`
        const before = Math.max(persistedBoots.get(ofDisk) ?? 0, seen.get(ofProcess) ?? 0)
        if (boot < before) {
          fail(
            `node ${node} saw boot ${boot} of store ${store} at ${formatSeconds(at)}, after boot ${before}`,
          )
        }
        if (isPersisted) persistedBoots.set(ofDisk, Math.max(boot, before))
        seen.set(ofProcess, Math.max(boot, before))
      }
    }
    if (history.agreedAt === undefined) return
    for (const start of startedFromOldDisks(history)) {
      const isNoticed = history.rejections.some(
        ({ store, code, at }) => store === start.store && code === 'ROLLED_BACK' && at >= start.at,
      )
      if (isNoticed || !isKnownToOthers(history, start)) continue
      // The member may have died before it contacted any peer. It must then not be live in the final view.
      const end = history.views.at(-1)?.view.stores.find(({ store }) => store === start.store)
      const isLast = latestNodeStart(history, start.node, Number.POSITIVE_INFINITY)?.store === start.store
      if (isLast || end?.state === 'live') {
        fail(
          `store ${start.store} of node ${start.node} was rolled back to boot ${start.boot}, but no node detected it`,
        )
      }
    }
  },
}

/** Whether this member was rejected on the same node before this start, which runs a new member. */
function wasRejectedBefore(history: MeshHistory, start: NodeStart | undefined, store: StoreId): boolean {
  if (start === undefined || start.store === store) return false
  return history.rejections.some(
    ({ node, at, code, store: rejected }) =>
      code === 'ROLLED_BACK' && rejected === store && node === start.node && at <= start.at,
  )
}

/** Returns the starts that reused a boot number. */
function startedFromOldDisks(history: MeshHistory): NodeStart[] {
  const highest = new Map<StoreId, number>()
  return history.starts.filter(({ store, boot }) => {
    const before = highest.get(store) ?? 0
    highest.set(store, Math.max(before, boot))
    return boot <= before
  })
}

/** Whether another node had stored this boot number, on a disk that it still has. */
function isKnownToOthers(history: MeshHistory, { store, boot, node, at }: NodeStart): boolean {
  return history.views.some(report => {
    if (report.node === node || report.at >= at || !wasPersisted(history, report)) return false
    const disk = latestNodeStart(history, report.node, report.at)?.disk
    if (disk !== latestNodeStart(history, report.node, Number.POSITIVE_INFINITY)?.disk) return false
    return report.view.stores.some(each => each.store === store && each.boot >= boot)
  })
}

/** Whether the process lived long enough to sync the view, allowing for a full disk or an overloaded machine. */
function wasPersisted(history: MeshHistory, { at, node }: ViewReport): boolean {
  let since = at
  for (const { fault, nodes, from, to } of history.injectedFaults) {
    if (fault === 'disk-full' && nodes.includes(node) && from - since < SYNC_MS_MAX && to > since) since = to
  }
  const syncMs = SYNC_MS_MAX + overloadDelayMs(history, node, since, since + SYNC_MS_MAX)
  return !history.ends.some(end => end.node === node && end.at >= at && end.at - since < syncMs)
}

function latestNodeStart(history: MeshHistory, node: number, at: number): NodeStart | undefined {
  return history.starts.findLast(start => start.node === node && start.at <= at)
}
