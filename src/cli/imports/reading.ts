/**
 * What an importer makes of its source: a draft of a task for each schedule and job, with a remark on each field that is not carried.
 * Fields are noted as they are read, so one that no importer knows is named as well, and never dropped in silence.
 */

import { isCarillonError } from '../../errors.ts'
import { isObject } from '../../lib/json.ts'
import type { TaskOptions } from '../../task/options/options.ts'
import type { CommandContext } from '../context.ts'
import type { Times } from './times.ts'

export interface Remark {
  readonly field: string
  readonly reason: string
}

export interface Draft {
  /** Without an id; and without the instants, if it has `times`. */
  readonly options: TaskOptions
  /** When the source fires, by its own rules. */
  readonly times?: readonly Times[] | undefined
  /** The next instant that the source has stored. */
  readonly storedNextAt?: number | undefined
  /** A job that waits in a queue: it runs once, also if its time is past. */
  readonly isJob?: boolean
  readonly isPaused?: boolean
  readonly remarks: readonly Remark[]
}

export interface Origin {
  /** The file or the database. */
  readonly from: string
  /** What the source calls it; empty for a whole file. */
  readonly name: string
}

export type Importer = (context: CommandContext, words: readonly string[], reading: Reading) => Promise<void>

/** A schedule or job can't become a task; the others of its source can. */
export class NotTaken extends Error {}

export class Reading {
  readonly drafts: (Origin & Draft)[] = []
  readonly notTaken: (Origin & { readonly reason: string })[] = []
  /** What holds for many tasks, said once. */
  readonly notes = new Set<string>()

  /** `make` throws NotTaken or INVALID with the reason. */
  take(origin: Origin, make: () => Draft): void {
    this.attempt(origin, () => this.drafts.push({ ...origin, ...make() }))
  }

  attempt<T>(origin: Origin, read: () => T): T | undefined {
    try {
      return read()
    } catch (error) {
      if (!(error instanceof NotTaken) && !isCarillonError(error, 'INVALID')) throw error
      this.refuse(origin, error.message)
      return undefined
    }
  }

  refuse({ from, name }: Origin, reason: string): void {
    this.notTaken.push({ from, name, reason })
  }

  /** The zone of schedules that name none. `whose`: where the source takes it from. */
  zoneOr(given: string | undefined, context: CommandContext, whose: string, usual = context.zone): string {
    const zone = given || context.flags.text('--tz')
    if (zone !== undefined) return zone
    this.notes.add(`times without a zone are read in ${usual}; if ${whose} has another, name it with --tz`)
    return usual
  }
}

/** An object of a source. Names match in any case and with or without underscores, as formats spell the same field in several ways. */
export class Fields {
  readonly #path: string
  readonly #entries = new Map<string, { readonly name: string; readonly value: unknown }>()
  /** The parts of a field that was entered; none for one that was taken whole. */
  readonly #read = new Map<string, readonly Fields[]>()
  readonly #remarks: Remark[]

  constructor(value: unknown, path = '', remarks: Remark[] = []) {
    this.#path = path
    this.#remarks = remarks
    for (const [name, each] of Object.entries(isObject(value) ? value : {}))
      if (each !== null && each !== undefined) this.#entries.set(plainName(name), { name, value: each })
  }

  has(name: string): boolean {
    return this.#entries.has(plainName(name))
  }

  value(name: string): unknown {
    this.ignore(name)
    return this.#entries.get(plainName(name))?.value
  }

  text(name: string): string | undefined {
    const value = this.value(name)
    if (typeof value !== 'object') return value === undefined ? undefined : String(value)
    this.remark(name, 'is no text')
    return undefined
  }

  /** A whole number from `least` on. */
  number(name: string, least = 0): number | undefined {
    const text = this.text(name)
    if (text === undefined || text === '') return undefined
    if (/^-?\d+$/.test(text) && Number(text) >= least) return Number(text)
    this.remark(name, `is '${text}', which is no whole number from ${least} on`)
    return undefined
  }

  /** Undefined if it is missing, or neither yes nor no. */
  flag(name: string): boolean | undefined {
    const text = this.text(name) ?? ''
    if (/^(?:true|yes|on|[ty1]|enabled\w*)$/i.test(text)) return true
    return /^(?:false|no|off|[fn0]|disabled)$/i.test(text) ? false : undefined
  }

