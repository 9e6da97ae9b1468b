/**
 * Holds the waiting tasks of one handler and priority whose tenants exceed the limit on lanes. Such a tenant needs no
 * memory, because its entries are in one sorted list (overflow-list.ts).
 *
 * The overflow has one place in the dispatcher's rotation. At its turn, a *pass* reads the list and opens a lane for each
 * tenant, one batch at a time. An *open lane* has the tenant's first entries, and reads further ones from the list. After
 * its turn, the lane closes, unless it becomes one of a limited number of *resident* lanes. The lanes of the tenants that
 * were throttled last stay open without counting as resident, because many waits are short. The other throttled
 * tenants are *parked*: their entries and queued runs return to the list, and passes skip them until they are unthrottled.
 *
 * Invariants, tested by test/node/backlog/backlog-tenants.slow.test.ts:
 * - An entry is in its tenant's open lane if it is not above the lane's `until`. Otherwise it is in the list.
 * - A tenant with entries in the list is in `#continued` or `#parked`, or a current or requested pass will reach it.
 */

import { BEFORE_ALL_TIMES, NEVER } from '../../../model/task/record.ts'
import type { RunDispatcher } from '../../dispatch/dispatcher.ts'
import { OVERFLOW_TENANT, type QueueTail } from '../../dispatch/due-run.ts'
import type { LaneKey } from '../../store/indexes/lane-index.ts'
import type { ByteString, ListPage, SortedLists } from '../../store/sorted-lists.ts'
import type { LiveRun } from '../live-run.ts'
import { Lane, type LaneSource, type Lanes } from './backlog-lanes.ts'
import { END_OF_LIST, endOfTenant, HASH_BYTES, OverflowList } from './overflow-list.ts'
import { weightOfEntry } from './queue-entry.ts'
import { dueTimeOf, requeueTagOf } from './queued-list.ts'

export interface OverflowParts {
  readonly lanes: Lanes
  readonly lists: SortedLists
  readonly dispatcher: () => RunDispatcher<LiveRun>
  /** Moves a parked tenant's run from the dispatcher to the backlog. Returns false if the run must stay. */
  readonly takeBack: (run: LiveRun) => boolean
  readonly requestTurnEnd: () => void
  /** The limit on lanes. */
  readonly lanesMax: number
  /** The totals of all overflows, without the tasks in open lanes. */
  readonly totals: { tasks: number; resident: number }
  readonly salt: string
  readonly removed: () => void
}

class OpenLane extends Lane {
  hash: ByteString = ''
  /** The last entry that has moved from the list to the lane. */
  until: ByteString = ''
  /** True if the lane was opened without room for a resident lane, until its turn has ended. */
  isVisitor = true
  isThrottled = false
  isReading = false

  get isResident(): boolean {
    return !this.isVisitor && !this.isThrottled
  }
}

interface Pass {
  from: ByteString
  /** A tenant whose first task is newer waits for the next pass. New tenants could otherwise prolong this one. */
  readonly latestAt: number
  /** The hashes that the pass has yet to visit, in descending order. Undefined if it reads the whole list. */
  readonly hashes: ByteString[] | undefined
  isReading: boolean
}

/** The number of resident lanes, as a fraction of the limit on lanes. Each overflow is also guaranteed this fraction of its lanes. */
const RESIDENTS_PER_LANE = 1 / 8
/** The weight of the tasks for which a pass opens lanes together, as a fraction of the limit on lanes. */
const BATCH_FRACTION = 1 / 32
/** The number of throttled lanes that stay open. It exceeds a handler's unanswered requests (limits/kept-turns.ts). */
const THROTTLED_LANES_MAX = 512
const PAGE_MIN = 16
/** A pass reads smaller pages while the tenants have more entries than this, because it skips most of them. */
const SKIPPED_ENTRIES_MAX = 32
/** The number of entries that a resident lane reads at a time, unless its window is larger. */
const FILL_MIN = 64
/** A store may shorten a longer page (ports/store.ts). */
const PAGE_MAX = 512

