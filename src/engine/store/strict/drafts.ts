/**
 * Drafts are working copies of the records of strict (at-most-once and exactly-once) tasks. They hold the changes that
 * are not committed yet.
 *
 * Only the node that holds a range's epoch, which Raft grants, may change the range's strict tasks. That node runs the
 * usual transitions on drafts, and collects the resulting changes in proposals. After the commit,
 * engine/mesh/ranges/proposals.ts publishes a proposal, which applies it to the journal, the records, the history and
 * the request log. If the node loses the epoch, it discards the drafts and has nothing to roll back.
 *
 * Invariant: in a mesh, the engine never changes a stored strict record directly. Tested by:
 * test/engine/mesh/commit-before-apply.slow.test.ts.
 */

import { InvariantError } from '../../../errors.ts'
import { ByteWriter } from '../../../lib/bytes.ts'
import { ChurnMap, LastLookupCachingMap } from '../../../lib/collections/fast-maps.ts'
import { type ChangeWriter, type Update, writeCreated, writeUpdate } from '../../../model/task/change.ts'
import type { Definition } from '../../../model/task/definition.ts'
import { requestNumberOf } from '../../../model/task/ids/derived-ids.ts'
import { isStrict, type Policy } from '../../../model/task/policy/policy.ts'
import type { OwnershipPeriod, ProposalOutcome, Run, TaskRecord } from '../../../model/task/record.ts'
import type { Actors, Dot } from '../../../model/task/versions.ts'
import type { Memtable } from '../memtable.ts'
import { decodeSnapshot, encodeSnapshot } from '../record-codec.ts'
import type { KnownRequest } from '../requests/request-log.ts'
import { UndecidedProposals } from './undecided-proposals.ts'

/** The range and delivery guarantee of an existing or new task. They decide whether a change to it needs consensus. */
export interface ChangeTarget {
  readonly range: number
  readonly definition: { readonly policy: Pick<Policy, 'guarantee'> }
}

interface ProposalWaiter {
  readonly done: (fate: ProposalOutcome) => void
  /** True if the waiter also wants to be called when the commit stalls. */
  readonly isImpatient: boolean
}

/** Consecutive changes that are committed together or not at all. */
export class Proposal {
  /** The number of the first change. */
  readonly n: number
  /** For each change, the definition of its task. Publishing reuses these objects instead of decoding them. */
  readonly definitions: Definition[] = []
  /** The encoded changes, each prefixed with its length. */
  readonly out = new ByteWriter(256)
  /** The changes that wrote the staged and other non-strict records that the proposal removes. No earlier commit covers them. */
  readonly dependencies: Dot[] = []
  waiters: ProposalWaiter[] = []
  readonly requests: Array<KnownRequest & { readonly caller: string; readonly n: number }> = []
  /**
   * True once Raft was asked to commit the proposal. From then on, a later owner of the range may apply it even if this
   * node fails.
   */
  isSubmitted = false

  constructor(n: number) {
    this.n = n
  }

  get count(): number {
    return this.definitions.length
  }

  /**
   * Clears the lists of a published proposal. A proposal is created before its first change, so it is often in V8's old
   * generation. Its lists would keep every finished task alive until the next full collection.
   */
  release(): void {
    for (const list of [this.definitions, this.waiters, this.requests] as unknown[][])
      list.fill(undefined).length = 0
  }
}

/** The drafts and proposals of one range during one epoch. */
export class RangeDrafts<R extends Run> implements OwnershipPeriod {
  readonly range: number
  readonly epoch: number
  readonly writer: ChangeWriter
  isOpen = true
  readonly records = new ChurnMap<string, TaskRecord<R>>()
  /** New changes are added to this proposal. */
  current: Proposal
  /** Earlier proposals that are not published yet, oldest first. */
  readonly sealedProposals: Proposal[] = []
  readonly #registry: Drafts<R>

