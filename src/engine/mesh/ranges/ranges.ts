/**
 * Ranges: what this node keeps of the mesh's tasks. It puts the replication over the store and the network once this store belongs
 * to a mesh, gives it its views and its time, and hands ranges over before the node goes. `owners.ts` says which ranges this node owns,
 * `commits.ts` when a change is committed.
 */

import { CarillonError } from '../../../errors.ts'
import { EarliestTimer, wholeSecondWithin } from '../../../lib/earliest-timer.ts'
import { waitUntil } from '../../../lib/try-again.ts'
import type { StrictView } from '../../../model/task/views.ts'
import type { KnownVoters } from '../../../model/wire/calls.ts'
import type { Capability } from '../../../model/wire/capabilities.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { Network } from '../../../ports/network.ts'
import type { Random } from '../../../ports/random.ts'
import { EpochService, type EpochServiceOptions } from '../../../protocols/consensus/epoch-client.ts'
import { firstVotersOf, type GroupStore } from '../../../protocols/consensus/group.ts'
import { StrictRanges } from '../../../protocols/consensus/strict-ranges.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import { defaultCopies } from '../../../protocols/replication/acknowledgements.ts'
import { CatchUp } from '../../../protocols/replication/catch-up.ts'
import type { ReplicationOptions } from '../../../protocols/replication/options.ts'
import type { WithdrawalView } from '../../../protocols/replication/range/quorum-round.ts'
import type { RangeReplica } from '../../../protocols/replication/range/range-replica.ts'
import type { ReplicaHost } from '../../../protocols/replication/replica-host.ts'
import { Replication } from '../../../protocols/replication/replication.ts'
import type { Events } from '../../events/events.ts'
import type { ScheduleCalls } from '../../requests/schedule.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import type { OwnedTask } from '../../runs/ownership.ts'
import type { StrictRuns } from '../../runs/strict/strict-runs.ts'
import type { Takeover } from '../../runs/takeover.ts'
import type { OpenedStore, TaskStore } from '../../store/task-store.ts'
import { type CommitOptions, Commits } from './commits.ts'
import { followUpHost } from './follow-ups.ts'
import { EndedStarts, Owners } from './owners.ts'
import type { Placement } from './placement/placement.ts'
import { Proposals } from './proposals.ts'
import { QuorumContact } from './quorum-contact.ts'
import { Transport } from './transport.ts'

export interface RangesOptions extends CommitOptions {
  readonly replication: ReplicationOptions
  /** An attempt of an unknown node is waited for so long from when its range was acquired, ms. */
  readonly orphanMs: number
  readonly epochs: EpochServiceOptions
}

interface RangesParts {
  readonly clock: Clock
  readonly random: Random
  readonly network: Network
  readonly store: TaskStore<LiveRun>
  readonly takeover: Takeover
  readonly strictRuns: StrictRuns
  readonly scheduleCalls: ScheduleCalls
  readonly events: Events
  /** Synced changes of this store survive the loss of its process. */
  readonly durable: boolean
  /** The probe interval of the failure detector. */
  readonly probeMs: number
  readonly meshId: () => string | undefined
  /** The stores by which the mesh was founded. */
  readonly founders: () => readonly string[]
  /** A node has given a sign of life; returns the store that speaks from there. */
  readonly heard: (node: string) => string | undefined
  readonly exchangeViews: (store: string) => void
  readonly lacks: (node: string, capability: Capability) => boolean
  readonly lookAtClock: () => void
  readonly askForVoters: () => void
  /** This node's clock can be relied on, and living members do not shut it out. */
  readonly mayBegin: () => boolean
  /** The store has left the mesh, or was forgotten. */
  readonly isRemoved: (store: string) => boolean
  readonly requestTurnEnd: () => void
  readonly failed: (error: unknown) => void
}

const SWEEP_MS = 1000
/** How long a closing node waits for its last strict commits, ms. */
const LAST_COMMIT_MS = 2000

export class Ranges {
  readonly owners: Owners
  readonly contact: QuorumContact
  readonly transport: Transport
  readonly #options: RangesOptions
  readonly #parts: RangesParts
  readonly #started: OpenedStore
  readonly #gone: GoneSince
  readonly #endedStarts: EndedStarts
  #replication: Replication | undefined
  readonly #catchUp = new CatchUp()
  #commits: Commits | undefined
  #epochs: EpochService | undefined
  #strict: StrictRanges | undefined
  #proposals: Proposals | undefined
  #view: MemberView | undefined
  /** By store of the view: each message asks. */
  #nodes: ReadonlyMap<string, string> = new Map()
  /** Nodes known to run Raft. Version 0.1.0 closes the connection on a Raft message, before it can receive its rejection. */
  readonly #inGroup = new Set<string>()
  readonly #earliestTimer: EarliestTimer
  #sweepAt = 0
  #isStopped = false
  #isAside = false