export class Overflow implements QueueTail, LaneSource {
  readonly name: string
  readonly priority: number
  readonly tenant: string = OVERFLOW_TENANT
  readonly list: OverflowList
  readonly #parts: OverflowParts
  readonly #lanes: Lanes
  readonly #lists: SortedLists
  /** The open lanes by hash. */
  readonly #open = new Map<ByteString, OpenLane>()
  /** The open lanes whose tenants may have entries in the list. */
  readonly #continued = new Set<OpenLane>()
  /** The throttled lanes that stay open, in the order in which they were throttled. */
  readonly #throttled = new Set<OpenLane>()
  /** The hashes of the parked tenants. The list maintains their counts, which `status()` needs. */
  readonly #parked = new Set<ByteString>()
  #unnamedCount = 0
  #residentCount = 0
  /** The latest time at which a task of the list became due, in epoch ms. */
  #latestAt = BEFORE_ALL_TIMES
  /** The tenants that need the next pass, by hash. The value is 'all' if there are too many to remember. */
  #waiting: Set<ByteString> | 'all' | undefined
  #pass: Pass | undefined
  #pageSize = PAGE_MAX
  /** True from the start of a pass until all its lanes have joined the rotation. */
  #isInTurn = false
  #isAttached = false
  #isRemoved = false

