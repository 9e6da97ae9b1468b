/** Reads the database's slots for an instance. It finds the schedulers, and decides which slot a standby may acquire. */

import type { SlotDirectory, SlotSurvey, SurveyPace } from '../../engine/instance/ports.ts'
import type { CarillonError } from '../../errors.ts'
import { DisconnectedHolders } from '../failover/disconnected-holders.ts'
import { EpochRollbacks } from '../failover/epoch-rollbacks.ts'
import { DATABASE } from '../network/addresses.ts'
import { DatabaseContact } from '../stores/databases/database-contact.ts'
import {
  type DatabaseSlots,
  type HeldSlot,
  hasHolderExited,
  type KnownSlot,
} from '../stores/databases/slots.ts'

interface SlotWatcherOptions {
  /** This instance's ID. */
  readonly self: string
  /** The `mesh.schedulers` option. It is Infinity if every node needs a slot, and 0 for a client. */
  readonly schedulers: number
  readonly usesTcp: boolean
}

/** A slot that a standby may acquire. `any` means the first free slot, without a limit. */
export type Vacancy = Pick<KnownSlot, 'slot' | 'epoch' | 'held'> | 'any'

/** A scheduler gets the slots with each lease renewal, so the normal interval exceeds the renewal interval. */
const POLL_MS: Readonly<Record<SurveyPace, number>> = { urgent: 100, successor: 400, normal: 1100 }
/** A longer wait for a scheduler is not a handover, so fast polling ends. */
const URGENT_MS_MAX = 5000
/** Calls wait through a shorter database outage. */
const OUTAGE_MS = 4000
/** A holder with open sessions may only be throttled. Its successor would be just as slow, and would have to start first. */
const CONNECTED_HOLDER_PATIENCE_MS = 8000
const REPLACED_MAX = 100
/** A timer that is this late shows that the process was suspended, as on a serverless platform. */
const SUSPENDED_MS = 900

/** Returns '' for a failover engine, and for a version without instances. */
function instanceOf({ holder }: HeldSlot): string {
  return holder.isStandIn === true ? '' : (holder.instance ?? '')
}

export class SlotWatcher implements SlotDirectory {
  vacancy: Vacancy | undefined
  /** The latest listing. */
  listed: readonly KnownSlot[] = []
  /** The IDs of the other instances that hold a slot. */
  holders: readonly string[] = []
  /** Whether this instance has loaded the engine's code, so that it can take a slot from a failover engine quickly. */
  isPrepared = false
  /** The earliest start of a scheduler that this instance has seen alive, in epoch ms. */
  servedSince = Number.POSITIVE_INFINITY
  readonly #database: Pick<DatabaseSlots, 'all' | 'requestHandover' | 'watchConnection'>
  readonly #options: SlotWatcherOptions
  readonly #contact = new DatabaseContact()
  readonly #disconnectedHolders = new DisconnectedHolders()
  readonly #rollbacks = new EpochRollbacks()
  readonly #watchers = new Set<(survey: SlotSurvey) => void>()
  /** The instance that last held each slot. */
  readonly #lastHolders = new Map<number, string>()
  #replaced: readonly string[] = []
  #initialSlots: readonly KnownSlot[] | undefined
  #preferred: Pick<KnownSlot, 'slot' | 'epoch'> | undefined
  #slotCount = 0
  #schedulers: number
  #hasHadScheduler = false
  #outage: CarillonError | undefined
  #pace: SurveyPace = 'urgent'
  #paceSince = performance.now()
  #queriedAt = Number.NEGATIVE_INFINITY
  #timer: NodeJS.Timeout | undefined
  #timerDueAt = Number.POSITIVE_INFINITY
  /** The end of the latest suspension of this process. The database's silence before then proves no outage. */
  #resumedAt = Number.NEGATIVE_INFINITY
  #isPolling = false
  #isStopped = false

