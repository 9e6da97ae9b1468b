/**
 * Caches the mesh's shared settings (model/wire/settings.ts) for local watchers, which are engine components and
 * long-polling clients.
 *
 * A node fetches a watched setting from its owner after each change notification (ports/network.ts). Notifications can
 * be lost, so a node in a mesh also polls. Unwatched settings are not polled.
 *
 * Fetched entries are merged with the cache. If the owner lacks entries, for example after a partition, this node sends
 * them back (read repair).
 */

import { LongPolls } from '../../../lib/long-poll.ts'
import { hashText } from '../../../model/task/ids/derived-ids.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import {
  entriesOf,
  lastEditedAt,
  mergeSettings,
  NO_SETTING,
  readSetting,
  type Setting,
  type SettingEntry,
  type SettingName,
  settingId,
  settingText,
} from '../../../model/wire/settings.ts'
import type { Clock, Timer } from '../../../ports/clock.ts'

interface SettingsParts {
  readonly clock: Clock
  /** Fetches the setting from its owner. */
  readonly fetch: (request: CallRequest<'setting'>) => Promise<CallResponses['setting']>
  readonly repairOwner: (id: string, joins: string) => Promise<unknown>
  /** Whether other nodes can change settings too. */
  readonly isShared: () => boolean
  /** Subscribes to change notifications. Returns false if they are unavailable. */
  readonly listen: () => boolean
  /** Notifies other nodes of a local change. */
  readonly publishChange: (name: SettingName) => void
}

type SettingListener = (entries: ReadonlyMap<string, SettingEntry>) => void

/** The polling interval, which bounds the delay after a lost notification. */
const POLL_INTERVAL_MS = 5000
/** The polling interval if notifications are unavailable. */
const FAST_POLL_INTERVAL_MS = 700

interface CachedSetting {
  readonly name: SettingName
  setting: Setting
  /** Undefined until the owner's first response. */
  hash: string | undefined
  readonly listeners: Set<SettingListener>
  readonly polls: LongPolls
  /** Whether a fetch from the owner is in flight. */
  isAsking: boolean
  /** Whether the setting may have changed since the current fetch began. */
  isStale: boolean
  timer: Timer | undefined
}

export class Settings {
  readonly #parts: SettingsParts
  readonly #cache = new Map<SettingName, CachedSetting>()
  readonly #changeCallbacks: Array<{ readonly name: SettingName; readonly act: () => void }> = []
  #receivesNotifications = false
  #isStopped = false

  constructor(parts: SettingsParts) {
    this.#parts = parts
  }

  /** Calls the listener when the entries are loaded and after each change. Returns a function that unsubscribes. */
  watch(name: SettingName, listener: SettingListener): () => void {
    const cached = this.#get(name)
    cached.listeners.add(listener)
    if (cached.hash !== undefined) listener(entriesOf(cached.setting))
    this.#fetchFromOwner(cached)
    return () => cached.listeners.delete(listener)
  }

