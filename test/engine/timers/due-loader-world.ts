/**
 * Runs the real due loader against a fake task store with slow flushes and loads, snapshot cursors and a bounded run
 * queue.
 */

import { expect } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { NextDueBounds } from '../../../src/engine/store/indexes/index-bounds.ts'
import { dueKey, firstDueKey, taskIdOfDueKey } from '../../../src/engine/store/keys.ts'
import { DueLoader, type DueLoaderStore } from '../../../src/engine/timers/due-loader.ts'
import { type Run, TaskRecord } from '../../../src/model/task/record.ts'
import type { StoreCursor } from '../../../src/ports/store.ts'
import { definitionOf } from '../../support/tasks.ts'

export const AHEAD_MS = 100
export const RANGES = 2

interface Held {
  readonly record: TaskRecord
  inMemory: boolean
  /** Whether the record has changes that are not in the index. */
  dirty: boolean
  fired: boolean
  /** Whether the record may be evicted because it is due and the queue is full. */
  leaving: boolean
  /** Whether the task was evicted while it was due. The backlog, not the loader, brings such a task back. */
  passedOver: boolean
}

export class World implements DueLoaderStore<Run> {
  readonly clock = new VirtualClock({ wallMs: 0 })
  readonly held = new Map<string, Held>()
  readonly dueLoader: DueLoader<Run>
  /** The due keys, by their hex encoding. Entries may be stale. */
  #index = new Map<string, Uint8Array>()
  #spill: Promise<void> | undefined
  #delays: readonly number[]
  #drawn = 0
  running: Promise<void> | undefined
  room: number
  error: unknown

  constructor(loadedMax: number, pageMax: number, room: number, delays: readonly number[], rangesAtOnce = 1) {
    this.room = room
    this.#delays = delays
    this.dueLoader = new DueLoader<Run>(
      { store: this, clock: this.clock },
      { aheadMs: AHEAD_MS, loadedMax, pageMax, rangesAtOnce },
      {
        loaded: record => this.#settle(this.#of(record)),
      },
    )
    this.dueLoader.start(RANGES)
  }

  // The store interface that the loader uses

  readonly nextDue = new NextDueBounds()

  get size(): number {
    return [...this.held.values()].filter(each => each.inMemory).length
  }

