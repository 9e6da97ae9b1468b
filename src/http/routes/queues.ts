/** The route that counts the tasks of each handler. */

import { type Fields, Type } from '../../lib/json-schema.ts'
import { type QueueView, toQueuesResponse } from '../../model/task/controls/queues.ts'
import { route } from '../route.ts'
import { HANDLER_NAME_SCHEMA, orNull } from '../schemas/shared.ts'
import { QUEUE_PAUSE } from '../schemas/views.ts'

const PARTIAL = Type.Boolean(
  'true if the figures may be incomplete, for example because a node is unreachable',
)

const QUEUE = Type.Object({
  name: HANDLER_NAME_SCHEMA,
  scheduled: Type.Integer('tasks that wait for their scheduled time or their dependencies'),
  queued: Type.Integer('tasks that are due and have not started'),
  running: Type.Integer('tasks that have an attempt at a worker'),
  retrying: Type.Integer('tasks that wait for a retry delay to end'),
  sleeping: Type.Integer('workflows that sleep, or wait for a message or child tasks'),
  paused: Type.Integer('tasks that were paused individually'),
  dead: Type.Integer('tasks that have failed permanently'),
  extraRuns: Type.Optional(
    Type.Integer(
      'how much queued and running exceed the number of tasks, because recurring tasks have several runs',
    ),
  ),
  oldestQueuedMs: orNull(Type.Number('how long the oldest queued task has been due')),
  inPerSecond: Type.Number('runs that became due per second during the last minute'),
  outPerSecond: Type.Number('runs that left the queue per second during the last minute'),
  drainMs: orNull(
    Type.Number('the estimated time until no task is queued, or null if the queue is not shrinking'),
  ),
  pauses: Type.Array(QUEUE_PAUSE),
  concurrency: orNull(Type.Integer("the handler's mesh-wide concurrency limit")),
  blockedReason: orNull(Type.String('why a rate limit error or the circuit breaker has stopped the handler')),
  partial: PARTIAL,
} satisfies Fields<QueueView>)

export const QUEUES_ROUTE = route('GET /v1/queues', 'queues', {
  role: 'viewer',
  summary: 'Count the tasks of each handler',
  description: 'Returns one row per handler for the whole mesh, sorted by name.',
  answer: Type.Object({
    queues: Type.Array(QUEUE),
    partial: PARTIAL,
    reasons: Type.Array(Type.String('a human-readable reason why the response is partial')),
  }),
  handle: async (node, { signal }) => toQueuesResponse(await node.queues({ signal })),
})
