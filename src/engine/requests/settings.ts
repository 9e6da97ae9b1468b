/**
 * Settings: what this node knows of the mesh's shared settings (model/wire/settings.ts), for all who watch one here: parts of the engine, and
 * clients, whose question is answered once the setting is another than the one they know.
 *
 * A node that watches settings is told of each change (ports/network.ts), and asks the owner for the new setting. As such word may be lost,
 * it also asks every few seconds. A setting that nobody watches costs nothing. A node that is alone makes all changes itself. What is heard is joined with what was known. If the owner lacks something of that,
 * as after a cut, this node brings it back.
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
  /** Asks the owner of the setting. */
  readonly ask: (request: CallRequest<'setting'>) => Promise<CallAnswers['setting']>
  readonly bringBack: (id: string, joins: string) => Promise<unknown>
  /** Others change settings, too. */
  readonly isShared: () => boolean
  /** The first setting is watched: this node is to hear at once of changes elsewhere. False: it can't. */
  readonly listen: () => boolean
  /** A setting was changed here. */
  readonly tell: (name: SettingName) => void
}

type SettingListener = (entries: ReadonlyMap<string, SettingEntry>) => void

/** Between two questions to the owner, ms. Longer: a change is heard of later where the word of it was lost. */
const ASK_MS = 5000
/** The same for a node that is not told of changes. */
const ASK_UNTOLD_MS = 700

interface Known {
  readonly name: SettingName
  setting: Setting
  /** Undefined: the owner has not answered yet. */
  hash: string | undefined
  readonly listeners: Set<SettingListener>
  readonly polls: LongPolls
  isAsking: boolean
  /** The setting may have changed since the question was sent. */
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

  /** Calls the listener with the entries, once they are known, and at each change. Returns what ends that. */
  watch(name: SettingName, listener: SettingListener): () => void {
    const known = this.#get(name)
    known.listeners.add(listener)
    if (known.hash !== undefined) listener(entriesOf(known.setting))
    this.#look(known)
    return () => known.listeners.delete(listener)
  }

  /** Asks the owner now: once this resolves, who watches has heard of every change that was answered before. */
  async refresh(name: SettingName): Promise<void> {
    const known = this.#get(name)
    const { setting } = await this.#parts.ask({ method: 'setting', id: settingId(name), known: known.hash })
    this.#heard(known, setting)
  }

  /** Calls it when a node says that it has changed the setting; it is not asked for. Such word may be lost. */
  nudge(name: SettingName, act: () => void): void {
    this.#parts.listen()
    this.#nudges.push({ name, act })
  }

  /** Answers a client that watches: with the setting's text once it is not the one with that hash. */
  when(name: SettingName, hash: string | undefined, waitMs: number): Promise<CallAnswers['watch-setting']> {
    const known = this.#get(name)
    const isNews = (): boolean => known.hash !== undefined && known.hash !== hash
    const answer = (): CallAnswers['watch-setting'] => ({
      setting: isNews() ? settingText(known.setting) : null,
    })
    // One that nobody has watched for a while is not told from memory.
    const isFresh = known.timer !== undefined || known.isAsking || !this.#parts.isShared()
    if (isFresh && isNews()) return Promise.resolve(answer())
    const answered = known.polls.wait(waitMs, isNews, answer)
    if (!isFresh || known.hash === undefined) this.#look(known)
    return answered
  }

  /** The setting was changed at this node, which owns it. */
  changed(name: SettingName): void {
    this.#parts.tell(name)
    this.heard(name)
  }

  /** The setting was changed, as a node says. */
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
      // Nobody answers for now: it is asked again.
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