  async flushBatchWritten(): Promise<void> {
    while (this.#spill !== undefined) await this.#spill
  }

  dueCursor(range: number, from: Uint8Array): StoreCursor {
    const lt = firstDueKey(range + 1)
    const keys = [...this.#index.values()]
      .filter(key => Buffer.compare(key, from) >= 0 && Buffer.compare(key, lt) < 0)
      .sort(Buffer.compare)
    return {
      next: async max => {
        await this.#delay()
        return keys.splice(0, max).map(key => [key, new Uint8Array(0)])
      },
      close: () => this.#delay(),
    }
  }

  async loadDue(keys: readonly Uint8Array[]): Promise<Array<{ record: TaskRecord | undefined }>> {
    await this.#delay()
    return keys.map(key => {
      const each = this.held.get(taskIdOfDueKey(key)) as Held
      if (each.fired) return { record: undefined }
      each.inMemory = true
      return { record: each.record }
    })
  }

  release(record: TaskRecord): void {
    const each = this.#of(record)
    if (!each.inMemory || each.dirty || each.fired) return
    const { range, indexedDue, id } = record
    if (!each.leaving && this.dueLoader.covers(range, indexedDue, id)) {
      if (this.#writing.has(each) || !this.dueLoader.tryPostpone(range, indexedDue, this.clock.now())) return
      this.#postponed.add(each)
    }
    each.inMemory = false
    if (!each.leaving) return
    each.leaving = false
    each.passedOver = true
  }

  // Test operations

  /** Creates or reschedules a task to be due in `due` ms. */
  set(id: string, range: number, due: number): void {
    const at = this.clock.now() + due
    const known = this.held.get(id)
    if (known === undefined) {
      const record = new TaskRecord<Run>(
        id,
        range,
        1,
        true,
        definitionOf({ id, schedule: { kind: 'at', at } }),
      )
      const fresh = { record, inMemory: true, dirty: true, fired: false, leaving: false, passedOver: false }
      this.held.set(id, fresh)
      return this.#settle(fresh)
    }
    if (known.fired) return
    Object.assign(known, { inMemory: true, dirty: true, leaving: false, passedOver: false })
    known.record.next = at
    this.#settle(known)
  }

  /** Flushes dirty records after a delay, then evicts those that are not needed in memory. */
  spill(): void {
    if (this.#spill !== undefined) return
    const chunk = [...this.held.values()].filter(each => each.dirty && !each.fired)
    // Capture the current state. A record that changes during the flush becomes dirty again.
    const states = chunk.map(({ record }) => ({ before: record.indexedDue, due: record.dueAt }))
    for (const each of chunk) {
      each.dirty = false
      each.record.indexedDue = each.record.dueAt
    }
    for (const { record } of chunk) this.nextDue.lowerBound(record.range, record.dueAt)
    const writing = new Set(chunk)
    this.#writing = writing
    this.#spill = this.#delay().then(() => {
      chunk.forEach(({ record: { range, id } }, i) => {
        const { before, due } = states[i] as { before: number; due: number }
        if (!Number.isNaN(before)) this.#index.delete(hex(dueKey(range, before, id)))
        const key = dueKey(range, due, id)
        this.#index.set(hex(key), key)
      })
      this.#writing = new Set()
      this.#spill = undefined
      for (const { record } of chunk) this.release(record)
    })
  }

  #writing = new Set<Held>()
  /** The evicted records whose rewind takes effect when the idle loader next advances. */
  readonly #postponed = new Set<Held>()

  /** Fires due tasks while the queue has room, then advances the loader. */
  wake(): void {
    for (const each of this.held.values()) if (each.inMemory || each.passedOver) this.#settle(each)
    for (const each of this.held.values())
      if (each.leaving && !this.#writing.has(each)) this.release(each.record)
    if (this.running === undefined) this.#postponed.clear()
    const begun = this.dueLoader.advance(this.clock.now())
    if (begun === undefined) return
    this.running = begun.then(
      () => {
        this.running = undefined
      },
      (error: unknown) => {
        this.error = error
      },
    )
  }

  #settle(each: Held): void {
    if (each.fired || each.record.dueAt > this.clock.now()) return
    if (this.room <= 0) {
      each.leaving = true
      return
    }
    this.room--
    Object.assign(each, { fired: true, inMemory: false, dirty: false, leaving: false, passedOver: false })
    this.#index.delete(hex(dueKey(each.record.range, each.record.indexedDue || 0, each.record.id)))
  }

  /** Checks that an idle loader has missed no record below its position. */
  check(): void {
    expect(this.error).toBeUndefined()
    if (this.running !== undefined) return
    for (const { record, inMemory, fired, passedOver } of this.held.values()) {
      if (inMemory || fired || passedOver || this.#postponed.has(this.#of(record))) continue
      const { range, indexedDue, id } = record
      expect(this.dueLoader.covers(range, indexedDue, id), `${id}, due at ${indexedDue}, is nowhere`).toBe(
        false,
      )
    }
  }

  /** Provides ample time and queue capacity, then asserts that every task has fired. */
  async drain(): Promise<void> {
    const left = (): string[] => [...this.held].filter(([, each]) => !each.fired).map(([id]) => id)
    for (let i = 0; i < 200 && left().length > 0; i++) {
      this.room = 1000
      this.spill()
      this.wake()
      await this.clock.advanceBy(20)
      this.check()
    }
    expect(left()).toEqual([])
  }

  #delay(): Promise<void> {
    const ms = this.#delays[this.#drawn++ % this.#delays.length] as number
    return new Promise(resolve => this.clock.setTimer(ms, resolve))
  }

  #of(record: TaskRecord): Held {
    return this.held.get(record.id) as Held
  }
}

const hex = (key: Uint8Array): string => Buffer.from(key).toString('hex')
