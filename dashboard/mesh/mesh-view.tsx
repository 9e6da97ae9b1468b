/** The Mesh view: nodes, range ownership, replica transfers, clocks, versions and current issues. */

import type { JSX } from 'preact'
import { indirectLinkText } from '../../src/model/task/monitoring/indirect-links.ts'
import { instancesOf } from '../../src/model/task/monitoring/instance-texts.ts'
import type { MeshView, RingView, StatusView } from '../../src/model/task/views.ts'
import { useMeshStatus } from '../data/shared-data.ts'
import { IssueList } from '../overview/issue-card.tsx'
import {
  formatDuration,
  issuesText,
  MEMBER_STATE_LABELS,
  nodeText,
  numberText,
  pluralize,
  relativeTimeText,
} from '../parts/format.ts'
import { ErrorBanner, useNow } from '../parts/parts.tsx'
import { InstancesTable } from './instances.tsx'
import { meshIssues } from './mesh-issues.ts'
import { nodeColour, Ring } from './ring.tsx'

export function MeshPage(): JSX.Element {
  const now = useNow()
  const { value, error, again } = useMeshStatus()
  if (value === undefined)
    return (
      <main>
        <h1>{error === undefined ? 'Loading…' : 'Cannot load the mesh status.'}</h1>
        <ErrorBanner error={error} again={again} />
      </main>
    )
  const { status, ring, at } = value
  const needs = meshIssues(status, ring, at)
  return (
    <main class="mesh">
      <header class="top">
        <h1>{headline(status, needs.length)}</h1>
        {status.mesh !== null && <p class="soft">{replicationText(status.mesh, ring)}</p>}
      </header>
      <ErrorBanner error={error} at={at} again={again} />
      <IssueList needs={needs} isHere={view => view === 'mesh'} again={again} />
      {status.mesh === null || ring === null ? (
        <StandaloneNode status={status} now={now} />
      ) : status.mesh.isKeptOnce === true ? (
        <InstancesTable mesh={status.mesh} self={status.store} now={now} />
      ) : (
        <div class="card whole">
          <Ring ring={ring} />
          <NodesTable mesh={status.mesh} ring={ring} self={status.store} now={now} />
        </div>
      )}
      {status.mesh !== null && <ConfigurationNotes mesh={status.mesh} />}
    </main>
  )
}

function headline({ mesh }: StatusView, issueCount: number): string {
  if (mesh === null) return 'Standalone node'
  if (mesh.quorum === null) return 'This node is connecting to its mesh.'
  const members = instancesOf(mesh)
  const noun = mesh.isKeptOnce === true ? 'instance' : 'node'
  const live = members.filter(({ state }) => state === 'live').length
  const count =
    live === members.length ? pluralize(live, noun) : `${live} of ${pluralize(members.length, noun)}`
  if (issueCount === 0) return `${count}, no issues.`
  return `${count} ${live === 1 ? 'is' : 'are'} live. ${issuesText(issueCount)}`
}

function replicationText({ ranges, quorum, stores, isKeptOnce }: MeshView, ring: RingView | null): string {
  if (quorum === null) return 'This node starts no runs until it reaches the other nodes.'
  if (isKeptOnce === true) return 'All tasks are stored in the database.'
  const copying = Math.max(ranges.copying, ...stores.map(({ told }) => told?.copying ?? 0))
  const replicas = Math.min(ring?.replicas ?? stores.length, stores.length)
  const { of, belowReplicas } = ranges
  const live = stores.filter(({ state }) => state === 'live').length
  if (live < replicas)
    return `Tasks have ${pluralize(live, 'replica')} instead of ${replicas} until ${replicas - live === 1 ? 'one more node is' : 'more nodes are'} live.`
  const whole =
    belowReplicas === 0
      ? `All tasks have ${pluralize(replicas, 'replica')}`
      : `${Math.floor((100 * (of - belowReplicas)) / of)}% of ranges are fully replicated`
  return `${whole}${copying === 0 ? '' : `. Transferring ${pluralize(copying, 'range')}`}.`
}

