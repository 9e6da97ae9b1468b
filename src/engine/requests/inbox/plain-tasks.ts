/**
 * Schedules the plain tasks in the database's inbox. Reading a row twice is harmless, because such a task keeps its ID
 * reserved after it has ended.
 */

import { InvariantError, isCarillonError } from '../../../errors.ts'
import { hexOf } from '../../../lib/bytes.ts'
import { generatedAt } from '../../../lib/id-generator.ts'
import { CALLER_BYTES, type Definition, withRequest } from '../../../model/task/definition.ts'
import { decodeInboxRow, MARKER_ROW_PREFIX } from '../../../model/wire/inbox-row.ts'
import type { ScheduleResults } from '../schedule.ts'
import { IDLE_POLL_MS_MAX, InboxPasses, type InboxPassesParts } from './passes.ts'
import { ReservedIds, type ReservedIdsParts } from './reserved-ids.ts'
import { type RowRange, rowsNear, rowsOf } from './rows.ts'

export interface PlainTasksParts extends InboxPassesParts, ReservedIdsParts {
  readonly schedule: (tasks: readonly Definition[], mark: number) => Promise<ScheduleResults>
}

export class PlainTasks {
  readonly passes: InboxPasses<readonly Definition[]>
  readonly reservedIds: ReservedIds
  readonly #parts: PlainTasksParts
  readonly #rows: RowRange
  readonly #caller: string
  #requestCount = 0
  /** Resolves when the latest search has ended, even if it failed. */
  #lastSearch: Promise<unknown> = Promise.resolve()
  /** The search that waits for the current one. */
  #nextSearch: { readonly ids: Set<string>; readonly errors: Promise<Map<string, unknown>> } | undefined

  constructor(parts: PlainTasksParts) {
    this.#parts = parts
    this.#caller = hexOf(parts.random.bytes(CALLER_BYTES))
    this.#rows = {
      page: (after, max) => parts.inbox.table.page(after, max),
      prefix: '',
      before: MARKER_ROW_PREFIX,
    }
    this.reservedIds = new ReservedIds(parts, this.#rows)
    const execute = async (batch: ReadonlyMap<string, readonly Definition[]>): Promise<string[]> => {
      await this.#schedule([...batch.values()].flat())
      return [...batch.keys()]
    }
    this.passes = new InboxPasses<readonly Definition[]>(parts, {
      pollMsMax: () => IDLE_POLL_MS_MAX,
      list: beganAt => rowsOf(this.#rows, beganAt),
      decode: decodeInboxRow,
      begin: () => ({ execute, end: () => undefined }),
    })
  }

  /** Reads the inbox if the task may still be there. Returns undefined if a call about the task need not wait. */
  waitFor(id: string): Promise<void> | undefined {
    const { store, ownership } = this.#parts
    if (generatedAt(id) === undefined || store.lastGenerationOf(id) !== undefined) return undefined
    if (!ownership().owns(store.rangeOf(id))) return undefined
    return store.load([id]).then(async ([record]) => {
      // A pass may have proposed the task during the lookup. Queries see only committed tasks.
      await (record === undefined ? this.#readFor(id) : store.whenCommitDecided(id))
    })
  }

  /** Like `waitFor`, but also waits for the deletion of a known task's row, because a standalone store frees a cancelled ID. */
  waitToCancel(id: string): Promise<void> | undefined {
    // A failure must not prevent the cancellation, which may be the remedy for a full database.
    const rowDeleted = (): Promise<void> | undefined =>
      this.#parts.store.inMemory(id)?.definition.isFromInbox === true
        ? this.#readFor(id).catch(() => undefined)
        : undefined
    return this.waitFor(id)?.then(rowDeleted) ?? rowDeleted()
  }

  /** Resolves when the inbox has no row with this task. Concurrent calls share one search. */
  async #readFor(id: string): Promise<void> {
    if (this.#nextSearch === undefined) {
      const ids = new Set<string>()
      const errors = this.#lastSearch.then(() => this.#search(ids))
      this.#nextSearch = { ids, errors }
      this.#lastSearch = errors.catch(() => undefined)
    }
    this.#nextSearch.ids.add(id)
    const error = (await this.#nextSearch.errors).get(id)
    if (error !== undefined) throw error
  }

  /** Schedules the rows that have these tasks, and leaves all other rows to a pass. Returns the errors by task ID. */
  async #search(ids: Set<string>): Promise<Map<string, unknown>> {
    this.#nextSearch = undefined
    const errors = new Map<string, unknown>()
    let hasSeenRow = false
    for await (const row of rowsNear(this.#rows, this.#parts.clock.now(), ids)) {
      if (!hasSeenRow) void this.passes.read()
      hasSeenRow = true
      const tasks = decodeInboxRow(row.bytes) ?? []
      const found = tasks.filter(({ id }) => ids.delete(id))
      if (found.length === 0) continue
      await this.passes.executeEarly(row.id, tasks).catch((error: unknown) => {
        for (const { id } of found) errors.set(id, error)
      })
      if (ids.size === 0) break
    }
    return errors
  }

  /** Each task becomes a new request, because the caller's request may be too old by now. */
  async #schedule(tasks: readonly Definition[]): Promise<void> {
    if (tasks.length === 0) return
    const [caller, mark, madeAt] = [this.#caller, this.#requestCount, this.#parts.clock.now()]
    const requests = tasks.map(task =>
      withRequest(task, { caller, n: this.#requestCount++, madeAt, isFromInbox: true }),
    )
    const results = await this.#parts.schedule(requests, mark)
    // An empty list means that all tasks were created.
    if (results.length > 0 && results.length !== tasks.length)
      throw new InvariantError(`${tasks.length} tasks from the inbox got ${results.length} results`)
    const error = results.find(result => isCarillonError(result))
    if (error !== undefined) throw error
  }
}
