/** A simulated journal on disk. A crash preserves all synced entries and a random prefix of the unsynced ones. */

import type { RangeState } from '../../src/protocols/replication/replica-host.ts'
import type { Agenda } from './agenda.ts'

export type Entry =
  | {
      readonly kind: 'change'
      readonly range: number
      readonly actor: number
      readonly n: number
      readonly bytes: Uint8Array
    }
  | { readonly kind: 'record'; readonly range: number; readonly bytes: Uint8Array }
  | { readonly kind: 'extras'; readonly range: number; readonly bytes: Uint8Array }
  | { readonly kind: 'drop'; readonly range: number; readonly id: string; readonly life: number }
  | { readonly kind: 'state'; readonly range: number; readonly state: RangeState }
  | { readonly kind: 'delete-state'; readonly range: number }
  | { readonly kind: 'delete-records'; readonly range: number }

export class Disk {
  store: string
  boot = 0
  readonly entries: Entry[]
  synced = 0

  constructor(store: string, entries: Entry[] = []) {
    this.store = store
    this.entries = entries
    this.synced = entries.length
  }

  /** Simulates a crash that preserves only the first `extra` unsynced entries. */
  truncateUnsynced(extra: number): void {
    this.entries.length = Math.min(this.entries.length, this.synced + extra)
    this.synced = this.entries.length
  }

  image(): Entry[] {
    return this.entries.slice(0, this.synced)
  }
}

/** Group commit over a disk, for one process. */
export class GroupCommitter {
  readonly #disk: Disk
  readonly #agenda: Agenda
  readonly #syncMs: () => number
  #syncCallbacks: Array<() => void> = []
  #isSyncing = false
  #isStopped = false

  constructor(disk: Disk, agenda: Agenda, syncMs: () => number) {
    this.#disk = disk
    this.#agenda = agenda
    this.#syncMs = syncMs
  }

  afterSync(done: () => void): void {
    this.#syncCallbacks.push(done)
    this.#startSync()
  }

  #startSync(): void {
    if (this.#isSyncing || this.#syncCallbacks.length === 0) return
    this.#isSyncing = true
    const upTo = this.#disk.entries.length
    const callbacks = this.#syncCallbacks
    this.#syncCallbacks = []
    this.#agenda.after(this.#syncMs(), () => {
      if (this.#isStopped) return
      this.#disk.synced = Math.max(this.#disk.synced, upTo)
      this.#isSyncing = false
      for (const done of callbacks) done()
      this.#startSync()
    })
  }

  stop(): void {
    this.#isStopped = true
  }
}

/** Replays journal entries and returns the final state of each range. */
export function replayRangeStates(entries: readonly Entry[]): Map<number, RangeState> {
  const states = new Map<number, RangeState>()
  for (const entry of entries) {
    const { range } = entry
    if (entry.kind === 'state') states.set(range, entry.state)
    else if (entry.kind === 'delete-state') states.delete(range)
    else if (entry.kind === 'change') {
      const state = states.get(range)
      if (state === undefined) continue
      const { vector } = state
      if (vector.of(entry.actor) < entry.n)
        states.set(range, { ...state, vector: vector.advance(entry.actor, entry.n) })
    } else if (entry.kind === 'drop') {
      const state = states.get(range)
      if (state !== undefined)
        states.set(range, { ...state, vector: state.vector.withGeneration(entry.life) })
    }
  }
  return states
}
