/** The routes for freezing the mesh, pausing its queues, changing its limits and managing its members. */

import { Type } from '../../lib/json-schema.ts'
import { DURATION, TENANT } from '../../model/task/options/schema.ts'
import { route } from '../route.ts'
import { orNull, text } from '../schemas/shared.ts'
import { view } from '../schemas/views.ts'

export const MESH_ROUTES = [
  route('POST /v1/freeze', 'freeze', {
    role: 'operator',
    summary: 'Freeze the mesh',
    description:
      'Stops all nodes from starting runs for a limited time, for example `{"for":"1h","why":"database migration"}`. Responds immediately. Poll `GET /v1/freeze` to learn when the runs in flight have finished.',
    body: Type.Closed(
      { for: DURATION, why: text(200, 'a reason of 1 to 200 characters') },
      'an object { for, why }',
    ),
    answer: view('Freeze'),
    handle: (node, { body, signal }) => node.freeze({ ...body, wait: false, signal }),
  }),
  route('GET /v1/freeze', 'frozen', {
    role: 'viewer',
    summary: 'Get the progress of a freeze',
    description:
      '`isStill` is true once every node has confirmed the freeze and no handler is running. Until then, `running` counts the attempts in flight, and `silent` lists the nodes that have not confirmed.',
    answer: view('FreezeProgress'),
    handle: (node, { signal }) => node.frozen({ signal }),
  }),
  route('POST /v1/thaw', 'thaw', {
    role: 'operator',
    summary: 'End the freeze',
    answer: view('Thawed'),
    handle: (node, { signal }) => node.thaw({ signal }),
  }),
  route('POST /v1/queues/{name}/pause', 'pauseQueue', {
    role: 'operator',
    summary: 'Pause a queue',
    description:
      'Stops all nodes from starting runs of one handler, or of one of its tenants, for example `{"tenant":"acme","for":"1h"}`. `GET /v1/status` lists the pauses.',
    body: Type.Closed(
      { tenant: Type.Optional(TENANT), for: Type.Optional(DURATION) },
      'an object { tenant, for }',
    ),
    isBodyOptional: true,
    answer: view('QueuePaused'),
    handle: (node, { id, body, signal }) => node.pauseQueue(id, { ...body, signal }),
  }),
  route('POST /v1/queues/{name}/resume', 'resumeQueue', {
    role: 'operator',
    summary: 'Resume a queue',
    description:
      'Ends the pause with the same name and tenant, and any pause after a rate limit error. Without a tenant, also closes the circuit breaker.',
    body: Type.Closed({ tenant: Type.Optional(TENANT) }, 'an object { tenant }'),
    isBodyOptional: true,
    answer: view('QueueResumed'),
    handle: (node, { id, body, signal }) => node.resumeQueue(id, { ...body, signal }),
  }),
  route('POST /v1/limits/{name}', 'setLimit', {
    role: 'operator',
    summary: 'Change a rate or a concurrency',
    description:
      'Applies to all nodes, for example `{"rate":"50/s","for":"2h"}` or `{"concurrency":2,"tenant":"acme"}`. A value of null restores the declared value. `GET /v1/status` lists the limits.',
    body: Type.Closed(
      {
        rate: Type.Optional(orNull(Type.String("a rate such as '50/s'"))),
        concurrency: Type.Optional(
          orNull(Type.Integer('the maximum number of concurrent runs across all nodes')),
        ),
        tenant: Type.Optional(TENANT),
        for: Type.Optional(DURATION),
        force: Type.Optional(Type.Boolean('true to accept a name that no running process declares')),
      },
      'an object { rate, concurrency, tenant, for, force }',
    ),
    answer: view('LimitChange'),
    handle: (node, { id, body, signal }) => node.setLimit(id, { ...body, signal }),
  }),
  route('GET /v1/members', 'members', {
    role: 'viewer',
    summary: 'List the HTTP addresses of all nodes',
    description:
      'Any node can serve requests for the whole mesh, so clients can use these addresses for failover.',
    answer: Type.Object({ members: Type.Array(view('Member'), 'the members that serve the HTTP API') }),
    handle: async node => ({ members: await node.members.list() }),
  }),
  route('POST /v1/token', 'token', {
    role: 'admin',
    summary: 'Create a join token',
    description: 'The token lets one new node join the mesh.',
    query: { ttl: Type.Optional(Type.String('a lifetime of up to 7 days (default: 10m)')) },
    answer: Type.Object({ token: Type.String() }),
    handle: async (node, { query, signal }) => ({ token: await node.token({ ...query, signal }) }),
  }),
  route('GET /v1/ring', 'ring', {
    role: 'viewer',
    summary: 'Get the distribution of tasks across nodes',
    description: 'With `id`, the response also lists the nodes that schedule and store that task.',
    query: { id: text(200, 'the id of a task') },
    answer: view('Ring'),
    handle: (node, { query, signal }) => node.ring(query.id, { signal }),
  }),
  route('POST /v1/forget', 'forget', {
    role: 'admin',
    summary: 'Remove an unreachable member permanently',
    description: 'Tasks that have no replica on another member are lost.',
    query: {
      who: Type.String({
        minLength: 1,
        maxLength: 200,
        description: 'a node name, a node id (or its end), or the id of its data store (or its beginning)',
      }),
    },
    answer: Type.Object({
      forgotten: Type.Array(Type.Object({ store: Type.String(), node: Type.String() })),
    }),
    handle: async (node, { query, signal }) => ({ forgotten: await node.forget(query.who, { signal }) }),
  }),
  route('POST /v1/recover', 'recover', {
    role: 'admin',
    summary: 'Recover after most of the coordinating nodes are lost',
    description:
      'Makes this node the coordinator of at-most-once and exactly-once tasks after a majority of the nodes that coordinated them is permanently lost. Runs recorded only on the lost nodes may execute again, which you confirm with `acceptDuplicates=true`.',
    query: { acceptDuplicates: Type.Enum(['true']) },
    answer: Type.Object({ missed: Type.Array(Type.String(), 'the previous voters') }),
    handle: async (node, { signal }) => ({ missed: await node.recover({ acceptDuplicates: true, signal }) }),
  }),
  route('POST /v1/drain', 'drain', {
    role: 'admin',
    summary: 'Drain this node',
    description:
      "Starts moving this node's tasks to other nodes, after which the node leaves the mesh. Repeat the request to read the progress.",
    answer: view('Drain'),
    handle: (node, { signal }) => node.drain({ signal }),
  }),
]
