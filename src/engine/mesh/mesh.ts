/**
 * The mesh of an engine: its membership, the placement that follows from the view (which stores keep each range, and which
 * owns it), and the ranges of this store. The placement is made anew from each view.
 */

import { CarillonError } from '../../errors.ts'
import { hexOf } from '../../lib/bytes.ts'
import { distinctNames, type NamedNode, NODE_NAME, nodeText } from '../../lib/text.ts'
import { UNHEARD, unheardText } from '../../model/task/freeze.ts'
import type { DrainView, MeshView } from '../../model/task/views.ts'
import type { CallAnswers, KnownVoters, MeshCalls, MeshRequest } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Network, NetworkEvents } from '../../ports/network.ts'
import { type Random, streamOf } from '../../ports/random.ts'
import type { WorkerChannel } from '../../ports/worker-channel.ts'
import { Membership } from '../../protocols/membership/membership.ts'
import type { MembershipOptions } from '../../protocols/membership/options.ts'
import { TIMINGS } from '../../protocols/membership/timings.ts'
import type { MemberView, StoreId } from '../../protocols/membership/view.ts'
import { answersNeeded } from '../../protocols/replication/range/quorum-round.ts'
import type { ForwardedRuns } from '../dispatch/forwarded-runs.ts'
import type { RecordedEvent } from '../events/event-types.ts'
import type { Events } from '../events/events.ts'
import type { Calls } from '../requests/calls.ts'
import type { Freeze } from '../requests/freeze.ts'
import type { RequestRouter } from '../requests/request-router.ts'
import type { ScheduleCalls } from '../requests/schedule.ts'
import type { LiveRun } from '../runs/live-run.ts'
import { StrictRuns, type StrictRunsParts } from '../runs/strict/strict-runs.ts'
import type { Takeover } from '../runs/takeover.ts'
import { renewAtNextStart } from '../store/meta.ts'
import type { OpenedStore, TaskStore } from '../store/task-store.ts'
import { Drain, storesToForget } from './drain.ts'
import { Forgetting } from './forgetting.ts'
import { PeerChannels, type SessionKind } from './peers/channels.ts'
import { ClockSkews, type ClockSkewsOptions, WRONG_CLOCK, wrongClockLine } from './peers/clock-skew.ts'
import { AllRanges, OtherNodes } from './peers/fan-out.ts'
import { Forwarder, type ForwarderOptions } from './peers/forwarder.ts'
import { HistoryListing } from './peers/history-listing.ts'
import { HistorySync } from './peers/history-sync.ts'
import { limitsMesh, type WatchedMesh } from './peers/limits.ts'
import { type LinkLimits, PeerLinks } from './peers/links.ts'
import { nodeToAsk } from './peers/owner-lookup.ts'
import { Listing } from './peers/task-listing.ts'
import { Placement } from './ranges/placement/placement.ts'
import { Ranges, type RangesOptions } from './ranges/ranges.ts'
import { MeshRejection, Readiness } from './readiness.ts'
import { meshView, type RingParts, ringView } from './status.ts'

export interface MeshOptions extends Omit<MembershipOptions, 'ranges'> {
  /** `spread`: each range has an owner of its own. `single`: one owns all, the others stand by hot. Undefined: as the store has it. */
  readonly ownership: 'spread' | 'single' | undefined
  /** Stores that are gone for so long are forgotten, once the mesh is whole without them. Undefined: only by an operator. */
  readonly forgetAfterMs?: number | undefined
  readonly tasks: RangesOptions
  /** `link`: limits of the calls that one other node has not answered. */
  readonly requests: ForwarderOptions & ClockSkewsOptions & { readonly link: LinkLimits }
}

interface MeshPorts {
  readonly clock: Clock
  readonly random: Random
  readonly network: Network
  readonly events: Events
}