  constructor(parts: RangesParts, options: RangesOptions, started: OpenedStore) {
    this.#parts = parts
    this.#options = options
    this.#started = started
    const { clock, network, store, lookAtClock, events, requestTurnEnd } = parts
    const { meta, actor } = store.identity
    const nodeOf = (id: string): string | undefined => this.#nodes.get(id)
    this.#gone = new GoneSince(parts.isRemoved)
    this.#endedStarts = new EndedStarts(Buffer.from(actor.startId).toString('hex'))
    const { goneRetireMs } = options.replication
    this.contact = new QuorumContact(clock, { probeMs: parts.probeMs, goneRetireMs })
    this.owners = new Owners(
      {
        clock,
        self: meta.store,
        ranges: meta.ranges,
        actors: store.actors,
        contact: this.contact,
        endedStarts: this.#endedStarts,
        replication: () => this.#replication,
        strict: () => this.#strict,
        nodeOf,
        lookAtClock,
        isOlder: node => this.#parts.lacks(node, 'strict-commit'),
        changed: (range, owns) => {
          events.record({ type: 'ownership', range, owns })
          requestTurnEnd()
        },
      },
      options.orphanMs,
    )
    this.transport = new Transport(network, store.actors, {
      meshId: parts.meshId,
      nodeOf,
      heard: node => {
        const id = parts.heard(node)
        return id !== undefined && this.#nodes.has(id) ? id : undefined
      },
      received: (from, message) => {
        if (message.type === 'group') this.#groupMessage(from, message.bytes)
        else this.#replication?.receive(from, message)
      },
    })
    this.#earliestTimer = new EarliestTimer(clock, () => this.#tick())
  }

  /** Undefined: this store belongs to no mesh yet, so that nothing is written. */
  get replication(): Replication | undefined {
    return this.#replication
  }

  get commits(): Commits | undefined {
    return this.#commits
  }

  // --- the mesh

