/**
 * The one rule for storing a user's value: a payload, a result, a step result, a cursor or a message. JSON.stringify
 * silently drops or alters most kinds of values, so only these are accepted:
 *
 * - null, booleans, strings and finite numbers.
 * - Arrays and plain objects of accepted values. A property that is undefined is omitted.
 * - A value whose `toJSON()` returns an accepted value, such as a Date.
 * - A class instance that keeps all its data in public fields.
 *
 * A function may also return nothing. So may each part of a `Promise.all()` or a `run.all()`. In a returned value,
 * an undefined array item is therefore accepted, and stored as null.
 */

import { CarillonError } from '../../errors.ts'
import { isDate } from '../../lib/is-date.ts'
import { isPlainObject } from '../../lib/json.ts'

/** Maximum size of a payload as UTF-8 JSON. */
export const PAYLOAD_BYTES_MAX = 256 * 1024
/** Maximum nesting depth. Deeper nesting is probably a mistake, and could overflow the stack of other parsers. */
const JSON_DEPTH_MAX = 1000
const PATH_LENGTH_MAX = 200

/**
 * Returns the JSON of a value. Throws INVALID if JSON would drop or alter a part of the value, or if the JSON exceeds
 * `bytesMax`. `field` names the value in the error.
 */
export function serializeJson(value: unknown, field: string, bytesMax = Number.POSITIVE_INFINITY): string {
  return serialize(value, field, bytesMax, {
    holder: undefined,
    outer: undefined,
    depth: 0,
    isReturned: false,
  })
}

/** Like `serializeJson`, for the return value of a handler or a step. */
export function serializeReturned(value: unknown, bytesMax: number): string {
  return serialize(value, 'result', bytesMax, {
    holder: undefined,
    outer: undefined,
    depth: 0,
    isReturned: true,
  })
}

/** A position in a value. A linked list allocates far less than an array for the usual, shallow value. */
interface Walk {
  /** The object that contains the current part. */
  readonly holder: object | undefined
  /** The position of `holder`. */
  readonly outer: Walk | undefined
  readonly depth: number
  readonly isReturned: boolean
}

function serialize(value: unknown, field: string, bytesMax: number, walk: Walk): string {
  let loss: Loss | undefined
  let text: string | undefined
  try {
    loss = findLoss(value, '', walk)
    if (loss === undefined) text = JSON.stringify(value)
  } catch (cause) {
    // A getter, a proxy or a toJSON method threw.
    const why = cause instanceof Error ? String(cause.message).split('\n')[0] : 'a non-Error value was thrown'
    loss = lossOf(`an object that JSON.stringify rejects (${why})`)
  }
  if (text === undefined) {
    const { path, found } = loss ?? lossOf('an object whose toJSON() returns no JSON value')
    const part = field + (path.length > PATH_LENGTH_MAX ? `${path.slice(0, PATH_LENGTH_MAX)}...` : path)
    const message = `${part} cannot be stored, because it is ${found}. Expected a JSON value.`
    throw new CarillonError('INVALID', message, { field: part })
  }
  if (text.length <= bytesMax / 3) return text
  // The dashboard also validates tasks, so this must work in a browser.
  const bytes = new TextEncoder().encode(text).length
  if (bytes <= bytesMax) return text
  const message = `${field} is ${bytes} bytes as JSON, but the maximum is ${bytesMax}. Store large data elsewhere and pass a reference to it.`
  throw new CarillonError('INVALID', message, { field })
}

/** A part of a value that JSON cannot represent. A path looks like `.items[2]`, and is '' for the value itself. */
interface Loss {
  readonly path: string
  readonly found: string
}

const UNDEFINED = lossOf('undefined')
const OMITTED_BY_TO_JSON = lossOf('an object whose toJSON() returns no JSON value')

function lossOf(found: string): Loss {
  return { path: '', found }
}

function findLoss(value: unknown, key: string | number, walk: Walk): Loss | undefined {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return undefined
  if (value === undefined) return UNDEFINED
  const toJSON = typeof value === 'number' ? undefined : (value as { toJSON?: unknown }).toJSON
  if (typeof toJSON !== 'function') return findLossInJsonForm(value, walk)
  const json: unknown = toJSON.call(value, String(key))
  if (json === null && isDate(value)) return lossOf('an invalid Date')
  return json === undefined ? OMITTED_BY_TO_JSON : findLossInJsonForm(json, walk)
}

