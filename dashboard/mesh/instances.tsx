/** Lists the instances on a shared database, on the overview and in the Mesh view. */

import type { JSX } from 'preact'
import { instancesOf, roleCountsText, roleText } from '../../src/model/task/monitoring/instance-texts.ts'
import type { MeshView } from '../../src/model/task/views.ts'
import { nodeText, relativeTimeText } from '../parts/format.ts'
import { hrefOf } from '../route.ts'

export function InstanceList({ mesh, max }: { mesh: MeshView; max: number }): JSX.Element {
  return (
    <section aria-labelledby="nodes">
      <h2 id="nodes">
        <a href={hrefOf('mesh')}>Instances</a>
        <span>{roleCountsText(mesh)}</span>
      </h2>
      <div class="card">
        <ul class="list nodes">
          {instancesOf(mesh)
            .slice(0, max)
            .map(each => (
              <li key={each.store}>
                <b>{each.name ?? nodeText(each.node)}</b>
                <span class={each.state === 'live' ? '' : 'bad'}>{roleText(each)}</span>
              </li>
            ))}
        </ul>
      </div>
    </section>
  )
}

export function InstancesTable({
  mesh,
  self,
  now,
}: {
  mesh: MeshView
  self: string
  now: number
}): JSX.Element {
  return (
    <div class="card">
      <table class="members">
        <thead>
          <tr>
            <th scope="col">Instance</th>
            <th scope="col">Role</th>
            <th scope="col">Version</th>
            <th scope="col">Started</th>
          </tr>
        </thead>
        <tbody>
          {instancesOf(mesh).map(each => (
            <tr key={each.store}>
              <th scope="row">
                <b>{each.name ?? nodeText(each.node)}</b>
                {each.store === self && <span>connected instance</span>}
              </th>
              <td data-of="role" class={each.state === 'live' ? '' : 'bad'}>
                {roleText(each)}
              </td>
              <td data-of="version">{each.told?.version ?? '–'}</td>
              <td data-of="started">
                {each.told === undefined ? '–' : relativeTimeText(each.told.startedAt, now)}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
