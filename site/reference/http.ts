/** The HTTP reference, from the routes and the OpenAPI document that they produce. */

import { ROLES } from '../../src/api/contracts/access.ts'
import { openApiOf } from '../../src/http/openapi.ts'
import type { Route } from '../../src/http/route.ts'
import { ROUTES } from '../../src/http/routes.ts'
import { slugOf } from '../contents.ts'
import { code, page, sentence, table } from './markdown.ts'

interface Schema {
  readonly $ref?: string
  readonly type?: string | readonly string[]
  readonly description?: string
  readonly const?: unknown
  readonly enum?: readonly unknown[]
  readonly anyOf?: readonly Schema[]
  readonly items?: Schema
  readonly properties?: Readonly<Record<string, Schema>>
  readonly required?: readonly string[]
}

type Content = Readonly<Record<string, { readonly schema: Schema }>>

interface Operation {
  readonly parameters?: ReadonlyArray<{
    name: string
    in: string
    required: boolean
    description?: string
    schema: Schema
  }>
  readonly requestBody?: { readonly required: boolean; readonly content: Content }
  readonly responses: Readonly<Record<number, { readonly description: string; readonly content: Content }>>
}

const INTRODUCTION = `This page lists every route. See the [HTTP API guide](../operations/http-api.md) to enable the API and authenticate.
A node serves the same information as OpenAPI 3.1 at \`/v1/openapi.json\`.

A question mark after a name indicates an optional field. Timestamps in responses are epoch milliseconds.
A failed request returns an [Error](#error) with an [error code](errors.md).`

export function httpPage(): string {
  const { paths, components } = openApiOf(ROUTES) as unknown as {
    paths: Record<string, Record<string, Operation>>
    components: { schemas: Record<string, Schema> }
  }
  return page(
    'HTTP routes',
    INTRODUCTION,
    '## Roles',
    'Each role can also make the requests in the earlier rows. Requests listed under `anyone` need no token.',
    roleTable(),
    '## Routes',
    ...ROUTES.flatMap(route => section(route, paths[route.path]![route.method.toLowerCase()]!)),
    '## Schemas',
    ...Object.entries(components.schemas).flatMap(([name, schema]) => [
      `### ${name}`,
      sentence(schema.description),
      fieldTable(schema),
    ]),
  )
}

function roleTable(): string {
  const rows = ['anyone', ...ROLES].map(each => {
    const requests = ROUTES.flatMap(({ at, role, elevated }) => {
      const link = `[${code(at)}](#${slugOf(at)})`
      if (elevated?.role === each) return `${link} ${elevated.condition}`
      return role === each ? link : []
    })
    return [code(each), requests.join('<br>')]
  })
  return table(['Minimum role', 'Requests'], rows)
}

function section(
  { at, summary, description = '', role, elevated, otherStatus }: Route,
  { parameters = [], requestBody, responses }: Operation,
): string[] {
  return [
    `### ${code(at)}`,
    `${sentence(summary)} ${role === 'anyone' ? 'No token is required.' : `Minimum role: ${code(role)}.`}`,
    elevated === undefined ? '' : `A request ${elevated.condition} requires the ${code(elevated.role)} role.`,
    description,
    table(
      ['Parameter', 'In', 'Type', 'Description'],
      parameters.map(each => [
        code(each.required ? each.name : `${each.name}?`),
        each.in,
        typeOf(each.schema),
        sentence(each.description ?? each.schema.description),
      ]),
    ),
    ...body(requestBody?.required ? 'Request body' : 'Optional request body', requestBody?.content),
    ...body('Response', responses[200]?.content),
    otherStatus === undefined
      ? ''
      : `**Status ${otherStatus.status}:** ${sentence(responses[otherStatus.status]?.description)}`,
  ]
}

function body(label: string, content: Content = {}): string[] {
  return Object.entries(content).flatMap(([mediaType, { schema }]) => {
    const format = mediaType === 'application/json' ? '' : ` (${code(mediaType)})`
    return [
      `**${label}:** ${typeOf(schema)}${format}. ${sentence(schema.description)}`.trim(),
      fieldTable(schema),
    ]
  })
}

function fieldTable(schema: Schema): string {
  return table(['Field', 'Type', 'Description'], fieldsOf(schema, ''))
}

/** Flattens nested objects into paths such as `tasks[].id`. */
function fieldsOf({ anyOf, items, properties = {}, required = [] }: Schema, parent: string): string[][] {
  if (anyOf !== undefined) return anyOf.flatMap(each => fieldsOf(each, parent))
  if (items !== undefined) return fieldsOf(items, `${parent}[]`)
  return Object.entries(properties).flatMap(([name, field]) => {
    const path = parent === '' ? name : `${parent}.${name}`
    const description = field.description ?? field.anyOf?.find(each => each.description)?.description
    return [
      [code(required.includes(name) ? path : `${path}?`), typeOf(field), sentence(description)],
      ...fieldsOf(field, path),
    ]
  })
}

function typeOf(schema: Schema): string {
  const name = schema.$ref?.split('/').at(-1)
  if (name !== undefined) return `[${name}](#${slugOf(name)})`
  const values = 'const' in schema ? [schema.const] : schema.enum
  if (values !== undefined) return values.map(value => code(String(value))).join(', ')
  if (schema.anyOf !== undefined) return [...new Set(schema.anyOf.map(typeOf))].join(' or ')
  if (schema.items === undefined) return [schema.type ?? 'any'].flat().join(' or ')
  return schema.items.anyOf === undefined
    ? `array of ${typeOf(schema.items)}`
    : `array of (${typeOf(schema.items)})`
}
