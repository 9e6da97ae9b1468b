/** Schedules and injects the faults of the replication explorer. */

import type { Cluster } from './cluster.ts'
import type { SimulatedMember } from './process.ts'

type FaultKind =
  | 'crash'
  | 'cut'
  | 'one-way'
  | 'slow'
  | 'slow-crash'
  | 'lossy'
  | 'power'
  | 'slow-power'
  | 'join'
  | 'leave'
  | 'wipe'
  | 'lone-wipe'
  | 'rollback'
  | 'absence'
  | 'parts'
  | 'clog'
  | 'return'

const FAULT_KINDS_BY_MIX: Readonly<Record<Cluster['options']['mix'], readonly FaultKind[]>> = {
  calm: [],
  crashes: ['crash', 'crash', 'slow', 'slow-crash', 'slow-crash', 'power', 'slow-power'],
  cuts: ['cut', 'cut', 'one-way', 'lossy'],
  moves: ['join', 'leave', 'absence', 'crash', 'lossy', 'slow'],
  parts: ['parts', 'parts', 'slow', 'absence'],
  clogs: ['clog', 'clog', 'crash', 'absence'],
  returns: ['return', 'crash', 'slow'],
  storm: [
    ...(['crash', 'cut', 'one-way', 'slow', 'slow-crash', 'lossy', 'power', 'slow-power'] as const),
    ...(['join', 'leave', 'wipe', 'lone-wipe', 'rollback', 'absence'] as const),
  ],
}

export class Faults {
  readonly #world: Cluster
  readonly #lostMembers = new Set<SimulatedMember>()
  #disksLost = 0
  #joinCount = 0
  #leaveCount = 0
  #isOver = false

  constructor(world: Cluster) {
    this.#world = world
  }

  begin(stormMs: number): void {
    const { options, random } = this.#world
    const kinds = FAULT_KINDS_BY_MIX[options.mix]
    if (kinds.length === 0) return
    const count = 2 + this.#world.int(6)
    for (let i = 0; i < count; i++) {
      const kind = this.#world.pick(kinds) as FaultKind
      this.#afterUnlessHealed(200 + random.float() * (stormMs - 500), () => this.#inject(kind))
    }
  }

