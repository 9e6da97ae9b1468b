/**
 * Remembers the generations of tasks that finished before their range moved. A range copy omits the recent results, so
 * the new owner would otherwise give a recreated task the run IDs of the finished task.
 *
 * Invariant: a copy includes these generations, and the receiver stores them before the copy ends.
 */

import { CorruptBytes, utf8Of } from '../../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import { NAME_PATTERN } from '../../../model/task/ids/ids.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { pagesOf } from '../pages.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { FINISHED_GENERATIONS_KEY } from './history-format.ts'
import type { FinishedGeneration, RecentResults, RecentResultsOptions } from './recent-results.ts'

interface FinishedGenerationsParts {
  readonly results: RecentResults
  readonly clock: Pick<Clock, 'now'>
  readonly store: RetryingStore
}

/** Keeps a page small enough for one message and one stored value. */
const PAGE_SIZE = 1000
/** A page is a JSON array. The copy's pages of the request log begin with a small format number. */
const PAGE_START = '['.charCodeAt(0)

export function isGenerationsPage(bytes: Uint8Array): boolean {
  return bytes[0] === PAGE_START
}

export class FinishedGenerations {
  readonly #options: RecentResultsOptions
  readonly #parts: FinishedGenerationsParts
  readonly #byId = new Map<string, FinishedGeneration>()
  /** The stored pages in the order of their keys, each with the end time of its newest task. */
  #pages: Array<{ readonly key: Uint8Array; readonly endedAt: number }> = []

  constructor(options: RecentResultsOptions, parts: FinishedGenerationsParts) {
    this.#options = options
    this.#parts = parts
  }

  async open(): Promise<void> {
    const keys = { gte: FINISHED_GENERATIONS_KEY, lt: Uint8Array.of(...FINISHED_GENERATIONS_KEY, 0xff) }
    for await (const entries of pagesOf(this.#parts.store, keys))
      for (const [key, value] of entries)
        this.#addPage(key, parseChecksummedJson(value, 'the generations of finished tasks', parseGenerations))
    this.#writeAndPrune([])
  }

  of(id: string): FinishedGeneration | undefined {
    const entry = this.#byId.size === 0 ? undefined : this.#byId.get(id)
    return entry !== undefined && this.#isRetained(entry) ? entry : undefined
  }

  /** Encodes the generations that a new replica of the range needs. */
  encodePages(range: number): Uint8Array[] {
    const copied = [...this.#byId.values()].filter(entry => entry.range === range)
    // Derived IDs are excluded, because a redelivered follow-up must get the same generation again.
    const entries = [...copied, ...this.#parts.results.generationsIn(range)].filter(
      entry => this.#isRetained(entry) && NAME_PATTERN.test(entry.id),
    )
    const pages: Uint8Array[] = []
    while (entries.length > 0) pages.push(Buffer.from(JSON.stringify(entries.splice(0, PAGE_SIZE))))
    return pages
  }

  /** Throws CorruptBytes. */
  adoptPage(bytes: Uint8Array): void {
    let value: unknown
    try {
      value = JSON.parse(utf8Of(bytes))
    } catch (cause) {
      throw new CorruptBytes('the list of finished task generations is not JSON', { cause })
    }
    this.adopt(parseGenerations(value))
  }

  /** Stores the new generations, and deletes the expired ones. The journal's next sync makes the write durable. */
  adopt(entries: readonly FinishedGeneration[]): void {
    const added = entries.filter(entry => this.#isNew(entry))
    if (added.length === 0) return
    const key = keyAfter(this.#pages.at(-1)?.key)
    this.#addPage(key, added)
    this.#writeAndPrune([{ type: 'put', key, value: toChecksummedJson(added) }])
  }

  #writeAndPrune(ops: StoreOp[]): void {
    for (const page of this.#pages) if (!this.#isRetained(page)) ops.push({ type: 'del', key: page.key })
    this.#pages = this.#pages.filter(page => this.#isRetained(page))
    // The error can be ignored here, because a store failure stops the engine.
    if (ops.length > 0) this.#parts.store.write(ops, false).catch(() => undefined)
  }

  #addPage(key: Uint8Array, entries: readonly FinishedGeneration[]): void {
    this.#pages.push({ key, endedAt: entries.reduce((latest, { endedAt }) => Math.max(latest, endedAt), 0) })
    for (const entry of entries) if (this.#isNew(entry)) this.#byId.set(entry.id, entry)
    // A node retains no more generations than results.
    const excess = this.#byId.size - this.#options.completedTotalMax
    if (excess <= 0) return
    const oldestFirst = [...this.#byId.values()].sort((a, b) => a.endedAt - b.endedAt)
    for (const { id } of oldestFirst.slice(0, excess)) this.#byId.delete(id)
  }

  #isNew(entry: FinishedGeneration): boolean {
    return this.#isRetained(entry) && entry.life > (this.of(entry.id)?.life ?? Number.NEGATIVE_INFINITY)
  }

  #isRetained({ endedAt }: { readonly endedAt: number }): boolean {
    return endedAt >= this.#parts.clock.now() - this.#options.completedMs
  }
}

/** A key ends with the page's number. Version 0.5.0 stores one page without a number. */
function keyAfter(last: Uint8Array = FINISHED_GENERATIONS_KEY): Uint8Array {
  const { length } = FINISHED_GENERATIONS_KEY
  const key = Buffer.concat([last], length + 4)
  key.writeUInt32BE(key.readUInt32BE(length) + 1, length)
  return Uint8Array.from(key)
}

/** Validates a stored or received list. Throws CorruptBytes. */
export function parseGenerations(value: unknown): FinishedGeneration[] {
  if (Array.isArray(value) && value.every(isGeneration)) return value
  throw new CorruptBytes('the list of finished task generations is malformed')
}

function isGeneration(value: Partial<FinishedGeneration> | null): boolean {
  if (typeof value?.id !== 'string' || ![value.range, value.life, value.endedAt].every(Number.isFinite))
    return false
  const { call } = value
  return (
    call === undefined ||
    (typeof call?.caller === 'string' && [call.requestNumber, call.madeAt].every(Number.isFinite))
  )
}
