/** Stores an instance's plain tasks in the database's inbox while no scheduler is connected (docs/internals/inbox.md). */

import { InvariantError, isCarillonError } from '../../errors.ts'
import { ByteReader } from '../../lib/bytes.ts'
import { tryAgain } from '../../lib/try-again.ts'
import type { Definition } from '../../model/task/definition.ts'
import { isStrict } from '../../model/task/policy.ts'
import { encodeInboxRow, readPlainTasks } from '../../model/wire/inbox-row.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Inbox } from '../../ports/inbox.ts'
import type { GatewaySession } from '../mesh/client/gateway-session.ts'
import type { RelayInbox } from '../mesh/client/relay.ts'

interface InboxWriterHost {
  /** Returns the session with a scheduler, if there is one. */
  session(): GatewaySession | undefined
  /** True if this instance is a client and no node holds a slot. */
  isAlone(): boolean
  /** False if the database's nodes would not read this instance's rows. */
  isCompatible(): boolean
}

/** Calls wait this long for a scheduler that is expected, because a task from the inbox costs more and skips queue limits. */
const SCHEDULER_WAIT_MS = 2000
/** A shorter absence of all schedulers is probably a deploy, and is not logged. */
const QUIET_MS = 10_000
/** A larger row has only one task. */
const ROW_BYTES = 100 * 1024
const INSERT_TRIES = {
  pauseMs: 200,
  forMs: 4000,
  isTransient: (error: unknown) => isCarillonError(error, 'STORE_UNREACHABLE'),
}

export class InboxWriter implements RelayInbox {
  readonly #clock: Clock
  readonly #inbox: Inbox
  readonly #host: InboxWriterHost
  /** The tasks that wait for the write in flight. They share their rows. */
  #queued: { readonly batches: Definition[][]; readonly stored: Promise<void> } | undefined
  #lastWrite: Promise<unknown> = Promise.resolve()
  /** The last stored task, until a scheduler has been asked about it. */
  #unannouncedId: string | undefined
  #disconnectedAt: number | undefined
  #aloneSince: number | undefined
  #warnsFrom = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, inbox: Inbox, host: InboxWriterHost) {
    this.#clock = clock
    this.#inbox = inbox
    this.#host = host
  }

  get isPreferred(): boolean {
    if (this.#host.isAlone()) return true
    if (this.#disconnectedAt === undefined || this.#host.session() !== undefined) return false
    return this.#clock.monotonic() - this.#disconnectedAt >= SCHEDULER_WAIT_MS
  }

  get isOnlyOption(): boolean {
    return this.#aloneSince !== undefined && this.#clock.monotonic() - this.#aloneSince >= SCHEDULER_WAIT_MS
  }

  store(message: Uint8Array, wasSent: boolean): Promise<void> | undefined {
    const tasks = plainTasksOf(message)
    // A task that a scheduler may have run and forgotten could run again.
    if (tasks === undefined || (wasSent && tasks.some(({ policy }) => isStrict(policy)))) return undefined
    if (this.#queued === undefined) {
      if (!this.#host.isCompatible()) return undefined
      const batches: Definition[][] = []
      this.#queued = { batches, stored: this.#lastWrite.then(() => this.#write(batches.flat())) }
      this.#lastWrite = this.#queued.stored.catch(() => undefined)
    }
    this.#queued.batches.push(tasks)
    return this.#queued.stored
  }

  /** Call this whenever the session may have changed. */
  update(): void {
    const session = this.#host.session()
    const now = this.#clock.monotonic()
    this.#disconnectedAt = session === undefined ? (this.#disconnectedAt ?? now) : undefined
    this.#aloneSince = this.#host.isAlone() ? (this.#aloneSince ?? now) : undefined
    if (session === undefined || this.#host.isAlone()) return
    this.#warnsFrom = now + QUIET_MS
    if (this.#unannouncedId === undefined) return
    // A scheduler reads the inbox before it reports a task as missing.
    session.sendInternalCall({ method: 'task', id: this.#unannouncedId }, undefined)
    this.#unannouncedId = undefined
  }

  async #write(tasks: readonly Definition[]): Promise<void> {
    this.#queued = undefined
    let storedCount = 0
    for (const some of splitIntoRows(tasks)) {
      // Task IDs are unique and ordered by time.
      const row = { id: (some[0] as Definition).id, bytes: encodeInboxRow(some) }
      await tryAgain(this.#clock, () => this.#inbox.table.insert(row), INSERT_TRIES)
      this.#unannouncedId = row.id
      storedCount += some.length
    }
    if (storedCount !== tasks.length)
      throw new InvariantError(`the inbox stored ${storedCount} tasks, but would acknowledge ${tasks.length}`)
    this.update()
    if (!this.#host.isAlone() || this.#clock.monotonic() < this.#warnsFrom) return
    this.#warnsFrom = Number.POSITIVE_INFINITY
    this.#inbox.log(
      'No node is running on this database. Scheduled tasks are stored, and wait until a node starts.',
    )
  }
}

function plainTasksOf(message: Uint8Array): Definition[] | undefined {
  const reader = new ByteReader(message)
  // Skip the message type, the call number and the deduplication mark.
  reader.u8()
  reader.varuint()
  reader.varuint()
  const count = reader.varuint()
  const tasks = readPlainTasks(reader)
  if (tasks !== undefined && tasks.length !== count)
    throw new InvariantError(`a request for ${count} tasks would store ${tasks.length} tasks in the inbox`)
  return tasks
}

function* splitIntoRows(tasks: readonly Definition[]): Generator<readonly Definition[]> {
  let [from, bytes] = [0, 0]
  for (const [at, { start, end }] of tasks.entries()) {
    bytes += end - start
    if (bytes <= ROW_BYTES || at === from) continue
    yield tasks.slice(from, at)
    from = at
    bytes = end - start
  }
  yield tasks.slice(from)
}
