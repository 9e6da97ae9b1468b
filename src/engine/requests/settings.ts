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

import { LongPolls } from '../../lib/long-poll.ts'
import { hashText } from '../../model/task/derived-ids.ts'
import type { CallAnswers, CallRequest } from '../../model/wire/calls.ts'
import {
  entriesOf,
  joined,
  NO_SETTING,
  readSetting,
  type Setting,
  type SettingEntry,
  type SettingName,
  settingId,
  settingText,
} from '../../model/wire/settings.ts'
import type { Clock, Timer } from '../../ports/clock.ts'

interface SettingsParts {
  readonly clock: Clock
  /** Fetches the setting from its owner. */
  readonly ask: (request: CallRequest<'setting'>) => Promise<CallAnswers['setting']>
  readonly bringBack: (id: string, joins: string) => Promise<unknown>
  /** Whether other nodes can change settings too. */
  readonly isShared: () => boolean
  /** Subscribes to change notifications. Returns false if they are unavailable. */
  readonly listen: () => boolean
  /** Notifies other nodes of a local change. */
  readonly tell: (name: SettingName) => void
}

type SettingListener = (entries: ReadonlyMap<string, SettingEntry>) => void

/** The polling interval, which bounds the delay after a lost notification. */
const ASK_MS = 5000
/** The polling interval if notifications are unavailable. */
const ASK_UNTOLD_MS = 700

interface Known {
  readonly name: SettingName
  setting: Setting
  /** Undefined until the owner's first response. */
  hash: string | undefined
  readonly listeners: Set<SettingListener>
  readonly polls: LongPolls
  isAsking: boolean
  /** Whether the setting may have changed since the current fetch began. */
  isStale: boolean
  timer: Timer | undefined
}

export class Settings {
  readonly #parts: SettingsParts
  readonly #known = new Map<SettingName, Known>()
  readonly #nudges: Array<{ readonly name: SettingName; readonly act: () => void }> = []
  #isTold = false
  #isStopped = false

  constructor(parts: SettingsParts) {
    this.#parts = parts
  }

  /** Calls the listener when the entries are loaded and after each change. Returns a function that unsubscribes. */
  watch(name: SettingName, listener: SettingListener): () => void {
    const known = this.#get(name)
    known.listeners.add(listener)
    if (known.hash !== undefined) listener(entriesOf(known.setting))
    this.#look(known)
    return () => known.listeners.delete(listener)
  }

  /** Fetches the setting now. When this resolves, watchers have seen every change acknowledged before the call. */
  async refresh(name: SettingName): Promise<void> {
    const known = this.#get(name)
    const { setting } = await this.#parts.ask({ method: 'setting', id: settingId(name), known: known.hash })
    this.#heard(known, setting)
  }

  /** Registers a callback for change notifications, without fetching the setting. Notifications can be lost. */
  nudge(name: SettingName, act: () => void): void {
    this.#parts.listen()
    this.#nudges.push({ name, act })
  }

  /**
   * Handles a long poll. Resolves with the setting once its hash differs from `hash`, or with a null setting after
   * `waitMs`.
   */
  when(name: SettingName, hash: string | undefined, waitMs: number): Promise<CallAnswers['watch-setting']> {
    const known = this.#get(name)
    const isNews = (): boolean => known.hash !== undefined && known.hash !== hash
    const answer = (): CallAnswers['watch-setting'] => ({
      setting: isNews() ? settingText(known.setting) : null,
    })
    // The cache may be stale if the setting has not been watched recently.
    const isFresh = known.timer !== undefined || known.isAsking || !this.#parts.isShared()
    if (isFresh && isNews()) return Promise.resolve(answer())
    const answered = known.polls.wait(waitMs, isNews, answer)
    if (!isFresh || known.hash === undefined) this.#look(known)
    return answered
  }

  /** Announces a change that this node made as the owner. */
  changed(name: SettingName): void {
    this.#parts.tell(name)
    this.heard(name)
  }

  /** Handles a change notification. */
  heard(name: string): void {
    for (const nudge of this.#nudges) if (nudge.name === name) nudge.act()
    const known = this.#known.get(name as SettingName)
    if (known !== undefined && isWatched(known)) this.#look(known)
  }

  stop(): void {
    this.#isStopped = true
    for (const { timer } of this.#known.values()) timer?.cancel()
  }

  #get(name: SettingName): Known {
    let known = this.#known.get(name)
    if (known === undefined) {
      this.#isTold = this.#parts.listen()
      known = {
        ...{
          name,
          setting: NO_SETTING,
          hash: undefined,
          listeners: new Set(),
          polls: new LongPolls(this.#parts.clock),
        },
        ...{ isAsking: false, isStale: false, timer: undefined },
      }
      this.#known.set(name, known)
    }
    return known
  }

  #look(known: Known): void {
    if (this.#isStopped) return
    if (known.isAsking) {
      known.isStale = true
      return
    }
    known.isAsking = true
    known.timer?.cancel()
    known.timer = undefined
    this.#parts
      .ask({ method: 'setting', id: settingId(known.name), known: known.hash })
      .then(({ setting }) => this.#heard(known, setting))
      // The next poll retries a failed fetch.
      .catch(() => undefined)
      .finally(() => this.#asked(known))
  }

  #asked(known: Known): void {
    known.isAsking = false
    if (known.isStale) {
      known.isStale = false
      return this.#look(known)
    }
    if (this.#isStopped || !isWatched(known)) return
    if (known.hash !== undefined && !this.#parts.isShared()) return
    known.timer = this.#parts.clock.setTimer(this.#isTold ? ASK_MS : ASK_UNTOLD_MS, () => {
      known.timer = undefined
      if (isWatched(known)) this.#look(known)
    })
  }

  #heard(known: Known, text: string | null): void {
    if (text === null) return
    const setting = joined(known.setting, readSetting(text))
    const both = settingText(setting)
    if (both !== text) this.#parts.bringBack(settingId(known.name), both).catch(() => undefined)
    const hash = hashText(both)
    if (hash === known.hash) return
    known.hash = hash
    known.setting = setting
    known.polls.tell()
    const entries = entriesOf(setting)
    for (const listener of known.listeners) listener(entries)
  }
}

function isWatched({ listeners, polls }: Known): boolean {
  return listeners.size > 0 || polls.size > 0
}
