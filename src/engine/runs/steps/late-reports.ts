/**
 * Stores the reports of late steps (late-steps.ts), and delivers them to the owners of their tasks. A report is stored
 * outside the ranges, because this node may no longer be a replica of the task.
 *
 * Invariant: a report is deleted only after the owner has committed its effect or has stored the report itself, or
 * after the report has become unusable.
 */

import { isCarillonError, isTransientStoreError } from '../../../errors.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import { waitUntil } from '../../../lib/time/try-again.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { LATE_REPORT_KEYS, lateReportKey } from '../../store/keys.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { StepReport } from './step-report.ts'

interface StoredReport {
  /** When the report was stored, in epoch ms. */
  readonly at: number
  readonly request: StepReport
}

/** A report waits for the minimum, so that the run's other changes arrive first. The delay then doubles. */
const DELAY = { minMs: 2000, maxMs: 30_000 }
const CONCURRENT_REPORTS = 32
const WRITE_OPS_MAX = 500
const POLL_INTERVAL_MS = 50

export class LateReports {
  readonly #parts: RunContext
  readonly #timer: EarliestTimer
  readonly #unwritten: StoreOp[] = []
  #isWriting = false
  #count = 0
  #delayMs = DELAY.minMs
  #isDelivering = false
  /** True if a report may be stored that no round in progress will deliver. */
  #needsRound = true
  #isLeaving = false
  #isStopped = false

  constructor(parts: RunContext) {
    this.#parts = parts
    this.#timer = new EarliestTimer(
      parts.clock,
      () => void this.#runRound().catch(error => this.#failed(error)),
    )
  }

  /** True if a report may be undelivered. */
  get isPending(): boolean {
    return this.#isWriting || this.#needsRound || this.#isDelivering
  }

  /** Passes the reports to the owners before this node leaves the mesh, and warns about those that remain after `forMs`. */
  async handOver(forMs: number): Promise<void> {
    const { clock, host } = this.#parts
    this.#isLeaving = true
    try {
      if (!this.#isWriting && (await this.#readPage(LATE_REPORT_KEYS.gte)).length === 0) return
      this.resume()
      await waitUntil(clock, () => !this.isPending, { pauseMs: POLL_INTERVAL_MS, forMs })
      const remaining = await this.#readPage(LATE_REPORT_KEYS.gte)
      const ids = new Set(remaining.flatMap(([key, value]) => this.#parse(key, value)?.request.id ?? []))
      if (ids.size === 0) return
      const more = remaining.length === CONCURRENT_REPORTS ? ' Other tasks may be affected too.' : ''
      host.warn(
        `This node leaves the mesh with workflow steps that a rollback may not undo. Check these tasks if they fail or are cancelled: ${[...ids].join(', ')}.${more}`,
      )
    } catch (error) {
      this.#failed(error)
    }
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

  /** Puts `request` in place of the report with the key `replaced`, and returns the new key. Call `flush` afterwards. */
  replace(replaced: Uint8Array | undefined, request: StepReport | undefined): Uint8Array | undefined {
    const put = request && this.#putOf(request)
    if (put !== undefined) this.#unwritten.push(put)
    // The deletion comes last, because a batch can end between the two operations.
    if (replaced !== undefined) this.#unwritten.push({ type: 'del', key: replaced })
    return put?.key
  }

  /** Stores a report that another node can no longer repeat. Resolves to true once the report is on disk. */
  async adopt(request: StepReport): Promise<boolean> {
    if (this.#isLeaving) return false
    try {
      await this.#parts.store.shared.write([this.#putOf(request)], { sync: true })
    } catch (error) {
      this.#failed(error)
      return false
    }
    this.#needsRound = true
    this.resume()
    return true
  }

  /** Each version of a report has its own key, so that the delivery of an earlier version cannot delete it. */
  #putOf(request: StepReport): StoreOp & { type: 'put' } {
    const { store, clock } = this.#parts
    const key = lateReportKey(store.identity.meta.boot, ++this.#count)
    return { type: 'put', key, value: toChecksummedJson({ at: clock.now(), request }) }
  }

  /** Writes the changed reports, one batch at a time. */
  flush(): void {
    if (this.#isWriting || this.#unwritten.length === 0) return
    this.#isWriting = true
    void this.#parts.store.shared
      .write(this.#unwritten.splice(0, WRITE_OPS_MAX), { sync: true })
      .catch(error => this.#failed(error))
      .then(() => {
        this.#isWriting = false
        this.#needsRound = true
        this.resume()
        this.flush()
      })
  }

  #scheduleRound(): void {
    if (!this.#needsRound || this.#isDelivering || this.#isStopped) return
    this.#timer.fireBy(this.#parts.clock.monotonic() + this.#delayMs)
  }

  async #runRound(): Promise<void> {
    if (!this.#parts.ownership().isPrimary) return this.#scheduleRound()
    this.#delayMs = this.#isLeaving ? DELAY.minMs : Math.min(DELAY.maxMs, 2 * this.#delayMs)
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
  #readPage(gte: Uint8Array): Promise<ReadonlyArray<readonly [Uint8Array, Uint8Array]>> {
    const cursor = this.#parts.store.shared.cursor({ gte, lt: LATE_REPORT_KEYS.lt })
    return cursor.next(CONCURRENT_REPORTS).finally(() => cursor.close())
  }

  async #deliverAll(): Promise<void> {
    const { shared } = this.#parts.store
    let gte: Uint8Array = LATE_REPORT_KEYS.gte
    while (!this.#isStopped) {
      const page = await this.#readPage(gte)
      const [lastKey] = page.at(-1) ?? []
      if (lastKey === undefined) return
      gte = Uint8Array.of(...lastKey, 0)
      const areDone = await Promise.all(page.map(([key, value]) => this.#deliver(this.#parse(key, value))))
      const ops = page.filter((_, i) => areDone[i]).map(([key]): StoreOp => ({ type: 'del', key }))
      if (ops.length < page.length) this.#needsRound = true
      if (ops.length > 0 && !this.#isStopped) await shared.write(ops, { sync: false })
    }
  }

  /** Returns undefined for a report that must be discarded. */
  #parse(key: Uint8Array, value: Uint8Array): StoredReport | undefined {
    const { store, host } = this.#parts
    // While an earlier release ran, the owner may have forgotten the cleanup that has undone the steps.
    if (Buffer.compare(key, lateReportKey(store.identity.meta.reportsFrom ?? 0, 0)) < 0) return undefined
    try {
      return parseChecksummedJson(value, 'a report of late steps', json => json as StoredReport)
    } catch {
      host.warn('Discarded a corrupt record of workflow steps. A rollback may not undo those steps.')
      return undefined
    }
  }

  /** Resolves to false if the report must be repeated. */
  async #deliver(report: StoredReport | undefined): Promise<boolean> {
    if (report === undefined) return true
    const { host, clock } = this.#parts
    const { at, request } = report
    const ageMs = clock.now() - at
    if (ageMs >= 0 && ageMs < DELAY.minMs) {
      this.#delayMs = DELAY.minMs
      return false
    }
    try {
      return (await host.askOwner<'step-report'>({ ...request, isLeaving: this.#isLeaving })).isDone
    } catch (error) {
      if (!isCarillonError(error)) throw error
      return false
    }
  }

  #failed(error: unknown): void {
    if (!this.#isStopped && !isTransientStoreError(error)) this.#parts.failed(error)
  }
}