  /** `quorum` is Infinity for a store that belongs to no mesh. */
  viewChanged(view: MemberView, placement: Placement, quorum: number, isFounder: boolean): void {
    const { clock, requestTurnEnd } = this.#parts
    this.#view = view
    this.#nodes = new Map(view.stores.map(({ store, node }) => [store, node]))
    this.#endedStarts.update(view)
    this.#gone.update(view, clock.now())
    this.owners.viewChanged()
    if (this.#replication === undefined) {
      if (!Number.isFinite(quorum)) return
      this.#begin(isFounder)
    }
    const members = replicationView(view, placement, quorum, this.#gone)
    this.contact.viewChanged(members, this.#nodes.values(), view.replicas)
    this.#replication?.viewChanged(members)
    this.#epochs?.viewChanged()
    this.#strict?.viewChanged()
    this.#parts.takeover.restartLost()
    requestTurnEnd()
  }

  #begin(isFounder: boolean): void {
    const { clock, random, store, takeover, scheduleCalls, events } = this.#parts
    const { exchangeViews, mayBegin, founders, requestTurnEnd, failed } = this.#parts
    const { states, withRecords } = this.#started
    const { owners, transport } = this
    const ownsTask = (task: OwnedTask): boolean => owners.ownsTask(task)
    const host: ReplicaHost = {
      ...{ clock, transport, records: store.mesh, runs: takeover, mayBegin, exchangeViews },
      followUps: followUpHost(
        store,
        scheduleCalls,
        this.#parts.strictRuns.receipts,
        (position, done) => commits.committed(position, done),
        ownsTask,
      ),
      acquire: range => owners.acquire(range),
      release: range => {
        // While this node still owns the range: it writes the last that it knows of its runs.
        takeover.release(range)
        owners.release(range)
        strict.released(range)
        takeover.released(range)
      },
      awake: () => this.#arm(),
      hole: (range, actor, n) => events.record({ type: 'hole', range, actor: store.actors.nameOf(actor), n }),
    }
    const replication = new Replication(host, this.#options.replication, {
      self: store.identity.meta.store,
      ranges: store.identity.meta.ranges,
      firstNumber: Math.floor(random.float() * 0x7fff_ffff),
      states,
      withRecords,
      // A founder that has anything since is like any other store.
      durable: this.#parts.durable,
      isFounder: isFounder && states.size === 0 && withRecords.size === 0,
    })
    const epochs = new EpochService(
      {
        ...{ clock, random, failed, store: store.shared, self: store.identity.meta.store },
        stores: () => this.#groupStores(),
        copies: () => this.#view?.replicas ?? 0,
        firstVoters: () => firstVotersOf(founders()),
        send: (to, bytes) => {
          if (!this.#inGroup.has(this.#nodeOf(to))) return
          this.transport.send(to, { type: 'group', range: 0, bytes })
          requestTurnEnd()
        },
      },
      this.#options.epochs,
    )
    const commits = new Commits(this.#options, {
      clock,
      store,
      replication,
      ownsTask,
      copies: () => defaultCopies(this.#view?.stores.length ?? 0),
      waits: () => this.#arm(),
      requestTurnEnd,
    })
    const proposals = new Proposals(
      {
        clock,
        store,
        replication,
        commits,
        strict: () => strict,
        host: this.#parts.strictRuns,
        hasOlderMember: () =>
          [...this.#nodes.values()].some(node => this.#parts.lacks(node, 'strict-commit')),
      },
      this.#options.patienceMs,
    )
    const strict: StrictRanges = new StrictRanges({
      clock,
      holder: Buffer.from(store.identity.actor.startId).toString('hex'),
      service: epochs,
      tenures: proposals,
      rangeCount: store.identity.meta.ranges,
      owns: range => owners.owns(range),
      missed: () => this.#missed(),
      seesAll: () => this.#view?.stores.every(({ state }) => state === 'live') === true,
      askForVoters: this.#parts.askForVoters,
      requestTurnEnd,
    })
    this.#proposals = proposals
    this.#replication = replication
    this.#commits = commits
    this.#epochs = epochs
    this.#strict = strict
    epochs.group.wake()
    store.sink = replication
    store.requests.isLost = dot => replication.replica(dot.range)?.orphans.isLost(dot) === true
    replication.stepDown(this.#isAside)
    this.#arm()
  }

  get strict(): StrictRanges | undefined {
    return this.#strict
  }

  get proposals(): Proposals | undefined {
    return this.#proposals
  }

  get voters(): KnownVoters | undefined {
    return this.#epochs?.group.known
  }

  get waitsForVoters(): boolean {
    return this.#strict?.waitsForVoters === true
  }

  /** What the node has said of the group; undefined: its version knows none. */
  toldVoters(node: string, known: KnownVoters | null | undefined): void {
    if (known) this.#epochs?.group.learn(known)
    this.#setInGroup(node, known !== undefined)
  }

  #setInGroup(node: string, isIn: boolean): void {
    if (isIn === this.#inGroup.has(node)) return
    if (isIn) this.#inGroup.add(node)
    else this.#inGroup.delete(node)
    this.#epochs?.viewChanged()
    this.#parts.requestTurnEnd()
  }

  #groupMessage(from: string, bytes: Uint8Array): void {
    this.#setInGroup(this.#nodeOf(from), true)
    this.#epochs?.receive(from, bytes)
  }

  /** A store that is gone has no part in the group any more, though it may come back. */
  #groupStores(): readonly GroupStore[] {
    const self = this.#parts.network.self
    const there = this.#view?.stores.filter(({ state }) => state !== 'gone') ?? []
    return there.map(({ store, node, state }) => ({
      store,
      isLive: state === 'live' && (node === self || this.#inGroup.has(node)),
    }))
  }

  /** Nodes of voters that are away, if the others are too few. */
  #missed(): readonly string[] {
    return this.#epochs?.group.missed?.away.map(id => this.#nodeOf(id)) ?? []
  }

  #nodeOf(id: string): string {
    return this.#nodes.get(id) ?? id
  }

