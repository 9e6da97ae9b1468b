/**
 * The shell commands that a worker allows, as announced in its hello message. Hellos are frequent and commands can be long, so
 * an allowlist is a string of hashes: `HASH` for a whole command, and `LENGTH:HASH` for a prefix. The list only guides dispatching.
 * The worker still checks each command. `~KEY~DECLARATIONS` lists the shell and the variables that an entry with one of
 * those keys admits. Workers of earlier versions announce no declarations, and admit everything.
 *
 * A crontab's line adds `!HASH`, which restricts its command to the payloads that are listed as `=HASH`. It also adds
 * `HASH@HOST` for its task's ID, so that other hosts do not cancel that task.
 */

import { hash64Hex } from '../../lib/hash.ts'
import {
  type AllowedCommand,
  ANY_COMMAND,
  type CommandPayload,
  type CrontabJob,
  commandPatternsOf,
  declarationsOf,
  hasSettings,
  settingsOf,
  unnamedSettings,
} from '../task/allowed-commands.ts'
import { isFanOutQueue } from '../task/hosts/fan-out.ts'
import { handlerOf } from '../task/policy/policy-text.ts'
import { hasOnlyArgumentsFrom } from '../task/shell-arguments.ts'

export const COMMAND_HANDLER = 'command'
/** Larger allowlists are not announced, so their workers receive every command. */
const ANNOUNCED_CHARS_MAX = 256 * 1024

/** Encoded allowlists by queue name. A queue with a label defaults to the list of the plain queue. */
export type AnnouncedAllowlists = Readonly<Record<string, string>>

/** True if the queue's runs execute shell commands. */
export function isCommandQueue(queue: string): boolean {
  return handlerOf(queue) === COMMAND_HANDLER && !isFanOutQueue(queue)
}

export function encodeAllowlist(allowed: readonly AllowedCommand[]): string {
  const listed = allowed.filter(each => typeof each === 'string')
  const patterns = new Set(listed.flatMap(commandPatternsOf))
  const encodeJob = ({ payload, owner }: CrontabJob): string[] => [
    ...(patterns.has(payload.command) ? [] : [hash64Hex(payload.command), `!${hash64Hex(payload.command)}`]),
    `=${hash64Hex(settingsOf(payload))}`,
    ...(owner === undefined ? [] : [`${hash64Hex(owner.task)}@${encodeURIComponent(owner.host)}`]),
  ]
  const entries = listed.flatMap(encodeEntry)
  const jobs = allowed.filter(each => typeof each !== 'string').flatMap(encodeJob)
  return [...new Set([...entries, ...jobs])].join(' ')
}

function encodeEntry(entry: string): string[] {
  const declarations = declarationsOf(entry).join('\t')
  return commandPatternsOf(entry).flatMap(pattern => {
    const key = pattern.endsWith('*') ? prefixKey(pattern.slice(0, -1)) : hash64Hex(pattern)
    return entry === ANY_COMMAND ? [key] : [key, `~${key}~${declarations}`]
  })
}

/** Any worker with the command may receive such a payload, and then reports the mistake. */
function isMalformed({
  shell = '',
  env = {},
}: {
  readonly shell?: unknown
  readonly env?: unknown
}): boolean {
  if (typeof shell !== 'string' || typeof env !== 'object' || env === null) return true
  return Array.isArray(env) || Object.values(env).some(value => typeof value !== 'string')
}

function prefixKey(prefix: string): string {
  return `${prefix.length}:${hash64Hex(prefix)}`
}

/** Combines the encoded lists of each queue's workers. An undefined list allows every command. */
export function announceAllowlists(
  byQueue: ReadonlyMap<string, ReadonlyArray<string | undefined>>,
): AnnouncedAllowlists | undefined {
  const unionOf = (lists: ReadonlyArray<string | undefined> = [undefined]): string =>
    [...new Set(lists)].map(list => list ?? encodeAllowlist([ANY_COMMAND])).join(' ')
  const plain = unionOf(byQueue.get(COMMAND_HANDLER))
  const announced: Record<string, string> = { [COMMAND_HANDLER]: plain }
  for (const [queue, lists] of byQueue) if (unionOf(lists) !== plain) announced[queue] = unionOf(lists)
  const chars = Object.values(announced).reduce((sum, { length }) => sum + length, 0)
  return chars > ANNOUNCED_CHARS_MAX ? undefined : announced
}

export function areAllowlists(value: unknown): value is AnnouncedAllowlists {
  return (
    typeof value === 'object' &&
    value !== null &&
    Object.values(value).every(each => typeof each === 'string')
  )
}

export class CommandAllowlist {
  readonly encoded: string
  readonly #entries: ReadonlySet<string>
  readonly #prefixLengths: readonly number[]
  /** The declarations of each entry, by its key. */
  readonly #declarations = new Map<string, string[][]>()

  constructor(encoded: string) {
    const entries = encoded.split(' ')
    this.encoded = encoded
    this.#entries = new Set(entries)
    this.#prefixLengths = [
      ...new Set(entries.filter(each => /^\d+:/.test(each)).map(each => Number.parseInt(each, 10))),
    ]
    for (const entry of this.#entries) {
      const [, key, declarations = ''] = /^~(.+?)~(.*)$/.exec(entry) ?? []
      if (key === undefined) continue
      this.#declarations.set(key, [...(this.#declarations.get(key) ?? []), declarations.split('\t')])
    }
  }

  allows(payload: CommandPayload): boolean {
    const { command } = payload
    const hash = hash64Hex(command)
    const entries = this.#entries
    const admits = (key: string): boolean =>
      entries.has(key) &&
      (this.#declarations
        .get(key)
        ?.some(each => isMalformed(payload) || unnamedSettings(payload, each).length === 0) ??
        true)
    if (admits(hash) && !(entries.has(`!${hash}`) && hasSettings(payload))) return true
    return (
      entries.has(`=${hash64Hex(settingsOf(payload))}`) ||
      this.#prefixLengths.some(
        length =>
          length <= command.length &&
          admits(prefixKey(command.slice(0, length))) &&
          (length === 0 || hasOnlyArgumentsFrom(command, length)),
      )
    )
  }

  /** Returns the pairs of a task and a host whose crontab has that task's line. */
  hostsOf(tasks: readonly string[]): Array<[task: string, host: string]> {
    const taskByHash = new Map(tasks.map(task => [hash64Hex(task), task]))
    return [...this.#entries].flatMap(entry => {
      const [hash = '', host] = entry.split('@')
      const task = taskByHash.get(hash)
      return task === undefined || host === undefined ? [] : [[task, decodeURIComponent(host)]]
    })
  }
}