  constructor(
    database: Pick<DatabaseSlots, 'all' | 'requestHandover' | 'watchConnection'>,
    options: SlotWatcherOptions,
  ) {
    this.#database = database
    this.#options = options
    this.#schedulers = options.schedulers
    database.watchConnection?.(() => this.#contact.connectionLost())
  }

  watch(onSurvey: (survey: SlotSurvey) => void): () => void {
    this.#watchers.add(onSurvey)
    onSurvey(this.#survey)
    return () => void this.#watchers.delete(onSurvey)
  }

  setPace(pace: SurveyPace): void {
    if (pace === this.#pace) return
    this.#pace = pace
    this.#paceSince = performance.now()
    this.#schedulePoll()
  }

  refresh(): void {
    this.#schedulePoll(0)
  }

  allowAnySlot(): void {
    if (this.#schedulers === 0 || this.#schedulers === Number.POSITIVE_INFINITY) return
    this.#schedulers = Number.POSITIVE_INFINITY
    this.refresh()
  }

  /** Offers this slot first, until an instance acquires it. Returns false if this instance cannot choose its slot. */
  prefer(slot: Pick<KnownSlot, 'slot' | 'epoch'>): boolean {
    this.#preferred = slot
    return this.#schedulers !== Number.POSITIVE_INFINITY
  }

  stop(): void {
    this.#isStopped = true
    clearTimeout(this.#timer)
  }

  /** Rejects if the database is unreachable. */
  async read(): Promise<void> {
    const queriedAt = performance.now()
    this.observe(await this.#database.all(), queriedAt)
  }

  /** Processes a listing that was requested at `queriedAt`, in monotonic ms. */
  observe(listed: readonly KnownSlot[], queriedAt: number): void {
    if (queriedAt < this.#queriedAt) return
    this.#queriedAt = queriedAt
    this.#contact.responded()
    this.#outage = undefined
    this.listed = listed
    this.#initialSlots ??= listed
    // The next unused slot is a candidate too. A rollback can remove slots from the listing.
    this.#slotCount = Math.max(this.#slotCount, (listed.at(-1)?.slot ?? 0) + 1)
    const slots = Array.from(
      { length: this.#slotCount },
      (_, at): KnownSlot =>
        listed.find(({ slot }) => slot === at + 1) ?? {
          slot: at + 1,
          epoch: '0',
          store: undefined,
          held: undefined,
        },
    )
    const free: KnownSlot[] = []
    const live: HeldSlot[] = []
    const leaseholders = new Set<string>()
    let pollMs = Number.POSITIVE_INFINITY
    for (const known of slots) {
      this.#rollbacks.observe(known, queriedAt)
      const graceMs = this.#disconnectedHolders.graceLeftMs(known, queriedAt, this.#contact.connectedSince)
      if (graceMs > 0) pollMs = Math.min(pollMs, Math.ceil(graceMs))
      const isReserved = queriedAt < this.#rollbacks.reservedUntil(known.slot)
      if (!isReserved) this.#noteHolder(known)
      if (known.held !== undefined && graceMs > 0 && !this.#isAbandoned(known, known.held)) {
        live.push(known.held)
        if (!isReserved) leaseholders.add(instanceOf(known.held))
      } else if (!isReserved) free.push(known)
    }
    // A slot's former holder may be the scheduler of another slot by now.
    this.#replaced = this.#replaced.filter(id => !leaseholders.has(id))
    for (const { holder } of live)
      this.servedSince = Math.min(this.servedSince, holder.startedAt ?? Date.parse(holder.since))
    const instances = live.map(instanceOf).filter(id => id !== '')
    this.holders = instances.filter(id => id !== this.#options.self && !this.#replaced.includes(id))
    this.vacancy = this.#findVacancy(free, live)
    this.#hasHadScheduler ||=
      instances.includes(this.#options.self) || (instances.length > 0 && this.vacancy === undefined)
    if (this.#requestFromFailoverEngine(live)) pollMs = Math.min(pollMs, POLL_MS.urgent)
    this.#schedulePoll(pollMs)
    this.#report()
  }

  #noteHolder({ slot, held }: KnownSlot): void {
    if (held === undefined) return
    const before = this.#lastHolders.get(slot) ?? ''
    const current = instanceOf(held)
    this.#lastHolders.set(slot, current)
    if (before !== current && before !== '')
      this.#replaced = [...this.#replaced.slice(1 - REPLACED_MAX), before]
  }

  #isAbandoned({ slot, isDisconnected }: KnownSlot, held: HeldSlot): boolean {
    if (hasHolderExited(held)) return true
    if (!held.isOver || (isDisconnected === false && held.silentMs < CONNECTED_HOLDER_PATIENCE_MS))
      return false
    const initial = this.#initialSlots?.find(each => each.slot === slot)?.held
    return this.#contact.isSteady || (initial?.isOver === true && initial.until === held.until)
  }

  #findVacancy(free: readonly KnownSlot[], live: readonly HeldSlot[]): Vacancy | undefined {
    if (this.#schedulers === 0) return undefined
    if (this.#schedulers === Number.POSITIVE_INFINITY) return 'any'
    const preferred = free.find(
      ({ slot, epoch }) => slot === this.#preferred?.slot && epoch === this.#preferred.epoch,
    )
    const vacancy =
      preferred ?? free.find(({ slot, isAwaited }) => slot <= this.#schedulers || isAwaited === true)
    // A standby replaces its scheduler even beside a foreign node, because the new engine rejects that node.
    if (this.#hasHadScheduler && (vacancy !== undefined || this.holders.length > 0)) return vacancy
    // The search for a slot rejects an unsupported version or a wrong configuration.
    const isForeign = ({ holder, addresses: [address] = [] }: HeldSlot): boolean =>
      holder.instance === undefined || address?.startsWith(`${DATABASE}:`) === this.#options.usesTcp
    return live.some(isForeign) ? 'any' : vacancy
  }

  /** A failover engine shares a process with another engine, so an idle standby relieves it. Returns true if it has asked. */
  #requestFromFailoverEngine(live: readonly HeldSlot[]): boolean {
    const held = live.find(({ holder }) => holder.isStandIn === true)
    if (held === undefined || this.#pace !== 'successor' || !this.isPrepared || this.vacancy !== undefined)
      return false
    // This instance could not take a second slot.
    if (live.some(({ holder }) => holder.instance === this.#options.self)) return false
    // The next listing repeats a failed request.
    if (held.holder.isAskedFor !== true) this.#database.requestHandover(held).catch(() => undefined)
    return true
  }

  get #survey(): SlotSurvey {
    const outage = this.#outage
    const hasVacancy = this.vacancy !== undefined && outage === undefined
    return {
      holders: this.holders,
      replaced: this.#replaced,
      hasVacancy,
      isSteady: this.#contact.isSteady,
      outage,
    }
  }

  #report(): void {
    for (const watcher of this.#watchers) watcher(this.#survey)
  }

  #schedulePoll(withinMs = Number.POSITIVE_INFINITY): void {
    clearTimeout(this.#timer)
    if (this.#isStopped) return
    const now = performance.now()
    if (now - this.#timerDueAt >= SUSPENDED_MS) this.#resumedAt = now
    const hasCalmed = this.#pace === 'urgent' && now - this.#paceSince > URGENT_MS_MAX
    const ms = Math.min(withinMs, POLL_MS[hasCalmed ? 'normal' : this.#pace])
    this.#timerDueAt = now + ms
    this.#timer = setTimeout(() => void this.#poll(), ms)
  }

  async #poll(): Promise<void> {
    // The timer also runs during a query, so that it reveals a suspension.
    this.#schedulePoll(POLL_MS.urgent)
    if (this.#isPolling) return
    this.#isPolling = true
    const queriedAt = performance.now()
    const listed = await this.#database.all().catch((error: CarillonError) => error)
    this.#isPolling = false
    this.#schedulePoll(listed instanceof Error ? POLL_MS.successor : undefined)
    if (!(listed instanceof Error)) return this.observe(listed, queriedAt)
    const silentMs = Math.min(this.#contact.silentMs, performance.now() - this.#resumedAt)
    if (silentMs >= OUTAGE_MS) this.#outage = listed
    this.#report()
  }
}
