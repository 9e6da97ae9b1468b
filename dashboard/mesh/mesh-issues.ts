/**
 * Derives the issues of the mesh itself. Each cause is reported once, so the replicas missing due to an unreachable
 * node are not a separate issue.
 */

import { FREEZE_UNKNOWN_CODE } from '../../src/model/task/controls/freeze.ts'
import { linkProblems } from '../../src/model/task/monitoring/indirect-links.ts'
import { UNREACHABLE_SCHEDULER_ADVICE } from '../../src/model/task/monitoring/instance-texts.ts'
import type { MeshView, RingView, StatusView } from '../../src/model/task/views.ts'
import type { Issue } from '../overview/issues.ts'
import {
  formatDuration,
  MEMBER_STATE_LABELS,
  nodeText,
  numberText,
  pluralize,
  toSentence,
} from '../parts/format.ts'

/**
 * The clock skew between nodes at which the dashboard warns. Each node starts tasks by its own clock, so skew makes
 * tasks start early or late.
 */
const NODE_SKEW_WARNING_MS = 500
/** The tolerance for the browser's clock is larger, because the measurement includes request latency. */
const BROWSER_SKEW_WARNING_MS = 10_000

export function meshIssues({ mesh, now: nodeNow }: StatusView, ring: RingView | null, now: number): Issue[] {
  const issues =
    mesh === null || mesh.quorum === null
      ? []
      : [
          ...availabilityIssues(mesh),
          ...(mesh.isKeptOnce === true ? schedulerIssues(mesh) : replicaIssues(mesh, ring)),
          ...linkIssues(mesh),
          ...clockIssues(mesh),
        ]
  const offMs = nodeNow - now
  if (Math.abs(offMs) > BROWSER_SKEW_WARNING_MS)
    issues.push({
      key: 'clock here',
      isBad: false,
      title: `This browser's clock is ${formatDuration(Math.abs(offMs))} ${offMs > 0 ? 'behind' : 'ahead of'} the node's clock`,
      reason: 'Relative times on the dashboard are off by that amount. Correct the wrong clock.',
    })
  return issues
}

function availabilityIssues({ ready, missing, ranges, refusals, isKeptOnce }: MeshView): Issue[] {
  const issues: Issue[] = []
  const see = { view: 'mesh' }
  if (ready === false)
    issues.push({
      key: 'ready',
      isBad: true,
      title: 'The mesh is not ready on this node',
      reason: `${toSentence(missing ?? 'Too few nodes are reachable')} Start any stopped nodes, and check the network between the nodes.`,
      see,
    })
  else if (ranges.belowQuorum > 0 && isKeptOnce !== true)
    issues.push({
      key: 'quorum',
      isBad: true,
      title: `Tasks in ${pluralize(ranges.belowQuorum, 'range')} cannot be changed`,
      reason: 'Too few replicas are reachable. Restart the missing nodes.',
      see,
    })
  for (const { code, line } of refusals)
    issues.push({
      key: line,
      isBad: code === FREEZE_UNKNOWN_CODE,
      title: `${code === FREEZE_UNKNOWN_CODE ? 'A node cannot start runs' : 'A node was rejected'}: ${code}`,
      reason: `${toSentence(line)} See the error reference for this code.`,
      see,
    })
  return issues
}

function schedulerIssues({ stores }: MeshView): Issue[] {
  return stores
    .filter(({ state }) => state !== 'live')
    .map(({ node, store }) => ({
      key: `away ${store}`,
      isBad: false,
      title: `The scheduler ${nodeText(node)} is unreachable`,
      reason: UNREACHABLE_SCHEDULER_ADVICE,
      see: { view: 'mesh' },
    }))
}

function replicaIssues({ stores, ranges }: MeshView, ring: RingView | null): Issue[] {
  const missing = stores.filter(({ state }) => state !== 'live')
  if (missing.length === 0) {
    if (ranges.belowReplicas === 0 || ranges.copying > 0) return []
    return [
      {
        key: 'copies',
        isBad: false,
        title: `${pluralize(ranges.belowReplicas, 'range')} of ${numberText(ranges.of)} ${ranges.belowReplicas === 1 ? 'has' : 'have'} too few replicas`,
        reason:
          'All nodes are reachable, but no data is being transferred. Add a node, or check the disks of the existing nodes.',
        see: { view: 'mesh' },
      },
    ]
  }
  return missing.map(({ node, store, state }) => {
    const kept = ring?.nodes.find(each => each.node === node)?.kept ?? 0
    const copies =
      kept === 0 ? '' : `, and ${pluralize(kept, 'range')} ${kept === 1 ? 'has' : 'have'} one replica fewer`
    return {
      key: `away ${store}`,
      isBad: false,
      title: `Node ${nodeText(node)} is ${MEMBER_STATE_LABELS[state]}`,
      reason: `Other nodes are running its tasks${copies}. Restart the node, or remove it with "Forget node" if it is permanently lost.`,
      see: { view: 'mesh' },
      forget: store,
    }
  })
}

function linkIssues(mesh: MeshView): Issue[] {
  return linkProblems(mesh).map(({ isMissing, summary, dialErrors, advice }) => ({
    key: `link ${summary}`,
    isBad: isMissing,
    title: toSentence(summary).slice(0, -1),
    reason: [...dialErrors.map(each => `Node ${each}.`), advice].join(' '),
    see: { view: 'mesh' },
  }))
}

function clockIssues({ stores }: MeshView): Issue[] {
  return stores.flatMap(({ node, state, skewMs }) => {
    if (state !== 'live' || skewMs === null || Math.abs(skewMs) < NODE_SKEW_WARNING_MS) return []
    return [
      {
        key: `clock ${node}`,
        isBad: false,
        title: `The clock of node ${nodeText(node)} is ${formatDuration(Math.abs(skewMs))} ${skewMs > 0 ? 'ahead' : 'behind'}`,
        reason: `Tasks on this node start ${skewMs > 0 ? 'early' : 'late'} by that amount. Synchronize the clock with chrony or systemd-timesyncd.`,
        see: { view: 'mesh' },
      },
    ]
  })
}
