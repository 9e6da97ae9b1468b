/**
 * Holds a database slot through a lease that is renewed at least once a second.
 *
 * An expired lease never loses data. Its holder starts no runs, and stops if another node takes the slot. After a
 * lost connection, the holder raises its own epoch before writing again, because a statement from the old connection
 * may still be in flight.
 *
 * A database that recovers with older data may have no record of the holder. If the stored epoch is not newer, the
 * holder reacquires the slot, and LeasedWrites restores the missing writes.
 */

import { CarillonError, isCarillonError, isTransientStoreError } from '../../../errors.ts'
import type { StoreLease } from '../../../ports/store-lease.ts'
import { hasProcessExited, holderText, type SlotHolder, thisProcess } from '../../system/process-identity.ts'
import { DatabaseContact } from './database-contact.ts'
import { DatabaseTimeoutError } from './database-server.ts'
import type { RecentWrites, SequencedWrite, Statement } from './recent-writes.ts'
import { type DatabaseSlots, type HeldSlot, type KnownSlot, LEASE_MS } from './slots.ts'

/**
 * After a lost connection, a renewal is tried immediately and then at this interval for a short time. Other nodes take
 * the slot of a holder that stays disconnected (adapters/failover/disconnected-holders.ts).
 */
const RECONNECT_INTERVAL_MS = 50
const RECONNECT_DURATION_MS = 1000

/** Receives a slot listing that is at least as recent as `queriedAt` (monotonic milliseconds). */
export type SlotsWatcher = (slots: readonly KnownSlot[], queriedAt: number) => void

export class Lease implements StoreLease {
  readonly slot: number
  readonly gapMs: number
  onCurrentAgain = (): void => undefined
  /** In monotonic ms. */
  #currentUntil = performance.now() + LEASE_MS
  readonly #databaseSlots: DatabaseSlots
  /** A unique ID for this holder. */
  readonly token: string
  #epoch: string
  readonly #renewal: LeaseRenewal
  readonly #unwatchConnection: (() => void) | undefined
  readonly #takenAt = new Date().toISOString()
  /** The announced addresses, or undefined for a standalone node. */
  #addresses: readonly string[] | undefined
  #lostError: CarillonError | undefined
  #isReleased = false
  readonly contact = new DatabaseContact()
  /** The instance that holds the lease. */
  readonly #instance: Pick<SlotHolder, 'instance' | 'name'>
  /**
   * Called after each lease renewal. `mark` is the ID of the last write that the server has, if the renewal returned
   * it.
   */
  renewed: (mark?: string) => Promise<void> = async () => undefined
  /** Callbacks that receive all slots after each renewal. */
  readonly watchers = new Set<SlotsWatcher>()

  constructor(
    databaseSlots: DatabaseSlots,
    slot: number,
    token: string,
    epoch: string,
    renewMs: number,
    instance: Pick<SlotHolder, 'instance' | 'name'> = {},
    previous?: HeldSlot,
  ) {
    this.gapMs =
      previous?.renewedAt === undefined ? (previous?.silentMs ?? 0) : Date.now() - previous.renewedAt
    this.#instance = instance
    this.#databaseSlots = databaseSlots
    this.slot = slot
    this.token = token
    this.#epoch = epoch
    this.#unwatchConnection = databaseSlots.watchConnection?.(() => this.#onConnectionLost())
    this.#renewal = new LeaseRenewal(renewMs, () => this.#renew())
  }

  get isCurrent(): boolean {
    return performance.now() < this.#currentUntil && this.#lostError === undefined
  }

  async #renew(): Promise<void> {
    const queriedAt = performance.now()
    try {
      const renewal = await this.#databaseSlots.renew(this.slot, this.token, this.watchers.size > 0)
      if (renewal === undefined && !(await this.#reacquire())) await this.markLost()
      this.contact.responded()
      this.#extendFrom(queriedAt)
      // Do not await the callback, because restoring lost writes can take longer than the lease.
      void this.renewed(renewal?.mark)
      if (renewal?.slots !== undefined) for (const watcher of this.watchers) watcher(renewal.slots, queriedAt)
    } catch (error) {
      // No other node can take a slot of a full database, and only finished runs free its space.
      if (isCarillonError(error, 'STORE_FULL')) this.#extendFrom(queriedAt)
      else this.#currentUntil = Number.NEGATIVE_INFINITY
      throw error
    }
  }

  /** The server's lease began no earlier than the request for it. */
  #extendFrom(queriedAt: number): void {
    const wasCurrent = this.isCurrent
    this.#currentUntil = queriedAt + LEASE_MS
    if (!wasCurrent && this.isCurrent) this.onCurrentAgain()
  }