  /** Calls `run` after `ms`, unless the fault phase has ended by then. */
  #afterUnlessHealed(ms: number, run: () => void): void {
    this.#world.agenda.after(ms, () => {
      if (!this.#isOver) run()
    })
  }

  #inject(kind: FaultKind): void {
    const world = this.#world
    const { agenda, random, history, network } = world
    const up = world.runningMembers()
    const site = world.pick(up)
    if (site === undefined) return
    history.fault(kind, agenda.now)
    switch (kind) {
      case 'crash':
        return this.#crashFor(site, 50 + random.float() * 1500)
      case 'absence':
        return this.#crashFor(site, 2500 + random.float() * 4000)
      case 'power':
        for (const each of up) this.#crashFor(each, 50 + random.float() * 1500)
        return
      case 'slow-crash':
      case 'slow-power': {
        // Slow the disk before the crash, so that peers receive changes that this member has not synced.
        const hit = kind === 'slow-crash' ? [site] : up
        for (const each of hit) each.slowUntil = agenda.now + 700
        return this.#afterUnlessHealed(200 + random.float() * 500, () => {
          for (const each of hit) this.#crashFor(each, 50 + random.float() * 500)
        })
      }
      case 'lone-wipe': {
        // An isolated member must not acknowledge writes. Wiping its disk exposes any that it did acknowledge.
        for (const other of up) {
          if (other === site) continue
          network.cut(site.disk.store, other.disk.store)
          network.cut(other.disk.store, site.disk.store)
        }
        return this.#afterUnlessHealed(1200 + random.float() * 2000, () => {
          this.#loseDisk('wipe', site)
          network.heal()
        })
      }
      case 'slow':
        site.slowUntil = agenda.now + 1000 + random.float() * 2000
        return
      case 'lossy':
        network.lossRate = 0.3 * random.float()
        network.duplicateRate = 0.1
        network.delayRate = 0.2 * random.float()
        return this.#afterUnlessHealed(500 + random.float() * 3000, () => network.resetRates())
      case 'cut':
      case 'one-way': {
        const side = new Set(up.filter(() => random.float() < 0.5))
        for (const a of up) {
          for (const b of up) {
            if (side.has(a) === side.has(b)) continue
            if (kind === 'cut' || side.has(a)) network.cut(a.disk.store, b.disk.store)
          }
        }
        return this.#afterUnlessHealed(300 + random.float() * 5000, () => network.heal())
      }
      case 'clog':
        return this.#stallMessagesTo(site, up)
      case 'parts':
        return this.#rotatePartitions(3 + world.int(3))
      case 'return':
        return this.#returnThenLeave(site)
      case 'join':
        if (this.#joinCount++ < 2) world.admit(site)
        return
      case 'leave':
        return this.#leave(site, up)
      case 'wipe':
      case 'rollback':
        return this.#loseDisk(kind, site)
    }
  }

  /**
   * Repeatedly partitions a random pair of members from the rest. Ranges then move to replica sets that never learned
   * of their predecessors.
   */
  #rotatePartitions(times: number): void {
    const { network, agenda, random } = this.#world
    network.heal()
    if (times === 0 || this.#isOver) return
    const many = this.#world.runningMembers()
    const few = [1, 2].flatMap(() => many.splice(this.#world.int(many.length), 1))
    for (const a of few) {
      for (const b of many) {
        network.cut(a.disk.store, b.disk.store)
        network.cut(b.disk.store, a.disk.store)
      }
    }
    agenda.after(600 + random.float() * 1500, () => this.#rotatePartitions(times - 1))
  }

  /**
   * Delays all messages to a member and delivers them in a burst. They include stale responses, possibly from a peer
   * that has since crashed.
   */
  #stallMessagesTo(site: SimulatedMember, up: readonly SimulatedMember[]): void {
    const { network, agenda, random } = this.#world
    const ms = 1000 + random.float() * 3000
    const until = agenda.now + ms
    const others = up.filter(each => each !== site)
    for (const { disk } of others) {
      network.clog(disk.store, site.disk.store, until)
      if (random.float() < 0.5) network.clog(site.disk.store, disk.store, until)
    }
    const next = this.#world.pick(others)
    if (next === undefined || random.float() < 0.3) return
    this.#afterUnlessHealed(ms - 100 * random.float(), () =>
      this.#crashFor(next, 500 + random.float() * 3000),
    )
  }

  /**
   * Takes a member down long enough for others to replicate its ranges, which they delete when it returns. Then
   * restarts the others and makes the member leave.
   */
  #returnThenLeave(site: SimulatedMember): void {
    const { random } = this.#world
    const ms = 3000 + random.float() * 1500
    this.#crashFor(site, ms)
    const startsAgainMs = ms + 200 + random.float() * 1500
    this.#afterUnlessHealed(startsAgainMs, () => {
      for (const each of this.#world.runningMembers())
        if (each !== site) this.#crashFor(each, 50 + random.float() * 300)
    })
    this.#afterUnlessHealed(startsAgainMs + 500 + random.float() * 1000, () =>
      this.#leave(site, this.#world.runningMembers()),
    )
  }

  #crashFor(site: SimulatedMember, ms: number): void {
    this.#world.crash(site)
    this.#afterUnlessHealed(ms, () => {
      if (site.process === undefined && !this.#lostMembers.has(site)) this.#world.start(site)
    })
  }

  #leave(site: SimulatedMember, up: readonly SimulatedMember[]): void {
    if (this.#leaveCount > 0 || up.length <= this.#world.options.replicas) return
    this.#leaveCount++
    const { process } = site
    if (process === undefined) return
    process.replication.handOver()
    this.#afterUnlessHealed(500, () => this.#world.remove(site.disk.store))
  }

  /** Wipes or rolls back at most one disk per simulation, because losing two may lose an acknowledged change. */
  #loseDisk(kind: 'wipe' | 'rollback', site: SimulatedMember): void {
    const world = this.#world
    if (this.#disksLost > 0) return
    const others = world.runningMembers().filter(each => each !== site)
    const by = others.find(each => each.table.members.has(site.disk.store))
    if (by === undefined) return
    this.#disksLost++
    const image = site.disk.image()
    const kept = kind === 'wipe' ? [] : image.slice(0, world.int(image.length + 1))
    world.crash(site)
    if (kind === 'rollback' && world.flaws.keepsRolledBack === true) {
      site.disk.entries.length = kept.length
      site.disk.synced = kept.length
      site.disk.boot--
      world.agenda.after(500, () => {
        if (site.process === undefined) world.start(site)
      })
      return
    }
    this.#lostMembers.add(site)
    site.disk.entries.length = 0
    site.disk.synced = 0
    world.agenda.after(500, () => {
      world.admit(this.#firstRunningMember() ?? by, kept)
    })
  }

  #firstRunningMember(): SimulatedMember | undefined {
    return this.#world.runningMembers()[0]
  }

  heal(): void {
    const { network, history, agenda, sites } = this.#world
    this.#isOver = true
    history.fault('heal', agenda.now)
    network.heal()
    network.resetRates()
    for (const site of sites.values()) {
      site.slowUntil = 0
      if (site.process === undefined && !this.#lostMembers.has(site)) this.#world.start(site)
    }
  }
}
