/** Stores an instance's plain tasks and deferred calls in the database's inbox (docs/internals/inbox.md). */

import { InvariantError, isCarillonError } from '../../errors.ts'
import { ByteReader } from '../../lib/bytes.ts'
import { generatedAt, IdGenerator } from '../../lib/id-generator.ts'
import { tryAgain } from '../../lib/time/try-again.ts'
import { CALLER_BYTES, Definition } from '../../model/task/definition.ts'
import { isStrict } from '../../model/task/policy/policy.ts'
import {
  DEFERRED_ROW_PREFIX,
  type DeferredCall,
  type DeferredCancel,
  encodeDeferredRow,
  encodeInboxRow,
  isPlainTask,
  PLAIN_ROW_SPAN_MS,
  readTasks,
} from '../../model/wire/inbox-row.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Inbox, InboxRow } from '../../ports/inbox.ts'
import type { Random } from '../../ports/random.ts'
import type { ClientInbox } from '../client/deferral.ts'
import type { GatewaySession } from '../client/gateway-session.ts'
import { DeferralMarker } from './deferral-marker.ts'

interface InboxWriterHost {
  /** Returns the session with a scheduler, if there is one. */
  session(): GatewaySession | undefined
  /** True if this instance is a client and no node holds a slot. */
  isAlone(): boolean
  /** False if the database's nodes would not read this instance's rows. */
  isCompatible(): boolean
  /** Whether every scheduler has confirmed that it knows about a process with the `defer` option. */
  isDeferralConfirmed(): boolean
  /** Rejects with STORE_FULL if a node would have no space for new tasks. */
  checkSpace(): Promise<void>
  /** Called when calls can be deferred for the first time. */
  changed(): void
  /** The `defer` option. */
  readonly defers: boolean
  readonly random: Random
}

/** The requests that wait for the write in flight. They share their rows. */
interface QueuedWrite {
  readonly tasks: Definition[][]
  readonly calls: DeferredCall[][]
  process: string
  readonly stored: Promise<void>
}

/** Calls wait this long for a scheduler that is expected, because a task from the inbox costs more and skips queue limits. */
const SCHEDULER_WAIT_MS = 2000
/** A shorter absence of all schedulers is probably a deploy, and is not logged. */
const QUIET_MS = 10_000
/** A larger row has only one task. */
const ROW_BYTES = 100 * 1024
/** The size of a cancellation in a row, without its ID. */
const CANCEL_BYTES = 32
const INSERT_TRIES = {
  pauseMs: 200,
  forMs: 4000,
  isTransient: (error: unknown) => isCarillonError(error, 'STORE_UNREACHABLE'),
}