  constructor(all: Drafts<R>, range: number, epoch: number, writer: ChangeWriter, n: number) {
    this.#registry = all
    this.range = range
    this.epoch = epoch
    this.writer = writer
    this.current = new Proposal(n)
  }

  get nextN(): number {
    return this.current.n + this.current.count
  }

  /** The sequence number of the first proposed change that has not been committed and applied yet. */
  get firstPendingChange(): number {
    return (this.sealedProposals[0] ?? this.current).n
  }

  get hasPending(): boolean {
    return this.firstPendingChange < this.nextN
  }

  isPending({ dotActor, dotN }: TaskRecord): boolean {
    return dotActor === this.writer.actor && dotN >= this.firstPendingChange
  }

  after(done: (fate: ProposalOutcome) => void, isImpatient = false): void {
    if (!this.isOpen) return this.#registry.fail(done, 'unknown')
    this.current.waiters.push({ done, isImpatient })
    this.#registry.markHasWork(this)
  }
}

export interface DraftsHost<R extends Run> {
  makeRun(record: TaskRecord<R>, instant: number, manual: boolean): R
  /** The draft is no longer valid. The host must stop using it, and must not write anything during this call. */
  discarded?(draft: TaskRecord<R>): void
  /** Another node has changed a record whose draft is in use. The host must close the range's drafts during this call. */
  conflicted?(range: number): void
  requestTurnEnd(): void
}

export class Drafts<R extends Run> {
  readonly #memory: Memtable<R>
  readonly #actors: Actors
  readonly #host: DraftsHost<R>
  readonly #ranges = new LastLookupCachingMap<number, RangeDrafts<R>>()
  /** Ranges whose current proposal has changes or waiters. */
  readonly rangesWithWork = new Set<RangeDrafts<R>>()
  readonly undecided = new UndecidedProposals()
  /** Requests of unpublished changes, by caller and number. */
  readonly #uncommittedRequests = new LastLookupCachingMap<string, Map<number, KnownRequest>>()
  #failureCallbacks: Array<() => void> = []
  #transaction: RangeDrafts<R> | undefined
  readonly #scratch = new ByteWriter(4096)

  constructor(memory: Memtable<R>, actors: Actors, host: DraftsHost<R>) {
    this.#memory = memory
    this.#actors = actors
    this.#host = host
  }

  // --- tenures (the periods in which this node holds a range's epoch)

