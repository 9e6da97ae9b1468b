/**
 * Presents standbys as members, in status and in `member` events. The engine's own membership has only schedulers.
 * Every standby connects to every scheduler, so one scheduler's connections are the complete list.
 */

import { shortNode } from '../../lib/text.ts'
import { waitUntil } from '../../lib/try-again.ts'
import type { MeshView, StatusView } from '../../model/task/views.ts'
import type { InstanceState } from '../../model/wire/instances.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Engine } from '../engine.ts'

type Member = MeshView['stores'][number]

/** How long a new scheduler gives the previous scheduler's instances to reconnect. */
const RECONNECT_MS = 3000

export class Roster {
  /** This instance's public ID. */
  readonly self: string
  readonly #clock: Clock
  readonly #states: ReadonlyMap<string, InstanceState>
  /** The standbys that the engine has reported as live, by public ID. */
  #reported = new Map<string, InstanceState>()
  /** The connected schedulers, by public ID. */
  #schedulers = new Map<string, InstanceState>()
  /** The last scheduler that stopped while this instance stood by. */
  #predecessor: (InstanceState & { readonly instance: string }) | undefined

  constructor(clock: Clock, self: string, states: ReadonlyMap<string, InstanceState>) {
    this.#clock = clock
    this.self = publicIdOf(self)
    this.#states = states
  }

  /** Adds the standbys to the `status` responses of an engine that has started in this process. */
  attach(engine: Engine, startedAt: number): void {
    const until = this.#clock.monotonic() + RECONNECT_MS
    this.#reported = new Map()
    // The alerts must not mistake a takeover for a restart of the whole mesh.
    engine.upSince = Math.min(engine.upSince, this.#predecessor?.startedAt ?? engine.upSince)
    engine.requests.services.status.instance = {
      id: this.self,
      startedAt,
      standbys: () => [...this.#withRole('standby').keys()],
      reconnected: () =>
        waitUntil(this.#clock, () => this.#haveStandbysReconnected, {
          pauseMs: 20,
          forMs: until - this.#clock.monotonic(),
        }),
      addStandbys: (status, schedulers) => this.#addStandbys(status, schedulers),
    }
    // An event reaches only the instances that have reconnected.
    engine.clock.setTimer(RECONNECT_MS, () => this.#reportTakeover(engine))
  }

  /** Call this when a peer has changed. A serving engine records an event for each standby that has come or gone. */
  update(engine: Engine | undefined): void {
    const schedulers = this.#withRole('scheduler')
    for (const [instance, state] of this.#schedulers)
      if (!schedulers.has(instance)) this.#predecessor = { ...state, instance }
    this.#schedulers = schedulers
    if (engine === undefined) return
    const [before, now] = [this.#reported, this.#withRole('standby')]
    this.#reported = now
    for (const [id, { name }] of before) if (!now.has(id)) reportStandby(engine, id, name, 'removed')
    for (const [id, { name }] of now) if (!before.has(id)) reportStandby(engine, id, name, 'live')
  }

  get standbyCount(): number {
    return [...this.#states.values()].filter(({ role, isClosing }) => role === 'standby' && !isClosing).length
  }

  get #haveStandbysReconnected(): boolean {
    const { instance, standbyCount = 0 } = this.#predecessor ?? {}
    const back = [...this.#withRole('standby').values()].filter(
      ({ gateway }) => gateway !== undefined && publicIdOf(gateway) !== instance,
    )
    // The predecessor counted this instance too.
    return back.length + 1 >= standbyCount
  }

  /** A takeover changes nothing in the engine's membership, because the new scheduler inherits the member's IDs. */
  #reportTakeover(engine: Engine): void {
    const predecessor = this.#predecessor
    this.#predecessor = undefined
    if (predecessor === undefined) return
    const { mesh, store, name = '' } = engine.status
    const { node, addresses = [] } = mesh?.stores.find(each => each.store === store) ?? {}
    if (node === undefined) return
    const member = { type: 'member', role: 'scheduler', node, store, addresses } as const
    engine.events.record({
      ...member,
      instance: predecessor.instance,
      name: predecessor.name,
      state: 'removed',
    })
    reportStandby(engine, this.self, name, 'removed')
    engine.events.record({ ...member, instance: this.self, name, state: 'live' })
  }

  #withRole(role: InstanceState['role']): Map<string, InstanceState> {
    const found = [...this.#states].filter(([, state]) => state.role === role)
    return new Map(found.map(([id, state]) => [publicIdOf(id), state]))
  }

  #addStandbys(status: StatusView, schedulers: readonly StatusView[]): StatusView {
    const { mesh } = status
    if (mesh?.isKeptOnce !== true) return status
    const members = mesh.stores.map((member): Member => {
      const { instance, name } = schedulers.find(({ store }) => store === member.store) ?? {}
      return { ...member, role: 'scheduler', ...(instance && { instance }), ...(name && { name }) }
    })
    for (const [id, state] of [...this.#withRole('standby')].sort(
      ([, a], [, b]) => a.startedAt - b.startedAt,
    ))
      if (!schedulers.some(({ instance }) => instance === id)) members.push(standbyMember(id, state))
    const byName = Map.groupBy(members, ({ name }) => name)
    const stores = members.map((member): Member => {
      const { name, instance = member.store } = member
      const isDistinct = name === undefined || byName.get(name)?.length === 1
      return isDistinct ? member : { ...member, name: `${name} (${shortNode(instance)})` }
    })
    return { ...status, role: 'scheduler', mesh: { ...mesh, stores } }
  }
}

/** Reduces a mailbox name, which is a prefix and a UUID, to the format of a store ID. */
function publicIdOf(id: string): string {
  return id.replaceAll('-', '').slice(-32)
}

function reportStandby({ events }: Engine, id: string, name: string, state: 'live' | 'removed'): void {
  events.record({
    type: 'member',
    role: 'standby',
    node: id,
    store: id,
    instance: id,
    name,
    state,
    addresses: [],
  })
}

function standbyMember(id: string, { name, version, startedAt }: InstanceState): Member {
  return {
    ...{ store: id, node: id, instance: id, name, role: 'standby', boot: 1, state: 'live', suspect: false },
    ...{ zone: '', weight: 0, addresses: [], skewMs: null },
    told: { version, startedAt, queued: 0, running: 0, copying: 0 },
  }
}
