/** The routes for freezing the mesh, changing its limits and managing its members. */

import { Type } from '../../lib/json-schema.ts'
import { DURATION } from '../../model/task/options/schema.ts'
import { route } from '../route.ts'
import { MEMBER, orNull, text, timestampSchema } from '../schemas/shared.ts'
import { DRAIN_PROGRESS_SCHEMA, FREEZE, RING } from '../schemas/views.ts'

const UNCONFIRMED_NODES_SCHEMA = Type.Array(Type.String(), 'nodes that have not confirmed the change')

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
    answer: FREEZE,
    handle: (node, { body, signal }) => node.freeze({ ...body, wait: false, signal }),
  }),
  route('GET /v1/freeze', 'frozen', {
    role: 'viewer',
    summary: 'Get the progress of a freeze',
    description:
      '`isStill` is true once every node has confirmed the freeze and no handler is running. Until then, `running` counts the attempts in flight, and `silent` lists the nodes that have not confirmed.',
    answer: Type.Object({
      freeze: orNull(FREEZE),
      isStill: Type.Boolean('true if every node has confirmed the freeze and no handler is running'),
      running: Type.Integer('number of attempts in flight'),
      runs: Type.Array(Type.String(), 'ids of some runs in flight'),
      silent: UNCONFIRMED_NODES_SCHEMA,
    }),
    handle: (node, { signal }) => node.frozen({ signal }),
  }),
  route('POST /v1/thaw', 'thaw', {
    role: 'operator',
    summary: 'End the freeze',
    answer: Type.Object({
      thawed: Type.Boolean('false if the mesh was not frozen'),
      silent: UNCONFIRMED_NODES_SCHEMA,
    }),
    handle: (node, { signal }) => node.thaw({ signal }),
  }),
  route('POST /v1/limits/{name}', 'setLimit', {
    role: 'operator',
    summary: 'Change the rate of a limit',
    description:
      'Applies to all nodes, for example `{"rate":"50/s","for":"2h"}`. A `rate` of null restores the declared rate. `GET /v1/status` lists the limits.',
    body: Type.Closed(
      { rate: orNull(Type.String("a rate such as '50/s'")), for: Type.Optional(DURATION) },
      'an object { rate, for }',
    ),
    answer: Type.Object({
      name: Type.String(),
      rate: orNull(Type.String()),
      until: orNull(timestampSchema('expiry of the change')),
    }),
    handle: (node, { id, body, signal }) => node.setLimit(id, { ...body, signal }),
  }),
  route('GET /v1/members', 'members', {
    role: 'viewer',
    summary: 'List the HTTP addresses of all nodes',
    description:
      'Any node can serve requests for the whole mesh, so clients can use these addresses for failover.',
    answer: Type.Object({ members: Type.Array(MEMBER, 'the members that serve the HTTP API') }),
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
    answer: RING,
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
    answer: DRAIN_PROGRESS_SCHEMA,
    handle: (node, { signal }) => node.drain({ signal }),
  }),
]
