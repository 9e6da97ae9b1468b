/**
 * Copies the tasks and runs of this engine's ranges to SQL tables, in the background. Its failures never stop the engine.
 * docs/internals/sql-mirror.md has the invariants.
 */

import { CarillonError } from '../../errors.ts'
import { sleep } from '../../lib/time/try-again.ts'
import type { SqlTables } from '../../ports/sql-tables.ts'
import type { Mirror } from '../config.ts'
import type { EngineContext } from '../runs/context.ts'
import { RunSource } from './run-source.ts'
import { TableSync } from './table-sync.ts'
import { TaskSource } from './task-source.ts'

/** The pause between rounds. A longer pause saves the rows of more short-lived tasks, but makes the views older. */
const PAUSE_MS = 500
/** How long one round may scan each table. */
const SCAN_MS = 500
/** How often an idle mirror confirms its ranges, which also reveals a rollback of the database. */
const CONFIRM_INTERVAL_MS = 5000
const RETRY_MS = 2000

export interface SqlMirrorOptions {
  readonly tables: SqlTables
  /** If true, the rows have no application data. */
  readonly isEncrypted: boolean
  /** The most changed keys that are remembered per table. Further changes cause a scan. */
  readonly changedKeysMax: number
  readonly log: (line: string) => void
}

export class SqlMirror implements Mirror {
  readonly #context: EngineContext
  readonly #options: SqlMirrorOptions
  readonly #syncs: readonly TableSync[]
  /** The ranges that this engine has claimed in the tables. */
  readonly #held = new Set<number>()
  readonly #stopping = new AbortController()
  readonly #loop: Promise<void>
  #confirmAt = 0
  #isFailing = false
  #hasSuccessor = false
  #isStopped = false

  /** Starts the mirror. The store must have been replayed. */
  constructor(context: EngineContext, options: SqlMirrorOptions) {
    this.#context = context
    this.#options = options
    const { store } = context
    const { runHistory } = store.history
    this.#syncs = [new TaskSource(store), ...(runHistory ? [new RunSource(runHistory)] : [])].map(
      source =>
        new TableSync(source, {
          ...options,
          store: store.shared,
          holds: range => this.#held.has(range),
          digests: (...page) => this.#tables().digests(...page),
          clearDocuments: async from => {
            const { held, last } = await this.#tables().clearDocuments(source.table, from)
            this.#retain(held)
            return last
          },
          write: async (rows, deleted) => {
            await this.#committed()
            this.#retain(await this.#tables().write(source.table, rows, deleted))
            this.#confirmAt = 0
          },
        }),
    )
    this.#loop = this.#run()
  }

  ownershipChanged(ranges: Iterable<number>): void {
    for (const range of ranges) this.#held.delete(range)
  }

  async stop(timeoutMs: number, hasSuccessor: boolean): Promise<void> {
    this.#hasSuccessor = hasSuccessor
    this.#stopping.abort()
    const done = new AbortController()
    void this.#loop.then(() => done.abort())
    await sleep(this.#context.clock, timeoutMs, done.signal)
    this.#isStopped = true
    if (!hasSuccessor && (this.#isFailing || !done.signal.aborted))
      this.#options.log(
        'The node stopped before the SQL views were up to date. The next scheduler updates them.',
      )
  }

  get #needsScan(): boolean {
    return this.#syncs.some(({ needsScan }) => needsScan)
  }

  /** Throws after `stop()` has resolved, which ends the round in progress. */
  #tables(): SqlTables {
    if (this.#isStopped) throw new CarillonError('CLOSED', 'The SQL mirror has stopped.')
    return this.#options.tables
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopping
    while (!signal.aborted) {
      await this.#tryRound(() => !signal.aborted)
      if (this.#isFailing) await sleep(this.#context.clock, RETRY_MS, signal)
      else if (!this.#syncs.some(({ isClearing }) => isClearing))
        await sleep(this.#context.clock, PAUSE_MS, signal)
    }
    // A successor scans its ranges anyway.
    const mayScan = (): boolean => !this.#hasSuccessor && !this.#isStopped
    while (!this.#isStopped) {
      await this.#tryRound(mayScan)
      if (this.#isFailing || !this.#needsScan || !mayScan()) return
    }
  }

  async #tryRound(mayScan: () => boolean): Promise<void> {
    const { log } = this.#options
    try {
      await this.#round(mayScan)
      if (this.#isFailing) log('The SQL views are being updated again.')
      this.#isFailing = false
    } catch (error) {
      if (!this.#isFailing && !this.#stopping.signal.aborted)
        log(`The SQL views cannot be updated. Carillon keeps trying. ${(error as Error).message}`)
      this.#isFailing = true
    }
  }

  async #round(mayScan: () => boolean): Promise<void> {
    const { clock } = this.#context
    const from = clock.monotonic()
    await this.#claimOwnedRanges()
    for (const sync of this.#syncs) await sync.writeChanges()
    for (const sync of this.#syncs) {
      const until = clock.monotonic() + SCAN_MS
      while (sync.needsScan && mayScan() && clock.monotonic() < until) await sync.scanBatch()
    }
    if (from < this.#confirmAt || this.#needsScan) return
    this.#retain(await this.#tables().confirm([...this.#held], clock.monotonic() - from))
    this.#confirmAt = from + CONFIRM_INTERVAL_MS
  }

  async #claimOwnedRanges(): Promise<void> {
    const ownership = this.#context.ownership()
    const count = this.#context.store.identity.meta.ranges
    const ranges: number[] = []
    for (let range = 0; range < count; range++)
      if (ownership.owns(range) && !this.#held.has(range)) ranges.push(range)
    if (ranges.length === 0) return
    const held = await this.#tables().claim(ranges, count)
    for (const range of ranges) if (ownership.owns(range)) this.#held.add(range)
    this.#retain(held)
    for (const sync of this.#syncs) sync.claimed(ranges.filter(range => this.#held.has(range)))
    this.#confirmAt = 0
  }

  /** Forgets the ranges that another engine or a rollback has taken. The next round claims those that are still owned. */
  #retain(ranges: readonly number[]): void {
    const retained = new Set(ranges)
    for (const range of this.#held) if (!retained.has(range)) this.#held.delete(range)
  }

  /** Waits for the journal, so that the tables show no change that a crash of this process would undo. */
  #committed(): Promise<void> {
    return new Promise((resolve, reject) => {
      // The error itself has advice for the caller of a change, and its cause describes the store's failure.
      this.#context.store.afterSync(error => (error === undefined ? resolve() : reject(error.cause ?? error)))
      this.#context.requestTurnEnd()
    })
  }
}
