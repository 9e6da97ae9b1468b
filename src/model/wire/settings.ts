/**
 * Shared settings hold mesh-wide data such as access keys and alerts. A setting is a map of named JSON entries. It is
 * stored as the payload of a hidden, permanently paused task, so it reuses task storage, replication and failover. The
 * task's ID starts with a reserved character, and lists, counts and events exclude it.
 *
 * To add a setting, put its name in SETTING_NAMES. The application thread uses `client.settings` (api/settings/settings.ts), and
 * the engine uses `engine.requests.settings` (engine/requests/controls/settings.ts).
 *
 * An entry is changed by compare-and-set. Both sides of a partition may make changes, so settings are merged entry by
 * entry. If both sides changed an entry, the higher generation wins, and then the higher change count. A node that has
 * an entry that the owner lacks sends it to the owner.
 */

import { CorruptBytes } from '../../lib/bytes.ts'
import { isCount } from './frame.ts'

export const SETTING_NAMES = [
  'access-keys',
  'alerts',
  'alerts-told',
  'bulk-operations',
  'calendars',
  'features',
  'http-addresses',
  'limits',
] as const
export type SettingName = (typeof SETTING_NAMES)[number]

/** An entry as callers see it. Pass `version` back to change the entry. */
export interface SettingEntry {
  readonly value: unknown
  readonly version: string
}

/** A stored entry. A removed entry stays as a tombstone without `value`. */
interface StoredEntry {
  /** The entry's generation. It is odd while the entry exists, and even after its removal. */
  readonly life: number
  /** The number of changes in this generation. */
  readonly count: number
  /** The requestId of the latest change. */
  readonly version: string
  /** The time of the latest change, in epoch ms. */
  readonly at: number
  readonly value?: unknown
}

export type Setting = ReadonlyMap<string, StoredEntry>

export const NO_SETTING: Setting = new Map()

/**
 * A compare-and-set of one entry. A null `value` removes the entry, and a null `version` requires that it does not
 * exist.
 */
export interface EntryChange {
  readonly entry: string
  readonly value: unknown
  readonly version: string | null
}

/** How long tombstones are retained. A node that is disconnected for longer can resurrect a removed entry. */
const TOMBSTONE_TTL_MS = 366 * 86_400_000
const ENTRY_NAME_LENGTH_MAX = 200

const ID_PREFIX = '~/'

/** Returns the ID of the hidden task that stores the setting. */
export function settingId(name: SettingName): string {
  return ID_PREFIX + name
}

export function settingNameOf(id: string): SettingName | undefined {
  return SETTING_NAMES.find(name => settingId(name) === id)
}

/** Returns the entries without the tombstones. */
export function entriesOf(setting: Setting): Map<string, SettingEntry> {
  const entries = new Map<string, SettingEntry>()
  for (const [name, { life, version, value }] of setting)
    if (isLiveGeneration(life)) entries.set(name, { value, version })
  return entries
}

/** Returns when an entry was last changed or recreated, in epoch ms. Returns 0 if entries were only added. */
export function lastEditedAt(setting: Setting): number {
  let latest = 0
  for (const { life, count, at } of setting.values())
    if (isLiveGeneration(life) && (life > 1 || count > 0)) latest = Math.max(latest, at)
  return latest
}

function isLiveGeneration(life: number): boolean {
  return life % 2 === 1
}

/** Returns the version that a change must present, or null if the entry does not exist. */
export function versionOf(setting: Setting, entry: string): string | null {
  const known = setting.get(entry)
  return known !== undefined && isLiveGeneration(known.life) ? known.version : null
}

/** Returns a copy of the setting with the change applied. `by` becomes the entry's version. */
export function applyEntryChange(
  setting: Setting,
  { entry, value }: EntryChange,
  by: string,
  at: number,
): Setting {
  const { life = 0, count = 0 } = setting.get(entry) ?? {}
  const next = new Map(setting)
  for (const [name, each] of next)
    if (!isLiveGeneration(each.life) && each.at < at - TOMBSTONE_TTL_MS) next.delete(name)
  const stamp = { version: by, at }
  if (value === null) next.set(entry, { ...stamp, life: isLiveGeneration(life) ? life + 1 : life, count: 0 })
  else if (isLiveGeneration(life)) next.set(entry, { ...stamp, life, count: count + 1, value })
  else next.set(entry, { ...stamp, life: life + 1, count: 0, value })
  return next
}

/** Merges two copies of a setting. The merge is commutative and idempotent. */
export function mergeSettings(a: Setting, b: Setting): Setting {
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

type SerializedEntry = [
  name: string,
  life: number,
  count: number,
  version: string,
  at: number,
  value?: unknown,
]

/** Serializes a setting canonically, so equal settings produce equal strings. */
export function settingText(setting: Setting): string {
  const names = [...setting.keys()].sort()
  const written = names.map((name): SerializedEntry => {
    const { life, count, version, at, value } = setting.get(name) as StoredEntry
    return isLiveGeneration(life) ? [name, life, count, version, at, value] : [name, life, count, version, at]
  })
  return JSON.stringify(written)
}

/** Parses and validates a serialized setting. Throws CorruptBytes if it is malformed. */
export function readSetting(text: string): Setting {
  let written: unknown
  try {
    written = JSON.parse(text)
  } catch {
    // The SyntaxError is not attached, because it quotes the text, which may contain user data.
    throw new CorruptBytes(`a shared setting of ${text.length} characters is not valid JSON`)
  }
  if (!Array.isArray(written) || !written.every(isSerializedEntry))
    throw new CorruptBytes('a shared setting is not a list of valid entries')
  return new Map(
    written.map(([name, life, count, version, at, value]) => [
      name,
      isLiveGeneration(life) ? { life, count, version, at, value } : { life, count, version, at },
    ]),
  )
}

function isSerializedEntry(entry: unknown): entry is SerializedEntry {
  if (!Array.isArray(entry)) return false
  const [name, life, count, version, at] = entry as unknown[]
  if (!isEntryName(name) || !isCount(life) || !isCount(count)) return false
  const length = isLiveGeneration(life) ? 6 : 5
  return entry.length === length && typeof version === 'string' && Number.isFinite(at)
}

export function isEntryName(name: unknown): name is string {
  return typeof name === 'string' && name.length > 0 && name.length <= ENTRY_NAME_LENGTH_MAX
}
