/**
 * Enforces the rule of all importers: every field of the source is either imported with the same meaning or reported to
 * the user in a warning, called a remark.
 *
 * An importer wraps each source record in `Fields`, which tracks the fields that were read. An unread field produces a
 * remark, and so does a value of the wrong type. Only an explicit `ignore` or `ignoreDefaults` leaves a field out of
 * the report.
 */

import { isObject } from '../../lib/json.ts'
import { type FieldWarning, NotImportable, safeName } from './reading.ts'

export interface SourceSyntax {
  /** Names must match exactly. By default, case and underscores are ignored, because formats spell the same field in several ways. */
  readonly isCaseSensitive?: boolean
  /** Matches a template placeholder. A string that contains a placeholder is reported when it is read. */
  readonly placeholder?: RegExp
}

const ISO_DATE = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|[-+]\d\d:?\d\d)?)?$/i

export class Fields {
  readonly #path: string
  readonly #syntax: SourceSyntax
  readonly #fieldsByKey = new Map<string, { readonly name: string; readonly value: unknown }>()
  /** The fields that were read, with their nested objects. A field that was consumed whole has an empty list. */
  readonly #readFields = new Map<string, readonly Fields[]>()
  readonly #remarks: FieldWarning[] = []

  constructor(value: unknown, path = '', syntax: SourceSyntax = {}) {
    this.#path = path
    this.#syntax = syntax
    if (!isObject(value) && !isEmpty(value))
      this.#remarks.push({ field: path, reason: 'not imported: the value is not an object' })
    for (const [name, each] of Object.entries(isObject(value) ? value : {})) {
      if (each === null || each === undefined) continue
      if (this.has(name))
        this.#remarks.push({ field: this.#pathOf(name), reason: `not imported: ${name} replaces it` })
      this.#fieldsByKey.set(this.#keyOf(name), { name, value: each })
    }
  }