function NodesTable({
  mesh,
  ring,
  self,
  now,
}: {
  mesh: MeshView
  ring: RingView
  self: string
  now: number
}): JSX.Element {
  const ownNode = mesh.stores.find(({ store }) => store === self)?.node
  return (
    <table class="members">
      <thead>
        <tr>
          <th scope="col">Node</th>
          <th scope="col">State</th>
          <th scope="col">Owned ranges</th>
          <th scope="col">Replicas</th>
          <th scope="col">Running</th>
          <th scope="col">Queued</th>
          <th scope="col">Transfers</th>
          <th scope="col">Clock skew</th>
          <th scope="col">Version</th>
          <th scope="col">Started</th>
        </tr>
      </thead>
      <tbody>
        {ring.nodes.map(({ node, owned, kept }, place) => {
          const stores = mesh.stores.filter(each => each.node === node)
          const store = stores.find(({ state }) => state === 'live') ?? stores[0]
          const {
            state = 'gone',
            suspect = false,
            addresses = [],
            skewMs = null,
            told,
            zone = '',
          } = store ?? {}
          const isLive = state === 'live'
          return (
            <tr key={node}>
              <th scope="row">
                <i style={{ background: nodeColour(place, ring.nodes.length) }} />
                <b title={node}>{nodeText(node)}</b>
                <span>
                  {[
                    addresses[0],
                    zone,
                    store?.store === self ? 'connected node' : indirectLinkText(mesh, ownNode, node),
                  ]
                    .filter(Boolean)
                    .join(', ')}
                </span>
              </th>
              <td data-of="state" class={isLive && !suspect ? '' : 'bad'}>
                {suspect ? 'not responding' : MEMBER_STATE_LABELS[state]}
              </td>
              <td data-of="owned">{numberText(owned)}</td>
              <td data-of="replicas">{numberText(kept)}</td>
              <td data-of="running">{told === undefined ? '–' : numberText(told.running)}</td>
              <td data-of="queued">{told === undefined ? '–' : numberText(told.queued)}</td>
              <td data-of="transfers">{told === undefined ? '–' : numberText(told.copying)}</td>
              <td data-of="clock">{isLive && skewMs !== null ? skewText(skewMs) : '–'}</td>
              <td data-of="version">{told === undefined ? '–' : (told.version ?? 'unknown')}</td>
              <td data-of="started">{told === undefined ? '–' : relativeTimeText(told.startedAt, now)}</td>
            </tr>
          )
        })}
      </tbody>
    </table>
  )
}

function skewText(ms: number): string {
  return Math.abs(ms) < 1 ? 'none' : `${formatDuration(Math.abs(ms))} ${ms > 0 ? 'ahead' : 'behind'}`
}

const ROLES_NOTE =
  'Every instance runs handlers. A scheduler also decides when tasks start. If it stops, a standby takes over.'

/** Shows background information about the mesh's configuration. */
function ConfigurationNotes({ mesh }: { mesh: MeshView }): JSX.Element | null {
  const { quorum, stores, ranges } = mesh
  if (quorum === null) return null
  const versions = new Set(
    stores.flatMap(({ told }) => (told === undefined ? [] : [told.version ?? 'unknown'])),
  )
  const replicationNotes = [
    `Tasks are divided into ${numberText(ranges.of)} hash ranges. One node, the owner, starts the tasks of each range. If it fails, a node that has a copy takes over.`,
    stores.length === 2
      ? 'With two nodes, a write is acknowledged after one node has stored it. Losing that node before the write is replicated loses the write. Add a third node to prevent this.'
      : `A write is acknowledged once ${pluralize(quorum, 'node')} ${quorum === 1 ? 'has' : 'have'} it on disk.`,
  ]
  const notes = [
    ...(mesh.isKeptOnce === true ? [ROLES_NOTE] : replicationNotes),
    ...(versions.size > 1
      ? [
          `The nodes run different versions (${[...versions].sort().join(', ')}). New features become available once all nodes are upgraded.`,
        ]
      : []),
  ]
  return (
    <ul class="notes soft">
      {notes.map(note => (
        <li key={note}>{note}</li>
      ))}
    </ul>
  )
}

function StandaloneNode({ status, now }: { status: StatusView; now: number }): JSX.Element {
  const { runs, version, startedAt, freeBytes } = status
  return (
    <div class="card">
      <p>
        This node stores all tasks, so nothing runs while it is down. For failover, add two more nodes. Start
        this node with a listen address, then create a join token on its machine for each new node:
      </p>
      <pre>
        {
          'carillon up --listen 10.0.0.1:7400\ncarillon token\ncarillon up --listen 10.0.0.2:7400 --join crl1....'
        }
      </pre>
      <dl class="facts">
        <dt>running</dt>
        <dd>{numberText(runs.running)}</dd>
        <dt>queued</dt>
        <dd>{numberText(runs.queued)}</dd>
        <dt>version</dt>
        <dd>{version ?? 'unknown'}</dd>
        <dt>started</dt>
        <dd>{relativeTimeText(startedAt, now)}</dd>
        {freeBytes !== null && (
          <>
            <dt>free disk space</dt>
            <dd>
              {freeBytes < 2 ** 30
                ? `${Math.floor(freeBytes / 2 ** 20)} MiB`
                : `${numberText(Math.floor(freeBytes / 2 ** 30))} GiB`}
            </dd>
          </>
        )}
      </dl>
    </div>
  )
}
