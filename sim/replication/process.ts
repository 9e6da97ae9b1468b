/** One incarnation of a member. It runs the real replication protocol on a simulated disk and network. */

import { invariant } from '../../src/errors.ts'
import { hasEnded } from '../../src/model/task/merge.ts'
import { NEVER, type TaskRecord } from '../../src/model/task/record.ts'
import { type ChangeBatch, changesOf } from '../../src/protocols/replication/change-batch.ts'
import type { ReplicationMessage } from '../../src/protocols/replication/messages.ts'
import type { ReplicationOptions } from '../../src/protocols/replication/options.ts'
import type {
  FollowUp,
  FollowUpHost,
  RangeState,
  RecordHead,
  ReplicaHost,
  ReplicaRecords,
} from '../../src/protocols/replication/replica-host.ts'
import { Replication } from '../../src/protocols/replication/replication.ts'
import type { VersionVector } from '../../src/protocols/replication/version-vector.ts'
import { type Disk, type Entry, GroupCommitter, replayRangeStates } from './disk.ts'
import { Engine, type Ownership } from './engine.ts'
import type { Environment } from './environment.ts'
import type { LossyNetwork } from './network.ts'
import { Reads } from './reads.ts'
import { Records } from './records.ts'
import type { MemberTable, SimView } from './view.ts'

/** Maximum number of ranges with deferred changes, which a replica has journaled but not yet applied to its records. */
const DEFERRED_RANGES_MAX = 3

export interface SimulatedMember {
  readonly disk: Disk
  readonly table: MemberTable
  readonly skewMs: number
  readonly isFounder: boolean
  process: Process | undefined
  readonly lastContactAt: Map<string, number>
  slowUntil: number
}

/** The part of the cluster that a process uses. */
export interface ProcessEnvironment extends Environment {
  readonly network: LossyNetwork
  readonly protocol: ReplicationOptions
  readonly sites: ReadonlyMap<string, SimulatedMember>
  readonly prunes: boolean
  readonly wall: number
  agendaAt(wall: number): number
  process(store: string): Process | undefined
  isMemoryOnly(store: string): boolean
  syncMs(store: string): number
  mintActor(disk: Disk): number
  exchangeViews(a: string, b: string): void
  checkDot(range: number, actor: number, n: number, bytes: Uint8Array): void
}

function replicaSetKey(members: readonly string[]): string {
  return [...members].sort().join(' ')
}

export class Process implements ReplicaRecords, FollowUpHost {
  readonly isLazy = false
  readonly world: ProcessEnvironment
  readonly disk: Disk
  /** The task records, without the changes that are journaled but not yet applied. */
  readonly made: Records
  readonly replication: Replication
  readonly engine: Engine
  readonly reads: Reads
  /** The ranges that this member owns. */
  readonly acting = new Map<number, Ownership>()
  readonly #skewMs: number
  readonly #groupCommitter: GroupCommitter
  readonly #actorCounts = new Map<number, number>()
  readonly #actor: number
  /** Changes to ranges that this member does not own. They are applied when their records are needed. */
  readonly #deferredChangesByRange = new Map<number, ChangeBatch[]>()
  isUp = true