/** Checks a value whose `toJSON()`, if it has one, has already been applied. */
function findLossInJsonForm(value: unknown, walk: Walk): Loss | undefined {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return undefined
  if (typeof value === 'number') return Number.isFinite(value) ? undefined : lossOf(String(value))
  if (typeof value === 'bigint') return lossOf('a BigInt (convert it to a string)')
  if (typeof value !== 'object') return lossOf(`a ${typeof value}`)
  for (let at: Walk | undefined = walk; at !== undefined; at = at.outer)
    if (at.holder === value) return lossOf('a circular reference')
  if (walk.depth > JSON_DEPTH_MAX) return lossOf(`nested more than ${JSON_DEPTH_MAX} levels deep`)
  const inner = { holder: value, outer: walk, depth: walk.depth + 1, isReturned: walk.isReturned }
  return Array.isArray(value) ? findLossInArray(value, inner) : findLossInObject(value, inner)
}

function findLossInArray(array: readonly unknown[], walk: Walk): Loss | undefined {
  for (let i = 0; i < array.length; i++) {
    const loss = findLoss(array[i], i, walk)
    if (loss === UNDEFINED && walk.isReturned && i in array) continue
    if (loss !== undefined) return { path: `[${i}]${loss.path}`, found: loss.found }
  }
  // Object.values() is much faster than Object.keys(), which creates a string for each index.
  if (Object.values(array).length <= array.length) return undefined
  const named = Object.entries(array).find(([, part], i) => i >= array.length && part !== undefined)
  return named && { path: `.${named[0]}`, found: 'a named property of an array' }
}

function findLossInObject(object: object, walk: Walk): Loss | undefined {
  const hidden = isPlainObject(object) ? undefined : describeHiddenData(object)
  if (hidden !== undefined) return lossOf(hidden)
  for (const key in object) {
    const part = (object as Record<string, unknown>)[key]
    if (typeof part === 'string' || !Object.hasOwn(object, key)) continue
    const loss = findLoss(part, key, walk)
    const isOmitted = loss === UNDEFINED || loss === OMITTED_BY_TO_JSON
    if (loss !== undefined && !isOmitted) return { path: `.${key}${loss.path}`, found: loss.found }
  }
  return undefined
}

/** Describes a class instance that has data outside its own public fields. Returns undefined for other instances. */
function describeHiddenData(instance: object): string | undefined {
  if (ArrayBuffer.isView(instance)) return 'binary data (encode it as base64)'
  // Built-in classes have a tag, and keep their data in internal slots. The tag also works across realms, as in Jest.
  const tag = Object.prototype.toString.call(instance).slice(8, -1)
  if (tag !== 'Object') return `${/^[AEIO]/.test(tag) ? 'an' : 'a'} ${tag}`
  const prototype = Object.getPrototypeOf(instance) as object
  const { hidden, hasMethods } = traitsOf(prototype)
  // Methods without any public field work on data that is kept elsewhere.
  const why = hidden ?? (hasMethods && Object.keys(instance).length === 0 ? 'no public fields' : undefined)
  return why && `an instance of ${prototype.constructor?.name || 'a class'} with ${why}, and has no toJSON()`
}

interface ClassTraits {
  /** The data that the class keeps outside an instance's public fields. */
  readonly hidden: string | undefined
  readonly hasMethods: boolean
}

const traitsByPrototype = new WeakMap<object, ClassTraits>()
/** Reflection cannot see private fields, so this finds their use in the source of a class. */
const PRIVATE_FIELD_PATTERN = /\bthis\.#[\w$]+(?![\w$(])/

function traitsOf(prototype: object): ClassTraits {
  let traits = traitsByPrototype.get(prototype)
  if (traits !== undefined) return traits
  const parent = Object.getPrototypeOf(prototype) as object | null
  if (parent === null) return { hidden: undefined, hasMethods: false }
  let { hidden, hasMethods } = traitsOf(parent)
  for (const [name, { get, value }] of Object.entries(Object.getOwnPropertyDescriptors(prototype))) {
    if (get !== undefined) hidden ??= `the getter "${name}"`
    else if (typeof value !== 'function')
      hidden ??= value === undefined ? undefined : `the inherited "${name}"`
    else if (name !== 'constructor') hasMethods = true
    else if (PRIVATE_FIELD_PATTERN.test(Function.prototype.toString.call(value))) hidden ??= 'private fields'
  }
  traits = { hidden, hasMethods }
  traitsByPrototype.set(prototype, traits)
  return traits
}
