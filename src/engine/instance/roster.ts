/**
 * Presents standbys as members, in status and in `member` events. The engine's own membership has only schedulers.
 * Every standby connects to every scheduler, so one scheduler's connections are the complete list.
 */

import { shortNode } from '../../lib/text.ts'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { MeshView, StatusView } from '../../model/task/views.ts'
import type { InstanceState } from '../../model/wire/instances.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Engine } from '../engine.ts'
import type { InstancePeers } from './peers.ts'

type Member = MeshView['stores'][number]
type Predecessor = InstanceState & { readonly instance: string }

/** How long a new scheduler gives the previous scheduler's instances to reconnect. */
const RECONNECT_MS = 15_000
/** How long one `status` call waits for them. */
const STATUS_WAIT_MS = 1000
const POLL_MS = 50

export class Roster {
  /** This instance's public ID. */
  readonly self: string
  readonly #clock: Clock
  readonly #peers: Pick<InstancePeers, 'states' | 'skewOf'>
  /** The standbys that the engine has reported as live, by public ID. */
  #reported = new Map<string, InstanceState>()
  /** The connected schedulers, by public ID. */
  #schedulers = new Map<string, InstanceState>()
  /** The last scheduler that stopped while this instance stood by. */
  #predecessor: Predecessor | undefined

  constructor(clock: Clock, self: string, peers: Pick<InstancePeers, 'states' | 'skewOf'>) {
    this.#clock = clock
    this.self = publicIdOf(self)
    this.#peers = peers
  }

  /** Adds the standbys to the `status` responses of an engine that has started in this process. */
  attach(engine: Engine, startedAt: number): void {
    const predecessor = this.#predecessor
    let isReconnecting = predecessor !== undefined
    this.#predecessor = undefined
    this.#reported = new Map()
    const { reconciler } = engine.execution.dispatcher
    const isReconnected = (): boolean => !isReconnecting && !reconciler.expectsBroadcastTarget
    engine.requests.services.status.instance = {
      id: this.self,
      startedAt,
      isReconnected,
      standbys: () => [...this.#withRole('standby').keys()],
      waitBriefly: isDone => waitUntil(this.#clock, isDone, { pauseMs: POLL_MS, forMs: STATUS_WAIT_MS }),
      addStandbys: (status, schedulers) => this.#addStandbys(status, schedulers),
    }
    if (predecessor === undefined) return
    // The alerts must not mistake a takeover for a restart of the whole mesh.
    engine.upSince = Math.min(engine.upSince, predecessor.startedAt)
    const until = this.#clock.monotonic() + RECONNECT_MS
    const check = (): void => {
      isReconnecting = !this.#haveStandbysReconnected(predecessor) && this.#clock.monotonic() < until
      // An event reaches only the instances that have reconnected.
      if (isReconnecting) engine.clock.setTimer(POLL_MS, check)
      else this.#reportTakeover(engine, predecessor)
    }
    engine.clock.setTimer(POLL_MS, check)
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
    return [...this.#peers.states.values()].filter(({ role, isClosing }) => role === 'standby' && !isClosing)
      .length
  }

  #haveStandbysReconnected({ instance, standbyCount = 0 }: Predecessor): boolean {
    const back = [...this.#withRole('standby').values()].filter(
      ({ gateway }) => gateway !== undefined && publicIdOf(gateway) !== instance,
    )
    // The predecessor counted this instance too.
    return back.length + 1 >= standbyCount
  }

  /** A takeover changes nothing in the engine's membership, because the new scheduler inherits the member's IDs. */
  #reportTakeover(engine: Engine, predecessor: Predecessor): void {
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
    const found = [...this.#peers.states].filter(([, state]) => state.role === role)
    return new Map(found.map(([id, state]) => [publicIdOf(id), state]))
  }

  #addStandbys(status: StatusView, schedulers: readonly StatusView[]): StatusView {
    const { mesh } = status
    if (mesh?.isKeptOnce !== true) return status
    const members = mesh.stores.map((member): Member => {
      const { instance, name } = schedulers.find(({ store }) => store === member.store) ?? {}
      return { ...member, role: 'scheduler', ...(instance && { instance }), ...(name && { name }) }
    })
    const skews = new Map([...this.#peers.states.keys()].map(id => [publicIdOf(id), this.#peers.skewOf(id)]))
    for (const [id, state] of [...this.#withRole('standby')].sort(
      ([, a], [, b]) => a.startedAt - b.startedAt,
    ))
      if (!schedulers.some(({ instance }) => instance === id))
        members.push(standbyMember(id, state, skews.get(id) ?? null))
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

function standbyMember(
  id: string,
  { name, version, startedAt, addresses = [] }: InstanceState,
  skewMs: number | null,
): Member {
  return {
    store: id,
    node: id,
    instance: id,
    name,
    role: 'standby',
    boot: 1,
    state: 'live',
    suspect: false,
    zone: '',
    weight: 0,
    addresses,
    skewMs,
    told: { version, startedAt, queued: 0, running: 0, copying: 0 },
  }
}
