/**
 * Presents standbys as members, in status and in `member` events. The engine's own membership has only schedulers.
 * Every standby connects to every scheduler, so one scheduler's connections are the complete list.
 */

import { SHUTTING_DOWN_TEXT } from '../../errors.ts'
import { distinctNames } from '../../lib/text.ts'
import type { MeshView, StatusView } from '../../model/task/views.ts'
import type { InstanceState } from '../../model/wire/instances.ts'
import type { Engine } from '../engine.ts'

type Member = MeshView['stores'][number]

export class Roster {
  readonly #self: string
  readonly #states: ReadonlyMap<string, InstanceState>
  /** The standbys that the engine has reported as live, by public ID. */
  #reported = new Map<string, InstanceState>()

  constructor(self: string, states: ReadonlyMap<string, InstanceState>) {
    this.#self = publicIdOf(self)
    this.#states = states
  }

  /** Adds the standbys to the `status` responses of an engine that has started in this process. */
  attach(engine: Engine): void {
    this.#reported = new Map()
    engine.requests.services.status.instance = {
      id: this.#self,
      addStandbys: (status, schedulers) => this.#addStandbys(status, schedulers),
    }
  }

  /** Records an event for each standby that has come or gone since the last call. */
  reportChanges({ events }: Engine): void {
    const [before, now] = [this.#reported, this.#standbys]
    this.#reported = now
    const report = (id: string, name: string, state: 'live' | 'removed'): void =>
      events.record({ type: 'member', node: id, store: id, name, state, addresses: [], role: 'standby' })
    for (const [id, { name }] of before) if (!now.has(id)) report(id, name, 'removed')
    for (const [id, { name }] of now) if (!before.has(id)) report(id, name, 'live')
  }

  /** Turns a scheduler's status into this instance's. The counts of tasks and runs remain the scheduler's. */
  ownStatus(status: StatusView, { name, version, startedAt, isClosing }: InstanceState): StatusView {
    const { refusal: reported, upSince = status.startedAt, ...rest } = status
    // Calls only wait for a handover, so another instance's shutdown does not count.
    const refusal = isClosing ? SHUTTING_DOWN_TEXT : reported === SHUTTING_DOWN_TEXT ? undefined : reported
    const own: StatusView = {
      ...rest,
      ...{ name, version, startedAt, ready: refusal === undefined, takesWork: refusal === undefined },
      ...(refusal !== undefined && { refusal }),
      ...(upSince < startedAt && { upSince }),
    }
    const { mesh } = status
    if (status.instance === this.#self || mesh === null) return own
    return {
      ...own,
      ...{ role: 'standby', instance: this.#self, store: this.#self, boot: 1 },
      mesh: { ...mesh, ranges: { ...mesh.ranges, owned: 0, unsure: 0, kept: 0, copying: 0 }, draining: null },
    }
  }

  get #standbys(): Map<string, InstanceState> {
    const standbys = [...this.#states].filter(([, { role }]) => role === 'standby')
    return new Map(standbys.map(([id, state]) => [publicIdOf(id), state]))
  }

  #addStandbys(status: StatusView, schedulers: readonly StatusView[]): StatusView {
    const { mesh } = status
    if (mesh?.isKeptOnce !== true) return status
    const members = mesh.stores.map((member): Member => {
      const { instance, name } = schedulers.find(({ store }) => store === member.store) ?? {}
      return { ...member, role: 'scheduler', ...(instance && { instance }), ...(name && { name }) }
    })
    for (const [id, state] of [...this.#standbys].sort(([, a], [, b]) => a.startedAt - b.startedAt))
      if (!schedulers.some(({ instance }) => instance === id)) members.push(standbyMember(id, state))
    const names = distinctNames(new Map(members.flatMap(({ node, name }) => (name ? [[node, name]] : []))))
    const stores = members.map(({ name: _, ...member }): Member => {
      const name = names.get(member.node)
      return name === undefined ? member : { ...member, name }
    })
    return { ...status, role: 'scheduler', mesh: { ...mesh, stores } }
  }
}

/** Reduces a mailbox name, which is a prefix and a UUID, to the format of a store ID. */
function publicIdOf(id: string): string {
  return id.replaceAll('-', '').slice(-32)
}

function standbyMember(id: string, { name, version, startedAt }: InstanceState): Member {
  return {
    ...{ store: id, node: id, instance: id, name, role: 'standby', boot: 1, state: 'live', suspect: false },
    ...{ zone: '', weight: 0, addresses: [], skewMs: null },
    told: { version, startedAt, queued: 0, running: 0, copying: 0 },
  }
}
