/**
 * Reads and writes mesh-wide settings. A setting is a map of named entries that is stored and replicated like a task.
 * model/wire/settings.ts lists the settings and defines how concurrent changes merge.
 *
 *     const keys = await settings.read('access-keys')                          // name -> { value, version }
 *     await settings.change('access-keys', 'ci', value, null)                  // create only
 *     await settings.change('access-keys', 'ci', null, keys.get('ci').version) // delete if unchanged
 *     await settings.update('alerts', 'late', alert => ({ ...alert, url }))    // retries on CONFLICT
 *     const stop = settings.watch('access-keys', keys => ...)                  // notified within a second
 *
 * An entry is any JSON value except null, and a setting is limited to 256 KiB. `read` queries the setting's owner, so
 * it sees every acknowledged change. Frequent readers should use `watch` and cache the entries.
 */

import { monotonicNow, setTimer } from '../../adapters/system/native-time.ts'
import { isCarillonError } from '../../errors.ts'
import { microtask } from '../../lib/time/microtask.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { serializeJson } from '../../model/task/json-value.ts'
import { invalid } from '../../model/task/options/schema.ts'
import {
  entriesOf,
  isEntryName,
  readSetting,
  type SettingEntry,
  type SettingName,
  settingId,
} from '../../model/wire/settings.ts'
import type { EngineCalls } from '../calls/calls.ts'
import { callListener } from '../events/listeners.ts'
import type { CallOptions } from '../types.ts'
import type { WorkerClock } from '../workers/worker.ts'

export type SettingEntries = ReadonlyMap<string, SettingEntry>

interface SharedSettingsParts {
  readonly engineCalls: EngineCalls
  /** Runs `act` once the mesh is ready. */
  readonly runWhenReady: <T>(act: () => Promise<T>, signal?: AbortSignal) => Promise<T>
  readonly clock: Pick<WorkerClock, 'setTimer'>
}

const LONG_POLL_MS = 5000
const RETRY_DELAY_MS = 500
/** How many times `update()` tries while concurrent changes conflict with it. */
const TRIES_MAX = 100

export class SharedSettings {
  readonly #parts: SharedSettingsParts
  readonly #stopped = new AbortController()

  constructor(parts: SharedSettingsParts) {
    this.#parts = parts
  }

  /** Returns the setting's entries, including every change that has been acknowledged. */
  async read(name: SettingName, { signal }: CallOptions = {}): Promise<SettingEntries> {
    const { engineCalls, runWhenReady } = this.#parts
    const id = settingId(name)
    const { setting } = await runWhenReady(() => engineCalls.call({ method: 'setting', id }, signal), signal)
    return entriesOf(readSetting(setting ?? '[]'))
  }

  /**
   * Sets an entry by compare-and-swap, or deletes it if `value` is null. A null `version` requires that the entry does
   * not exist. Resolves with the new version once committed, or rejects with CONFLICT.
   */
  async change(
    name: SettingName,
    entry: string,
    value: unknown,
    version: string | null,
    { signal }: CallOptions = {},
  ): Promise<string | null> {
    const { engineCalls, runWhenReady } = this.#parts
    if (!isEntryName(entry)) throw invalid('entry', entry, 'a name of 1 to 200 characters')
    const change = { entry, value: JSON.parse(serializeJson(value, 'value')) as unknown, version }
    const answer = await runWhenReady(
      () => engineCalls.change('change-setting', settingId(name), signal, { change }),
      signal,
    )
    return answer.version
  }

  /** Applies a read-modify-write update to an entry, retrying on conflict. `make` returns null to delete the entry. */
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

  /** Calls the listener with the current entries and after each change. Returns a function that unsubscribes. */
  watch(name: SettingName, listener: (entries: SettingEntries) => void): () => void {
    const ended = new AbortController()
    const signal = AbortSignal.any([ended.signal, this.#stopped.signal])
    void this.#pollChanges(name, listener, signal)
    return () => ended.abort()
  }

  /** Ends all subscriptions when the node or client closes. */
  stop(): void {
    this.#stopped.abort()
  }

  async #pollChanges(
    name: SettingName,
    listener: (entries: SettingEntries) => void,
    signal: AbortSignal,
  ): Promise<void> {
    const { engineCalls, clock } = this.#parts
    let known: string | undefined
    while (!signal.aborted) {
      try {
        const request = { method: 'watch-setting', name, known, waitMs: LONG_POLL_MS } as const
        const { setting } = await engineCalls.call(request, signal)
        if (setting === null || signal.aborted) continue
        known = hashText(setting)
        callListener(listener, entriesOf(readSetting(setting)))
      } catch (error) {
        if (isCarillonError(error, 'ENGINE_STOPPED') || signal.aborted) return
        await sleep(clock, RETRY_DELAY_MS)
      }
    }
  }
}

/**
 * Coalesces concurrent callers into one rate-limited query. Each caller waits for a query that starts after its call,
 * because a query already in flight could miss a recent change.
 */
export class SingleFlight {
  readonly #query: () => Promise<void>
  readonly #minIntervalMs: number
  #lastQueryAt = Number.NEGATIVE_INFINITY
  /** The query that is scheduled but has not started yet. */
  #scheduledQuery: Promise<void> | undefined

  constructor(query: () => Promise<void>, everyMs: number) {
    this.#query = query
    this.#minIntervalMs = everyMs
  }

  refresh(): Promise<void> {
    this.#scheduledQuery ??= this.#queryAfterDelay()
    return this.#scheduledQuery
  }

  async #queryAfterDelay(): Promise<void> {
    const waitMs = this.#lastQueryAt + this.#minIntervalMs - monotonicNow()
    await new Promise<void>(resolve => (waitMs > 0 ? setTimer(waitMs, resolve) : microtask(resolve)))
    this.#scheduledQuery = undefined
    this.#lastQueryAt = monotonicNow()
    return this.#query()
  }
}
