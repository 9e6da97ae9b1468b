/**
 * Builds JSON Schemas and validates values against them. It supports only the keywords that Carillon uses, because a
 * complete validator would add 50% to the code that the application thread loads. test/lib/json-schema.slow.test.ts compares
 * it with a complete validator.
 */

import { isObject } from './json.ts'

declare const VALUE_TYPE_BRAND: unique symbol
const OPTIONAL: unique symbol = Symbol('optional')
const NON_JSON_MARKER: unique symbol = Symbol('no JSON')

/** `T`: the type of valid values. */
export interface Schema<T = unknown> {
  readonly [VALUE_TYPE_BRAND]: T
}

export interface OptionalSchema<T = unknown> extends Schema<T> {
  readonly [OPTIONAL]: true
}

export type Static<S> = S extends Schema<infer T> ? T : never

export type Properties = Readonly<Record<string, Schema>>
/**
 * Requires exactly one schema per field of T. Use `{ ... } satisfies Fields<T>` to keep a schema in sync with a
 * hand-written type.
 */
export type Fields<T> = { readonly [K in keyof T]-?: Schema }
export type ObjectSchema<P> = Schema<ObjectOf<P>> & { readonly properties: P }

type OptionalKeys<P> = { [K in keyof P]: P[K] extends OptionalSchema ? K : never }[keyof P]
export type ObjectOf<P> = Flat<
  { readonly [K in Exclude<keyof P, OptionalKeys<P>>]: Static<P[K]> } & {
    readonly [K in OptionalKeys<P>]?: Static<P[K]> | undefined
  }
>
/** Joins intersections into one type, for editors. */
type Flat<T> = { [K in keyof T]: T[K] }

/** The keywords of JSON Schema apart from the type: descriptions and limits. */
interface Keywords {
  readonly description?: string
  readonly minimum?: number
  readonly maximum?: number
  readonly minLength?: number
  readonly maxLength?: number
  readonly minItems?: number
  readonly maxItems?: number
  readonly pattern?: string
  readonly additionalProperties?: boolean
}

/** A string is shorthand for `{ description }`. */
type SchemaOptions = Keywords | string | undefined

export const Type = {
  Unknown: (): Schema<unknown> => buildSchema({}),
  Null: (): Schema<null> => buildSchema({ type: 'null' }),
  Boolean: (about?: SchemaOptions): Schema<boolean> => buildSchema({ type: 'boolean' }, about),
  False: (): Schema<false> => buildSchema({ type: 'boolean', const: false }),
  Number: (about?: SchemaOptions): Schema<number> => buildSchema({ type: 'number' }, about),
  Integer: (about?: SchemaOptions): Schema<number> => buildSchema({ type: 'integer' }, about),
  String: (about?: SchemaOptions): Schema<string> => buildSchema({ type: 'string' }, about),
  /** One of the given strings. */
  Enum: <const V extends string>(values: readonly V[], about?: SchemaOptions): Schema<V> =>
    buildSchema({ type: 'string', enum: [...values] }, about),
  /** Any object. */
  Any: <T extends object>(about?: SchemaOptions): Schema<T> => buildSchema({ type: 'object' }, about),
  /** An object that cannot be passed as JSON. Published JSON schemas omit it. */
  Instance: <T extends object>(): Schema<T> => buildSchema({ type: 'object', [NON_JSON_MARKER]: true }),
  Array: <T>(items: Schema<T>, about?: SchemaOptions): Schema<readonly T[]> =>
    buildSchema({ type: 'array', items }, about),
  Union: <S extends readonly Schema[]>(
    anyOf: readonly [...S],
    about?: SchemaOptions,
  ): Schema<Static<S[number]>> => buildSchema({ anyOf }, about),
  Optional: <T>(schema: Schema<T>): OptionalSchema<T> => ({ ...schema, [OPTIONAL]: true }),
  Object: <P extends Properties>(properties: P, about?: SchemaOptions): ObjectSchema<P> => {
    const required = Object.keys(properties).filter(key => !(OPTIONAL in (properties[key] as object)))
    return buildSchema({ type: 'object', required, properties }, about)
  },
  /** An object that allows no additional properties. Used for input. */
  Closed: <P extends Properties>(properties: P, description?: string): ObjectSchema<P> =>
    Type.Object(properties, { additionalProperties: false, ...(description && { description }) }),
}

function buildSchema<S extends Schema>(schema: object, about?: SchemaOptions): S {
  return Object.assign(schema, typeof about === 'string' ? { description: about } : about) as S
}

/** Returns true if values of this schema can be passed as JSON. */
export function isJsonCompatible(schema: unknown): boolean {
  return typeof schema !== 'object' || schema === null || !(NON_JSON_MARKER in schema)
}

/** A part of a value that its schema does not allow. */
interface Violation {
  /** A JSON pointer to the part. */
  readonly path: string
  /** The object's unexpected property names, up to REPORTED_UNKNOWN_KEYS_MAX. */
  readonly unknown?: readonly string[]
}

interface Checker {
  check(value: unknown): boolean
  /** Empty for a valid value. */
  complaints(value: unknown): readonly Violation[]
}

/** Limits the cost of reporting an object with a huge number of unknown properties. */
const REPORTED_UNKNOWN_KEYS_MAX = 100

/**
 * Returns true if the value is valid. If `found` is given, collects all violations in it instead of stopping at the
 * first.
 */
type ValidateFunction = (value: unknown, found?: Violation[], path?: string) => boolean