export class InboxWriter implements ClientInbox {
  readonly #clock: Clock
  readonly #inbox: Inbox
  readonly #host: InboxWriterHost
  /** Undefined without the `defer` option. */
  readonly #marker: DeferralMarker | undefined
  #queued: QueuedWrite | undefined
  #rowIds: IdGenerator | undefined
  #lastWrite: Promise<unknown> = Promise.resolve()
  /** True from a write until a scheduler has been asked to read the inbox. */
  #isUnannounced = false
  /** The session that has yet to answer such a request. */
  #announcedIn: GatewaySession | undefined
  #disconnectedAt: number | undefined
  #aloneSince: number | undefined
  #warnsFrom = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, inbox: Inbox, host: InboxWriterHost) {
    this.#clock = clock
    this.#inbox = inbox
    this.#host = host
    if (!host.defers) return
    this.#marker = new DeferralMarker(inbox.table, {
      isConfirmed: () => host.isDeferralConfirmed(),
      nextId: () => this.#nextId(),
      found: () => host.changed(),
    })
  }

  get isPreferred(): boolean {
    if (this.#host.isAlone()) return true
    if (this.#disconnectedAt === undefined || this.#host.session() !== undefined) return false
    return this.#clock.monotonic() - this.#disconnectedAt >= SCHEDULER_WAIT_MS
  }

  get isOnlyOption(): boolean {
    return this.#aloneSince !== undefined && this.#clock.monotonic() - this.#aloneSince >= SCHEDULER_WAIT_MS
  }

  get acceptsCalls(): boolean {
    return this.#marker?.exists === true && this.#host.isCompatible()
  }

  store(message: Uint8Array, wasSent: boolean): Promise<void> | undefined {
    const tasks = tasksOf(message)
    // A task that a scheduler may have run and forgotten could run again.
    if (!tasks.every(isPlainTask) || (wasSent && tasks.some(({ policy }) => isStrict(policy))))
      return undefined
    if (this.#queued === undefined && !this.#host.isCompatible()) return undefined
    const write = this.#nextWrite()
    write.tasks.push(tasks)
    return write.stored
  }

  defer(request: Uint8Array | DeferredCancel, process: string): Promise<void> {
    const write = this.#nextWrite()
    write.calls.push(request instanceof Uint8Array ? tasksOf(request) : [request])
    write.process = process
    return write.stored
  }

  /** Call this whenever the session may have changed. */
  update(): void {
    if (this.#host.isCompatible()) this.#marker?.update()
    const session = this.#host.session()
    const now = this.#clock.monotonic()
    this.#disconnectedAt = session === undefined ? (this.#disconnectedAt ?? now) : undefined
    this.#aloneSince = this.#host.isAlone() ? (this.#aloneSince ?? now) : undefined
    if (session === undefined || this.#host.isAlone()) return
    this.#warnsFrom = now + QUIET_MS
    if (!this.#isUnannounced || this.#announcedIn === session) return
    this.#isUnannounced = false
    this.#announcedIn = session
    // A scheduler reads the inbox before it reports a generated ID as missing.
    session.sendInternalCall({ method: 'task', id: this.#nextId() }, undefined, () => {
      this.#announcedIn = undefined
      this.update()
    })
  }

  #nextId(): string {
    this.#rowIds ??= new IdGenerator(this.#host.random.bytes(CALLER_BYTES), () => this.#clock.now())
    return this.#rowIds.next()
  }

  #nextWrite(): QueuedWrite {
    if (this.#queued !== undefined) return this.#queued
    const stored = this.#lastWrite.then(() => this.#write(write))
    const write: QueuedWrite = { tasks: [], calls: [], process: '', stored }
    this.#queued = write
    this.#lastWrite = stored.catch(() => undefined)
    return write
  }

  async #write({ tasks, calls, process }: QueuedWrite): Promise<void> {
    this.#queued = undefined
    // Task IDs are unique and ordered by time.
    for (const some of splitIntoRows(tasks.flat(), areCloseInTime))
      await this.#insert({ id: (some[0] as Definition).id, bytes: encodeInboxRow(some) }, some)
    for (const some of splitIntoRows(calls.flat())) {
      const id = DEFERRED_ROW_PREFIX + this.#nextId()
      await this.#insert({ id, bytes: encodeDeferredRow({ process, calls: some }) }, some)
    }
    this.update()
    if (!this.#host.isAlone() || this.#clock.monotonic() < this.#warnsFrom) return
    this.#warnsFrom = Number.POSITIVE_INFINITY
    this.#inbox.log(
      'No node is running on this database. Scheduled tasks are stored, and wait until a node starts.',
    )
  }

  async #insert(row: InboxRow, calls: readonly DeferredCall[]): Promise<void> {
    // A cancellation is a way to free space.
    if (calls.some(call => call instanceof Definition))
      await tryAgain(this.#clock, () => this.#host.checkSpace(), INSERT_TRIES)
    await tryAgain(this.#clock, () => this.#inbox.table.insert(row), INSERT_TRIES)
    this.#isUnannounced = true
  }
}

function tasksOf(message: Uint8Array): Definition[] {
  const reader = new ByteReader(message)
  // Skip the message type, the call number and the deduplication mark.
  reader.u8()
  reader.varuint()
  reader.varuint()
  const count = reader.varuint()
  const tasks = readTasks(reader)
  if (tasks.length !== count)
    throw new InvariantError(`a request for ${count} tasks would store ${tasks.length} tasks in the inbox`)
  return tasks
}

function areCloseInTime(a: Definition, b: Definition): boolean {
  return Math.abs((generatedAt(a.id) ?? 0) - (generatedAt(b.id) ?? 0)) < PLAIN_ROW_SPAN_MS
}

function splitIntoRows<Call extends DeferredCall>(
  calls: readonly Call[],
  mayShareRow: (first: Call, call: Call) => boolean = () => true,
): Call[][] {
  const rows: Call[][] = []
  let rowBytes = 0
  for (const call of calls) {
    const bytes = call instanceof Definition ? call.end - call.start : CANCEL_BYTES + call.id.length
    const first = rows.at(-1)?.[0]
    if (first === undefined || rowBytes + bytes > ROW_BYTES || !mayShareRow(first, call)) {
      rows.push([])
      rowBytes = 0
    }
    rows.at(-1)?.push(call)
    rowBytes += bytes
  }
  return rows
}