  /** Null: nobody in the mesh has had strict tasks, as far as is known here. */
  strictView(): StrictView | null {
    const group = this.#epochs?.group
    if (group === undefined || (!group.isUsed && this.#strict?.isInUse !== true)) return null
    const leader = this.#epochs?.leader
    return {
      voters: group.voters.map(id => this.#nodeOf(id)),
      leader: leader === undefined ? null : this.#nodeOf(leader),
      missed: this.#missed(),
    }
  }

  /** This store decides about strict tasks from now on; returns the nodes that did. */
  async recover(): Promise<readonly string[]> {
    const group = this.#epochs?.group
    const { away = [], left = [] } = group?.missed ?? {}
    if (group === undefined || away.length === 0)
      throw new CarillonError(
        'CONFLICT',
        'No recovery is needed: the nodes that coordinate at-most-once and exactly-once tasks are reachable.',
      )
    const others = left.map(id => this.#nodeOf(id))
    if (others.length > 0 && !others.includes(this.#parts.network.self))
      throw new CarillonError(
        'CONFLICT',
        `Run the recovery on ${others.join(' or ')}, which has newer data about at-most-once and exactly-once tasks.`,
      )
    const missed = away.map(id => this.#nodeOf(id))
    await group.renew()
    this.#parts.requestTurnEnd()
    return missed
  }

  frame(node: string, plane: 'replication' | 'bulk', frame: Uint8Array): void {
    this.owners.noticeSleep()
    this.transport.frame(node, plane, frame)
    this.#parts.requestTurnEnd()
  }

  /** The end of a turn: what is new goes out while it is synced. */
  flush(): void {
    this.#proposals?.flush()
    this.#replication?.flush()
    this.#strict?.flush()
    this.transport.flush()
  }

  /** The next look is when something is due, and each second. */
  #arm(): void {
    if (this.#isStopped) return
    const { clock, takeover } = this.#parts
    const now = clock.monotonic()
    const { tickMs } = this.#options.replication
    const dueAt = Math.min(
      this.#sweepAt,
      this.#replication?.nextTickAt ?? Number.POSITIVE_INFINITY,
      this.#commits?.nextAt ?? Number.POSITIVE_INFINITY,
      // An attempt of another node can be lost without an event.
      takeover.watched > 0 ? now + tickMs : Number.POSITIVE_INFINITY,
    )
    this.#earliestTimer.by(Math.max(now, dueAt))
  }

  #tick(): void {
    const { clock, store, takeover } = this.#parts
    this.#replication?.tick()
    this.#commits?.tick()
    takeover.restartLost()
    const now = clock.monotonic()
    if (now >= this.#sweepAt) {
      this.#sweepAt = wholeSecondWithin(SWEEP_MS, now)
      store.mesh.sweepEnded(clock.now())
    }
    store.mesh.applyOld()
    this.#arm()
  }

  /** Hands over what this node owns, so that the next owners go on at once; gives up after a while. */
  handOver(limitMs: number): Promise<void> {
    return this.#until(limitMs, () => this.#replication?.handOver() !== true)
  }

  /**
   * Waits until what was written here is on as many disks as it takes; gives up after a while. Nothing is started here: what
   * could not be handed over is offered again.
   */
  async keep(limitMs: number): Promise<void> {
    const isDecided = (): boolean => this.#proposals?.isBusy !== true && !this.#parts.strictRuns.inbox.isBusy
    await this.#until(LAST_COMMIT_MS, () => isDecided() && this.#strict?.isCommitting !== true)
    // Outcomes that are still not committed become reports for the next holder.
    this.#strict?.resign()
    await this.#until(LAST_COMMIT_MS, isDecided)
    return this.#until(limitMs, () => {
      if (this.#replication?.isReplicated !== false) return true
      this.#replication.handOver()
      return false
    })
  }

  #until(forMs: number, isDone: () => boolean): Promise<void> {
    return waitUntil(this.#parts.clock, isDone, { pauseMs: this.#options.replication.tickMs / 4, forMs })
  }

  stop(): void {
    this.#parts.store.mesh.stop()
    this.#strict?.stop()
    this.#proposals?.stop()
    this.#epochs?.stop()
    this.#isStopped = true
    this.#earliestTimer.cancel()
  }

  /** The clock is wrong, or right again: while it is wrong other nodes own these ranges. */
  stepDown(isAside: boolean): void {
    this.#isAside = isAside
    this.#replication?.stepDown(isAside)
    this.#parts.requestTurnEnd()
  }

  // --- to look at

  /** Undefined: this store has nothing of the range, and is not in its list. */
  replica(range: number): RangeReplica | undefined {
    return this.#replication?.replica(range)
  }

  /** Ranges of which this store has anything. */
  get holding(): number {
    return this.#sum(({ holds }) => (holds ? 1 : 0))
  }

  /** Copies of ranges that come here, or go out from here. */
  get copying(): number {
    return this.#sum(({ activeCopies }) => activeCopies.underWay)
  }

  /** Ranges that still lack changes from before this node started. */
  get behind(): number {
    return this.#replication === undefined ? 0 : this.#catchUp.rangesBehind(this.#replication.replicas())
  }

  #sum(of: (replica: RangeReplica) => number): number {
    let sum = 0
    for (const replica of this.#replication?.replicas() ?? []) sum += of(replica)
    return sum
  }

  /** `unsure`: ranges that this node acquired without having heard enough others. */
  status(): { readonly acting: number; readonly unsure: number; readonly waiting: number } {
    const unsure = this.#sum(replica => (replica.unsure && this.owners.owns(replica.range) ? 1 : 0))
    return { acting: this.owners.count, unsure, waiting: this.#commits?.waiting ?? 0 }
  }

  /** Attempts of other nodes that may turn out to be lost. */
  get watched(): number {
    return this.#parts.takeover.watched
  }

  inspect(range: number): Promise<RangeInspection> {
    const list = this.#replication?.replica(range)?.list ?? []
    return inspected(this.#parts.store, range, this.owners.owns(range), list)
  }
}

// --- The view of the mesh as the replication asks for it: the list of each range, the live stores, and since when others are gone.

/**
 * Since when stores are gone, as far as this process has seen it. Removed stores are gone for ever, and so are stores whose node lives
 * with another store: they have no process that could tell what they had. Membership has the same rule for stores that are away and
 * not gone yet (protocols/membership/members.ts).
 */
export class GoneSince {
  readonly #since = new Map<string, number>()
  readonly #isRemoved: (store: string) => boolean

  /** `isRemoved`: a store may also be missing in the roster because this node has not heard of it yet. */
  constructor(isRemoved: (store: string) => boolean) {
    this.#isRemoved = isRemoved
  }

  /** `now`: epoch ms. */
  update({ stores }: MemberView, now: number): void {
    const live = new Set(stores.filter(({ state }) => state === 'live').map(({ node }) => node))
    for (const { store, node, state } of stores) {
      if (state !== 'gone') this.#since.delete(store)
      else if (live.has(node)) this.#since.set(store, 0)
      else if (!this.#since.has(store)) this.#since.set(store, now)
    }
  }

  /** Epoch ms; undefined: the store is not gone. */
  of(store: string): number | undefined {
    return this.#isRemoved(store) ? 0 : this.#since.get(store)
  }
}

function replicationView(
  view: MemberView,
  placement: Placement,
  quorum: number,
  gone: GoneSince,
): WithdrawalView {
  const live = new Set<string>()
  for (const { store, state } of view.stores) if (state === 'live') live.add(store)
  const roster = view.stores.map(({ store }) => store)
  // Placement gives the same list object for ranges that share one.
  const lists = new Map<unknown, readonly string[]>()
  return {
    id: view.id,
    quorum,
    isKeptOnce: view.isKeptOnce === true,
    list: range => {
      const stores = placement.list(range)
      let names = lists.get(stores)
      if (names === undefined) {
        names = stores.map(({ store }) => store)
        lists.set(stores, names)
      }
      return names
    },
    roster: () => roster,
    isLive: store => live.has(store),
    // Asked of this store alone: it refutes whatever others say of it, so that this is its own word.
    hasWithdrawn: store => view.stores.some(each => each.store === store && each.state !== 'live'),
    live: () => live,
    goneSince: store => gone.of(store),
  }
}

// --- One range as one store has it, for the judges of the simulator.

export interface RangeInspection {
  readonly owns: boolean
  readonly isListed: boolean
  /** Live records by id; the texts are equal on all stores that have the same. */
  readonly records: ReadonlyMap<string, string>
  /** Tasks with a run that waits for its turn after a lost attempt, or in quarantine: the owner writes nothing of that until it begins. */
  readonly waiting: ReadonlySet<string>
}

const PAGE = 500

/** `list`: the stores that keep the range. */
async function inspected(
  store: TaskStore<LiveRun>,
  range: number,
  owns: boolean,
  list: readonly string[],
): Promise<RangeInspection> {
  const records = new Map<string, string>()
  const waiting = new Set<string>()
  for (let after: string | undefined, more = true; more; ) {
    const { heads, isLast } = await store.mesh.pageOf(range, after, PAGE)
    for (const { id, ended } of heads) {
      after = id
      const record = ended ? undefined : store.stored(range, id)
      // Without ended runs: each store forgets them at its own time, once it knows that all have them.
      if (record === undefined) continue
      records.set(id, store.mesh.canonical(record, true))
      if (owns && record.runs.some(waitsForTurn)) waiting.add(id)
    }
    more = !isLast
  }
  return { owns, isListed: list.includes(store.identity.meta.store), records, waiting }
}

/** A run in quarantine may count no attempt: it was only due at a node that died. */
function waitsForTurn({ state, attempt, precaution }: LiveRun): boolean {
  return state === 'queued' && (attempt > 0 || precaution === 'alone')
}