  #onConnectionLost(): void {
    this.#currentUntil = Number.NEGATIVE_INFINITY
    if (this.contact.connectionLost()) this.#renewal.hurry()
  }

  /** The fencing epoch that every write must include. */
  get epoch(): string {
    this.check()
    return this.#epoch
  }

  /** Throws STORE_LOCKED if another node is known to have taken the slot. */
  check(): void {
    if (this.#lostError !== undefined) throw this.#lostError
  }

  /** Raises the epoch so that in-flight writes can no longer apply. Rejects with STORE_LOCKED if the slot was lost. */
  async raiseEpoch(): Promise<void> {
    for (let isOlder = false; ; isOlder = true) {
      const epoch =
        (await this.#databaseSlots.raiseEpoch(this.slot, this.token)) ??
        ((await this.#reacquire()) ? '0' : undefined)
      if (epoch === undefined) throw await this.markLost()
      if (BigInt(epoch) <= BigInt(this.#epoch)) continue
      this.#epoch = epoch
      if (isOlder && this.#addresses !== undefined) await this.announce(this.#addresses)
      return
    }
  }

  /**
   * Reacquires the slot after a database rollback. Returns false if there is a newer holder or this lease was released.
   * Rejects while the previous holder's restored lease is still valid.
   */
  async #reacquire(): Promise<boolean> {
    const { slot, token } = this
    const known = (await this.#databaseSlots.all()).find(each => each.slot === slot)
    const other = known?.held?.holder
    if (known !== undefined && BigInt(known.epoch) > BigInt(this.#epoch)) return false
    if (this.#isReleased || (other !== undefined && other.since > this.#takenAt)) return false
    const dead = other !== undefined && hasProcessExited(other) ? (known?.epoch ?? '0') : '0'
    const asMesh = this.#addresses !== undefined
    if (
      (await this.#databaseSlots.take(slot, {
        token,
        holder: { ...thisProcess(), ...this.#instance },
        dead,
        asMesh,
        isReclaim: true,
      })) !== undefined
    )
      return true
    throw new CarillonError(
      'STORE_UNREACHABLE',
      `Cannot use ${slotText(slot, this.#databaseSlots)} yet: the database was rolled back to an earlier state, in which another node was using it.`,
    )
  }

  /** Records that another node has taken the slot, and returns the error to throw. */
  async markLost(): Promise<CarillonError> {
    this.#renewal.stop()
    if (this.#lostError !== undefined) return this.#lostError
    const held = await this.#databaseSlots.held(this.slot).catch(() => [])
    const other = held.find(({ slot }) => slot === this.slot)
    this.#lostError ??= new CarillonError(
      'STORE_LOCKED',
      `This node did not renew its database lock in time, so ${slotText(this.slot, this.#databaseSlots)} was taken by ${other === undefined ? 'another node' : holderText(other.holder)}. That node now runs the stored tasks. If a database failover has lost this node's last writes, they are not restored.`,
    )
    return this.#lostError
  }

  /** Publishes this node's addresses to other holders until the lease is released. */
  announce(addresses: readonly string[]): Promise<void> {
    this.#addresses = addresses
    return this.#databaseSlots.announce(this.slot, this.token, addresses)
  }

  /** Releases the slot, so that the next node need not wait for the lease to expire. Safe to call twice. */
  async release(): Promise<void> {
    this.#isReleased = true
    this.#unwatchConnection?.()
    this.#renewal.stop()
    if (this.#lostError !== undefined) return
    // If the release fails, the lease simply expires.
    await this.#databaseSlots.release(this.slot, this.token).catch(() => undefined)
  }
}

function slotText(slot: number, { name }: DatabaseSlots): string {
  return slot === 1 ? `the database ${name}` : `part ${slot} of the database ${name}`
}

/** Renews a lease periodically until stopped. */
class LeaseRenewal {
  readonly #renew: () => Promise<void>
  readonly #everyMs: number
  #timer: NodeJS.Timeout | undefined
  #isRenewing = false
  /** Failed renewals are retried quickly until this monotonic time. */
  #hurryUntil = Number.NEGATIVE_INFINITY

  constructor(everyMs: number, renew: () => Promise<void>) {
    this.#everyMs = everyMs
    this.#renew = renew
    this.#renewAfter(everyMs)
  }

  /** Renews immediately, unless a renewal is in flight, and retries quickly if the renewal fails. */
  hurry(): void {
    this.#hurryUntil = performance.now() + RECONNECT_DURATION_MS
    if (this.#timer !== undefined && !this.#isRenewing) this.#renewAfter(0)
  }

  /** Safe to call twice. */
  stop(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
  }

  #renewAfter(ms: number): void {
    clearTimeout(this.#timer)
    this.#timer = setTimeout(() => void this.#renewNow(), ms)
    this.#timer.unref()
  }

  async #renewNow(): Promise<void> {
    const timer = this.#timer
    const from = performance.now()
    let pauseMs = this.#everyMs
    this.#isRenewing = true
    try {
      await this.#renew()
      // A busy thread reads the response late. The lease has been running down in the meantime.
      if (performance.now() - from >= this.#everyMs) pauseMs = 0
    } catch (error) {
      // Ignore database errors. Either the connection recovers or the next write reports the problem.
      if (!isCarillonError(error)) throw error
      if (performance.now() < this.#hurryUntil) pauseMs = RECONNECT_INTERVAL_MS
    }
    this.#isRenewing = false
    if (this.#timer === timer) this.#renewAfter(pauseMs)
  }
}

interface LeasedWritesParts<S extends Statement, Result> {
  /** The database name for error messages. */
  readonly name: string
  readonly lease: Pick<Lease, 'raiseEpoch' | 'renewed'>
  readonly recent: RecentWrites<S>
  /** Reads the ID (mark) of the last write that the server has. */
  readonly mark: () => Promise<string>
  /**
   * Blocks delayed statements from earlier lease epochs and returns the ID of the server's last write. If a backend
   * omits this, `mark` is called instead.
   */
  readonly fence?: (() => Promise<string>) | undefined
  /** Executes a write. Returns undefined without writing if the previous write is missing or the epoch has changed. */
  readonly write: (step: SequencedWrite<S>) => Promise<Result | undefined>
  /** Executes and syncs the writes in order. Returns false if a previous write is missing or the epoch has changed. */
  readonly writeAll: (steps: readonly SequencedWrite<S>[]) => Promise<boolean>
  /** Logs a warning for the operator. */
  readonly tell: (line: string) => void
}

/**
 * Maximum attempts to replay writes that the database has lost. An attempt fails if a delayed statement is applied in
 * the meantime, which is rare because only one statement is in flight at a time.
 */
const RESTORE_ATTEMPTS_MAX = 5

/**
 * Serializes a database store's writes. After a write fails, all writes fail until the store is reopened.
 *
 * A database can lose unsynced writes in a crash, or unreplicated writes in a failover. Each write therefore names its
 * predecessor (recent-writes.ts) and applies only if that write is present. Reads that miss a write are retried. When
 * writes are missing, the node replays them in one batch. If it no longer has all of them, it stops with
 * STORE_ROLLED_BACK. A restart then continues from the remaining data, which is always a consistent earlier state.
 *
 * Each write also carries the lease's epoch. The epoch is raised only between writes. Otherwise, a concurrent write
 * with the old epoch would look as if the node had lost its slot.
 */
export class LeasedWrites<S extends Statement, Result> {
  readonly #parts: LeasedWritesParts<S, Result>
  /** The tail of the write queue. */
  #queueTail: Promise<unknown> = Promise.resolve()
  /** The error that blocks all writes until `reopen` succeeds. */
  #failure: CarillonError | undefined
  #isVerifying = false
  #replayCount = 0

  constructor(parts: LeasedWritesParts<S, Result>) {
    this.#parts = parts
    // Check for lost writes on every renewal. Otherwise an idle node could exit without restoring them.
    parts.lease.renewed = mark => this.#verifyWrites(mark)
  }

  enqueue(write: () => Promise<unknown>): Promise<void> {
    return this.#appendToQueue(async () => {
      if (this.#failure !== undefined) throw this.#failure
      try {
        await write()
      } catch (error) {
        this.#failure = error as CarillonError
        throw error
      }
    })
  }

  /** Executes a statement from within `enqueue`. Resolves to undefined if it was applied but its result is unknown. */
  async change(statement: S): Promise<Result | undefined> {
    const { recent, write } = this.#parts
    const step = recent.add(statement)
    try {
      const result = await write(step)
      if (result !== undefined) {
        recent.markApplied(step)
        return result
      }
    } catch (error) {
      if (!isCarillonError(error, 'STORE_UNREACHABLE') || error instanceof DatabaseTimeoutError) throw error
    }
    await this.#replayLostWrites()
    return undefined
  }

  /** Repeats a read until it reflects all earlier writes. */
  async read<T extends { readonly mark: string }>(read: () => Promise<T>): Promise<T> {
    const { recent } = this.#parts
    for (;;) {
      const { written } = recent
      const restores = this.#replayCount
      const found = await read()
      if (recent.numberOf(found.mark) >= written) return found
      // The server is missing writes, so replay them, unless a concurrent read has already done so.
      await this.enqueue(async () => restores === this.#replayCount && this.#replayLostWrites())
    }
  }

  /** Resumes writing after a transient error. `check` should reject while the error persists. */
  async reopen(check?: () => Promise<void>): Promise<void> {
    this.check()
    return this.#appendToQueue(async () => {
      await check?.()
      await this.#replayLostWrites('without the one that failed')
      this.#failure = undefined
    })
  }

  /** Throws if writes have failed permanently. */
  check(): void {
    if (this.#failure !== undefined && !isTransientStoreError(this.#failure)) throw this.#failure
  }

  /** Resolves once all queued writes have finished. */
  async drained(): Promise<void> {
    await this.#queueTail
  }

  /** Fences out delayed statements and replays any writes that the server is missing. */
  async #replayLostWrites(how?: 'without the one that failed'): Promise<void> {
    const { name, lease, recent, mark, fence = mark, writeAll, tell } = this.#parts
    for (let tries = 0; tries < RESTORE_ATTEMPTS_MAX; tries++) {
      await lease.raiseEpoch()
      const serverMark = await fence()
      if (how !== undefined && recent.pending?.mark !== serverMark) recent.withdrawPending()
      const missing = recent.missingAfter(serverMark)
      if (missing === undefined) throw rolledBackError(name)
      if (missing.length > 0 && !(await writeAll(missing))) continue
      const lost = missing.filter(({ number }) => number <= recent.written)
      const last =
        missing.length > 0 ? { ...(missing.at(-1) as SequencedWrite<S>), sync: true } : recent.pending
      if (last !== undefined) recent.markApplied(last)
      if (lost.length > 0) tell(restoredWritesMessage(name, lost))
      this.#replayCount++
      return
    }
    throw new CarillonError(
      'STORE_UNREACHABLE',
      `Storage error at ${name}: the database has not finished this node's earlier queries yet.`,
    )
  }

  async #verifyWrites(seen: string | undefined): Promise<void> {
    const { recent, mark } = this.#parts
    if (this.#failure !== undefined || this.#isVerifying) return
    this.#isVerifying = true
    try {
      // The renewal did not confirm that the server has this node's latest write. Its response may just be outdated, so
      // check again. `read` replays the writes if they are really missing.
      if (seen === undefined || recent.numberOf(seen) < recent.written)
        await this.read(async () => ({ mark: await mark() }))
      // Discard old writes from the replay buffer only after confirming that the server has them. A database failover
      // can take longer than their retention time.
      recent.trim()
    } catch (error) {
      // The next write reports the error if it persists.
      if (!isCarillonError(error)) throw error
    } finally {
      this.#isVerifying = false
    }
  }

  #appendToQueue(work: () => Promise<void>): Promise<void> {
    const done = this.#queueTail.then(work)
    this.#queueTail = done.catch(() => undefined)
    return done
  }
}

function rolledBackError(name: string): CarillonError {
  return new CarillonError(
    'STORE_ROLLED_BACK',
    `The database ${name} was rolled back and lost recent writes, too many for this node to write again. Restart the node to continue with the remaining data.`,
  )
}

function restoredWritesMessage(name: string, lost: readonly SequencedWrite<Statement>[]): string {
  const timeOf = (step: SequencedWrite<Statement> | undefined): string =>
    new Date(performance.timeOrigin + (step?.at ?? 0)).toISOString()
  return `The database ${name} lost the writes from ${timeOf(lost[0])} to ${timeOf(lost.at(-1))}. This node has written them again.`
}
