/** What is wrong with the mesh itself, each trouble once: a node that is away has copies missing, which is no second one. */

import { UNHEARD } from '../src/task/freeze.ts'
import type { MeshView, RingView, StatusView } from '../src/task/views.ts'
import type { Need } from './needs.ts'
import { counted, lengthText, nodeText, numberText, sentence } from './words.ts'

/** Tasks come by the clock of their node, so people see this. */
const SKEW_MS = 500
/** A call takes a while as well. */
const BROWSER_SKEW_MS = 10_000

export function meshNeeds({ mesh, now: nodeNow }: StatusView, ring: RingView | null, now: number): Need[] {
  const needs =
    mesh === null || mesh.quorum === null
      ? []
      : [...stops(mesh), ...takenOver(mesh), ...away(mesh, ring), ...clocks(mesh)]
  const offMs = nodeNow - now
  if (Math.abs(offMs) > BROWSER_SKEW_MS)
    needs.push({
      key: 'clock here',
      isBad: false,
      title: `This browser's clock is ${lengthText(Math.abs(offMs))} ${offMs > 0 ? 'behind' : 'ahead of'} that of the node`,
      reason: 'What the page says of now is off by that. Set the clock that is wrong.',
    })
  return needs
}

function stops({ ready, missing, ranges, refusals }: MeshView): Need[] {
  const needs: Need[] = []
  const see = { view: 'mesh' }
  if (ready === false)
    needs.push({
      key: 'ready',
      isBad: true,
      title: 'The mesh takes no work through this node',
      reason: `${sentence(missing ?? 'Too few nodes are there')}. Start the nodes that are away, and see that they reach each other.`,
      see,
    })
  else if (ranges.belowQuorum > 0)
    needs.push({
      key: 'quorum',
      isBad: true,
      title: `Tasks in ${counted(ranges.belowQuorum, 'range')} can not change`,
      reason: 'Too few of the nodes that keep them are there. Start those again.',
      see,
    })
  for (const { code, line } of refusals)
    needs.push({
      key: line,
      isBad: code === UNHEARD,
      title: `${code === UNHEARD ? 'A node starts nothing' : 'A node was not let in'}: ${code}`,
      reason: `${sentence(line)}. What to do is under that code in docs/errors.md.`,
      see,
    })
  return needs
}

function takenOver({ stores }: MeshView): Need[] {
  return stores
    .filter(({ told }) => told?.isStandIn === true)
    .map(({ node, store }) => ({
      key: `taken over ${store}`,
      isBad: false,
      title: `The process of node ${nodeText(node)} is gone`,
      reason: 'Another one goes on with its tasks. Start it again: a new process takes its place.',
      see: { view: 'mesh' },
    }))
}

function away({ stores, ranges }: MeshView, ring: RingView | null): Need[] {
  const missing = stores.filter(({ state }) => state !== 'live')
  if (missing.length === 0) {
    if (ranges.belowReplicas === 0 || ranges.copying > 0) return []
    return [
      {
        key: 'copies',
        isBad: false,
        title: `${counted(ranges.belowReplicas, 'range')} of ${numberText(ranges.of)} ${ranges.belowReplicas === 1 ? 'has' : 'have'} too few copies`,
        reason:
          'No node is away, and nothing is being copied. Start one more node, or look at the disks of these.',
        see: { view: 'mesh' },
      },
    ]
  }
  return missing.map(({ node, store, state }) => {
    const kept = ring?.nodes.find(each => each.node === node)?.kept ?? 0
    const copies =
      kept === 0 ? '' : `, and ${counted(kept, 'range')} ${kept === 1 ? 'has' : 'have'} a copy less`
    return {
      key: `away ${store}`,
      isBad: false,
      title: `Node ${nodeText(node)} is ${state}`,
      reason: `Others go on with its tasks${copies}. Start it again; if it will not come back, forget it.`,
      see: { view: 'mesh' },
      forget: store,
    }
  })
}

function clocks({ stores }: MeshView): Need[] {
  return stores.flatMap(({ node, state, skewMs }) => {
    if (state !== 'live' || skewMs === null || Math.abs(skewMs) < SKEW_MS) return []
    return [
      {
        key: `clock ${node}`,
        isBad: false,
        title: `The clock of node ${nodeText(node)} is ${lengthText(Math.abs(skewMs))} ${skewMs > 0 ? 'ahead' : 'behind'}`,
        reason: `Its tasks come ${skewMs > 0 ? 'early' : 'late'} by that. Let chrony or systemd-timesyncd keep it right.`,
        see: { view: 'mesh' },
      },
    ]
  })
}
