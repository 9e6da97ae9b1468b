/**
 * Shared settings: what the whole mesh has in common besides its tasks, as access keys and alerts. A setting is a set of entries, each a
 * JSON value under a name of its own. It is kept as the payload of a hidden task, so it is replicated, taken over and kept on disk like
 * any other; its id begins with a letter that users' ids can't have, and it is paused for ever. Lists, counts and events don't show it.
 *
 * How to use it:
 * - A new setting gets its name in SETTING_NAMES.
 * - In the user's thread: `client.settings` (api/settings.ts): read, change, update, watch.
 * - In the engine: `engine.requests.settings` (engine/requests/settings.ts): watch.
 *
 * Each entry is changed by compare-and-set with the version that was read. In a cut both sides may go on, each with its own changes. So
 * settings are joined, entry by entry: nothing of either side is lost but where both changed the same entry. Of such two the later
 * life wins, as an entry that was removed comes back only by being made again; then the one that was changed more often. Every node that
 * knows an entry which the owner lacks brings it back (engine/requests/settings.ts).
 */

import { CorruptBytes } from '../../lib/bytes.ts'

/** All settings. */
export const SETTING_NAMES = [
  'access-keys',
  'alerts',
  'alerts-told',
  'calendars',
  'http-addresses',
  'limits',
] as const
export type SettingName = (typeof SETTING_NAMES)[number]

/** As users of a setting see an entry. `version`: to be given back with a change. */
export interface SettingEntry {
  readonly value: unknown
  readonly version: string
}

/** An entry as it is kept; without `value` it was removed, which is remembered for a while. */
interface StoredEntry {
  /** Odd while the entry is there, even once it was removed. */
  readonly life: number
  /** Changes in this life. */
  readonly count: number
  /** The requestId of the latest change. */
  readonly version: string
  /** When that was, epoch ms. */
  readonly at: number
  readonly value?: unknown
}

export type Setting = ReadonlyMap<string, StoredEntry>

export const NO_SETTING: Setting = new Map()

/** A change of one entry. `value` null removes it; `version` null: there must be none. */
export interface EntryChange {
  readonly entry: string
  readonly value: unknown
  readonly version: string | null
}

/** An entry that was removed is remembered for so long, ms: a node that was cut off for longer may bring it back. */
const REMOVED_MS = 366 * 86_400_000
const ENTRY_NAME_MAX = 200

const ID_HEAD = '~/'

/** The id of the task that keeps the setting. */
export function settingId(name: SettingName): string {
  return ID_HEAD + name
}

/** True for the ids of hidden tasks. */
export function isHidden(id: string): boolean {
  return id.charCodeAt(0) === ID_HEAD.charCodeAt(0)
}

export function settingNameOf(id: string): SettingName | undefined {
  return SETTING_NAMES.find(name => settingId(name) === id)
}

/** The entries that are there. */
export function entriesOf(setting: Setting): Map<string, SettingEntry> {
  const entries = new Map<string, SettingEntry>()
  for (const [name, { life, version, value }] of setting)
    if (isThere(life)) entries.set(name, { value, version })
  return entries
}

function isThere(life: number): boolean {
  return life % 2 === 1
}

/** The version that the change has to name, if it is to be carried out. */
export function versionOf(setting: Setting, entry: string): string | null {
  const known = setting.get(entry)
  return known !== undefined && isThere(known.life) ? known.version : null
}

/** The setting with the change; its version is `by`. */
export function changed(setting: Setting, { entry, value }: EntryChange, by: string, at: number): Setting {
  const { life = 0, count = 0 } = setting.get(entry) ?? {}
  const next = new Map(setting)
  for (const [name, each] of next) if (!isThere(each.life) && each.at < at - REMOVED_MS) next.delete(name)
  const stamp = { version: by, at }
  if (value === null) next.set(entry, { ...stamp, life: isThere(life) ? life + 1 : life, count: 0 })
  else if (isThere(life)) next.set(entry, { ...stamp, life, count: count + 1, value })
  else next.set(entry, { ...stamp, life: life + 1, count: 0, value })
  return next
}

/** All that either has. The same in any order, and as often as one likes. */
export function joined(a: Setting, b: Setting): Setting {
  const both = new Map(a)
  for (const [name, entry] of b) {
    const known = both.get(name)
    if (known === undefined || isLater(entry, known)) both.set(name, entry)
  }
  return both
}

function isLater(a: StoredEntry, b: StoredEntry): boolean {
  if (a.life !== b.life) return a.life > b.life
  return a.count !== b.count ? a.count > b.count : a.version > b.version
}

type Written = [name: string, life: number, count: number, version: string, at: number, value?: unknown]

/** Equal settings have equal texts. */
export function settingText(setting: Setting): string {
  const names = [...setting.keys()].sort()
  const written = names.map((name): Written => {
    const { life, count, version, at, value } = setting.get(name) as StoredEntry
    return isThere(life) ? [name, life, count, version, at, value] : [name, life, count, version, at]
  })
  return JSON.stringify(written)
}

/** Throws CorruptBytes. */
export function readSetting(text: string): Setting {
  let written: unknown
  try {
    written = JSON.parse(text)
  } catch (cause) {
    throw new CorruptBytes('a setting that is no JSON', { cause })
  }
  if (!Array.isArray(written) || !written.every(isWritten))
    throw new CorruptBytes('a setting of another form')
  return new Map(
    written.map(([name, life, count, version, at, value]) => [
      name,
      isThere(life) ? { life, count, version, at, value } : { life, count, version, at },
    ]),
  )
}

function isWritten(entry: unknown): entry is Written {
  if (!Array.isArray(entry)) return false
  const [name, life, count, version, at] = entry as unknown[]
  if (!isEntryName(name) || !isCount(life) || !isCount(count)) return false
  const length = isThere(life) ? 6 : 5
  return entry.length === length && typeof version === 'string' && Number.isFinite(at)
}

export function isEntryName(name: unknown): name is string {
  return typeof name === 'string' && name.length > 0 && name.length <= ENTRY_NAME_MAX
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0
}
