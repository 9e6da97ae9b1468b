/** Recognizes the errors with which version 0.4.0 rejects the routes and fields that were added later. */

import { isCarillonError } from '../errors.ts'
import { outdatedNodeError } from '../model/task/bulk.ts'
import type { Api } from './routes.ts'

interface Addition {
  readonly operation: string
  readonly isUnknown: (error: unknown) => boolean
}

/** A route that also reports missing items needs the `messageStart` of an unknown route. */
function addedRoute(operation: string, messageStart = ''): Addition {
  return {
    operation,
    isUnknown: error => isCarillonError(error, 'NOT_FOUND') && error.message.startsWith(messageStart),
  }
}

function addedFields(operation: string, fields: readonly string[]): Addition {
  return {
    operation,
    isUnknown: error =>
      isCarillonError(error, 'INVALID') &&
      fields.some(field => error.message.startsWith(`${field} is not a known option`)),
  }
}

const BULK = addedRoute('change tasks in bulk')
const BULK_BY_ID = addedRoute(BULK.operation, 'The API has no route')
const QUEUE_FILTER = addedFields('list tasks by queue state or failure group', ['queueState', 'failure'])
const ADDITIONS: Partial<Record<keyof Api, Addition>> = {
  'GET /v1/queues': addedRoute('count the tasks of each queue'),
  'POST /v1/queues/{name}/pause': addedRoute('pause a queue'),
  'POST /v1/queues/{name}/resume': addedRoute('resume a queue'),
  'POST /v1/limits/{name}': addedFields("change a queue's concurrency", ['concurrency', 'tenant']),
  'GET /v1/tasks': QUEUE_FILTER,
  'GET /v1/search/tasks': QUEUE_FILTER,
  'GET /v1/bulk': BULK,
  'POST /v1/bulk': BULK,
  'POST /v1/bulk/count': BULK,
  'GET /v1/bulk/{id}': BULK_BY_ID,
  'POST /v1/bulk/{id}/stop': BULK_BY_ID,
}

/** Returns a CONFLICT that asks for an upgrade, or the same error if it has another cause. */
export function explainOutdatedNode(route: keyof Api, error: unknown): unknown {
  const addition = ADDITIONS[route]
  return addition?.isUnknown(error) ? outdatedNodeError(addition.operation, error) : error
}
