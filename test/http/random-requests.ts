/** Generates random requests from an OpenAPI description. Most conform to it, and some do not. */

import fc from 'fast-check'

export interface JsonSchema {
  readonly $ref?: string
  readonly type?: string
  readonly enum?: readonly string[]
  readonly anyOf?: readonly JsonSchema[]
  readonly properties?: Readonly<Record<string, JsonSchema>>
  readonly required?: readonly string[]
  readonly items?: JsonSchema
  readonly minItems?: number
  readonly maxItems?: number
  readonly minimum?: number
  readonly maximum?: number
  readonly minLength?: number
  readonly maxLength?: number
  readonly pattern?: string
}

interface Parameter {
  readonly name: string
  readonly in: string
  readonly required: boolean
  readonly schema: JsonSchema
}

export interface Operation {
  readonly operationId: string
  readonly parameters?: readonly Parameter[]
  readonly requestBody?: { readonly content: Readonly<Record<string, { readonly schema: JsonSchema }>> }
  readonly responses: Readonly<
    Record<string, { readonly content?: Readonly<Record<string, { readonly schema: JsonSchema }>> }>
  >
}

export interface Description {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
  readonly components: { readonly schemas: Readonly<Record<string, JsonSchema>> }
}

export interface DrawnRequest {
  readonly operation: Operation
  readonly method: string
  readonly path: string
  readonly body: unknown
  readonly headers: Readonly<Record<string, string>>
}

/** The schema without references. */
export function resolved(api: Description, schema: JsonSchema): JsonSchema {
  if (schema.$ref !== undefined)
    return resolved(api, api.components.schemas[schema.$ref.split('/').at(-1) ?? ''] as JsonSchema)
  const { anyOf, items, properties } = schema
  return {
    ...schema,
    ...(anyOf && { anyOf: anyOf.map(each => resolved(api, each)) }),
    ...(items && { items: resolved(api, items) }),
    ...(properties && {
      properties: Object.fromEntries(
        Object.entries(properties).map(([name, each]) => [name, resolved(api, each)]),
      ),
    }),
  }
}

/** `known` maps a parameter or field name to values that exist on the server. */
export function requestsOf(
  api: Description,
  known: Readonly<Record<string, readonly string[]>>,
): fc.Arbitrary<DrawnRequest> {
  const all = Object.entries(api.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => requestOf(path, method, operation)),
  )
  return fc.oneof(...all)

  function requestOf(path: string, method: string, operation: Operation): fc.Arbitrary<DrawnRequest> {
    const { parameters = [], requestBody } = operation
    const values = fc.record(
      Object.fromEntries(parameters.map(each => [each.name, anyOfSchema(each.schema, each.name)])),
      { requiredKeys: parameters.filter(each => each.required).map(each => each.name) },
    )
    const schema = requestBody?.content['application/json']?.schema
    return fc
      .record({ values, body: schema ? anyOfSchema(schema, '') : fc.constant(undefined) })
      .map(drawn => {
        const given = drawn.values as Record<string, unknown>
        const query = new URLSearchParams()
        for (const { name, in: place } of parameters)
          if (place === 'query' && given[name] !== undefined)
            query.set(name, String(given[name]).toWellFormed())
        const filled = path.replace('{id}', () => encodeURIComponent(String(given.id).toWellFormed()))
        const url = query.size === 0 ? filled : `${filled}?${query}`
        const headers = Object.fromEntries(
          parameters
            .filter(each => each.in === 'header' && given[each.name] !== undefined)
            .map(({ name }) => [name, encodeURIComponent(String(given[name]).toWellFormed())]),
        )
        return { operation, method: method.toUpperCase(), path: url, body: drawn.body, headers }
      })
  }

  function anyOfSchema(schema: JsonSchema, name: string): fc.Arbitrary<unknown> {
    const fitting = fittingOf(resolved(api, schema), name)
    return fc.oneof({ arbitrary: fitting, weight: 30 }, { arbitrary: fc.jsonValue(), weight: 1 })
  }

  function fittingOf(schema: JsonSchema, name: string): fc.Arbitrary<unknown> {
    const { type, anyOf, properties, items, required = [], minimum, maximum } = schema
    if (anyOf !== undefined) return fc.oneof(...anyOf.map(each => fittingOf(each, name)))
    if (schema.enum !== undefined) return fc.constantFrom(...schema.enum)
    if (properties !== undefined) {
      const entries = Object.entries(properties).map(([key, each]) => [key, anyOfSchema(each, key)])
      return fc
        .record(Object.fromEntries(entries) as Record<string, fc.Arbitrary<unknown>>, {
          requiredKeys: [...required],
        })
        .chain(whole =>
          // Use only a few fields at a time, because some fields are mutually exclusive.
          fc
            .subarray(Object.keys(whole), { maxLength: Math.min(Object.keys(whole).length, 4) })
            .map(keys =>
              Object.fromEntries(
                Object.entries(whole).filter(
                  ([key]) => keys.includes(key) || required.includes(key) || key === 'name',
                ),
              ),
            ),
        )
    }
    if (type === 'array') return fc.array(anyOfSchema(items ?? {}, name), { maxLength: 3 })
    if (type === 'integer') return fc.integer({ min: minimum ?? -1000, max: maximum ?? 1_000_000 })
    if (type === 'number') return fc.oneof(fc.integer(), fc.double())
    if (type === 'boolean') return fc.boolean()
    if (type === 'null') return fc.constant(null)
    if (type !== 'string') return fc.jsonValue()
    const text =
      schema.pattern === undefined
        ? fc.string({ minLength: schema.minLength ?? 0, maxLength: Math.min(schema.maxLength ?? 40, 40) })
        : fc.stringMatching(new RegExp(schema.pattern.replace(/\(\?!.*?\)/, ''))) // fast-check has no lookahead
    return known[name] === undefined ? text : fc.oneof(fc.constantFrom(...known[name]), text)
  }
}