export function compile(schema: Schema): Checker {
  let compiled: ValidateFunction | undefined
  const rule: ValidateFunction = (value, found) => {
    // Compile lazily, because most schemas are never used in a given process.
    compiled ??= compileValidator(schema)
    return compiled(value, found)
  }
  return {
    check: value => rule(value),
    complaints: value => {
      const found: Violation[] = []
      rule(value, found)
      return found
    },
  }
}

interface SchemaKeywords extends Keywords {
  readonly type?: string
  readonly enum?: readonly unknown[]
  readonly const?: unknown
  readonly anyOf?: readonly Schema[]
  readonly items?: Schema
  readonly properties?: Properties
  readonly required?: readonly string[]
}

function compileValidator(schema: Schema): ValidateFunction {
  const { anyOf, items, properties } = schema as SchemaKeywords
  const rules = [shallowValidator(schema as SchemaKeywords)]
  if (properties !== undefined) rules.push(objectValidator(schema as SchemaKeywords, properties))
  if (items !== undefined) rules.push(arrayValidator(schema as SchemaKeywords, compileValidator(items)))
  if (anyOf !== undefined) rules.push(anyOfValidator(anyOf.map(compileValidator)))
  const [only] = rules
  if (rules.length === 1 && only !== undefined) return only
  return (value, found, path) => {
    let fits = true
    for (const rule of rules) {
      if (rule(value, found, path)) continue
      if (found === undefined) return false
      fits = false
    }
    return fits
  }
}

/** Validates the value itself, ignoring its properties and items. */
function shallowValidator(schema: SchemaKeywords): ValidateFunction {
  const { type, minimum, maximum, minLength = 0, maxLength = Infinity } = schema
  const pattern = schema.pattern === undefined ? undefined : new RegExp(schema.pattern, 'u')
  const isAllowed = (value: unknown): boolean => {
    if (type !== undefined && !isOfType(value, type)) return false
    if (schema.enum !== undefined && !schema.enum.includes(value)) return false
    if ('const' in schema && value !== schema.const) return false
    if (typeof value === 'number')
      return (minimum === undefined || value >= minimum) && (maximum === undefined || value <= maximum)
    if (typeof value !== 'string') return true
    return isLengthWithin(value, minLength, maxLength) && (pattern === undefined || pattern.test(value))
  }
  return (value, found, path = '') => {
    if (isAllowed(value)) return true
    found?.push({ path })
    return false
  }
}

function isOfType(value: unknown, type: string): boolean {
  if (type === 'object') return isObject(value)
  if (type === 'array') return Array.isArray(value)
  if (type === 'null') return value === null
  if (type === 'integer') return Number.isInteger(value)
  if (type === 'number') return Number.isFinite(value)
  return typeof value === type
}

/** Only plain objects can use the fast path. Class instances may have non-enumerable properties, such as getters. */
function isPlainObject(value: object): boolean {
  const parent: unknown = Object.getPrototypeOf(value)
  return parent === Object.prototype || parent === null
}

/** Checks the length in code points, which take one or two UTF-16 units. */
function isLengthWithin(text: string, least: number, most: number): boolean {
  const { length } = text
  if (length >= 2 * least && length <= most) return true
  if (length < least || length > 2 * most) return false
  const letters = [...text].length
  return letters >= least && letters <= most
}

function objectValidator(
  { required = [], additionalProperties }: SchemaKeywords,
  properties: Properties,
): ValidateFunction {
  const rules = new Map(Object.entries(properties).map(([name, schema]) => [name, compileValidator(schema)]))
  const isOpen = additionalProperties !== false
  /** Fast path that checks only the properties that are present, which are usually few. */
  const passesFastCheck = (value: Record<string, unknown>): boolean => {
    for (const name in value) {
      const rule = rules.get(name)
      const part = value[name]
      if (rule === undefined ? !isOpen : part !== undefined && !rule(part)) return false
    }
    return required.every(name => value[name] !== undefined)
  }
  return (value, found, path = '') => {
    if (!isObject(value) || (isPlainObject(value) && passesFastCheck(value))) return true
    const faults: Violation[] = []
    const unknown = isOpen ? [] : Object.keys(value).filter(name => !rules.has(name))
    if (unknown.length > 0) faults.push({ path, unknown: unknown.slice(0, REPORTED_UNKNOWN_KEYS_MAX) })
    for (const [name, rule] of rules) {
      const isRequired = required.includes(name)
      if (isRequired && !(name in value)) faults.push({ path })
      else if (isRequired || value[name] !== undefined) rule(value[name], faults, `${path}/${name}`)
    }
    for (const fault of faults) found?.push(fault)
    return faults.length === 0
  }
}

/** Builds the validator for an array's length and items. If the length is invalid, the items are not checked. */
function arrayValidator(
  { minItems = 0, maxItems = Infinity }: SchemaKeywords,
  rule: ValidateFunction,
): ValidateFunction {
  return (value, found, path = '') => {
    if (!Array.isArray(value)) return true
    if (value.length < minItems || value.length > maxItems) {
      found?.push({ path })
      return false
    }
    let fits = true
    for (let i = 0; i < value.length; i++) {
      if (rule(value[i], found, found && `${path}/${i}`)) continue
      if (found === undefined) return false
      fits = false
    }
    return fits
  }
}

function anyOfValidator(rules: readonly ValidateFunction[]): ValidateFunction {
  return (value, found, path) => {
    if (rules.some(rule => rule(value))) return true
    if (found !== undefined) for (const rule of rules) rule(value, found, path)
    return false
  }
}