  /**
   * Starts collecting drafts for a range, after this node has acquired the right to change its strict tasks (the
   * epoch). The changes are numbered under `actor`, starting at `n`.
   */
  open(range: number, epoch: number, actor: number, n: number): RangeDrafts<R> {
    const drafts = new RangeDrafts(this, range, epoch, { actor, actors: this.#actors }, n)
    this.#ranges.set(range, drafts)
    return drafts
  }

  /** Discards the drafts and the unpublished proposals. Their waiters are called by the next `reportFailures`. */
  close(drafts: RangeDrafts<R>): void {
    drafts.isOpen = false
    this.#ranges.delete(drafts.range)
    this.rangesWithWork.delete(drafts)
    const fate = drafts.sealedProposals[0]?.isSubmitted === true ? 'unknown' : 'void'
    if (fate === 'unknown')
      this.undecided.add(drafts.range, drafts.writer.actor, drafts.firstPendingChange, drafts.nextN)
    for (const proposal of [...drafts.sealedProposals, drafts.current]) {
      this.forgetRequests(proposal)
      for (const { done } of proposal.waiters.splice(0)) this.fail(done, fate)
    }
    for (const draft of [...drafts.records.values()]) {
      draft.gone = true
      draft.dots = []
      this.#host.discarded?.(draft)
    }
    drafts.records.clear()
  }

  /**
   * Returns the range's drafts, or undefined if this node does not hold the right to change its strict tasks (the
   * epoch).
   */
  in(range: number): RangeDrafts<R> | undefined {
    return this.#ranges.size === 0 ? undefined : this.#ranges.get(range)
  }

  markHasWork(drafts: RangeDrafts<R>): void {
    this.rangesWithWork.add(drafts)
    this.#host.requestTurnEnd()
  }

  fail(done: (fate: ProposalOutcome) => void, fate: ProposalOutcome): void {
    this.#failureCallbacks.push(() => done(fate))
    this.#host.requestTurnEnd()
  }

  get hasFailures(): boolean {
    return this.#failureCallbacks.length > 0
  }

  /** Calls the waiters of discarded proposals in their order. They may write, so this runs at the end of a turn. */
  reportFailures(): void {
    while (this.#failureCallbacks.length > 0) for (const report of this.#failureCallbacks.splice(0)) report()
  }

  // --- reading

  /**
   * Returns the task's uncommitted working copy, if it has one. The copy has `gone` set if the end of the task has been
   * proposed.
   */
  find(id: string): TaskRecord<R> | undefined {
    return this.#ranges.size === 0 ? undefined : this.#ranges.get(this.#memory.rangeOf(id))?.records.get(id)
  }

  /** The object that the engine must use in place of a stored record. A strict record gets its draft on first use. */
  of(record: TaskRecord<R>): TaskRecord<R> {
    const drafts = record.tenure === undefined && !record.outbox ? this.in(record.range) : undefined
    if (drafts === undefined) return record
    const known = drafts.records.get(record.id)
    if (known !== undefined) return known
    const needsDraft = !record.gone && isStrict(record.definition.policy) && this.#memory.has(record)
    return needsDraft ? this.#createDraft(drafts, record) : record
  }

  #createDraft(drafts: RangeDrafts<R>, record: TaskRecord<R>): TaskRecord<R> {
    const bytes = encodeSnapshot(this.#scratch, record)
    const draft = decodeSnapshot<R>(bytes, record.range, (...run) => this.#host.makeRun(...run))
    draft.definition = record.definition
    draft.outbox = record.outbox
    this.#add(drafts, draft)
    return draft
  }

  #add(drafts: RangeDrafts<R>, draft: TaskRecord<R>): void {
    draft.tenure = drafts
    if (draft.outbox) return
    const before = drafts.records.get(draft.id)
    if (before !== undefined) before.gone = true
    drafts.records.set(draft.id, draft)
  }

  /**
   * Looks up a request that was executed but whose change is not committed yet, so that a retry is not executed twice.
   */
  request(caller: string, n: number): KnownRequest | undefined {
    return this.#uncommittedRequests.size === 0 ? undefined : this.#uncommittedRequests.get(caller)?.get(n)
  }

  // --- writing

  /** True while a `together()` callback runs for a strict task. Its writes then join that task's proposal. */
  get isProposing(): boolean {
    return this.#transaction !== undefined
  }

  /**
   * Runs `write` as a transaction. If `subject` is a strict task, all records that `write` creates or drops are
   * committed or discarded atomically with that task's change.
   */
  together<T>(subject: ChangeTarget, write: () => T): T {
    const before = this.#transaction
    this.#transaction = this.for(subject)
    try {
      return write()
    } finally {
      this.#transaction = before
    }
  }

  /**
   * Returns the drafts in which the task's next change must be proposed, or undefined if the change needs no consensus
   * and is journaled directly.
   */
  for({ range, definition, id }: ChangeTarget & { readonly id?: string }): RangeDrafts<R> | undefined {
    if (this.#transaction?.range === range) return this.#transaction
    if (!isStrict(definition.policy)) return undefined
    if (id !== undefined && this.#memory.isOutbox(range, id)) return undefined
    const drafts = this.#ranges.get(range)
    if (drafts === undefined)
      throw new InvariantError(
        `an at-most-once or exactly-once task was changed on a node that does not hold the epoch of range ${range}`,
      )
    return drafts
  }

  /** Proposes a new record, or a new definition of a draft. */
  created(drafts: RangeDrafts<R>, record: TaskRecord<R>): void {
    const { definition } = record
    if (record.tenure === undefined) {
      if (this.#memory.has(record))
        throw new InvariantError(`an uncommitted change replaced the stored record of task "${record.id}"`)
      record.outbox = this.#memory.isOutbox(record.range, record.id)
      // Hide a new outbox record or at-least-once task until its creation is committed. Its later changes need no
      // commit, so it could otherwise start too early.
      record.gone = record.outbox || !isStrict(definition.policy)
      this.#add(drafts, record)
    }
    this.#scratch.reset()
    writeCreated(this.#scratch, record)
    this.#append(drafts, record)
    record.definedN = record.dotN
    this.#noteRequest(drafts, definition.caller, requestNumberOf(definition, record.outbox), undefined)
  }

  /** Proposes a change of a draft, or the removal of a record that is not strict. */
  updated(drafts: RangeDrafts<R>, given: TaskRecord<R>, update: Update<R>): void {
    const isStored = given.tenure === undefined && (given.outbox || !isStrict(given.definition.policy))
    const record = isStored ? this.#createDraft(drafts, given) : given
    if (!isStored && drafts.records.get(record.id) !== record)
      throw new InvariantError(
        `task "${record.id}" was changed outside its working copy, which bypasses the Raft commit`,
      )
    if (isStored) drafts.current.dependencies.push(...given.dots)
    this.#scratch.reset()
    writeUpdate(this.#scratch, record, update, drafts.writer)
    this.#append(drafts, record)
    const { runs = [], request, dropped } = update
    for (const run of runs) {
      run.actor = record.dotActor
      run.n = record.dotN
    }
    if (request !== undefined) this.#noteRequest(drafts, request.caller, request.n, request.answer)
    if (dropped !== true) return
    record.ended = true
    record.gone = true
  }

  #append(drafts: RangeDrafts<R>, record: TaskRecord<R>): void {
    record.markChangeApplied(drafts.writer.actor, drafts.nextN)
    drafts.current.out.lenBytes(this.#scratch.view())
    if (drafts.current.definitions.push(record.definition) === 1) this.markHasWork(drafts)
  }

  #noteRequest(drafts: RangeDrafts<R>, caller: string, n: number, answer: string | undefined): void {
    const dot = { range: drafts.range, actor: drafts.writer.actor, n: drafts.nextN - 1 }
    const request = { caller, n, answer, dot }
    drafts.current.requests.push(request)
    const known = this.#uncommittedRequests.get(caller)
    if (known === undefined) this.#uncommittedRequests.set(caller, new Map([[n, request]]))
    else known.set(n, request)
  }

  /** Returns the range's oldest proposal that awaits its commit, provided that this node wrote it as `actor`. */
  nextProposal(range: number, actor: number): Proposal | undefined {
    const drafts = this.in(range)
    return drafts?.writer.actor === actor ? drafts.sealedProposals[0] : undefined
  }

  /** Removes the requests of a proposal that was published or discarded. */
  forgetRequests({ requests }: Proposal): void {
    for (const request of requests) {
      const known = this.#uncommittedRequests.get(request.caller)
      if (known?.get(request.n) !== request) continue
      known.delete(request.n)
      if (known.size === 0) this.#uncommittedRequests.delete(request.caller)
    }
  }

  /**
   * Called after change `n` of a task was committed and applied. Returns the task's draft, and discards the draft if
   * the task has now finished.
   */
  published(range: number, id: string, n: number): TaskRecord<R> | undefined {
    const records = this.in(range)?.records
    const draft = records?.get(id)
    if (draft?.gone === true && draft.dotN <= n) records?.delete(id)
    return draft
  }

  /** A change of another node is about to be applied to the stored record, which makes a draft of it outdated. */
  onRemoteChange(range: number, id: string): void {
    const draft = this.in(range)?.records.get(id)
    if (draft === undefined || !isStrict(draft.definition.policy)) return
    this.#host.conflicted?.(range)
    if (this.in(range) !== undefined)
      throw new InvariantError(
        `the working copies of range ${range} were not discarded after another node changed task "${id}"`,
      )
  }
}
