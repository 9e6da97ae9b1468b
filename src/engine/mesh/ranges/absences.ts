/**
 * Remembers since when each unreachable member has been absent. Such a member may hold changes that no other member has.
 * The times are stored, because a member can stay away for longer than this process runs.
 */

import { isTransientStoreError } from '../../../errors.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { Store } from '../../../ports/store.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import { ABSENCES_KEY } from '../../store/keys.ts'
import type { Identity } from '../../store/meta.ts'

interface AbsencesParts {
  readonly clock: Pick<Clock, 'now'>
  readonly store: Pick<Store, 'write'>
  readonly identity: Pick<Identity, 'meta' | 'absences'>
  readonly isConnected: (store: string) => boolean
  readonly hasShutDown: (store: string) => boolean
  readonly failed: (error: unknown) => void
}

/** The times are in epoch ms. */
interface Absence {
  readonly store: string
  /** When this node noticed the absence. */
  readonly noticedAt: number
  /** The absence began no earlier than this, apart from the detection time. Zero if this process never met the member. */
  readonly earliestAt: number
  /** When the first of several absences in quick succession was noticed. */
  readonly firstNoticedAt?: number | undefined
  /** True if this node saw the member as live, and the member then vanished without a graceful shutdown. */
  isSudden?: boolean
  returnedAt?: number | undefined
}

/** How long an absence is remembered after the member's return. */
const ABSENCE_MEMORY_MS = 3_600_000

export class Absences {
  readonly #parts: AbsencesParts
  readonly #absences: Map<string, Absence>
  /** The members that this process has been connected to. */
  readonly #met = new Set<string>()
  /** The members that were live at the last update. */
  #wereLive = new Set<string>()
  #members: MemberView['stores'] = []

  constructor(parts: AbsencesParts) {
    this.#parts = parts
    const bytes = parts.identity.absences
    const stored = bytes && parseChecksummedJson(bytes, 'the absent members', value => value as Absence[])
    this.#absences = new Map(stored?.map(each => [each.store, each]))
  }

  /** Returns the absences that continue, or that have ended within `graceMs`. */
  within(graceMs: number): Absence[] {
    const since = this.#parts.clock.now() - graceMs
    return [...this.#absences.values()].filter(({ returnedAt }) => (returnedAt ?? since) >= since)
  }

  /** When the latest of those absences was noticed, or -Infinity. */
  latestAt(graceMs = ABSENCE_MEMORY_MS): number {
    return Math.max(...this.within(graceMs).map(({ noticedAt }) => noticedAt))
  }

  /** When the earliest absence was noticed that has recently ended, or Infinity. */
  get earliestEndedAt(): number {
    const ended = this.within(ABSENCE_MEMORY_MS).filter(({ returnedAt }) => returnedAt !== undefined)
    return Math.min(...ended.map(({ noticedAt, firstNoticedAt }) => firstNoticedAt ?? noticedAt))
  }

  viewChanged({ stores, isKeptOnce }: MemberView): void {
    if (isKeptOnce === true || stores.length === 0) return
    const live = new Set(stores.filter(({ state }) => state === 'live').map(({ node }) => node))
    // A member cannot return once its node runs another member.
    this.#members = stores.filter(
      ({ store, node, state }) =>
        store !== this.#parts.identity.meta.store && (state === 'live' || !live.has(node)),
    )
    const known = new Set<string>(this.#members.map(({ store }) => store))
    for (const store of this.#met) if (!known.has(store)) this.#met.delete(store)
    const removed = [...this.#absences.keys()].filter(store => !known.has(store))
    for (const store of removed) this.#absences.delete(store)
    if (this.#update() || removed.length > 0) this.#save()
  }

  /** Call it every second, because connections change without a new view. */
  tick(): void {
    if (this.#update()) this.#save()
  }

  /** Returns true if an absence has changed. */
  #update(): boolean {
    const now = this.#parts.clock.now()
    const { hasShutDown } = this.#parts
    let hasChanged = false
    for (const { store, state } of this.#members) {
      const absence = this.#absences.get(store)
      const isAbsent = absence !== undefined && absence.returnedAt === undefined
      // The stored view of a starting node shows members as live that it cannot reach.
      const isPresent = state === 'live' && this.#parts.isConnected(store)
      if (isPresent) this.#met.add(store)
      if (state !== 'live' && !isAbsent)
        this.#absences.set(store, {
          store,
          noticedAt: now,
          earliestAt: this.#met.has(store) ? now : 0,
          firstNoticedAt: absence?.firstNoticedAt ?? absence?.noticedAt,
          isSudden: this.#wereLive.has(store) && !hasShutDown(store),
        })
      // The news of a shutdown can arrive through another member first.
      else if (isAbsent && absence.isSudden === true && hasShutDown(store)) absence.isSudden = false
      else if (isPresent && isAbsent) absence.returnedAt = now
      else if (now - (absence?.returnedAt ?? now) > ABSENCE_MEMORY_MS) this.#absences.delete(store)
      else continue
      hasChanged = true
    }
    this.#wereLive = new Set(this.#members.flatMap(({ store, state }) => (state === 'live' ? store : [])))
    return hasChanged
  }

  #save(): void {
    const { store, failed } = this.#parts
    const value = toChecksummedJson([...this.#absences.values()])
    store.write([{ type: 'put', key: ABSENCES_KEY, value }], { sync: false }).catch((error: unknown) => {
      if (!isTransientStoreError(error)) failed(error)
    })
  }
}