/** The engine, as its mesh needs it. */
interface MeshHost {
  readonly store: TaskStore<LiveRun>
  readonly takeover: Takeover
  readonly strictParts: StrictRunsParts
  readonly scheduleCalls: ScheduleCalls
  readonly requestRouter: RequestRouter
  readonly calls: Calls
  readonly forwardedRuns: ForwardedRuns
  /** What people call this node. */
  readonly name: string | undefined
  readonly freeze: Pick<Freeze, 'joined' | 'heard' | 'isUnheard' | 'waitsForWord'>
  /** The findings of the store at this start. */
  readonly started: OpenedStore
  /** Its store keeps what is synced. */
  readonly durable: boolean
  /** A peer has opened a session with this engine. */
  readonly attach: (node: string, kind: SessionKind, channel: WorkerChannel) => void
  readonly uncorrectedClock: Clock
  /** Sets the offset that the engine adds to a wrong system clock, ms. */
  readonly correctClock: (byMs: number) => void
  /** Nothing is started from here on. */
  readonly pause: () => void
  /** Attempts that run here. */
  readonly running: () => number
  readonly requestTurnEnd: () => void
  /** The engine has to stop. */
  readonly failed: (error: unknown) => void
}

/** How long a node that has left answers still: who waits for it is to see it. */
const SAID_MS = 1000
/** A question whether the mesh takes work is answered after this time at the latest, and may be repeated, ms. */
const READY_MS_MAX = 10_000

export class Mesh implements MeshCalls {
  readonly #ports: MeshPorts
  readonly #store: TaskStore<LiveRun>
  readonly #host: MeshHost
  readonly membership: Membership
  readonly ranges: Ranges
  readonly strictRuns: StrictRuns
  readonly channels: PeerChannels
  readonly links: PeerLinks
  readonly clockSkews: ClockSkews
  readonly forwarder: Forwarder
  readonly taskListing: Listing
  readonly historyListing: HistoryListing
  readonly #historySync: HistorySync | undefined
  /** For the limits of handlers. */
  readonly forLimits: WatchedMesh
  readonly #readiness: Readiness
  readonly others: OtherNodes
  readonly #forgetting: Forgetting | undefined
  readonly #refusals = new Map<string, string>()
  readonly name: string | undefined
  /** By node, as each has said with its clock. */
  readonly #names = new Map<string, string>()
  /** Made of these when they are asked for; undefined: they have changed. */
  #distinctNames: ReadonlyMap<string, string> | undefined
  readonly #meshRejection: MeshRejection
  /** Why others own what this node would own. */
  #wrongClock: string | undefined
  /** The view before. */
  #seen: MemberView | undefined
  #drain: Drain | undefined
  #isStopping = false
  /** This store belonged to no mesh when it started, and still does not. */
  #isOutside = false
  #placed: { readonly view: string; readonly placement: Placement } | undefined

