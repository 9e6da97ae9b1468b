/** The overview's list of mesh nodes, with the number of hash ranges that each owns. */

import type { JSX } from 'preact'
import type { RingView, StatusView } from '../../src/model/task/views.ts'
import { MEMBER_STATE_LABELS, nodeText, pluralize } from '../parts/format.ts'
import { hrefOf } from '../route.ts'
import { InstanceList } from './instances.tsx'
import { nodeColour, Ring } from './ring.tsx'

const NODES_SHOWN = 8

export function Nodes({ status, ring }: { status: StatusView; ring: RingView | null }): JSX.Element {
  const { mesh } = status
  if (mesh?.isKeptOnce === true) return <InstanceList mesh={mesh} max={NODES_SHOWN} />
  const lacking = mesh?.ranges.belowReplicas ?? 0
  return (
    <section aria-labelledby="nodes">
      <h2 id="nodes">
        <a href={hrefOf('mesh')}>Mesh</a>
        <span>
          {mesh === null ? 'standalone node' : lacking === 0 ? 'fully replicated' : 'under-replicated'}
        </span>
      </h2>
      <div class="card">
        {ring === null ? (
          <p class="soft">This node stores all tasks, so nothing runs while it is down.</p>
        ) : (
          <>
            <Ring ring={ring} />
            <ul class="list nodes">
              {ring.nodes.slice(0, NODES_SHOWN).map(({ node, owned, stores }, place) => {
                const state = stores.find(each => each.state !== 'live')?.state
                return (
                  <li key={node}>
                    <b title={node}>
                      <i aria-hidden="true" style={{ background: nodeColour(place, ring.nodes.length) }} />
                      {nodeText(node)}
                    </b>
                    <span class={state === undefined ? '' : 'bad'}>
                      {state === undefined ? pluralize(owned, 'range') : MEMBER_STATE_LABELS[state]}
                    </span>
                  </li>
                )
              })}
            </ul>
          </>
        )}
      </div>
    </section>
  )
}