  names(): string[] {
    return [...this.#fieldsByKey.values()].map(({ name }) => name)
  }

  has(name: string): boolean {
    return this.#fieldsByKey.has(this.#keyOf(name))
  }

  /**
   * Returns the field's raw value and marks it as read. Its nested fields are not tracked, so the caller must report
   * any that it does not import.
   */
  value(name: string): unknown {
    this.ignore(name)
    return this.#peek(name)
  }

  text(name: string): string | undefined {
    const value = this.value(name)
    if (value === undefined) return undefined
    if (typeof value !== 'object') return this.#checkPlaceholders(name, value)
    this.remark(name, 'not imported: the value is a list or an object instead of a string')
    return undefined
  }

  /** A string that the task cannot do without, such as a part of its command. Throws NotImportable for a list or an object. */
  string(name: string, value = this.value(name)): string | undefined {
    if (value === undefined || value === null) return undefined
    if (typeof value === 'object')
      throw new NotImportable(
        `${this.#pathOf(name)} has a list or an object where a string belongs. Quote the value, or render the template first.`,
      )
    if (typeof value !== 'string')
      this.remark(name, `has an unquoted value, which is read as '${value}': put it in quotes`)
    return this.#checkPlaceholders(name, value)
  }

  /** Reads a list of strings. Throws NotImportable if an item is a list or an object. */
  strings(name: string): string[] {
    const value = this.value(name) ?? []
    if (!Array.isArray(value)) this.remark(name, 'is not a list: it is read as a single item')
    return [value].flat().map(each => this.string(name, each) ?? '')
  }

  choice<const T extends string>(name: string, choices: readonly T[]): T | undefined {
    const text = this.text(name)
    const found = choices.find(choice => choice === text)
    if (text && found === undefined)
      this.remark(name, `not imported: the value is '${text}' instead of ${choices.join(' or ')}`)
    return found
  }

  /** Reads an integer whose minimum is `least`. Any other value produces a warning and returns undefined. */
  number(name: string, least = 0): number | undefined {
    const text = this.text(name)
    if (text === undefined || text === '') return undefined
    if (/^-?\d+$/.test(text) && Number(text) >= least) return Number(text)
    this.remark(name, `not imported: '${text}' is not an integer of at least ${least}`)
    return undefined
  }

  /** A boolean. Any other value is reported with `consequence`, and returns undefined. */
  flag(name: string, consequence = 'the field is not imported'): boolean | undefined {
    const text = this.text(name)
    if (text === undefined) return undefined
    if (/^(?:true|yes|on|[ty1]|enabled\w*)$/i.test(text)) return true
    if (/^(?:false|no|off|[fn0]|disabled)$/i.test(text)) return false
    this.remark(name, `is '${text}' instead of true or false, so ${consequence}`)
    return undefined
  }

  /** Epoch milliseconds, from ISO 8601 or from a number in the source's `unit`. Throws NotImportable for an ambiguous date. */
  instant(name: string, unit: 'seconds' | 'milliseconds' = 'milliseconds'): number | undefined {
    const value = this.value(name)
    if (value === undefined || value === '') return undefined
    const text = typeof value === 'object' ? 'an object' : String(value)
    const wrong = (why: string): NotImportable =>
      new NotImportable(
        `${this.#pathOf(name)} is '${text}', which ${why}. Write it like 2030-01-31T09:00:00Z.`,
      )
    if (/^\d+(?:\.\d+)?$/.test(text)) {
      const at = Math.round(Number(text) * (unit === 'seconds' ? 1000 : 1))
      // Reject implausible timestamps. A number in the wrong unit, or a date written as 20300131, falls before 1974 or
      // after 5000. The first second of 1970 is allowed, because sources use it to mean "long ago".
      if ((at > 1000 && at < 1e11) || at >= 1e14) throw wrong(`is not a plausible date in epoch ${unit}`)
      return at
    }
    const [, day = '', time = '00:00', offset] = ISO_DATE.exec(text) ?? []
    const at = Date.parse(`${day}T${time}${offset ?? 'Z'}`)
    if (Number.isNaN(at) || !new Date(day).toJSON()?.startsWith(day)) throw wrong('is not an ISO 8601 date')
    if (offset === undefined) this.remark(name, 'has no time zone: it is read as UTC')
    return at
  }

  /** The objects of a list. A single object counts as a list. `path` names the field in remarks. */
  list(name: string, path = this.#pathOf(name)): readonly Fields[] {
    const value = this.#peek(name) ?? []
    const parts =
      this.#readFields.get(this.#keyOf(name)) ??
      (Array.isArray(value)
        ? value.map((each, i) => new Fields(each, `${path}[${i}]`, this.#syntax))
        : [new Fields(value, path, this.#syntax)])
    this.#readFields.set(this.#keyOf(name), parts)
    return parts
  }

  /** A nested object, which is empty if the field is missing. */
  at(name: string, path = this.#pathOf(name)): Fields {
    const [first] = this.list(name, path)
    if (first !== undefined) return first
    const empty = new Fields({}, path, this.#syntax)
    this.#readFields.set(this.#keyOf(name), [empty])
    return empty
  }

  /**
   * Marks fields as read, so that they produce no "not imported" warning. Use this only for fields that do not affect
   * whether, when or how a task runs.
   */
  ignore(...names: readonly string[]): void {
    for (const key of names.map(name => this.#keyOf(name)))
      if (!this.#readFields.has(key)) this.#readFields.set(key, [])
  }

  /** Ignores each field only if it has the given value. */
  ignoreDefaults(defaults: Readonly<Record<string, string | number | boolean>>): void {
    for (const [name, value] of Object.entries(defaults)) if (this.#peek(name) === value) this.ignore(name)
  }

  remark(name: string, reason: string): void {
    this.ignore(name)
    const field = this.#pathOf(name)
    if (!this.#remarks.some(each => each.field === field && each.reason === reason))
      this.#remarks.push({ field, reason })
  }

  /** Warns that these fields are not imported, with the given reason. Empty and false fields produce no warning. */
  drop(reason: string, ...names: readonly string[]): void {
    for (const name of names)
      if (!isEmpty(this.value(name)) && this.value(name) !== false) this.remark(name, reason)
  }

  /**
   * Returns all warnings for the user: those added explicitly, and one for each field that was never read, including in
   * nested objects.
   */
  remarks(): FieldWarning[] {
    const unread = [...this.#fieldsByKey].filter(
      ([key, { value }]) => !this.#readFields.has(key) && !isEmpty(value),
    )
    return [
      ...this.#remarks,
      ...[...this.#readFields.values()].flat().flatMap(part => part.remarks()),
      ...unread.map(([, { name }]) => ({ field: this.#pathOf(name), reason: this.#unreadReason(name) })),
    ]
  }

  #unreadReason(name: string): string {
    const meant = [...this.#readFields.keys()].find(
      key => normalizeFieldName(key) === normalizeFieldName(name),
    )
    return meant === undefined
      ? 'not imported'
      : `not imported: the original scheduler only recognizes the spelling ${meant}`
  }

  #checkPlaceholders(name: string, value: unknown): string {
    const found = this.#syntax.placeholder?.exec(String(value))?.[0]
    if (found !== undefined)
      this.remark(
        name,
        `contains ${found}, which is not filled in: if the file is a template, render it first`,
      )
    return String(value)
  }

  #peek(name: string): unknown {
    return this.#fieldsByKey.get(this.#keyOf(name))?.value
  }

  #keyOf(name: string): string {
    return this.#syntax.isCaseSensitive === true ? name : normalizeFieldName(name)
  }

  #pathOf(name: string): string {
    const written = this.#fieldsByKey.get(this.#keyOf(name))?.name ?? name
    return this.#path === '' ? written : `${this.#path}.${written}`
  }
}

export function normalizeFieldName(name: string): string {
  return name.replaceAll('_', '').toLowerCase()
}

function isEmpty(value: unknown): boolean {
  if (typeof value === 'object' && value !== null) return Object.keys(value).length === 0
  return value === undefined || value === null || value === ''
}

/** Converts the name in the source's `field` to a valid handler name, and reports any change. */
export function toHandlerName(fields: Fields, field: string, name = fields.text(field) ?? ''): string {
  // The handler `command` runs shell commands, so job data must never reach it.
  const handler = name === 'command' ? 'command-job' : safeName(name)
  if (handler !== name)
    fields.remark(field, `is not allowed as a handler name, so the handler is named ${handler}`)
  return handler
}

/** Clamps a priority to Carillon's range. The caller must convert it so that higher values run first. */
export function clampPriority(fields: Fields, priority: number): number | undefined {
  if (Math.abs(priority) > 100) fields.remark('priority', 'is clamped to the range -100 to 100')
  return Math.max(-100, Math.min(100, priority)) || undefined
}

/** Clamps the total number of attempts, and reports a reduction under `field`. */
export function clampAttempts(fields: Fields, field: string, count: number): number {
  if (count > 1000) fields.remark(field, 'is capped at 1000 attempts')
  return Math.max(1, Math.min(1000, count))
}