  constructor(name: string, priority: number, parts: OverflowParts) {
    this.name = name
    this.priority = priority
    this.#parts = parts
    this.#lanes = parts.lanes
    this.#lists = parts.lists
    this.list = new OverflowList(parts.lists, parts.salt, by => this.#resized(by))
  }

  /** Includes the tasks in open lanes. */
  get size(): number {
    let size = this.list.size
    for (const lane of this.#open.values()) size += lane.size
    return size
  }

  /** When the oldest task was queued, in epoch ms. */
  get queuedSince(): number {
    let since = this.list.tags?.min ?? NEVER
    for (const { list } of this.#open.values()) if (list.size > 0) since = Math.min(since, list.queuedSince)
    return since
  }

  /** Returns false if the tenant has no task here. */
  mayHold(tenant: string): boolean {
    if (this.#lanes.find({ queue: this.name, policy: this, tenant }) !== undefined) return false
    if (this.#waiting !== undefined || this.#pass !== undefined) return true
    return this.#isSkipped(this.list.hashOf(tenant))
  }

  /** Counts the tenant's tasks that the dispatcher does not know. Stored entries count only during `OverflowList.holdCount`. */
  countOf(tenant: string): number {
    if (!this.mayHold(tenant)) return 0
    const hash = this.list.hashOf(tenant)
    const lane = this.#open.get(hash)
    return this.list.countOf(hash) + (lane?.isNamed === false ? lane.size : 0)
  }

  /** Counts the tenant's tasks that are ahead of this entry. */
  async countAhead(tenant: string, entry: ByteString): Promise<number> {
    const hash = this.list.hashOf(tenant)
    const lane = this.#open.get(hash)
    const inLane = lane === undefined ? 0 : lane.loading + (await this.#lists.countBelow(lane.list, entry))
    return inLane + (await this.#lists.countBelow(this.list, hash + entry, hash))
  }

  add(tenant: string, entry: ByteString, isNew: boolean, tag: number | undefined): void {
    const lanes = this.#lanes
    const hash = this.list.hashOf(tenant)
    let lane = this.#open.get(hash)
    if (lane !== undefined) {
      const { until, isNamed } = lane
      if (entry <= until) return this.#lists.add(lane.list, entry, isNew, tag)
      if (isNamed && !this.#continued.has(lane) && lanes.hasRoom(this.name, this.priority)) {
        this.#forget(lane)
        lanes.makeOrdinary(lane)
        this.#lists.add(lane.list, entry, isNew, tag)
        return this.update()
      }
    } else if (!this.#parked.has(hash)) {
      if (lanes.hasStarted && this.#residentRoom > 0) lane = this.#openLane(hash, tenant, entry)
      else this.#requestPass(hash)
    }
    if (lane !== undefined) this.#continued.add(lane)
    this.#addToList(hash, entry, isNew, tag)
    this.update()
  }

  #addToList(hash: ByteString, entry: ByteString, isNew: boolean, tag: number | undefined): void {
    this.#latestAt = Math.max(this.#latestAt, dueTimeOf(entry))
    this.#lists.add(this.list, hash + entry, isNew, tag ?? dueTimeOf(entry))
  }

  delete(tenant: string, entry: ByteString): void {
    const hash = this.list.hashOf(tenant)
    const lane = this.#open.get(hash)
    if (lane !== undefined && entry <= lane.until) this.#lists.delete(lane.list, entry)
    else this.#lists.delete(this.list, hash + entry)
    // The tenant's next task may cost fewer rate tokens.
    this.unpark(tenant)
  }

  /** Makes the overflow join or leave the rotation, and removes it once it is empty. */
  update(): void {
    if (this.#isRemoved || !this.#lanes.hasStarted) return
    if (this.list.size === 0) {
      this.#pass = undefined
      this.#waiting = undefined
      for (const hash of this.#parked) this.list.releaseCount(hash)
      this.#parked.clear()
      for (const lane of this.#continued) this.#endOfTasksReached(lane)
    }
    if (this.#isInTurn && this.#pass === undefined && this.#unnamedCount === 0) {
      this.#isInTurn = false
      this.#setAttached(false)
    }
    this.#setAttached(this.#isInTurn || this.#waiting !== undefined)
    if (this.#isAttached || this.list.size + this.#open.size > 0) return
    this.#isRemoved = true
    this.#parts.removed()
  }

  #resized(by: number): void {
    const dispatcher = this.#parts.dispatcher()
    this.#parts.totals.tasks += by
    if (by > 0) return dispatcher.queues.hold(this.name, by)
    if (this.list.size === 0) this.update()
    dispatcher.queues.release(this.name, -by)
  }

  // --- Passes

  headResized(): void {}

  /** Opens the next batch of lanes. */
  demand(): void {
    if (this.#unnamedCount > 0) return
    if (this.#pass === undefined && this.#waiting !== undefined) {
      const hashes = this.#waiting === 'all' ? undefined : [...this.#waiting].sort().reverse()
      this.#waiting = undefined
      this.#isInTurn = true
      this.#pass = { from: hashes?.at(-1) ?? '', latestAt: this.#latestAt, hashes, isReading: false }
    }
    if (this.#pass?.isReading === false)
      this.#readBatch(this.#pass, Math.max(2, this.#parts.lanesMax * BATCH_FRACTION))
  }

  /** A pass of the whole list must read past the tenants that it skips. It is used only if it opens at least as many lanes. */
  #requestPass(hash: ByteString): void {
    if (this.#waiting === 'all') return
    this.#waiting = (this.#waiting ?? new Set<ByteString>()).add(hash)
    if (this.#waiting.size > Math.max(PAGE_MIN, this.#open.size + this.#parked.size)) this.#waiting = 'all'
  }

  #isSkipped(hash: ByteString): boolean {
    return this.#open.has(hash) || this.#parked.has(hash)
  }

  #readBatch(pass: Pass, weightMax: number): void {
    pass.isReading = true
    this.#lists.readRange(this.list, pass.from, END_OF_LIST, this.#pageSize, page => {
      pass.isReading = false
      if (this.#pass !== pass) return
      const weightLeft = this.#openLanes(pass, page, weightMax)
      skipToNextHash(pass)
      if (pass.from === END_OF_LIST) this.#pass = undefined
      if (this.#pass === pass && weightLeft > 0) this.#readBatch(pass, weightLeft)
      this.update()
    })
  }

  /** Opens lanes until their first tasks have this weight, and advances the pass. Returns the unused weight. */
  #openLanes(pass: Pass, page: ListPage, weightMax: number): number {
    const byTenant = Map.groupBy(page.entries, entry => entry.slice(0, HASH_BYTES))
    const isSparse = page.entries.length > byTenant.size * SKIPPED_ENTRIES_MAX
    this.#pageSize = isSparse
      ? Math.max(PAGE_MIN, this.#pageSize / 2)
      : Math.min(PAGE_MAX, this.#pageSize * 2)
    const cutHash = page.cutAt?.slice(0, HASH_BYTES)
    let weightLeft = weightMax
    for (const [hash, entries] of byTenant) {
      if (weightLeft <= 0) return 0
      pass.from = endOfTenant(hash)
      const first = (entries[0] as ByteString).slice(HASH_BYTES)
      if (this.#isSkipped(hash)) continue
      if (dueTimeOf(first) > pass.latestAt) {
        this.#requestPass(hash)
        continue
      }
      const lane = this.#openLane(hash, undefined, first)
      this.#move(lane, page, entries, lane.isVisitor ? 1 : PAGE_MAX, hash === cutHash)
      weightLeft -= weightOfEntry(first)
    }
    // A page must begin with a tenant's first entry.
    if (cutHash === undefined) pass.from = END_OF_LIST
    else if (cutHash > pass.from) pass.from = cutHash
    return weightLeft
  }

  #setAttached(isAttached: boolean): void {
    if (isAttached === this.#isAttached) return
    this.#isAttached = isAttached
    if (isAttached) this.#parts.dispatcher().queues.attachTail(this)
    else this.#parts.dispatcher().queues.detachTail(this)
    this.#parts.requestTurnEnd()
  }

  // --- Open lanes

  /** Gives an unnamed lane the tenant of its first task. Returns false if the task no longer belongs to the lane. */
  tryName(lane: OpenLane, { queue, policy, tenant = '' }: LaneKey): boolean {
    if (queue !== this.name || policy.priority !== this.priority || this.list.hashOf(tenant) !== lane.hash)
      return false
    lane.tenant = tenant
    lane.isNamed = true
    this.#unnamedCount--
    this.#lanes.requests.delete(lane)
    this.#lanes.attach(lane, true)
    this.update()
    return true
  }

  /** Returns true if an empty lane may read from the list. Unless it is resident, it must stay empty so that it can close. */
  mayFill(lane: OpenLane): boolean {
    return this.#continued.has(lane) && (this.#staysResident(lane) || this.#lanes.requests.demanded.has(lane))
  }

  /** Moves the tenant's next entries to its lane, if that lane is empty. */
  fill(lane: OpenLane): void {
    // The dispatcher demands a task of an empty lane if the lane's last run was withdrawn.
    if (lane.queued === 0 && this.#closeIfDone(lane)) return
    if (lane.list.size > 0 || lane.isReading || !this.mayFill(lane)) return
    const { hash } = lane
    const wanted = Math.min(PAGE_MAX - 1, Math.max(FILL_MIN, Math.floor(this.#lanes.window)))
    const count = this.#staysResident(lane) ? wanted : 1
    lane.isReading = true
    this.#lists.readRange(this.list, hash, endOfTenant(hash), count + 1, page => {
      lane.isReading = false
      if (!this.#continued.has(lane)) return
      this.#move(lane, page, page.entries, count, page.cutAt !== undefined)
      this.update()
    })
  }

  laneThrottled(lane: OpenLane, isThrottled: boolean): void {
    this.#change(lane, { isThrottled })
    if (!isThrottled || this.#parts.dispatcher().limits.isContended(lane))
      return void this.#throttled.delete(lane)
    const max = Math.min(THROTTLED_LANES_MAX, this.#parts.lanesMax * RESIDENTS_PER_LANE)
    this.#throttled.add(lane)
    while (this.#throttled.size > Math.max(1, max))
      this.#park(this.#throttled.values().next().value as OpenLane)
  }

  #park(lane: OpenLane): void {
    const { hash } = lane
    this.#throttled.delete(lane)
    this.#lists.readRange(lane.list, '', END_OF_LIST, PAGE_MAX, page => {
      if (this.#open.get(hash) !== lane || !lane.isThrottled || this.#throttled.has(lane)) return
      const dispatcher = this.#parts.dispatcher()
      // The page is incomplete while the lane is loading or deleting a task.
      if (page.entries.length < lane.size || dispatcher.limits.awaitsGrant(lane))
        return void this.#throttled.add(lane)
      const runs = dispatcher.queues.runsAheadOf(lane) as LiveRun[]
      void this.list.holdCount(hash, !this.#continued.has(lane) && this.#lists.excessMax === 0)
      for (const entry of page.entries) this.#addToList(hash, entry, true, page.tagOf(entry))
      this.#parked.add(hash)
      // Otherwise, the lane would close itself as soon as it is empty.
      this.#continued.add(lane)
      page.remove(page.entries)
      this.#close(lane)
      // The runs ahead of one that must stay keep their places too.
      for (const run of runs.reverse()) if (!this.#parts.takeBack(run)) break
      this.update()
    })
  }

  /** Lets the next pass open the tenant's lane, if the tenant is parked. */
  unpark(tenant: string): void {
    if (this.#parked.size === 0) return
    const hash = this.list.hashOf(tenant)
    if (!this.#parked.delete(hash)) return
    this.list.releaseCount(hash)
    this.#requestPass(hash)
    this.update()
  }

  laneServed(lane: OpenLane): void {
    if (this.#closeIfDone(lane)) return
    this.#change(lane, { isVisitor: false })
    if (lane.size > 0 || this.#staysResident(lane)) return
    this.#requestPass(lane.hash)
    this.#close(lane)
    this.update()
  }

  laneEmptied(lane: OpenLane): void {
    if (this.#continued.has(lane)) return
    this.#endOfTasksReached(lane)
    this.update()
  }

  /** Moves up to `max` of the tenant's entries to its lane. With `isCut`, the tenant has entries beyond the page. */
  #move(lane: OpenLane, page: ListPage, entries: readonly ByteString[], max: number, isCut: boolean): void {
    const moved = entries.slice(0, max)
    for (const prefixed of moved) {
      const entry = prefixed.slice(HASH_BYTES)
      lane.until = entry
      this.#lists.add(lane.list, entry, true, requeueTagOf(entry, page.tagOf(prefixed) ?? 0))
    }
    if (isCut || moved.length < entries.length) this.#continued.add(lane)
    else this.#endOfTasksReached(lane)
    page.remove(moved)
  }

  #endOfTasksReached(lane: OpenLane): void {
    this.#continued.delete(lane)
    if (lane.size > 0) return
    // After a restart or a takeover, the tenant would otherwise miss its turns until the scan finds its next task.
    this.#lanes.requestStored(lane)
    // A lane stays open while it has a queued run, so that its tenant can be parked.
    if (lane.queued === 0) this.#close(lane)
  }

  #closeIfDone(lane: OpenLane): boolean {
    if (lane.size > 0 || this.#continued.has(lane) || this.#open.get(lane.hash) !== lane) return false
    this.#close(lane)
    this.update()
    return true
  }

  /** Negative if too many lanes are resident. Lanes then close after their turns. */
  get #residentRoom(): number {
    const { lanes, lanesMax, totals } = this.#parts
    const shared = lanesMax * (1 + RESIDENTS_PER_LANE) - lanes.ordinaryCount - totals.resident
    return Math.floor(Math.max(shared, lanes.guaranteedCount * RESIDENTS_PER_LANE - this.#residentCount))
  }

  #staysResident(lane: OpenLane): boolean {
    return lane.isResident && this.#residentRoom >= 0
  }

  /** A pass knows only the hash. Its lanes get their tenants from their first records. */
  #openLane(hash: ByteString, tenant: string | undefined, first: ByteString): OpenLane {
    const lane = new OpenLane(this.#lanes, this.name, this.priority, tenant ?? '')
    lane.overflow = this
    lane.hash = hash
    lane.isNamed = tenant !== undefined
    lane.lastWeight = weightOfEntry(first)
    this.#change(lane, { isVisitor: this.#residentRoom <= 0 })
    this.#open.set(hash, lane)
    this.#lanes.opened()
    if (lane.isNamed) this.#lanes.attach(lane)
    else {
      this.#unnamedCount++
      lane.demand()
    }
    return lane
  }

  #close(lane: OpenLane): void {
    if (!lane.isNamed) this.#unnamedCount--
    this.#forget(lane)
    this.#lanes.close(lane)
  }

  #forget(lane: OpenLane): void {
    this.#change(lane, { isVisitor: true })
    this.#open.delete(lane.hash)
    this.#continued.delete(lane)
    this.#throttled.delete(lane)
  }

  #change(lane: OpenLane, change: Partial<Pick<OpenLane, 'isVisitor' | 'isThrottled'>>): void {
    const before = Number(lane.isResident)
    const by = Number(Object.assign(lane, change).isResident) - before
    this.#residentCount += by
    this.#parts.totals.resident += by
  }
}

/** Advances the pass over the tenants that it need not visit. */
function skipToNextHash(pass: Pass): void {
  const { hashes } = pass
  if (hashes === undefined) return
  while (hashes.length > 0 && (hashes.at(-1) as ByteString) < pass.from) hashes.pop()
  pass.from = hashes.at(-1) ?? END_OF_LIST
}
