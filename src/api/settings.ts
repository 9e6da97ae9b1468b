/**
 * Shared settings, as the user's thread has them: entries by their names, the same on every node and client of the mesh, kept and
 * replicated like tasks. model/wire/settings.ts says which settings there are, and what two changes at once make of one.
 *
 *     const keys = await client.settings.read('access-keys')                           // Map of name -> { value, version }
 *     await client.settings.change('access-keys', 'ci', { role: 'reader' }, null)       // null: there must be none of that name yet
 *     await client.settings.change('access-keys', 'ci', null, keys.get('ci').version)   // removes it; CONFLICT if it was changed meanwhile
 *     await client.settings.update('alerts', 'late', alert => ({ ...alert, on: true })) // reads, changes, and repeats that after a CONFLICT
 *     const end = client.settings.watch('access-keys', keys => ...)                     // now, and within a second of each change
 *
 * `client` is any node or client of the library (LocalNode, LocalClient). An entry is a JSON value, but not null; the entries of one
 * setting may have 256 KiB together. `read` asks the owner, and so knows every change that was answered. Who looks often, as at each
 * request, watches instead, and looks in the map that came last.
 */

import { isCarillonError } from '../errors.ts'
import { sleep } from '../lib/try-again.ts'
import { hashText } from '../model/task/derived-ids.ts'
import { jsonText } from '../model/task/json-value.ts'
import { invalid } from '../model/task/options/schema.ts'
import {
  entriesOf,
  isEntryName,
  readSetting,
  type SettingEntry,
  type SettingName,
  settingId,
} from '../model/wire/settings.ts'
import type { EngineCalls } from './calls.ts'
import { callListener } from './listeners.ts'
import type { CallOptions } from './types.ts'
import type { WorkerClock } from './workers/worker.ts'

export type SettingEntries = ReadonlyMap<string, SettingEntry>

interface SharedSettingsParts {
  readonly engineCalls: EngineCalls
  /** Makes the call when the mesh takes work. */
  readonly pass: <T>(act: () => Promise<T>, signal?: AbortSignal) => Promise<T>
  readonly clock: Pick<WorkerClock, 'setTimer'>
}

/** A question that waits for the next change is asked anew after so long, ms. */
const WAIT_MS = 5000
/** A question that failed is asked again after so long, ms. */
const AGAIN_MS = 500
/** Others may change the same entry so often at once. */
const TRIES_MAX = 100

export class SharedSettings {
  readonly #parts: SharedSettingsParts
  readonly #stopped = new AbortController()

  constructor(parts: SharedSettingsParts) {
    this.#parts = parts
  }

  /** The entries of the setting, with every change that was answered before. */
  async read(name: SettingName, { signal }: CallOptions = {}): Promise<SettingEntries> {
    const { engineCalls, pass } = this.#parts
    const id = settingId(name)
    const { setting } = await pass(() => engineCalls.call({ method: 'setting', id }, signal), signal)
    return entriesOf(readSetting(setting ?? '[]'))
  }

  /**
   * Changes an entry, or removes it (`value` null), if it still has the version that was read; null: if there is none. Resolves with
   * its new version once that is committed. Rejects with CONFLICT if it was changed meanwhile.
   */
  async change(
    name: SettingName,
    entry: string,
    value: unknown,
    version: string | null,
    { signal }: CallOptions = {},
  ): Promise<string | null> {
    const { engineCalls, pass } = this.#parts
    if (!isEntryName(entry)) throw invalid('entry', entry, 'a name of 1 to 200 characters')
    const json = jsonText(value)
    if (!('text' in json)) throw invalid(`value${json.path}`, json.found, 'a JSON value')
    const change = { entry, value: JSON.parse(json.text) as unknown, version }
    const answer = await pass(
      () => engineCalls.change('change-setting', settingId(name), signal, { change }),
      signal,
    )
    return answer.version
  }

  /** Makes a new value of the entry from the one that is there, again if another change came between. Null removes it. */
  async update<T>(
    name: SettingName,
    entry: string,
    make: (value: T | undefined) => T | null,
    options?: CallOptions,
  ): Promise<string | null> {
    for (let tries = 1; ; tries++) {
      const known = (await this.read(name, options)).get(entry)
      const value = make(known?.value as T | undefined)
      if (value === null && known === undefined) return null
      try {
        return await this.change(name, entry, value, known?.version ?? null, options)
      } catch (error) {
        if (!isCarillonError(error, 'CONFLICT') || tries === TRIES_MAX) throw error
      }
    }
  }

  /** Calls the listener with the entries, once they are known, and at each change. Returns what ends that. */
  watch(name: SettingName, listener: (entries: SettingEntries) => void): () => void {
    const ended = new AbortController()
    const signal = AbortSignal.any([ended.signal, this.#stopped.signal])
    void this.#follow(name, listener, signal)
    return () => ended.abort()
  }

  /** The node or client closes. */
  stop(): void {
    this.#stopped.abort()
  }

  async #follow(
    name: SettingName,
    listener: (entries: SettingEntries) => void,
    signal: AbortSignal,
  ): Promise<void> {
    const { engineCalls, clock } = this.#parts
    let known: string | undefined
    while (!signal.aborted) {
      try {
        const request = { method: 'watch-setting', name, known, waitMs: WAIT_MS } as const
        const { setting } = await engineCalls.call(request, signal)
        if (setting === null || signal.aborted) continue
        known = hashText(setting)
        callListener(listener, entriesOf(readSetting(setting)))
      } catch (error) {
        if (isCarillonError(error, 'ENGINE_STOPPED') || signal.aborted) return
        await sleep(clock, AGAIN_MS)
      }
    }
  }
}

/**
 * One question for all who want its answer at about the same time, so that many callers don't keep the mesh busy. Each
 * gets the answer to a question that was asked after its call, as what it looks for may have come just now.
 */
export class SingleFlight {
  readonly #ask: () => Promise<void>
  readonly #everyMs: number
  #askedAt = Number.NEGATIVE_INFINITY
  /** Not asked yet. */
  #next: Promise<void> | undefined

  constructor(ask: () => Promise<void>, everyMs: number) {
    this.#ask = ask
    this.#everyMs = everyMs
  }

  answered(): Promise<void> {
    this.#next ??= this.#later()
    return this.#next
  }

  async #later(): Promise<void> {
    const waitMs = this.#askedAt + this.#everyMs - performance.now()
    await new Promise<void>(resolve => (waitMs > 0 ? setTimeout(resolve, waitMs) : queueMicrotask(resolve)))
    this.#next = undefined
    this.#askedAt = performance.now()
    return this.#ask()
  }
}
