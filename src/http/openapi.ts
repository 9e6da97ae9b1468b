/** Generates the OpenAPI 3.1 document from the route definitions, so that it always matches the server. */

import { isJsonCompatible } from '../lib/json-schema.ts'
import { TASK_SCHEMA } from '../model/task/options/options.ts'
import { PROBLEM_TYPE } from './error-responses.ts'
import type { Route } from './route.ts'
import { ERROR, EVENT, PROBLEM_DETAILS_SCHEMA } from './schemas/shared.ts'
import { VIEW_SCHEMAS } from './schemas/views.ts'

/** Schemas that are emitted once as named components and referenced elsewhere. */
const NAMED_SCHEMAS: ReadonlyMap<object, string> = new Map<object, string>([
  [TASK_SCHEMA, 'TaskOptions'],
  [EVENT, 'Event'],
  [ERROR, 'Error'],
  [PROBLEM_DETAILS_SCHEMA, 'Problem'],
])

function pathParameters({ path }: Route): object[] {
  const [, name] = /\{(\w+)\}/.exec(path) ?? []
  if (name === undefined) return []
  const description =
    name !== 'id'
      ? undefined
      : path.startsWith('/v1/backups')
        ? 'the backup id from POST /v1/backups'
        : path.startsWith('/v1/bulk')
          ? 'the operation id from POST /v1/bulk'
          : 'a percent-encoded task id, or a run id if the operation accepts one'
  const schema = { type: 'string', minLength: 1, maxLength: 255 }
  return [{ name, in: 'path', required: true, ...(description && { description }), schema }]
}

const IDEMPOTENCY_KEY_PARAMETER = {
  name: 'Idempotency-Key',
  in: 'header',
  required: false,
  description:
    'Makes the request safe to repeat. If you resend it with the same key within a minute, to any node, it takes effect once and returns the same response. A later repeat may fail with `TOO_OLD`.',
  schema: { type: 'string', minLength: 1, maxLength: 255 },
}

export type OpenApiDocument = { readonly openapi: string; readonly [part: string]: unknown }

export function openApiOf(routes: readonly Route[]): OpenApiDocument {
  const paths: Record<string, Record<string, object>> = {}
  for (const route of routes) {
    paths[route.path] ??= {}
    Object.assign(paths[route.path] as object, { [route.method.toLowerCase()]: operationOf(route) })
  }
  const schemas = Object.fromEntries(
    [...NAMED_SCHEMAS].map(([each, name]) => [name, toOpenApiSchema(each, true)]),
  )
  return {
    openapi: '3.1.0',
    info: {
      title: 'Carillon',
      version: '1',
      description:
        'Schedule tasks, manage them, and inspect their runs. Timestamps in responses are milliseconds since the Unix epoch. Routes without a documented request body reject one.',
    },
    servers: [{ url: '/' }],
    security: [{ token: [] }],
    paths,
    components: {
      schemas: { ...schemas, ...VIEW_SCHEMAS },
      securitySchemes: { token: { type: 'http', scheme: 'bearer' } },
      responses: {
        Error: {
          description:
            'The request was rejected or failed. `code` identifies the cause. Send `Accept: application/problem+json` to receive RFC 9457 problem details.',
          content: {
            'application/json': { schema: reference('Error') },
            [PROBLEM_TYPE]: { schema: reference('Problem') },
          },
        },
      },
    },
  }
}

function operationOf(route: Route): object {
  const { call, summary, description = '', role, elevated, body, answer, otherStatus, events } = route
  const exception =
    elevated === undefined ? '' : ` A request ${elevated.condition} requires ${elevated.role}.`
  const parameters = [
    ...pathParameters(route),
    ...queryParameters(route),
    ...(route.isRepeatable === true ? [IDEMPOTENCY_KEY_PARAMETER] : []),
  ]
  const content =
    events === undefined
      ? { 'application/json': { schema: toOpenApiSchema(answer) } }
      : { 'text/event-stream': { schema: toOpenApiSchema(events) } }
  const statuses = otherStatus === undefined ? [200] : [200, otherStatus.status]
  const responses = statuses.map(status => [status, { description: DESCRIPTION_BY_STATUS[status], content }])
  return {
    operationId: call,
    summary,
    ...(role === 'anyone'
      ? { security: [], description }
      : { description: `${description} Requires the role ${role} or higher.${exception}`.trim() }),
    ...(parameters.length === 0 ? {} : { parameters }),
    ...(body === undefined
      ? {}
      : {
          requestBody: {
            required: route.isBodyOptional !== true,
            content: { 'application/json': { schema: toOpenApiSchema(body) } },
          },
        }),
    responses: { ...Object.fromEntries(responses), default: { $ref: '#/components/responses/Error' } },
  }
}

const DESCRIPTION_BY_STATUS: Readonly<Record<string, string>> = {
  200: 'Success.',
  202: 'The run has not finished yet. Repeat the request.',
  503: 'The node is not ready.',
}

function queryParameters({ query }: Route): object[] {
  const { properties, required } = query as typeof query & { readonly required: readonly string[] }
  return Object.entries(properties).map(([name, each]) => ({
    name,
    in: 'query',
    required: required.includes(name),
    schema: toOpenApiSchema(each),
  }))
}

function reference(name: string): object {
  return { $ref: `#/components/schemas/${name}` }
}

/**
 * Converts a schema to JSON, with references to named schemas. `inline` expands the top-level schema even if it is
 * named.
 */
function toOpenApiSchema(value: unknown, inline = false): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.filter(isJsonCompatible).map(each => toOpenApiSchema(each))
  const name = NAMED_SCHEMAS.get(value)
  if (name !== undefined && !inline) return reference(name)
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, toOpenApiSchema(each)]))
}
