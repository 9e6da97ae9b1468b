/** Schemas of the requests and responses of HTTP workers. */

import { type Schema, type Static, Type } from '../../lib/json-schema.ts'
import { TASK_SCHEMA, type TaskOptions } from '../../model/task/options/options.ts'
import { STORED_META } from '../../model/task/options/schema.ts'
import { RUNS_MAX, WAIT_MS_MAX } from './constants.ts'

const DURATION = (text: string): Schema<string | number> =>
  Type.Union([Type.String(`a duration: ${text}`), Type.Number('a duration in milliseconds')])
const LEASE_ID_SCHEMA = Type.String({
  description: 'the lease id that fetch returned for this attempt',
  maxLength: 100,
})
const LOG_LINES_SCHEMA = Type.Optional(
  Type.Array(Type.String(), { description: 'an array of up to 1000 log lines', maxItems: 1000 }),
)

export const FETCH_BODY = Type.Object(
  {
    worker: Type.String({
      description: 'a display name for the worker process, 1 to 100 characters',
      minLength: 1,
      maxLength: 100,
    }),
    handlers: Type.Array(Type.String(), {
      description: 'an array of 1 to 100 handler names',
      minItems: 1,
      maxItems: 100,
    }),
    defaults: Type.Optional(
      Type.Array(
        Type.Closed(
          {
            handler: Type.String('a name from `handlers`'),
            retry: Type.Optional(TASK_SCHEMA.properties.retry as Schema<TaskOptions['retry']>),
            timeout: Type.Optional(DURATION('the time limit for each attempt')),
            onFailure: Type.Optional(
              Type.String('the name of the handler that runs after a permanent failure'),
            ),
          },
          'an object { handler, retry, timeout, onFailure }',
        ),
        {
          description:
            'an array of up to 100 defaults for tasks without their own retry, timeout or onFailure',
          maxItems: 100,
        },
      ),
    ),
    limit: Type.Optional(
      Type.Integer({
        description: `a whole number from 1 to ${RUNS_MAX}: the maximum number of runs to return (default: 1)`,
        minimum: 1,
        maximum: RUNS_MAX,
      }),
    ),
    wait: Type.Optional(
      DURATION(`how long to wait for a run, at most ${WAIT_MS_MAX / 1000} s (default: 30s)`),
    ),
    lease: Type.Optional(DURATION('how long the lease lasts without a heartbeat, 1s to 24h (default: 30s)')),
  },
  { description: 'an object with the fields worker and handlers', additionalProperties: false },
)

export const HEARTBEAT_BODY = Type.Object(
  {
    runs: Type.Array(
      Type.Object(
        {
          lease: LEASE_ID_SCHEMA,
          log: LOG_LINES_SCHEMA,
          progress: Type.Optional(Type.Unknown()),
        },
        {
          description: 'an object with the field lease, and optionally log and progress',
          additionalProperties: false,
        },
      ),
      {
        maxItems: RUNS_MAX,
        description: `an array of up to ${RUNS_MAX} objects, each with a lease`,
      },
    ),
  },
  { description: 'an object with the field runs', additionalProperties: false },
)

export const END_BODY = Type.Object(
  {
    runs: Type.Array(
      Type.Object(
        {
          lease: LEASE_ID_SCHEMA,
          result: Type.Optional(Type.Unknown()),
          resultError: Type.Optional(
            Type.String('why the result cannot be sent as JSON. The run completes without a result'),
          ),
          error: Type.Optional(
            Type.Union([
              Type.String('an error message'),
              Type.Object({
                message: Type.String(),
                name: Type.Optional(Type.String()),
                stack: Type.Optional(Type.String()),
                retryable: Type.Optional(Type.Boolean('a boolean: false fails the run without retries')),
                retryAfter: Type.Optional(
                  DURATION('reports a rate limit, and pauses the handler for this long'),
                ),
              }),
            ]),
          ),
          returned: Type.Optional(
            Type.Boolean('a boolean: true requeues a run that the worker has not started'),
          ),
          log: LOG_LINES_SCHEMA,
        },
        {
          description: 'an object with the field lease, and optionally result, error, returned and log',
          additionalProperties: false,
        },
      ),
      {
        minItems: 1,
        maxItems: RUNS_MAX,
        description: `an array of 1 to ${RUNS_MAX} objects, each with a lease`,
      },
    ),
  },
  { description: 'an object with the field runs', additionalProperties: false },
)

export const FETCH_RESPONSE = Type.Object({
  runs: Type.Array(
    Type.Object({
      lease: LEASE_ID_SCHEMA,
      run: Type.String('the run id, which is the same for every attempt and can serve as an idempotency key'),
      task: Type.String(),
      name: Type.String('the handler name'),
      payload: Type.Optional(Type.Unknown()),
      attempt: Type.Integer(),
      scheduledAt: Type.Number('scheduled time, epoch ms'),
      backfilled: Type.Optional(Type.Boolean('true if the run is part of a backfill')),
      tenant: Type.Optional(Type.String('the tenant that the task belongs to')),
      meta: STORED_META,
      fence: Type.Optional(
        Type.String(
          'a fencing token that increases with every attempt (at-most-once and exactly-once tasks only)',
        ),
      ),
    }),
  ),
})
export const HEARTBEAT_RESPONSE = Type.Object({
  over: Type.Array(
    Type.Object({
      lease: LEASE_ID_SCHEMA,
      reason: Type.String('cancelled, timeout, replaced, overlap, closing, elsewhere or lost'),
    }),
    'the runs that the worker must stop, because their leases have ended',
  ),
})
export const END_RESPONSE = Type.Object({
  done: Type.Integer(),
  refused: Type.Array(Type.Object({ lease: LEASE_ID_SCHEMA, code: Type.String(), message: Type.String() })),
})

export type FetchOptions = Static<typeof FETCH_BODY>
export type FetchedRun = Static<typeof FETCH_RESPONSE>['runs'][number]
export type RunHeartbeat = Static<typeof HEARTBEAT_BODY>['runs'][number]
export type RunEnd = Static<typeof END_BODY>['runs'][number]
export type RevokedLease = Static<typeof HEARTBEAT_RESPONSE>['over'][number]
export type EndResponse = Static<typeof END_RESPONSE>

/** The node's side of the protocol for workers that poll for runs over HTTP. */
export interface WorkerCalls {
  /** Resolves as soon as runs are available, or with an empty array after `options.wait`. */
  fetch(options: FetchOptions, signal: AbortSignal): Promise<readonly FetchedRun[]>
  /** Renews the leases of these runs. Returns the runs that the worker must stop. */
  heartbeat(runs: readonly RunHeartbeat[]): readonly RevokedLease[]
  end(runs: readonly RunEnd[]): EndResponse
}
