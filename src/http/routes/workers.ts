/** The routes with which HTTP workers fetch runs, renew leases and report outcomes. */

import {
  END_BODY,
  END_RESPONSE,
  FETCH_BODY,
  FETCH_RESPONSE,
  HEARTBEAT_BODY,
  HEARTBEAT_RESPONSE,
} from '../../api/contracts/workers.ts'
import { route } from '../route.ts'

const worker = { role: 'worker', isWork: true } as const

export const WORKER_ROUTES = [
  route('POST /v1/worker/fetch', 'fetchRuns', {
    ...worker,
    summary: 'Fetch runs to execute',
    description:
      'Lets a worker written in any language lease due runs for its handlers. If no run is due, the request waits for up to `wait`.',
    body: FETCH_BODY,
    answer: FETCH_RESPONSE,
    handle: async (node, { body, signal }) => ({ runs: await node.workers.fetch(body, signal) }),
  }),
  route('POST /v1/worker/heartbeat', 'keepRuns', {
    ...worker,
    summary: 'Renew the leases of fetched runs',
    description:
      'The response lists the runs that the worker must stop, for example because they were cancelled or timed out.',
    body: HEARTBEAT_BODY,
    answer: HEARTBEAT_RESPONSE,
    handle: async (node, { body }) => ({ over: node.workers.heartbeat(body.runs) }),
  }),
  route('POST /v1/worker/end', 'endRuns', {
    ...worker,
    summary: 'Report the results or errors of fetched runs',
    body: END_BODY,
    answer: END_RESPONSE,
    handle: async (node, { body }) => node.workers.end(body.runs),
  }),
]
