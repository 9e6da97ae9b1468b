/**
 * Building blocks for the JSON Schemas of user input, and a validator for those schemas. Each property's description
 * states the allowed values and appears in error messages. The option schemas are next to their types, in options.ts
 * and api/options/options.ts.
 */

import { CarillonError } from '../../../errors.ts'
import {
  compile,
  type ObjectSchema,
  type OptionalSchema,
  type Properties,
  type Schema,
  Type,
} from '../../../lib/json-schema.ts'
import { QUEUE_STATES } from '../controls/queues.ts'
import { TASK_LABEL_PATTERN } from '../hosts/hosts.ts'
import { NAME_PATTERN } from '../ids/ids.ts'
import type { Meta } from '../policy/meta.ts'
import {
  LABEL_FORMAT_HINT,
  LABEL_PATTERN,
  TENANT_FORMAT_HINT,
  TENANT_LENGTH_MAX,
  TENANT_PATTERN,
} from '../policy/policy-text.ts'
import { RUN_ENDS, TASK_STATES } from '../states.ts'
import { invalid, unknownOptionsError } from './invalid-input.ts'

export { describeValue, invalid, unknownOptionError } from './invalid-input.ts'

export const NAME_TEXT = "1 to 200 letters, digits or _ . : - characters (but not '.' or '..')"

export const oneOf = (values: readonly string[]): Schema =>
  Type.Enum(values, `one of ${values.map(value => `'${value}'`).join(', ')}`)
export const integer = (minimum: number, maximum: number): Schema =>
  Type.Integer({ minimum, maximum, description: `a whole number from ${minimum} to ${maximum}` })
export const text = (maxLength: number, description: string): Schema =>
  Type.String({ minLength: 1, maxLength, description })

/** Builds the schema of an object whose properties are all optional. */
export function object<P extends Properties>(
  properties: P,
  description = `an object { ${Object.keys(properties).join(', ')} }`,
): ObjectSchema<Record<keyof P, OptionalSchema>> {
  const optional = Object.entries(properties).map(([key, schema]) => [key, Type.Optional(schema)])
  return Type.Closed(Object.fromEntries(optional) as Record<keyof P, OptionalSchema>, description)
}

export const FLAG = Type.Boolean('true or false')
export const DURATION = Type.Union(
  [Type.String(), Type.Number()],
  "a duration: '500ms', '10m', '1h30m', ISO 8601 like 'PT10M', or milliseconds",
)
export const INSTANT = Type.Union(
  [Type.String(), Type.Number(), Type.Instance<Date>()],
  "a timestamp: a Date, epoch milliseconds, or ISO 8601 like '2030-01-31T09:00:00Z' (set tz if the string has no UTC offset)",
)
export const NAME = Type.String({ pattern: NAME_PATTERN.source, description: NAME_TEXT })
export const LABEL = Type.String({ pattern: LABEL_PATTERN.source, description: LABEL_FORMAT_HINT })
export const TASK_LABEL = Type.String({
  pattern: TASK_LABEL_PATTERN.source,
  description: `${LABEL_FORMAT_HINT}, or node: followed by a node name`,
})
export const TENANT = Type.String({
  minLength: 1,
  maxLength: TENANT_LENGTH_MAX,
  pattern: TENANT_PATTERN.source,
  description: TENANT_FORMAT_HINT,
})
export const STORED_META = Type.Optional(
  Type.Any<Meta>('the context that was stored with the task, as an object of strings'),
)
export const TAG = text(100, 'a tag of 1 to 100 characters')
export const KEY = text(512, 'a string of 1 to 512 characters')

/** content-filter.ts validates these fields. */
const CONTENT_FILTER = { where: Type.Unknown(), text: Type.Unknown() }
const BULK_FILTER = {
  state: oneOf(TASK_STATES),
  name: NAME,
  tag: TAG,
  tenant: TENANT,
  queueState: oneOf(QUEUE_STATES),
  failure: text(40, 'the id of a failure group'),
  ...CONTENT_FILTER,
}
const TASK_FILTER = { ...BULK_FILTER, key: KEY }
const PAGING = {
  limit: integer(1, 1_000_000_000),
  cursor: text(600, 'the cursor returned with the previous page'),
}

export const checkBulkFilterShape = createValidator(object(BULK_FILTER))

export const checkTaskSearchShape = createValidator(object({ ...TASK_FILTER, ...PAGING }))

export const checkFilterShape = createValidator(
  object({ ...TASK_FILTER, whole: FLAG, horizon: integer(0, Number.MAX_SAFE_INTEGER) }),
)