  constructor(world: ProcessEnvironment, disk: Disk, skewMs: number, isFounder: boolean) {
    this.world = world
    this.disk = disk
    this.#skewMs = skewMs
    disk.boot++
    this.#actor = world.mintActor(disk)
    this.#groupCommitter = new GroupCommitter(disk, world.agenda, () => world.syncMs(disk.store))
    const { actors, options, flaws } = world
    this.made = new Records(actors, options.ranges, flaws)
    this.made.replay(disk.entries)
    this.engine = new Engine(this)
    this.reads = new Reads(world, disk.store, () => this.isUp)
    const host: ReplicaHost = {
      clock: this,
      records: this,
      transport: this,
      runs: this,
      followUps: this,
      mayBegin: () => true,
      retainedRanges: Object.assign(new Set<number>(), { archive: () => undefined }),
      acquire: (range, unsure) => this.acquire(range, unsure),
      release: range => this.release(range),
      exchangeViews: store => world.exchangeViews(this.store, store),
      // No wake-up is needed, because the process ticks continuously.
      awake: () => undefined,
      hole: (range, actor, n) =>
        world.history.violations.push(`a hole in range ${range}: ${this.nameOf(actor)} ${n}`),
    }
    this.replication = new Replication(host, world.protocol, {
      self: disk.store,
      ranges: options.ranges,
      firstNumber: world.random.uint32(),
      states: replayRangeStates(disk.entries),
      withRecords: this.made.withRecords(),
      // As in the real engine, only a member with an empty disk can bootstrap.
      isFounder: isFounder && disk.entries.length === 0,
      durable: !world.isMemoryOnly(disk.store),
    })
  }

  get store(): string {
    return this.disk.store
  }

  viewChanged(view: SimView): void {
    this.replication.viewChanged(view)
    this.replication.flush()
  }

  receive(from: string, message: ReplicationMessage): void {
    this.replication.receive(from, message)
    this.replication.flush()
  }

  tick(): void {
    this.engine.tick()
    this.replication.tick()
  }

  /** Crashes the process. `extra` is the number of unsynced journal entries that survive. */
  crash(extra: number): void {
    this.isUp = false
    this.#groupCommitter.stop()
    this.disk.truncateUnsynced(extra)
  }

  // --- ReplicaHost implementation

  now(): number {
    return this.world.wall + this.#skewMs
  }

  monotonic(): number {
    return this.world.agenda.now
  }

  learnActor(startId: Uint8Array): number {
    return this.world.actors.learn(startId)
  }

  nameOf(actor: number): string {
    return this.world.actors.nameOf(actor)
  }

