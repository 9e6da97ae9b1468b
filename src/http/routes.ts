/**
 * The list of all /v1 routes. The server, request validation, the OpenAPI document and the client's types derive from
 * it.
 */

import { Type } from '../lib/json-schema.ts'
import { type OpenApiDocument, openApiOf } from './openapi.ts'
import { type Route, route } from './route.ts'
import { AUDIT_ROUTE } from './routes/audit.ts'
import { BACKUP_ROUTES } from './routes/backups.ts'
import { BULK_ROUTES } from './routes/bulk.ts'
import { CALENDAR_ROUTES } from './routes/calendars.ts'
import { MESH_ROUTES } from './routes/mesh.ts'
import { ACCESS_ROUTES, ALERT_ROUTES, STATUS_ROUTES } from './routes/node.ts'
import { QUEUES_ROUTE } from './routes/queues.ts'
import { FAILURE_ROUTES, RUN_ROUTES } from './routes/runs.ts'
import { SEARCH_ROUTES } from './routes/search.ts'
import { PREVIEW_ROUTE, TASK_ROUTES } from './routes/tasks.ts'
import { WORKER_ROUTES } from './routes/workers.ts'

/** The routes appear in this order in the OpenAPI document. */
const ALL_ROUTES = [
  ...TASK_ROUTES,
  ...RUN_ROUTES,
  ...SEARCH_ROUTES,
  ...BACKUP_ROUTES,
  PREVIEW_ROUTE,
  ...CALENDAR_ROUTES,
  QUEUES_ROUTE,
  ...STATUS_ROUTES,
  ...MESH_ROUTES,
  ...FAILURE_ROUTES,
  ...BULK_ROUTES,
  ...ACCESS_ROUTES,
  AUDIT_ROUTE,
  ...ALERT_ROUTES,
  ...WORKER_ROUTES,
  route('GET /v1/openapi.json', 'openapi', {
    role: 'anyone',
    summary: 'Get the OpenAPI document',
    description: 'Describes this API in OpenAPI 3.1, for example to generate clients. Needs no token.',
    answer: Type.Object(
      { openapi: Type.String() },
      { additionalProperties: true, description: 'an OpenAPI 3.1 document' },
    ),
    handle: async (_, { basePath }): Promise<OpenApiDocument> => ({
      ...description(),
      servers: [{ url: basePath }],
    }),
  }),
]

export const ROUTES: readonly Route[] = ALL_ROUTES

/** The routes by their method and path. */
export type Api = { [Each in (typeof ALL_ROUTES)[number] as Each['at']]: Each }

let cachedDocument: OpenApiDocument | undefined

function description(): OpenApiDocument {
  cachedDocument ??= openApiOf(ROUTES)
  return cachedDocument
}
