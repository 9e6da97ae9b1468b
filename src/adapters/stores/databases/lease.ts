/**
 * The lease of a slot in a database, renewed each second.
 *
 * A lease that is over while its holder lives costs no data, only that holder: it goes on until somebody else has taken the slot, and then
 * stops. A holder that lost its connection raises the epoch itself before it writes again: a statement of the old connection may still be
 * under way.
 *
 * A server that comes back as an older copy of itself may not know the holder yet. Then its epoch is no later than the holder's, who takes the
 * slot once more; what the server lacks of its data is another matter.
 */

import { CarillonError, isCarillonError, isPassing } from '../../../errors.ts'
import { hasEnded, holderText, thisProcess } from '../../system/process-identity.ts'
import { SilentServer } from './database-server.ts'
import type { RecentWrites, Statement, Step } from './recent-writes.ts'
import type { DatabaseSlots, KnownSlot } from './slots.ts'

/** Between two renewals. A longer time without one: the database was away, maybe for others as well. */
const GAP_MS = 2500
/** After a start or a gap others may need so long to reach the database again: as long as the gap, within these bounds. */
const STEADY_MS_MIN = 3000
const STEADY_MS_MAX = 15_000

/** `askedAt`: monotonic ms; the slots are as of then, or later. */
export type SlotsWatcher = (slots: readonly KnownSlot[], askedAt: number) => void

export class Lease {
  readonly slot: number
  readonly #databaseSlots: DatabaseSlots
  /** Of this holder alone. */
  readonly token: string
  #epoch: string
  readonly #renewal: LeaseRenewal
  readonly #takenAt = new Date().toISOString()
  /** Undefined: it is alone. */
  #addresses: readonly string[] | undefined
  #lost: CarillonError | undefined
  #isReleased = false
  #renewedAt = performance.now()
  /** From then on whoever else lives has had the time to renew a lease. */
  #steadyFrom = this.#renewedAt + STEADY_MS_MIN
  /** Called after each renewal, with the mark of the last write that the server has; undefined: not known. */
  renewed: (mark?: string) => Promise<void> = async () => undefined
  /** Told of all slots after each renewal. */
  readonly watchers = new Set<SlotsWatcher>()

  constructor(databaseSlots: DatabaseSlots, slot: number, token: string, epoch: string, renewMs: number) {
    this.#databaseSlots = databaseSlots
    this.slot = slot
    this.token = token
    this.#epoch = epoch
    this.#renewal = new LeaseRenewal(renewMs, async () => {
      const askedAt = performance.now()
      const renewal = await databaseSlots.renew(slot, token, this.watchers.size > 0)
      if (renewal === undefined && !(await this.#takeAgain())) await this.lost()
      const now = performance.now()
      const gapMs = now - this.#renewedAt
      if (gapMs > GAP_MS) this.#steadyFrom = now + Math.max(STEADY_MS_MIN, Math.min(STEADY_MS_MAX, gapMs))
      this.#renewedAt = now
      // Not awaited: what it finds to do may take longer than a lease.
      void this.renewed(renewal?.mark)
      if (renewal?.slots !== undefined) for (const watcher of this.watchers) watcher(renewal.slots, askedAt)
    })
  }

  /** The database has answered this node for so long that the silence of another one is that one's own. */
  get isSteady(): boolean {
    const now = performance.now()
    return now - this.#renewedAt <= GAP_MS && now >= this.#steadyFrom
  }

  /** Named by each write. */
  get epoch(): string {
    this.check()
    return this.#epoch
  }