  afterSync(done: () => void): void {
    this.#groupCommitter.afterSync(() => {
      if (this.isUp) done()
    })
  }

  isConnected(store: string): boolean {
    const { network } = this.world
    const isUp = this.world.process(store)?.isUp === true
    return isUp && !network.isCut(this.store, store) && !network.isCut(store, this.store)
  }

  connectionTo(store: string): number {
    return this.world.network.lossesBetween(this.store, store)
  }

  answersRecordsQueries(): boolean {
    return true
  }

  send(store: string, message: ReplicationMessage): void {
    this.world.network.send(this.store, store, message)
  }

  mintActor(range: number): number {
    const count = (this.#actorCounts.get(range) ?? 0) + 1
    this.#actorCounts.set(range, count)
    return count === 1 ? this.#actor : this.world.mintActor(this.disk)
  }

  #journal(entry: Entry): void {
    this.disk.entries.push(entry)
  }

  idOf(bytes: Uint8Array): string {
    return this.made.idOf(bytes)
  }

  load(range: number, ids: readonly string[], done: () => void): void {
    this.reads.read(range, () => {
      this.#applyDeferred(range)
      return { ids, done }
    })
  }

  page(
    range: number,
    after: string | undefined,
    limit: number,
    done: (heads: readonly RecordHead[], isLast: boolean) => void,
  ): void {
    this.reads.read(range, () => {
      this.#applyDeferred(range)
      const heads = this.made.heads(range, after, limit)
      return { ids: heads.map(({ id }) => id), done: () => done(heads, heads.length < limit) }
    })
  }

  apply(range: number, actor: number, n: number, bytes: Uint8Array): void {
    this.reads.assertLoaded(range, this.idOf(bytes))
    this.world.checkDot(range, actor, n, bytes)
    this.made.apply(range, actor, n, bytes)
    this.#journal({ kind: 'change', range, actor, n, bytes })
  }

  defer(range: number, batch: ChangeBatch): void {
    if (this.acting.has(range))
      this.world.history.violations.push(`deferred: range ${range}, for which it acts`)
    for (const { actor, n, bytes } of changesOf(batch)) {
      this.world.checkDot(range, actor, n, bytes)
      this.#journal({ kind: 'change', range, actor, n, bytes })
    }
    this.#deferredChangesByRange.set(range, [...(this.#deferredChangesByRange.get(range) ?? []), batch])
  }

  /**
   * Whether a received change may be journaled now and applied later. The limit is low, so that simulations cover both
   * cases.
   */
  isOverloaded(): boolean {
    return false
  }

  mayDefer(): boolean {
    return this.#deferredChangesByRange.size < DEFERRED_RANGES_MAX
  }

  hasDeferred(range: number): boolean {
    return this.#deferredChangesByRange.has(range)
  }

  #applyDeferred(range: number): void {
    for (const batch of this.#deferredChangesByRange.get(range) ?? [])
      for (const { actor, n, bytes } of changesOf(batch)) this.made.apply(range, actor, n, bytes)
    this.#deferredChangesByRange.delete(range)
  }

  /** The task records with all deferred changes applied, for the checkers. */
  get records(): Records {
    for (const range of [...this.#deferredChangesByRange.keys()]) this.#applyDeferred(range)
    return this.made
  }

  listOf(range: number): string {
    return replicaSetKey(this.replication.replica(range)?.list ?? [])
  }

  /** Journals and applies a local change in the same way as a replicated one. */
  write(range: number, actor: number, n: number, bytes: Uint8Array): void {
    this.world.checkDot(range, actor, n, bytes)
    const { id } = this.made.apply(range, actor, n, bytes)
    this.#journal({ kind: 'change', range, actor, n, bytes })
    this.replication.writerOf(range).wrote(bytes, 0, bytes.length, this.made.get(range, id)?.dots ?? [])
  }

  adopt(range: number, bytes: Uint8Array): void {
    this.reads.assertLoaded(range, this.headOf(range, bytes).id)
    // A whole record may arrive only during an active range copy.
    if (this.replication.replica(range)?.activeCopies.incoming === undefined)
      this.world.history.violations.push(`copies: a record of range ${range} comes by a copy that has ended`)
    this.made.adopt(range, bytes)
    this.#journal({ kind: 'record', range, bytes })
  }

  takeRecreated(range: number): boolean {
    return this.made.recreatedRanges.delete(range)
  }

  headOf(range: number, bytes: Uint8Array): RecordHead {
    return this.made.headOf(range, bytes)
  }

  hasRecord(range: number, id: string): boolean {
    this.reads.assertLoaded(range, id)
    return this.made.get(range, id) !== undefined
  }

  drop(range: number, id: string): void {
    this.reads.assertLoaded(range, id)
    this.#drop(range, id)
  }

  #drop(range: number, id: string): void {
    const record = this.made.get(range, id)
    invariant(record !== undefined, 'a record that is not in memory was dropped')
    if (this.world.flaws.forgetsLives !== true) this.replication.replica(range)?.dropped(record.life)
    this.made.drop(range, id)
    this.#journal({ kind: 'drop', range, id, life: record.life })
  }

  saveState(range: number, state: RangeState): void {
    this.#journal({ kind: 'state', range, state })
  }

  deleteState(range: number): void {
    this.#journal({ kind: 'delete-state', range })
  }

  deleteRecords(range: number): void {
    this.#checkSafeToDelete(range)
    this.#deferredChangesByRange.delete(range)
    this.made.deleteAll(range)
    this.engine.forget(range)
    this.#journal({ kind: 'delete-records', range })
  }

  /**
   * Checks that at least two other members, running or not, have a range before it is deleted here. This is weaker than
   * rule 7 of docs/internals/replication.md, which requires the whole replica list.
   */
  #checkSafeToDelete(range: number): void {
    const { sites, history } = this.world
    const applied = this.replication.replica(range)?.applied
    if (applied === undefined || applied.isEmpty) return
    const holders = [...sites.values()].filter(
      site => site.disk !== this.disk && versionVectorOf(site, range)?.contains(applied) === true,
    )
    if (holders.length < 2)
      history.violations.push(
        `custody: ${this.store} let go of range ${range}, and of the others ${holders.length} have all of it`,
      )
  }

  encodeRecord(range: number, id: string): Uint8Array | undefined {
    this.reads.assertLoaded(range, id)
    return this.made.encode(range, id)
  }

  encodeExtras(range: number): Uint8Array[] {
    return this.made.encodeExtras(range)
  }

  adoptExtras(range: number, bytes: Uint8Array): void {
    this.made.adoptExtras(range, bytes)
    this.#journal({ kind: 'extras', range, bytes })
  }

  isBusy(range: number): boolean {
    return this.engine.isBusy(range)
  }

  stable(range: number, vector: VersionVector): void {
    this.#applyDeferred(range)
    const ended: TaskRecord[] = []
    for (const record of this.made.of(range).values()) {
      if (!vector.coversAll(record.dots)) continue
      if (hasEnded(record)) ended.push(record)
      else if (this.world.prunes) record.prune()
    }
    for (const { id } of ended) this.#drop(range, id)
  }

  acquire(range: number, unsure: boolean): void {
    if (unsure) this.world.history.unsure++
    if (this.#deferredChangesByRange.has(range))
      this.world.history.violations.push(`deferred: range ${range} is not whole`)
    const replica = this.replication.replica(range)
    const since = replica?.round?.startedAt ?? this.world.agenda.now
    const lists = new Map([[this.listOf(range), Number.POSITIVE_INFINITY]])
    // Collect the range's former replica sets, including those known only to the peers that responded during the
    // takeover. Their responses must have reported those sets.
    const asked = [...(replica?.round?.responses.keys() ?? [])]
    const others = asked.map(store => this.world.process(store)?.replication.replica(range))
    for (const { members, formerAt, retiredAt } of [...others, replica].flatMap(
      each => each?.lists.all ?? [],
    )) {
      // Other members may have used a retired list again later, so it counts only up to its retirement.
      const isOver = retiredAt >= formerAt
      lists.set(replicaSetKey(members), isOver ? this.world.agendaAt(retiredAt) : Number.POSITIVE_INFINITY)
    }
    this.acting.set(range, { since, unsure, lists })
  }

  release(range: number): void {
    this.acting.delete(range)
  }

  overdue(range: number, beforeMs: number): string | undefined {
    this.#applyDeferred(range)
    const at = this.now() - beforeMs
    for (const record of this.made.of(range).values()) {
      if (hasEnded(record) || this.made.isUndeliveredFollowUp(range, record.id)) continue
      if (!record.paused && record.nextAt <= at && record.nextAt !== NEVER) return record.id
    }
    return undefined
  }

  outbox(range: number): readonly FollowUp[] {
    if (this.world.flaws.deliversNothing === true) return []
    const list: FollowUp[] = []
    for (const { id, definition } of this.made.of(range).values()) {
      const record = this.made.get(range, id) as TaskRecord
      if (hasEnded(record) || !this.made.isUndeliveredFollowUp(range, id)) continue
      const { source, start, end } = definition
      list.push({
        source: range,
        range: this.world.rangeOf(id),
        id,
        definition: source.slice(start, end),
      })
    }
    return list
  }

  deliverFollowUp(followUp: FollowUp, done: () => void): void {
    this.engine.deliverFollowUp(followUp, done)
  }

  isPending({ source, id }: FollowUp): boolean {
    return this.outbox(source).some(each => each.id === id)
  }

  followUpDelivered(source: number, id: string): void {
    this.engine.followUpDelivered(source, id)
  }
}

/** Returns a member's version vector for a range. For a crashed member, reads it from the synced journal. */
function versionVectorOf({ process, disk }: SimulatedMember, range: number): VersionVector | undefined {
  if (process?.isUp === true) return process.replication.replica(range)?.applied
  return replayRangeStates(disk.entries.slice(0, disk.synced)).get(range)?.vector
}
