/**
 * Stores the reports of late steps (late-steps.ts), and delivers them to the owners of their tasks. A report is stored
 * outside the ranges, because this node may no longer be a replica of the task.
 *
 * Invariant: a report is deleted only after the owner has committed its effect, or after it has expired.
 */

import { isCarillonError, isTransientStoreError } from '../../../errors.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import { EarliestTimer } from '../../../lib/earliest-timer.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { LATE_REPORT_KEYS, lateReportKey } from '../../store/keys.ts'
import type { RunContext } from '../lifecycle/host.ts'

export type LateReport = CallRequest<'late-steps' | 'superseded-steps'>

interface StoredReport {
  /** When the report was stored, in epoch ms. */
  readonly at: number
  readonly request: LateReport
}

/** A report waits for the minimum, so that the run's other changes arrive first. The delay then doubles. */
const DELAY = { minMs: 2000, maxMs: 30_000 }
const EXPIRY_MS = 30 * 86_400_000
const CONCURRENT_REPORTS = 32

export class LateReports {
  readonly #parts: RunContext
  readonly #timer: EarliestTimer
  #count = 0
  #delayMs = DELAY.minMs
  #isDelivering = false
  /** True if a report may be stored that no round in progress will deliver. */
  #needsRound = true
  #isStopped = false

  constructor(parts: RunContext) {
    this.#parts = parts
    this.#timer = new EarliestTimer(
      parts.clock,
      () => void this.#runRound().catch(error => this.#failed(error)),
    )
  }

  /** True if a report that this process has stored may be undelivered. */
  get isPending(): boolean {
    return this.#count > 0 && (this.#needsRound || this.#isDelivering)
  }

  stop(): void {
    this.#isStopped = true
    this.#timer.stop()
  }

  /** Delivers the waiting reports soon, including those of an earlier process. */
  resume(): void {
    this.#delayMs = DELAY.minMs
    this.#scheduleRound()
  }

  /** Stores `request` in place of the report with the key `replaced`. Returns the new key. */
  replace(replaced: Uint8Array | undefined, request: LateReport | undefined): Uint8Array | undefined {
    const { store, clock } = this.#parts
    const ops: StoreOp[] = replaced === undefined ? [] : [{ type: 'del', key: replaced }]
    // Each version has its own key, so that the delivery of an earlier version cannot delete it.
    const key = request && lateReportKey(store.identity.meta.boot, ++this.#count)
    if (key !== undefined)
      ops.push({ type: 'put', key, value: toChecksummedJson({ at: clock.now(), request }) })
    if (ops.length === 0) return undefined
    store.shared.write(ops, { sync: true }).then(
      () => {
        this.#needsRound = true
        this.resume()
      },
      error => this.#failed(error),
    )
    return key
  }

  #scheduleRound(): void {
    if (!this.#needsRound || this.#isDelivering || this.#isStopped) return
    this.#timer.fireBy(this.#parts.clock.monotonic() + this.#delayMs)
  }

  async #runRound(): Promise<void> {
    if (!this.#parts.ownership().isPrimary) return this.#scheduleRound()
    this.#delayMs = Math.min(DELAY.maxMs, 2 * this.#delayMs)
    this.#needsRound = false
    this.#isDelivering = true
    try {
      await this.#deliverAll()
    } catch (error) {
      this.#needsRound = true
      throw error
    } finally {
      this.#isDelivering = false
      this.#scheduleRound()
    }
  }

  /** Each page has its own cursor, because a delivery can take many seconds. */
  async #deliverAll(): Promise<void> {
    const { shared } = this.#parts.store
    let gte: Uint8Array = LATE_REPORT_KEYS.gte
    while (!this.#isStopped) {
      const cursor = shared.cursor({ gte, lt: LATE_REPORT_KEYS.lt })
      const page = await cursor.next(CONCURRENT_REPORTS).finally(() => cursor.close())
      const [lastKey] = page.at(-1) ?? []
      if (lastKey === undefined) return
      gte = Uint8Array.of(...lastKey, 0)
      const areDone = await Promise.all(page.map(([, value]) => this.#deliver(value)))
      const ops = page.filter((_, i) => areDone[i]).map(([key]): StoreOp => ({ type: 'del', key }))
      if (ops.length < page.length) this.#needsRound = true
      if (ops.length > 0 && !this.#isStopped) await shared.write(ops, { sync: false })
    }
  }

  /** Resolves to false if the report must be repeated. */
  async #deliver(value: Uint8Array): Promise<boolean> {
    const { host, clock } = this.#parts
    const { at, request } = parseChecksummedJson(
      value,
      'a report of late steps',
      json => json as StoredReport,
    )
    const ageMs = clock.now() - at
    if (ageMs > EXPIRY_MS) return true
    if (ageMs >= 0 && ageMs < DELAY.minMs) {
      this.#delayMs = DELAY.minMs
      return false
    }
    try {
      return (await host.askOwner<LateReport['method']>(request)).isDone
    } catch (error) {
      if (!isCarillonError(error)) throw error
      return false
    }
  }

  #failed(error: unknown): void {
    if (!this.#isStopped && !isTransientStoreError(error)) this.#parts.failed(error)
  }
}
