/** A small simulated mesh without random faults, for scripted scenarios. The default is three members and one range. */

import type { WorldOptions } from '../../../sim/replication/environment.ts'
import type { InjectedBugs } from '../../../sim/replication/flaws.ts'
import type { Op } from '../../../sim/replication/history.ts'
import type { SimulatedMember } from '../../../sim/replication/process.ts'
import { World } from '../../../sim/replication/world.ts'
import type { ReplicationOptions } from '../../../src/protocols/replication/options.ts'
import type { RangeReplica } from '../../../src/protocols/replication/range/range-replica.ts'

export class ReplicationFixture {
  readonly world: World

  constructor(
    options: Partial<WorldOptions> = {},
    protocol: Partial<ReplicationOptions> = {},
    flaws: InjectedBugs = {},
  ) {
    this.world = new World(
      {
        ...{ seed: 1, stores: 3, replicas: 3, ranges: 1, mix: 'calm', stormMs: 0, healMs: 0 },
        ...options,
      },
      flaws,
    )
    Object.assign(this.world.protocol, protocol)
    this.world.clients.responseLossRate = 0
    this.world.begin()
    this.pass(300)
  }

  pass(ms: number): void {
    this.world.agenda.runUntil(this.world.agenda.now + ms)
  }

  site(store: string): SimulatedMember {
    const site = this.world.sites.get(store)
    if (site === undefined) throw new Error(`there is no store ${store}`)
    return site
  }

  /** Returns the range's replica set, as seen by the first running member. */
  list(range = 0): readonly string[] {
    return this.world.runningMembers()[0]?.process?.replication.view.list(range) ?? []
  }

  armed(range = 0): string[] {
    return this.world
      .runningMembers()
      .flatMap(({ disk, process }) => (process?.acting.has(range) ? disk.store : []))
  }

  crash(store: string): void {
    this.world.crash(this.site(store))
  }

  restart(store: string): void {
    this.world.start(this.site(store))
  }

  /** Partitions the two groups in both directions. */
  cut(one: readonly string[], other: readonly string[]): void {
    for (const a of one) {
      for (const b of other) {
        this.world.network.cut(a, b)
        this.world.network.cut(b, a)
      }
    }
  }

  heal(): void {
    this.world.network.heal()
  }

  inMs(ms: number): number {
    return Math.floor(this.world.wall + ms)
  }

  /** Advances time until the call has a response, for at most `ms`. */
  answered(op: Op, ms = 3000): Op {
    for (let i = 0; i < ms / 20 && Number.isNaN(op.answeredAt); i++) this.pass(20)
    return op
  }

  starts(id: string): string[] {
    return this.world.history.starts.filter(start => start.id === id).map(({ store }) => store)
  }

  /** Returns the members that have an active record of the task. */
  holders(id: string): string[] {
    const range = this.world.rangeOf(id)
    return this.world
      .runningMembers()
      .flatMap(({ disk, process }) => {
        const record = process?.records.get(range, id)
        return record !== undefined && !record.ended && !record.cancelled ? disk.store : []
      })
      .sort()
  }

  role(store: string, range = 0): string | undefined {
    return this.site(store).process?.replication.replica(range)?.role
  }
}

export function replicaOf(bed: ReplicationFixture, store: string): RangeReplica {
  const replica = bed.site(store).process?.replication.replica(0)
  if (replica === undefined) throw new Error(`${store} does not hold the range`)
  return replica
}

export function spareOf(bed: ReplicationFixture): string {
  const list = bed.list()
  return bed.world.runningMembers().find(({ disk }) => !list.includes(disk.store))?.disk.store as string
}