export const checkRunsFilterShape = createValidator(
  object({
    since: INSTANT,
    until: INSTANT,
    state: oneOf(RUN_ENDS),
    name: NAME,
    tag: TAG,
    task: text(256, 'a task id'),
    key: KEY,
    node: Type.String({
      minLength: 4,
      maxLength: 200,
      description: 'at least 4 characters of a node id or store id',
    }),
    retried: FLAG,
    failure: text(40, 'the id of a failure group'),
    ...CONTENT_FILTER,
    ...PAGING,
  }),
)

/** Suggests the right option for an unknown one, by its path and value. */
export type HintProvider = (path: string, value: unknown) => string | undefined

/**
 * Compiles a schema into a validator that throws INVALID. `at` is a prefix for the field name, such as '[3]' or 'task'.
 */
export function createValidator(
  schema: Schema,
  advice?: HintProvider,
): (value: unknown, at?: string) => void {
  const checker = compile(schema)
  return (value, at = '') => {
    if (checker.check(value)) return
    const complaints = checker.complaints(value)
    const extra = complaints.find(({ unknown }) => unknown !== undefined)
    const chosen = extra ?? complaints.reduce((a, b) => (b.path.length > a.path.length ? b : a))
    const path = chosen.path.split('/').slice(1)
    const part = valueAt(value, path)
    if (extra?.unknown !== undefined)
      throw unknownOptionsError(
        extra.unknown.map(name => {
          const hint = advice?.([...path, name].join('.'), (part as Record<string, unknown>)[name])
          return { name, field: fieldOf(at, [...path, name]), hint: hint }
        }),
        propertiesOf(schemaAt(schema, path)),
      )
    const { maxItems } = schemaAt(schema, path) ?? {}
    const seen = Array.isArray(part) ? part.slice(0, maxItems) : part
    throw invalidValueError(fieldOf(at, path), seen, descriptionAt(schema, path))
  }
}

/** Builds the error for an invalid value. Errors may be logged, so only the length or type of a secret is shown. */
function invalidValueError(field: string, value: unknown, allowed: string): CarillonError {
  const isSecret = /(?:^|[._])(?:secret(?:\[\d\])?|token|http\.key)$/i.test(field)
  if (!isSecret || value === undefined || value === null || typeof value === 'boolean')
    return invalid(field, value, allowed)
  const kind = Array.isArray(value) ? 'an array' : `of type ${typeof value}`
  const what = typeof value === 'string' ? `a string of ${value.length} characters` : kind
  return new CarillonError('INVALID', `${field} is ${what} (value hidden). Expected ${allowed}.`, {
    field,
  })
}

/** Returns the property names that a schema allows. For a union, returns the names of all its object variants. */
function propertiesOf({ properties, anyOf }: AnySchema = {}): string[] {
  return properties === undefined ? (anyOf ?? []).flatMap(propertiesOf) : Object.keys(properties)
}

function fieldOf(at: string, path: readonly string[]): string {
  let field = at
  for (const part of path) field += /^\d+$/.test(part) ? `[${part}]` : field === '' ? part : `.${part}`
  return field === '' ? 'the argument' : field
}

function valueAt(value: unknown, path: readonly string[]): unknown {
  return path.reduce<unknown>((at, part) => (at as Record<string, unknown> | undefined)?.[part], value)
}

/** The description of the innermost schema on the path that has one. */
function descriptionAt(schema: Schema, path: readonly string[]): string {
  for (let depth = path.length; depth >= 0; depth--) {
    const { description } = schemaAt(schema, path.slice(0, depth)) ?? {}
    if (description !== undefined) return description
  }
  const { required = [] } = schemaAt(schema, path) ?? {}
  return required.length === 0 ? 'a different value' : `an object with ${required.join(' and ')}`
}

/** The JSON Schema keywords that are used to generate error messages and CLI flags. */
export interface AnySchema {
  readonly required?: readonly string[]
  readonly type?: string
  readonly description?: string
  readonly enum?: readonly string[]
  readonly minimum?: number
  readonly maximum?: number
  readonly maxItems?: number
  readonly properties?: Record<string, AnySchema>
  readonly items?: AnySchema
  readonly anyOf?: readonly AnySchema[]
}

export function schemaAt(schema: Schema | AnySchema, path: readonly string[]): AnySchema | undefined {
  const [part, ...rest] = path
  if (part === undefined) return schema as AnySchema
  const { properties, items, anyOf } = schema as AnySchema
  const next = properties?.[part] ?? items
  if (next !== undefined) return schemaAt(next, rest)
  return anyOf?.map(each => schemaAt(each, path)).find(each => each !== undefined)
}

export const BACKFILL_SCHEMA = object({
  since: INSTANT,
  until: INSTANT,
  concurrency: integer(1, 1000),
  key: Type.String({ pattern: '^[\\w-]{1,20}$', description: 'up to 20 letters, digits, _ and -' }),
  dryRun: FLAG,
})

export const checkBackfillShape = createValidator(BACKFILL_SCHEMA)