  /** Epoch ms, of such a number or of a text. */
  instant(name: string): number | undefined {
    const text = this.text(name)
    if (text === undefined || text === '') return undefined
    const at = /^\d+$/.test(text) ? Number(text) : Date.parse(text)
    if (Number.isNaN(at)) throw new NotTaken(`${this.#pathOf(name)} is '${text}', which is no instant`)
    return at
  }

  /** The objects of a list; a single one counts as a list. */
  list(name: string): readonly Fields[] {
    const key = plainName(name)
    const { value = [] } = this.#entries.get(key) ?? {}
    const path = this.#pathOf(name)
    const parts =
      this.#read.get(key) ??
      (Array.isArray(value)
        ? value.map((each, i) => new Fields(each, `${path}[${i}]`, this.#remarks))
        : [new Fields(value, path, this.#remarks)])
    this.#read.set(key, parts)
    return parts
  }

  at(name: string): Fields {
    return this.list(name)[0] ?? new Fields({}, this.#pathOf(name), this.#remarks)
  }

  /** For fields that say nothing about when and how a task runs. */
  ignore(...names: readonly string[]): void {
    for (const key of names.map(plainName)) if (!this.#read.has(key)) this.#read.set(key, [])
  }

  remark(name: string, reason: string): void {
    this.ignore(name)
    this.#remarks.push({ field: this.#pathOf(name), reason })
  }

  /** Remarks on those of the fields that are there, and hold something. */
  drop(reason: string, ...names: readonly string[]): void {
    for (const name of names) if (!isEmpty(this.value(name))) this.remark(name, reason)
  }

  /** The remarks so far, and one for each field that nobody has read. */
  remarks(): Remark[] {
    return [...this.#remarks, ...this.#unread().map(field => ({ field, reason: 'not carried' }))]
  }

  #unread(): string[] {
    return [...this.#entries].flatMap(
      ([key, { name, value }]) =>
        this.#read.get(key)?.flatMap(part => part.#unread()) ?? (isEmpty(value) ? [] : [this.#pathOf(name)]),
    )
  }

  #pathOf(name: string): string {
    const written = this.#entries.get(plainName(name))?.name ?? name
    return this.#path === '' ? written : `${this.#path}.${written}`
  }
}

export function plainName(name: string): string {
  return name.replaceAll('_', '').toLowerCase()
}

function isEmpty(value: unknown): boolean {
  if (typeof value === 'object' && value !== null) return Object.keys(value).length === 0
  return value === undefined || value === '' || value === false
}

/** With the characters that ids and the names of handlers may have. */
export function safeName(text: string): string {
  return text.replace(/[^A-Za-z0-9_.:-]+/g, '-').slice(0, 120)
}

/** The name of the handler for what the source calls `name`, in the field `field`. */
export function handlerOf(fields: Fields, field: string, name = fields.text(field) ?? ''): string {
  // The handler `command` is a shell: data of a queue must not become its input.
  const handler = name === 'command' ? 'command-job' : safeName(name)
  if (handler !== name) fields.remark(field, `can't be the name of a handler: it is ${handler} here`)
  return handler
}

/** `priority`: the source's, with the higher one first. */
export function priorityOf(fields: Fields, priority: number): number | undefined {
  if (Math.abs(priority) > 100) fields.remark('priority', 'is cut to the range from -100 to 100')
  return Math.max(-100, Math.min(100, priority)) || undefined
}

/** `count`: the attempts in all, of the field `field`. */
export function attemptsOf(fields: Fields, field: string, count: number): number {
  if (count > 1000) fields.remark(field, 'is cut to 1000 attempts')
  return Math.max(1, Math.min(1000, count))
}

/** One word for sh. */
export function quoted(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`
}

/** The values of a text that has several in a row, as tools print them: on a line each, or indented. */
export function jsonValues(text: string, reviver?: Parameters<typeof JSON.parse>[1]): unknown[] {
  const values: unknown[] = []
  let [start, depth] = [0, 0]
  try {
    for (const { 0: token, index } of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]/g)) {
      if (token.startsWith('"')) continue
      depth += '{['.includes(token) ? 1 : -1
      if (depth > 0) continue
      values.push(JSON.parse(text.slice(start, index + 1), reviver))
      start = index + 1
    }
    if (text.slice(start).trim() !== '') JSON.parse(text.slice(start))
  } catch (error) {
    throw new NotTaken(`value ${values.length + 1} is no JSON: ${(error as Error).message}`)
  }
  return values
}