  constructor(ports: MeshPorts, options: MeshOptions, host: MeshHost) {
    const { store, requestTurnEnd, failed } = host
    this.#ports = ports
    this.#store = store
    this.#host = host
    const { clock, random, network, events } = ports
    const { meta, actor } = store.identity
    this.name = host.name
    if (host.name !== undefined) this.#names.set(network.self, host.name)
    if (options.ownership !== undefined && options.ownership !== ownershipBy(meta.ranges))
      throw otherOwnership(ownershipBy(meta.ranges))
    this.membership = new Membership(
      { clock, random: streamOf(random, 'membership'), network, store: store.shared },
      { ...options, ranges: meta.ranges },
      {
        node: network.self,
        store: meta.store as StoreId,
        boot: meta.boot,
        startId: hexOf(actor.startId),
        journalSeq: () => store.journal.syncedSeq,
      },
      {
        viewChanged: view => {
          if (view.ranges !== meta.ranges) return failed(otherRanges(view.ranges, meta.ranges))
          events.record({ type: 'view', view })
          for (const event of changesOf(this.#seen, view)) events.record(this.named(event))
          for (const node of this.#names.keys())
            if (node !== network.self && !view.stores.some(each => each.node === node))
              this.#names.delete(node)
          this.#distinctNames = undefined
          this.#seen = view
          for (const { startId, node } of view.stores)
            store.history.past?.startNodes.learn(Buffer.from(startId, 'hex'), node)
          this.forLimits.viewChanged(view)
          const { quorum, isFounder } = this.membership
          if (this.#isOutside && this.membership.isAdmitted) {
            this.#isOutside = false
            if (!isFounder) host.freeze.joined()
            // Clocks may have been compared before, or with nodes that had not heard yet themselves.
            this.clockSkews.askWhileMissing()
          }
          const { placement } = this
          store.history.past?.owners.note(view.ranges, range => placement.owner(range)?.node)
          host.takeover.viewChanged()
          this.ranges.viewChanged(view, placement, quorum, isFounder)
          this.links.viewChanged(view)
          this.forwarder.viewChanged()
          this.#historySync?.viewChanged(view)
          this.#forgetting?.viewChanged(view)
        },
        suspected: store => events.record({ type: 'suspected', store }),
        refuted: store => events.record({ type: 'refuted', store }),
        founded: ({ meshId }) => events.record({ type: 'founded', meshId }),
        refused: (code, line) => {
          const told = code === 'REMOVED' ? this.#removed(line) : line
          this.#refusals.set(code, told)
          this.#meshRejection.told(told)
          events.record({ type: 'refused', code, line: told })
        },
        rolledBack: line => this.#rolledBack(line),
        failed,
      },
    )
    this.#meshRejection = new MeshRejection({ clock, self: network.self, membership: this.membership })
    this.channels = new PeerChannels(network, { opened: host.attach })
    this.strictRuns = new StrictRuns(host.strictParts)
    this.ranges = new Ranges(
      {
        clock,
        random: streamOf(random, 'ranges'),
        network,
        store,
        takeover: host.takeover,
        strictRuns: this.strictRuns,
        scheduleCalls: host.scheduleCalls,
        durable: host.durable,
        probeMs: TIMINGS[options.profile].probeMs,
        meshId: () => this.membership.meshId,
        founders: () => this.membership.founders,
        heard: node => this.membership.heard(node),
        exchangeViews: id => this.membership.exchangeViews(id as StoreId),
        askForVoters: () => this.clockSkews.askWhileMissing(),
        lookAtClock: () => this.clockSkews.look(),
        mayBegin: () => this.clockSkews.isCompared() && this.#meshRejection.asMember === undefined,
        isRemoved: id => this.membership.isRemoved(id as StoreId),
        events,
        requestTurnEnd,
        failed,
      },
      options.tasks,
      host.started,
    )
    const { requests } = options
    const { owners } = this.ranges
    const peers = {
      ...{ clock, self: network.self, ranges: meta.ranges, requestTurnEnd, failed },
      view: () => this.membership.view,
      rangeOf: (id: string) => store.rangeOf(id),
      isOpen: (range: number) => owners.owns(range),
      nodeFor: (range: number) => owners.nodeFor(range),
      replicas: (range: number) => this.#nodesOf(range),
      away: (range: number) => awayText(this.placement.list(range).map(each => this.named(each))),
      link: (node: string) => this.links.get(node),
    }
    this.links = new PeerLinks(
      {
        ...peers,
        open: node => this.channels.open(node, 'node'),
        workerFor: node => host.forwardedRuns.link(node),
        opened: link => {
          this.clockSkews.opened(link)
          this.forwarder.retryNow()
        },
      },
      requests.link,
    )
    this.clockSkews = new ClockSkews(
      {
        clock: host.uncorrectedClock,
        corrected: host.correctClock,
        links: () => this.links.all,
        wasSet: () => this.ranges.replication?.revalidateOwnership(),
        judged: wrongByMs => this.#clockJudged(wrongByMs),
        answered: (node, { group, name, freeze, commitsFirst }) => {
          if (typeof name === 'string' && NODE_NAME.test(name)) this.#names.set(node, name)
          this.#distinctNames = undefined
          this.ranges.toldVoters(node, group)
          this.ranges.noteVersion(node, commitsFirst === true)
          host.freeze.heard(freeze)
        },
        isMissing: () => host.freeze.isUnheard || this.ranges.waitsForVoters,
      },
      requests,
    )
    const { calls, requestRouter: router } = host
    const rejection = (): string | undefined => this.#meshRejection.why
    this.forwarder = new Forwarder(
      { ...peers, router, rejection, forgetHere: asker => calls.results.forget(asker) },
      requests,
    )
    this.taskListing = new Listing({ ...peers, here: request => calls.tasks(request) }, requests)
    this.historyListing = new HistoryListing({
      ...peers,
      all: new AllRanges(peers, requests),
      here: calls.history,
      backup: calls.backup,
    })
    const { history, copies } = store
    if (history.past !== undefined && copies !== undefined)
      this.#historySync = new HistorySync({
        ...peers,
        past: history.past,
        copies,
        links: () => this.links.all,
      })
    this.forLimits = limitsMesh(peers)
    this.others = new OtherNodes({
      ...peers,
      replicas: id => this.#storesOf(store.rangeOf(id)),
      mayLack: id => this.#mayLack(store.rangeOf(id)),
    })
    if (options.forgetAfterMs !== undefined)
      this.#forgetting = new Forgetting(
        {
          ...{ clock, failed, view: peers.view },
          witnesses: async () => [
            ...(await this.others.statuses()).flatMap(({ mesh }) => mesh ?? []),
            this.status(),
          ],
          forget: id => this.membership.forget(id),
        },
        options.forgetAfterMs,
      )
    this.#readiness = new Readiness(
      {
        clock,
        membership: this.membership,
        ranges: meta.ranges,
        isServed: range => nodeToAsk(peers, range) !== undefined,
        nameOf: node => nodeText(this.named({ node })),
        disowned: () => this.#refusals.values(),
        rejection: () => this.#meshRejection.asMember,
      },
      {
        join: options.join,
        rejectionMs: requests.callDeadlineMs,
        isAdoptable: options.isAdoptable,
      },
    )
  }

  /** The network tells who was not let in: this node by the `peer` (`byThem`), or that one here. */
  refused(code: string, line: string, byThem: boolean, peer: string): void {
    this.#meshRejection.refused(code, line, byThem, peer)
    this.#readiness.refused(code, line, byThem)
    if (this.#meshRejection.asMember !== undefined) this.ranges.replication?.revalidateOwnership()
  }

  /** Each plane goes to whom it belongs. */
  readonly #events: NetworkEvents = {
    connected: (node, address) => {
      this.#readiness.connected(address)
      this.#meshRejection.connected(node)
      this.ranges.transport.connected(node)
      this.channels.connected(node)
      this.#guard(() => this.links.connected(node))
      this.membership.events.connected(node, address)
    },
    disconnected: (node, why) => {
      this.#meshRejection.disconnected(node)
      this.ranges.transport.disconnected(node)
      this.#guard(() => this.links.disconnected(node))
      this.#guard(() => this.channels.disconnected(node))
      this.membership.events.disconnected(node, why)
    },
    dialFailed: (address, why) => {
      this.#readiness.dialFailed(address, why)
      this.membership.events.dialFailed(address, why)
    },
    frame: (node, plane, frame) => {
      this.ranges.contact.received(node)
      if (plane === 'calls') this.#guard(() => this.channels.frame(node, frame))
      else if (plane !== 'liveness') this.#guard(() => this.ranges.frame(node, plane, frame))
      else this.membership.events.frame(node, plane, frame)
    },
    drained: (node, plane) => {
      if (plane === 'calls') this.#guard(() => this.channels.drained(node))
      else if (plane !== 'liveness') this.#guard(() => this.ranges.transport.drained(node, plane))
    },
  }

  #guard(act: () => void): void {
    try {
      act()
    } catch (error) {
      this.#host.failed(error)
    }
  }

  async start(): Promise<void> {
    const { meta, actor } = this.#store.identity
    const startId = hexOf(actor.startId)
    this.#ports.events.record({ type: 'boot', store: meta.store as StoreId, boot: meta.boot, startId })
    await this.#ports.network.start(this.#events)
    await this.membership.start()
    this.#isOutside = !this.membership.isAdmitted
  }

  /** Gives all that is here to the others, and leaves the mesh for ever; waits for no step longer than this. */
  async leave(limitMs: number): Promise<void> {
    this.#drain ??= this.#makeDrain()
    await this.#drain.run(limitMs)
  }

  async answer(request: MeshRequest): Promise<CallAnswers[MeshRequest['method']]> {
    switch (request.method) {
      case 'forget-stores': {
        const stores = storesToForget(
          this.membership.view.stores.map(each => this.named(each)),
          request.who,
        )
        for (const { store } of stores) await this.membership.forget(store)
        return { forgotten: stores.map(({ store, node }) => ({ store, node })) }
      }
      case 'attempt':
        return this.strictRuns.inbox.stateOf(request)
      case 'outbox':
        return this.strictRuns.receipts.undelivered(request)
      case 'drain':
        return { drain: this.#beginDrain() }
      case 'recover':
        return { missed: await this.ranges.recover() }
      case 'ready':
        return this.#readiness.when(Math.min(request.waitMs, READY_MS_MAX))
      case 'ring': {
        const { id } = request
        const asked = id === undefined ? undefined : { id, range: this.#store.rangeOf(id) }
        return { ring: ringView(this.#ringParts, asked) }
      }
    }
  }

  get voters(): KnownVoters | undefined {
    return this.ranges.voters
  }

  get isClockConfirmed(): boolean {
    return this.clockSkews.isConfirmed
  }

  get nodes(): readonly string[] {
    const { isAdmitted, view } = this.membership
    return isAdmitted ? [...new Set(view.stores.map(({ node }) => node))] : []
  }

  holdDeliveries(except: ReadonlySet<string>): (() => void) | undefined {
    return this.ranges.replication?.holdDeliveries(except)
  }

  inSmallerPart(): CarillonError | undefined {
    const { stores } = this.membership.view
    const live = stores.filter(({ state }) => state === 'live').length
    if (live * 2 >= stores.length) return undefined
    return new CarillonError(
      'NOT_OWNER',
      `Cannot change the mesh configuration, because this node can reach only ${live} of ${stores.length} nodes. Use a node that can reach at least half of them.`,
    )
  }

  /** Something of the range may be acknowledged that neither this store has, nor any other that is live. */
  #mayLack(range: number): boolean {
    const list = this.placement.list(range)
    const live = list.filter(({ state }) => state === 'live')
    const wanted = answersNeeded({ members: list.map(({ store }) => store), quorum: this.placement.quorum })
    return live.length < wanted || this.ranges.replica(range)?.unsure === true
  }

  /** Nodes that keep the range, as far as they are live: the owner first. */
  #nodesOf(range: number): readonly string[] {
    const owner = this.ranges.owners.nodeFor(range)
    const nodes = new Set(owner === undefined ? [] : [owner])
    for (const { node, state } of this.placement.list(range)) if (state === 'live') nodes.add(node)
    return [...nodes]
  }

  *#storesOf(range: number): Generator<string> {
    for (const { store } of this.placement.list(range)) yield store
    for (const { members } of this.ranges.replica(range)?.lists.all ?? []) yield* members
  }

  /** Nobody else has what is here, and another node opens this store as soon as it is free (docs/internals/failover.md, K5). */
  get isTakenUp(): boolean {
    const { stores, isKeptOnce } = this.membership.view
    const isOther = (node: string): boolean => node !== this.#ports.network.self
    return isKeptOnce === true && stores.some(({ state, node }) => state === 'live' && isOther(node))
  }

  get isDraining(): boolean {
    return this.#drain !== undefined
  }

  /** Goes on however long it takes; the engine is told at the end. */
  #beginDrain(): DrainView {
    if (this.#drain !== undefined) return this.#drain.view
    const self = this.#store.identity.meta.store
    if (!this.membership.isAdmitted)
      throw new CarillonError('CONFLICT', 'Cannot drain: this node is not a member of a mesh.')
    if (!this.membership.view.stores.some(({ store, state }) => state === 'live' && store !== self))
      throw new CarillonError(
        'CONFLICT',
        'Cannot drain: no other live node can take over the tasks. Start another node first.',
      )
    this.#drain = this.#makeDrain()
    this.#host.pause()
    this.#drain.run().then(
      () =>
        this.#ports.clock.setTimer(SAID_MS, () => {
          this.#ports.events.record({ type: 'drained' })
          this.#host.requestTurnEnd()
        }),
      // A node that stops meanwhile is a member still.
      error => this.#isStopping || this.#host.failed(error),
    )
    return this.#drain.view
  }

  #makeDrain(): Drain {
    const { ranges, membership } = this
    const { clock } = this.#ports
    const renew = (): Promise<void> => renewAtNextStart(this.#store.shared)
    const { running, store } = this.#host
    return new Drain({
      ...{ clock, ranges, membership, running, renew, copies: store.copies },
      isKeptOnce: () => this.placement.places === 1,
      // Where nothing ever happened nothing is copied, and no past run asked for.
      kept: () =>
        this.placement
          .rangesOf(store.identity.meta.store)
          .filter(range => this.ranges.replica(range)?.holds === true),
    })
  }

  async stop(): Promise<void> {
    this.#isStopping = true
    this.#readiness.stop()
    this.#forgetting?.stop()
    this.clockSkews.stop()
    this.#historySync?.stop()
    this.forwarder.stop()
    this.links.stop()
    this.ranges.stop()
    this.strictRuns.stop()
    await this.membership.stop()
    await this.#ports.network.stop()
  }

  /** As the view is now. */
  get placement(): Placement {
    const { id, stores, ranges, replicas, isKeptOnce } = this.membership.view
    if (this.#placed?.view !== id) {
      const ownership = ownershipBy(ranges)
      this.#placed = {
        view: id,
        placement: new Placement(stores, { ranges, replicas, ownership, isKeptOnce }),
      }
    }
    return this.#placed.placement
  }

  get #ringParts(): RingParts {
    const { placement, ranges } = this
    return {
      view: this.membership.view,
      placement,
      known: range => ranges.replica(range),
      names: this.#shownNames,
    }
  }

  get #shownNames(): ReadonlyMap<string, string> {
    this.#distinctNames ??= distinctNames(this.#names)
    return this.#distinctNames
  }

  /** The same with the name of its node, if that has one which tells it from the others. */
  named<T extends { readonly node: string }>(of: T): T & NamedNode {
    const name = this.#shownNames.get(of.node)
    return name === undefined ? of : { ...of, name }
  }

  /** Where live members can be dialled. */
  addresses(): string[] {
    return this.membership.view.stores.flatMap(({ state, addresses }) => (state === 'live' ? addresses : []))
  }

  /** Why the readiness probe fails. Calls are accepted earlier, while the node is still catching up. */
  get missing(): string | undefined {
    const { missing } = this.#readiness
    if (missing !== undefined) return missing
    const { behind } = this.ranges
    return behind === 0
      ? undefined
      : `the node is still copying tasks from other nodes (hash ranges left: ${behind})`
  }

  status(): MeshView {
    const { membership, ranges } = this
    const refusals = [...this.#refusals].map(([code, line]) => ({ code, line }))
    const wrongClock = this.#wrongClock === undefined ? [] : [{ code: WRONG_CLOCK, line: this.#wrongClock }]
    const self = this.named({ node: this.#ports.network.self })
    const unheard = this.#host.freeze.waitsForWord
      ? [{ code: UNHEARD, line: unheardText(`node ${nodeText(self)}`) }]
      : []
    return meshView(this.#ringParts, {
      ...{ membership, ranges, readiness: this.#readiness },
      self: this.#store.identity.meta.store,
      skewOf: node => this.clockSkews.of(node),
      draining: this.#drain?.view ?? null,
      refusals: [...refusals, ...this.#readiness.refusals, ...wrongClock, ...unheard],
    })
  }

  #clockJudged(wrongByMs: number | undefined): void {
    this.ranges.stepDown(wrongByMs !== undefined)
    this.#wrongClock =
      wrongByMs === undefined
        ? undefined
        : wrongClockLine(nodeText(this.named({ node: this.#ports.network.self })), wrongByMs)
    if (this.#wrongClock !== undefined)
      this.#ports.events.record({ type: 'refused', code: WRONG_CLOCK, line: this.#wrongClock })
  }

  /** It was forgotten while it was away: its data dir begins anew, with what it holds. */
  #removed(line: string): string {
    const told = `${line.replace(/\.$/, '')}. Restart this node to rejoin as a new member. The node keeps its tasks.`
    const { failed } = this.#host
    renewAtNextStart(this.#store.shared).then(() => {
      // Where no operator forgets stores, none starts this one again; its supervisor does, if it ends.
      if (this.#forgetting !== undefined) failed(new CarillonError('REMOVED', told))
    }, failed)
    return told
  }

  /** The disk has an older copy of this store, which does not know what it said since: it goes on as a new store. */
  #rolledBack(line: string): void {
    renewAtNextStart(this.#store.shared).then(
      () =>
        this.#host.failed(
          new CarillonError(
            'STORE_ROLLED_BACK',
            `${line.replace(/\.$/, '')}. Restart this node to rejoin as a new member. The node keeps its tasks.`,
          ),
        ),
      this.#host.failed,
    )
  }
}

type MemberEvent = Extract<RecordedEvent, { type: 'member' }>

/** The differences of a view to the one before, as events. */
function changesOf(before: MemberView | undefined, view: MemberView): MemberEvent[] {
  const events: MemberEvent[] = []
  const known = new Map(before?.stores.map(each => [each.store, each]))
  for (const { store, node, state, addresses } of view.stores) {
    if (known.get(store)?.state !== state) events.push({ type: 'member', node, store, state, addresses })
    known.delete(store)
  }
  for (const { store, node, addresses } of known.values())
    events.push({ type: 'member', node, store, state: 'removed', addresses })
  return events
}

/** One node owns all where there is one range. So it is in the store, and in what the mesh was founded with. */
function ownershipBy(ranges: number): 'spread' | 'single' {
  return ranges === 1 ? 'single' : 'spread'
}

function otherOwnership(ours: 'spread' | 'single'): CarillonError {
  return new CarillonError(
    'STORE_FORMAT',
    `This data directory was created with mesh.ownership '${ours}', which cannot be changed. Omit the option, or use an empty directory.`,
  )
}

function otherRanges(theirs: number, ours: number): CarillonError {
  if (ownershipBy(theirs) !== ownershipBy(ours))
    return new CarillonError(
      'STORE_FORMAT',
      `The mesh uses mesh.ownership '${ownershipBy(theirs)}', but this node's data was created with '${ownershipBy(ours)}'. Set mesh.ownership to '${ownershipBy(theirs)}' and use an empty data directory.`,
    )
  return new CarillonError(
    'STORE_FORMAT',
    `The mesh divides its tasks into ${theirs} hash ranges, but this data directory was created with ${ours}. Join with an empty data directory.`,
  )
}

function awayText(replicas: ReadonlyArray<NamedNode & { readonly state: string }>): string | undefined {
  const away = replicas.filter(({ state }) => state !== 'live').map(each => `node ${nodeText(each)}`)
  if (away.length === 0) return undefined
  return `its tasks are stored on ${away.join(' and ')}, which ${away.length === 1 ? 'is' : 'are'} unreachable`
}