  /** Fetches the setting now. When this resolves, watchers have seen every change acknowledged before the call. */
  async refresh(name: SettingName): Promise<void> {
    const cached = this.#get(name)
    const { setting } = await this.#parts.fetch({
      method: 'setting',
      id: settingId(name),
      known: cached.hash,
    })
    this.#merge(cached, setting)
  }

  /** Returns when an existing entry of the cached setting last changed, or 0. */
  editedAt(name: SettingName): number {
    return lastEditedAt(this.#get(name).setting)
  }

  /** Registers a callback for change notifications, without fetching the setting. Notifications can be lost. */
  onNotification(name: SettingName, act: () => void): void {
    this.#parts.listen()
    this.observeNotifications(name, act)
  }

  /** Like `onNotification`, but relies on another component to subscribe. In a running node, the alerts subscribe. */
  observeNotifications(name: SettingName, act: () => void): void {
    this.#changeCallbacks.push({ name, act })
  }

  /**
   * Handles a long poll. Resolves with the setting once its hash differs from `hash`, or with a null setting after
   * `waitMs`.
   */
  when(name: SettingName, hash: string | undefined, waitMs: number): Promise<CallResponses['watch-setting']> {
    const cached = this.#get(name)
    const hasChanged = (): boolean => cached.hash !== undefined && cached.hash !== hash
    const answer = (): CallResponses['watch-setting'] => ({
      setting: hasChanged() ? settingText(cached.setting) : null,
    })
    // The cache may be stale if the setting has not been watched recently.
    const isFresh = cached.timer !== undefined || cached.isAsking || !this.#parts.isShared()
    if (isFresh && hasChanged()) return Promise.resolve(answer())
    const answered = cached.polls.wait(waitMs, hasChanged, answer)
    if (!isFresh || cached.hash === undefined) this.#fetchFromOwner(cached)
    return answered
  }

  /** Announces a change that this node made as the owner. */
  changed(name: SettingName): void {
    this.#parts.publishChange(name)
    this.receiveNotification(name)
  }

  /** Handles a change notification. */
  receiveNotification(name: string): void {
    for (const onNotification of this.#changeCallbacks) if (onNotification.name === name) onNotification.act()
    const cached = this.#cache.get(name as SettingName)
    if (cached !== undefined && isWatched(cached)) this.#fetchFromOwner(cached)
  }

  stop(): void {
    this.#isStopped = true
    for (const { timer } of this.#cache.values()) timer?.cancel()
  }

  #get(name: SettingName): CachedSetting {
    let cached = this.#cache.get(name)
    if (cached === undefined) {
      this.#receivesNotifications = this.#parts.listen()
      cached = {
        name,
        setting: NO_SETTING,
        hash: undefined,
        listeners: new Set(),
        polls: new LongPolls(this.#parts.clock),
        isAsking: false,
        isStale: false,
        timer: undefined,
      }
      this.#cache.set(name, cached)
    }
    return cached
  }

  #fetchFromOwner(cached: CachedSetting): void {
    if (this.#isStopped) return
    if (cached.isAsking) {
      cached.isStale = true
      return
    }
    cached.isAsking = true
    cached.timer?.cancel()
    cached.timer = undefined
    this.#parts
      .fetch({ method: 'setting', id: settingId(cached.name), known: cached.hash })
      .then(({ setting }) => this.#merge(cached, setting))
      // The next poll retries a failed fetch.
      .catch(() => undefined)
      .finally(() => this.#afterFetch(cached))
  }

  #afterFetch(cached: CachedSetting): void {
    cached.isAsking = false
    if (cached.isStale) {
      cached.isStale = false
      return this.#fetchFromOwner(cached)
    }
    if (this.#isStopped || !isWatched(cached)) return
    if (cached.hash !== undefined && !this.#parts.isShared()) return
    cached.timer = this.#parts.clock.setTimer(
      this.#receivesNotifications ? POLL_INTERVAL_MS : FAST_POLL_INTERVAL_MS,
      () => {
        cached.timer = undefined
        if (isWatched(cached)) this.#fetchFromOwner(cached)
      },
    )
  }

  #merge(cached: CachedSetting, text: string | null): void {
    if (text === null) return
    const setting = mergeSettings(cached.setting, readSetting(text))
    const mergedText = settingText(setting)
    if (mergedText !== text)
      this.#parts.repairOwner(settingId(cached.name), mergedText).catch(() => undefined)
    const hash = hashText(mergedText)
    if (hash === cached.hash) return
    cached.hash = hash
    cached.setting = setting
    cached.polls.notify()
    const entries = entriesOf(setting)
    for (const listener of cached.listeners) listener(entries)
  }
}

function isWatched({ listeners, polls }: CachedSetting): boolean {
  return listeners.size > 0 || polls.size > 0
}