  /** Throws STORE_LOCKED once it is known that another has the slot. */
  check(): void {
    if (this.#lost !== undefined) throw this.#lost
  }

  /** From here on no write of before has an effect. Rejects with STORE_LOCKED if another has the slot. */
  async raiseEpoch(): Promise<void> {
    for (let isOlder = false; ; isOlder = true) {
      const epoch =
        (await this.#databaseSlots.raiseEpoch(this.slot, this.token)) ??
        ((await this.#takeAgain()) ? '0' : undefined)
      if (epoch === undefined) throw await this.lost()
      if (BigInt(epoch) <= BigInt(this.#epoch)) continue
      this.#epoch = epoch
      if (isOlder && this.#addresses !== undefined) await this.announce(this.#addresses)
      return
    }
  }

  /** False: another has come since, or it was released. Rejects while the holder of before seems to be there. */
  async #takeAgain(): Promise<boolean> {
    const { slot, token } = this
    const known = (await this.#databaseSlots.all()).find(each => each.slot === slot)
    const other = known?.held?.holder
    if (known !== undefined && BigInt(known.epoch) > BigInt(this.#epoch)) return false
    if (this.#isReleased || (other !== undefined && other.since > this.#takenAt)) return false
    const dead = other !== undefined && hasEnded(other) ? (known?.epoch ?? '0') : '0'
    const asMesh = this.#addresses !== undefined
    if ((await this.#databaseSlots.take(slot, { token, holder: thisProcess(), dead, asMesh })) !== undefined)
      return true
    throw new CarillonError(
      'STORE_UNREACHABLE',
      `Cannot use ${slotText(slot, this.#databaseSlots)} yet: the database was rolled back to an earlier state, in which another node was using it.`,
    )
  }

  /** A write found another epoch. */
  async lost(): Promise<CarillonError> {
    this.#renewal.stop()
    if (this.#lost !== undefined) return this.#lost
    const held = await this.#databaseSlots.held(this.slot).catch(() => [])
    const other = held.find(({ slot }) => slot === this.slot)
    this.#lost ??= new CarillonError(
      'STORE_LOCKED',
      `This node did not renew its database lock in time, so ${slotText(this.slot, this.#databaseSlots)} was taken by ${other === undefined ? 'another node' : holderText(other.holder)}. That node now runs the tasks that this node had accepted.`,
    )
    return this.#lost
  }

  /** Tells the other holders where this one can be dialled, until it is released. */
  announce(addresses: readonly string[]): Promise<void> {
    this.#addresses = addresses
    return this.#databaseSlots.announce(this.slot, this.token, addresses)
  }

  /** The next who comes need not wait. Safe to call twice. */
  async release(): Promise<void> {
    this.#isReleased = true
    this.#renewal.stop()
    if (this.#lost !== undefined) return
    // If it fails the lease ends by itself.
    await this.#databaseSlots.release(this.slot, this.token).catch(() => undefined)
  }
}

function slotText(slot: number, { name }: DatabaseSlots): string {
  return slot === 1 ? `the database ${name}` : `slot ${slot} in ${name}`
}

/** Renews a lease now and then, until it is stopped. */
class LeaseRenewal {
  readonly #renew: () => Promise<void>
  readonly #everyMs: number
  #timer: NodeJS.Timeout | undefined

  constructor(everyMs: number, renew: () => Promise<void>) {
    this.#everyMs = everyMs
    this.#renew = renew
    this.#renewSoon()
  }

  /** Safe to call twice. */
  stop(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
  }

  #renewSoon(): void {
    this.#timer = setTimeout(() => void this.#renewNow(), this.#everyMs)
    this.#timer.unref()
  }

  async #renewNow(): Promise<void> {
    const timer = this.#timer
    try {
      await this.#renew()
    } catch (error) {
      // A connection that is lost comes back, or the next write says more.
      if (!isCarillonError(error)) throw error
    }
    if (this.#timer === timer) this.#renewSoon()
  }
}

interface LeasedWritesParts<S extends Statement, Answer> {
  /** Of the database, as errors show it. */
  readonly name: string
  readonly lease: Pick<Lease, 'raiseEpoch' | 'renewed'>
  readonly recent: RecentWrites<S>
  /** The mark of the last write that the server has. */
  readonly mark: () => Promise<string>
  /** The same after the epoch was raised, where that alone does not turn earlier statements away. */
  readonly fence?: (() => Promise<string>) | undefined
  /** Undefined: the write before is missing, or the epoch is another one, and nothing was done. */
  readonly write: (step: Step<S>) => Promise<Answer | undefined>
  /** In their order, synced. False: not all of them, for the same reasons. */
  readonly writeAll: (steps: readonly Step<S>[]) => Promise<boolean>
  readonly tell: (line: string) => void
}

/** Each time another statement of before came in between: there is one at most. */
const TRIES = 5

/**
 * The writes of a store in a database: one after the other, and none after one that failed, until the store is opened
 * again.
 *
 * The rule: a write takes effect only where all writes of this node before it are there, and a read that lacks one of
 * them does not count. For a server that the node outlives may come back without some: after a crash without those that
 * were not synced, after a fail-over without those that the replica had not received. So each write names the one
 * before it (recent-writes.ts). Where that is missing nothing is written, and the node first makes again what is lost,
 * all at once. A server that lacks more than the node has kept ends it (STORE_ROLLED_BACK), and the next start goes on
 * with what is there: at every instant that is what the store was at some time.
 *
 * Each write names the epoch of the store's lease, too. That is raised in turn with the writes, never beside one: a
 * write under the epoch of before would be taken for that of a node which has lost its slot.
 */
export class LeasedWrites<S extends Statement, Answer> {
  readonly #parts: LeasedWritesParts<S, Answer>
  /** The last write that was called. */
  #last: Promise<unknown> = Promise.resolve()
  /** Since that error no write is let through. */
  #failure: CarillonError | undefined
  #isLooking = false
  #restores = 0

  constructor(parts: LeasedWritesParts<S, Answer>) {
    this.#parts = parts
    // A node without work would lose with its process what it does not write again.
    parts.lease.renewed = mark => this.#look(mark)
  }

  inTurn(write: () => Promise<unknown>): Promise<void> {
    return this.#after(async () => {
      if (this.#failure !== undefined) throw this.#failure
      try {
        await write()
      } catch (error) {
        this.#failure = error as CarillonError
        throw error
      }
    })
  }

  /** To be called in turn. Resolves once it was carried out; to undefined if its answer was lost. */
  async change(statement: S): Promise<Answer | undefined> {
    const { recent, write } = this.#parts
    const step = recent.add(statement)
    try {
      const answer = await write(step)
      if (answer !== undefined) {
        recent.carriedOut(step)
        return answer
      }
    } catch (error) {
      if (!isCarillonError(error, 'STORE_UNREACHABLE') || error instanceof SilentServer) throw error
    }
    await this.#restore()
    return undefined
  }

  /** Repeats a read until it shows all that was written before. */
  async read<T extends { readonly mark: string }>(read: () => Promise<T>): Promise<T> {
    const { recent } = this.#parts
    for (;;) {
      const { written } = recent
      const restores = this.#restores
      const found = await read()
      if (recent.numberOf(found.mark) >= written) return found
      // One serves all reads that were under way.
      await this.inTurn(async () => restores === this.#restores && this.#restore())
    }
  }

  /** Lets writes through again after an error that passes; `check` rejects while it has not. */
  async reopen(check?: () => Promise<void>): Promise<void> {
    this.check()
    return this.#after(async () => {
      await check?.()
      await this.#restore('without the one that failed')
      this.#failure = undefined
    })
  }

  /** Throws what ended the writes for good. */
  check(): void {
    if (this.#failure !== undefined && !isPassing(this.#failure)) throw this.#failure
  }

  /** Resolves after the writes that were called. */
  async ended(): Promise<void> {
    await this.#last
  }

  /** From here on the server has all writes, and none of before comes late. */
  async #restore(how?: 'without the one that failed'): Promise<void> {
    const { name, lease, recent, mark, fence = mark, writeAll, tell } = this.#parts
    for (let tries = 0; tries < TRIES; tries++) {
      await lease.raiseEpoch()
      const there = await fence()
      if (how !== undefined && recent.pending?.mark !== there) recent.withdrawPending()
      const missing = recent.after(there)
      if (missing === undefined) throw rolledBack(name)
      if (missing.length > 0 && !(await writeAll(missing))) continue
      const lost = missing.filter(({ number }) => number <= recent.written)
      const last = missing.length > 0 ? { ...(missing.at(-1) as Step<S>), sync: true } : recent.pending
      if (last !== undefined) recent.carriedOut(last)
      if (lost.length > 0) tell(restoredLine(name, lost))
      this.#restores++
      return
    }
    throw new CarillonError(
      'STORE_UNREACHABLE',
      `Storage error at ${name}: the database has not finished this node's earlier queries yet.`,
    )
  }

  async #look(seen: string | undefined): Promise<void> {
    const { recent, mark } = this.#parts
    if (this.#failure !== undefined || this.#isLooking) return
    this.#isLooking = true
    try {
      // A write may have been carried out since the renewal.
      if (seen === undefined || recent.numberOf(seen) < recent.written)
        await this.read(async () => ({ mark: await mark() }))
      // Not before: a fail-over may take longer than anything is kept.
      recent.trim()
    } catch (error) {
      // The next write tells.
      if (!isCarillonError(error)) throw error
    } finally {
      this.#isLooking = false
    }
  }

  #after(work: () => Promise<void>): Promise<void> {
    const done = this.#last.then(work)
    this.#last = done.catch(() => undefined)
    return done
  }
}

function rolledBack(name: string): CarillonError {
  return new CarillonError(
    'STORE_ROLLED_BACK',
    `The database ${name} was rolled back and lost recent writes, too many for this node to write again. Restart the node to continue with the remaining data.`,
  )
}

function restoredLine(name: string, lost: readonly Step<Statement>[]): string {
  const timeOf = (step: Step<Statement> | undefined): string =>
    new Date(performance.timeOrigin + (step?.at ?? 0)).toISOString()
  return `The database ${name} lost the writes from ${timeOf(lost[0])} to ${timeOf(lost.at(-1))}. This node has written them again.`
}
